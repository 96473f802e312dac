//! Loads the log and snapshot from the data directory, and starts Raft.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jaco_state::{Hub, MAX_TRANSACTION_BYTES, StateMachine};
use openraft::async_runtime::WatchReceiver;
use openraft::{Config, Raft, SnapshotPolicy};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::lease_alarm::LeaseAlarm;
use super::predecessor::LastLeader;
use super::quorum_contact::QuorumContact;
use super::self_check_loop::SelfCheckLoop;
use super::{
    Inner, OpenError, RaftHandle, ReplicatedStore, UnsupportedFeatureLevel, batching, compaction, forward, timer,
};
use crate::log::{FileLog, FileLogOptions, LogStorage};
use crate::options::{Limits, Options, Timing};
use crate::owner::{Incarnation, open_identity_file};
use crate::quota_monitor::QuotaMonitor;
use crate::raft::{LogAdapter, Machine, MachineShared, PeerNetwork, SnapshotThreshold};
use crate::runtime::Runtime;
use crate::self_check::{Gate, SequenceFile, StoredSequence};
use crate::snapshot::{SnapshotStorage, SnapshotStore, StoredSnapshot};
use crate::time::ClusterTime;

/// A generous upper bound on the bytes that the frame and entry ID add to the largest transaction.
const RECORD_MARGIN: u64 = 64 * 1024;

/// Everything that was read from disk.
struct Loaded {
    incarnation: u64,
    log: Arc<dyn LogStorage>,
    snapshots: SnapshotStore,
    machine: StateMachine,
    snapshot: Option<StoredSnapshot>,
}

pub(super) async fn open<R: Runtime>(options: Options) -> Result<ReplicatedStore<R>, OpenError> {
    let load = |options: &Options| Ok::<_, OpenError>((load(options)?, load_sequence_file(options)?));
    let (loaded, (sequence_file, sequence)) = match (&options.log, &options.snapshots) {
        (Some(log), Some(snapshots)) if !log.blocks() && !snapshots.blocks() => load(&options)?,
        (Some(_) | None, Some(_) | None) => {
            let options = options.clone();
            let loaded = tokio::task::spawn_blocking(move || load(&options)).await;
            loaded.map_err(|error| OpenError::Raft { reason: error.to_string() })??
        }
    };
    UnsupportedFeatureLevel::check(&loaded.machine.view(), options.feature_level)?;
    let hub = Hub::new(loaded.machine.view(), options.limits.hub);
    let snapshot_threshold = SnapshotThreshold {
        entries: options.limits.snapshot_after_entries,
        bytes: options.limits.snapshot_after_bytes,
    };
    let quota_monitor = QuotaMonitor::new(options.limits.store_quota_bytes);
    let shared = MachineShared::new(hub, loaded.snapshots, snapshot_threshold, options.feature_level, quota_monitor);
    let gate_machine = shared.clone();
    let gate = Gate::new(&options.address, &sequence, move || gate_machine.hub.view());
    let network = PeerNetwork::new(
        options.transport.clone(),
        options.node_id,
        loaded.incarnation,
        4 * options.timing.election_max,
        gate.clone(),
    )
    .with_address(&options.address);
    let machine = Machine::new(loaded.machine, loaded.snapshot, shared.clone());
    let starting = start(&options, &loaded.log, machine, network.clone());
    let raft = R::with_randomness(options.randomness.clone(), starting).await?;
    let (batcher, queue) = batching::Batcher::new();
    let (forwarder, new_streams) = forward::batch::Forwarder::new();
    let inner = Arc::new(Inner {
        node_id: options.node_id,
        incarnation: loaded.incarnation,
        raft,
        network,
        gate,
        address: options.address,
        feature_level: options.feature_level,
        install_lock: tokio::sync::Mutex::new(()),
        chunk_stored: tokio::sync::Notify::new(),
        log: loaded.log,
        machine: shared,
        time: ClusterTime::new(options.clock),
        batcher,
        forwarder,
        last_leader: LastLeader::default(),
        lease_alarm: LeaseAlarm::default(),
        leader_missed: tokio::sync::Notify::new(),
        last_read: timer::LastRead::default(),
        quorum_contact: QuorumContact::default(),
        forwarded_writes: options.write_authorizer,
        limits: options.limits,
        timing: options.timing,
        observer: options.observer,
        leadership_gained: watch::Sender::default(),
        fatal: watch::Sender::new(None),
        stopping: watch::Sender::new(false),
        tasks: Mutex::new(JoinSet::new()),
    });
    let self_check =
        SelfCheckLoop::begin(ReplicatedStore { inner: inner.clone() }, sequence_file, sequence, options.randomness)
            .await;
    let mut tasks = JoinSet::new();
    tasks.spawn(batching::run(inner.clone(), queue));
    tasks.spawn(forward::batch::run(inner.clone(), new_streams));
    tasks.spawn(compaction::run(inner.clone()));
    tasks.spawn(self_check.run());
    tasks.spawn(timer::run(inner.clone()));
    tasks.spawn(watch_raft(inner.clone()));
    *inner.tasks.lock().unwrap_or_else(std::sync::PoisonError::into_inner) = tasks;
    Ok(ReplicatedStore { inner })
}

fn load(options: &Options) -> Result<Loaded, OpenError> {
    let directory = options.data_dir.join("raft");
    let incarnation = match options.incarnation {
        Some(incarnation) => Incarnation::Required(incarnation),
        None => Incarnation::Fresh(options.randomness.next_u64()),
    };
    let storages = (options.log.clone(), options.snapshots.clone());
    if let (Some(log), Some(snapshots)) = storages {
        let (Incarnation::Required(incarnation) | Incarnation::Fresh(incarnation)) = incarnation;
        return finish_load(&directory, incarnation, log, snapshots);
    }
    jaco_fs::create_directory(&directory, 0o700)
        .map_err(|source| OpenError::Directory { path: directory.clone(), source })?;
    let incarnation = open_identity_file(&directory, options.node_id, incarnation)?;
    let snapshots: Arc<dyn SnapshotStorage> = match &options.snapshots {
        Some(snapshots) => snapshots.clone(),
        None => SnapshotStore::directory(directory.join("snapshots"))?,
    };
    let log: Arc<dyn LogStorage> = match &options.log {
        Some(log) => log.clone(),
        None => Arc::new(FileLog::open(log_options(&directory, incarnation, &options.limits))?),
    };
    finish_load(&directory, incarnation, log, snapshots)
}

fn load_sequence_file(options: &Options) -> Result<(SequenceFile, StoredSequence), OpenError> {
    let path = SequenceFile::path_in(&options.data_dir);
    let file = options.sequence_file.clone().map_or_else(|| SequenceFile::Disk(path.clone()), SequenceFile::Memory);
    let stored = file.read().map_err(|source| OpenError::SequenceFile { path, source })?;
    Ok((file, stored))
}

fn finish_load(
    directory: &Path,
    incarnation: u64,
    log: Arc<dyn LogStorage>,
    snapshots: Arc<dyn SnapshotStorage>,
) -> Result<Loaded, OpenError> {
    let snapshots = SnapshotStore::new(snapshots, incarnation);
    let purged = log.state().purged.map(|purged| purged.index);
    let (machine, snapshot) = match snapshots.load(purged)? {
        Some((machine, snapshot)) => (machine, Some(snapshot)),
        None => (StateMachine::new(), None),
    };
    let snapshot_index = snapshot.as_ref().map(|snapshot| snapshot.meta.position().0);
    match purged {
        Some(purged) if snapshot_index.is_none_or(|snapshot_index| snapshot_index < purged) => {
            Err(OpenError::SnapshotMissing {
                path: directory.join("snapshots"),
                snapshot: snapshot_index.unwrap_or(0),
                purged,
            })
        }
        Some(_) | None => Ok(Loaded { incarnation, log, snapshots, machine, snapshot }),
    }
}

fn log_options(directory: &Path, incarnation: u64, limits: &Limits) -> FileLogOptions {
    let max_record_bytes = MAX_TRANSACTION_BYTES as u64 + RECORD_MARGIN;
    FileLogOptions {
        segment_bytes: limits.segment_bytes.max(4 * max_record_bytes),
        max_record_bytes,
        min_free_bytes: limits.min_free_bytes,
        check_interval: limits.space_check_interval,
        ..FileLogOptions::new(directory.join("log"), incarnation)
    }
}

fn config(timing: &Timing) -> Config {
    let milliseconds = |duration: Duration| duration.as_millis() as u64;
    Config {
        cluster_name: "jaco".to_owned(),
        heartbeat_interval: milliseconds(timing.heartbeat),
        election_timeout_min: milliseconds(timing.election_min),
        election_timeout_max: milliseconds(timing.election_max),
        // The compaction loop writes the snapshots, so that Raft never encounters a full disk.
        snapshot_policy: SnapshotPolicy::Never,
        // That loop also purges the log, which must go back to the second newest snapshot.
        max_in_snapshot_log_to_keep: u64::MAX,
        // A returning node must not depose a healthy leader.
        enable_pre_vote: Some(true),
        // A leader without a quorum stops its heartbeats, so that the other voters can hold an election. openraft
        // requires at least the lease plus the maximum election timeout.
        quorum_loss_probe_interval: Some(2 * milliseconds(timing.election_max)),
        // The committed index on disk may lag behind, so a restarted leader must be reelected.
        enable_leader_restore: Some(false),
        // By default, the backoff grows to a second, and a returning node would wait that long for the entries that it
        // missed.
        backoff: Some("250ms 250ms 250ms".to_owned()),
        // The self-check enables elections once it has looked for signs that this node is a clone or was restored from
        // a disk snapshot.
        enable_elect: false,
        // The leader must resend entries to a follower that was restored from a disk snapshot, or that follower never
        // catches up. From feature level 7, the self-check's request filter (`Gate`) excludes the follower from quorums
        // until it has caught up. Below that level, the follower counts immediately.
        allow_log_reversion: Some(true),
        ..Config::default()
    }
}

async fn start<R: Runtime>(
    options: &Options,
    log: &Arc<dyn LogStorage>,
    machine: Machine<R>,
    network: PeerNetwork,
) -> Result<RaftHandle<R>, OpenError> {
    let raft_error = |reason: String| OpenError::Raft { reason };
    let config = config(&options.timing).validate().map_err(|error| raft_error(error.to_string()))?;
    let adapter = LogAdapter::new(log.clone());
    let raft = Raft::new(options.node_id.0, Arc::new(config), network, adapter, machine).await;
    raft.map_err(|error| raft_error(error.to_string()))
}

/// Fails the store if the log or Raft stops on its own.
async fn watch_raft<R: Runtime>(inner: Arc<Inner<R>>) {
    let mut metrics = inner.raft.server_metrics();
    let mut stopping = inner.stopping.subscribe();
    let log_changed = inner.log.space_changed();
    loop {
        let mut notified = std::pin::pin!(log_changed.notified());
        notified.as_mut().enable();
        if *stopping.borrow_and_update() {
            return;
        }
        if let Some(reason) = inner.log.failure() {
            return inner.fail(reason);
        }
        if let Err(fatal) = &inner.raft.metrics().borrow_watched().running_state {
            return inner.fail(fatal.to_string());
        }
        tokio::select! {
            biased;
            () = notified => {}
            changed = metrics.changed() => if changed.is_err() && !*stopping.borrow() {
                let state = inner.raft.metrics().borrow_watched().running_state.clone();
                let reason = state.err().map_or_else(|| "Raft stopped without reporting an error".to_owned(), |fatal| fatal.to_string());
                return inner.fail(inner.log.failure().unwrap_or(reason));
            },
            _ = stopping.changed() => return,
        }
    }
}
