//! Applies committed entries to the state machine, publishes the new view, and responds to the proposers.

use std::io;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::{Stream, StreamExt};
use jaco_state::{Batch, EntryMeta, Hub, Outcome, StateMachine, View};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{AsyncRuntime, EntryPayload, OptionalSend, RaftSnapshotBuilder, Snapshot, SnapshotMeta};

use super::convert::{
    RaftEntryId, RaftMembership, RaftPayload, RaftStoredMembership, log_id_from_raft, log_id_to_raft,
    membership_from_raft, membership_to_raft,
};
use super::types::{ElectedId, Proposal, Reply, Types};
use crate::error::UnsupportedFeatureLevel;
use crate::log::{LogId, Membership};
use crate::quota_monitor::QuotaMonitor;
use crate::runtime::blocking;
use crate::snapshot::{SnapshotMeta as StoredMeta, SnapshotStore, StoredSnapshot};

/// The number of entries that are applied before the view is published and their proposers receive a response.
const APPLY_BATCH: usize = 512;

pub(crate) type RaftSnapshot = Snapshot<ElectedId, RaftMembership, StoredSnapshot>;

/// The state at one index, with the Raft metadata for a snapshot of it.
#[derive(Debug, Clone)]
pub(crate) struct Checkpoint {
    pub view: View,
    pub meta: StoredMeta,
}

/// The part of the state machine that the rest of the crate uses.
pub(crate) struct MachineShared {
    pub hub: Hub,
    pub snapshots: SnapshotStore,
    inner: Mutex<MachineState>,
    /// Wakes the compaction loop, which writes snapshots.
    pub snapshot_due: tokio::sync::Notify,
    /// When to wake the compaction loop.
    pub snapshot_threshold: SnapshotThreshold,
    /// The highest feature level that this node supports.
    pub feature_level: u32,
    /// Monitors the store's size against its quota.
    pub quota_monitor: QuotaMonitor,
}

/// How far the log may grow beyond the newest snapshot.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SnapshotThreshold {
    pub entries: u64,
    pub bytes: u64,
}

struct MachineState {
    checkpoint: Checkpoint,
    /// The newest snapshot on disk.
    snapshot: Option<StoredSnapshot>,
    /// A snapshot that was written for Raft but has not been passed to Raft yet.
    prepared: Option<StoredSnapshot>,
    entries_since_snapshot: u64,
    bytes_since_snapshot: u64,
}

impl MachineShared {
    pub(crate) fn new(
        hub: Hub,
        snapshots: SnapshotStore,
        snapshot_threshold: SnapshotThreshold,
        feature_level: u32,
        quota_monitor: QuotaMonitor,
    ) -> Arc<Self> {
        let checkpoint = Checkpoint { view: hub.view(), meta: StoredMeta::default() };
        let inner = Mutex::new(MachineState {
            checkpoint,
            snapshot: None,
            prepared: None,
            entries_since_snapshot: 0,
            bytes_since_snapshot: 0,
        });
        let snapshot_due = tokio::sync::Notify::new();
        Arc::new(MachineShared {
            hub,
            snapshots,
            inner,
            snapshot_due,
            snapshot_threshold,
            feature_level,
            quota_monitor,
        })
    }

    fn lock(&self) -> MutexGuard<'_, MachineState> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes a snapshot of the applied state, unless the newest snapshot already contains it. Blocks while it writes.
    /// The store keeps applying entries in the meantime, because the view being written is immutable.
    pub(crate) fn write_snapshot(&self) -> io::Result<StoredSnapshot> {
        let checkpoint = {
            let mut inner = self.lock();
            inner.entries_since_snapshot = 0;
            inner.bytes_since_snapshot = 0;
            match &inner.snapshot {
                Some(newest) if newest.meta.last == inner.checkpoint.meta.last => return Ok(newest.clone()),
                Some(_) | None => inner.checkpoint.clone(),
            }
        };
        let stored = self.snapshots.write(&checkpoint.view, &checkpoint.meta)?;
        self.lock().snapshot = Some(stored.clone());
        Ok(stored)
    }

    /// Keeps this snapshot until Raft next requests one.
    pub(crate) fn prepare(&self, snapshot: StoredSnapshot) {
        self.lock().prepared = Some(snapshot);
    }

    /// Returns the index of the newest snapshot.
    pub(crate) fn snapshot_index(&self) -> Option<u64> {
        self.lock().snapshot.as_ref().map(|snapshot| snapshot.meta.position().0)
    }
}

/// openraft's state machine, for a runtime `R`.
pub(crate) struct Machine<R> {
    machine: StateMachine,
    applied: Option<LogId>,
    membership: Membership,
    membership_id: Option<LogId>,
    shared: Arc<MachineShared>,
    runtime: PhantomData<fn() -> R>,
}

impl<R> Machine<R> {
    /// Creates a state machine with this initial state, which was read from `snapshot` if there is one.
    pub(crate) fn new(machine: StateMachine, snapshot: Option<StoredSnapshot>, shared: Arc<MachineShared>) -> Self {
        let meta = snapshot.as_ref().map(|snapshot| snapshot.meta.clone()).unwrap_or_default();
        let mut inner = shared.lock();
        inner.checkpoint = Checkpoint { view: machine.view(), meta: meta.clone() };
        inner.snapshot = snapshot;
        drop(inner);
        let applied = meta.last;
        let membership_id = meta.membership_id;
        let membership = meta.membership.unwrap_or_default();
        Machine { machine, applied, membership, membership_id, shared, runtime: PhantomData }
    }

    /// Fails if the cluster's feature level is higher than this node supports, because the node could misread later
    /// records. The error stops Raft.
    fn check_feature_level(&self) -> Result<(), io::Error> {
        UnsupportedFeatureLevel::check(&self.machine.view(), self.shared.feature_level).map_err(io::Error::other)
    }

    /// Publishes the new view, then responds to the proposers. Fails without publishing if the view's feature level is
    /// too high.
    fn publish<C: openraft::RaftTypeConfig<R = Reply>>(&self, unpublished: &mut Unpublished<C>) -> io::Result<()> {
        self.check_feature_level()?;
        let view = self.machine.view();
        self.shared.quota_monitor.check(&view);
        self.shared.hub.publish(view.clone(), unpublished.batches.drain(..));
        let meta = StoredMeta {
            last: self.applied,
            membership_id: self.membership_id,
            membership: Some(self.membership.clone()),
        };
        let mut inner = self.shared.lock();
        // Freed at the end of the function, so that no proposer waits for it.
        let _old = std::mem::replace(&mut inner.checkpoint, Checkpoint { view, meta });
        inner.entries_since_snapshot += std::mem::take(&mut unpublished.entries);
        inner.bytes_since_snapshot += std::mem::take(&mut unpublished.bytes);
        let snapshot_threshold = self.shared.snapshot_threshold;
        if inner.entries_since_snapshot >= snapshot_threshold.entries
            || inner.bytes_since_snapshot >= snapshot_threshold.bytes
        {
            self.shared.snapshot_due.notify_one();
        }
        drop(inner);
        for (responder, reply) in unpublished.replies.drain(..) {
            responder.send(reply);
        }
        Ok(())
    }

    /// Applies one entry. An unreadable entry is an error that stops Raft, because skipping it would make this node's
    /// state diverge from that of the other nodes.
    fn apply_entry(&mut self, id: &RaftEntryId, payload: RaftPayload) -> io::Result<(Reply, Option<Batch>)> {
        let id = log_id_from_raft(id);
        let applied = match payload {
            EntryPayload::Blank => {
                self.machine.advance(id.index, id.term);
                (Reply::Nothing, None)
            }
            EntryPayload::Membership(membership) => {
                self.machine.advance(id.index, id.term);
                self.membership = membership_from_raft(&membership);
                self.membership_id = Some(id);
                (Reply::Nothing, None)
            }
            EntryPayload::Normal(Proposal(bytes)) => {
                let entry = jaco_state::Entry::decode(bytes).map_err(|error| {
                    io::Error::new(io::ErrorKind::InvalidData, format!("log index {}: {error}", id.index))
                })?;
                let meta = EntryMeta { index: id.index, term: id.term, time_ms: entry.stamp.time_ms };
                let mut outcome = self.machine.apply(meta, &entry.command);
                let batch = match &mut outcome {
                    Outcome::Committed { batch, .. } => batch.take(),
                    Outcome::CheckFailed { .. } | Outcome::Repeated(_) | Outcome::RequestTooOld => None,
                };
                (Reply::from(outcome), batch)
            }
        };
        self.applied = Some(id);
        Ok(applied)
    }
}

/// The results of entries that have been applied but not yet published.
struct Unpublished<C: openraft::RaftTypeConfig> {
    batches: Vec<Batch>,
    replies: Vec<(ApplyResponder<C>, Reply)>,
    entries: u64,
    bytes: u64,
}

impl<R: AsyncRuntime> RaftStateMachine<Types<R>> for Machine<R> {
    type SnapshotData = StoredSnapshot;
    type SnapshotBuilder = Builder<R>;

    async fn applied_state(&mut self) -> Result<(Option<RaftEntryId>, RaftStoredMembership), io::Error> {
        let membership = membership_to_raft(self.membership.clone())?;
        let membership = RaftStoredMembership::new(self.membership_id.map(log_id_to_raft), membership);
        Ok((self.applied.map(log_id_to_raft), membership))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Types<R>>, io::Error>> + Unpin + OptionalSend,
    {
        let mut unpublished = Unpublished { batches: Vec::new(), replies: Vec::new(), entries: 0, bytes: 0 };
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            if let EntryPayload::Normal(Proposal(bytes)) = &entry.payload {
                unpublished.bytes += bytes.len() as u64;
            }
            unpublished.entries += 1;
            let (reply, batch) = self.apply_entry(&entry.log_id, entry.payload)?;
            unpublished.batches.extend(batch);
            unpublished.replies.extend(responder.map(|responder| (responder, reply)));
            if unpublished.entries as usize >= APPLY_BATCH {
                self.publish(&mut unpublished)?;
            }
        }
        self.publish(&mut unpublished)
    }

    async fn get_snapshot_builder(&mut self) -> Builder<R> {
        Builder { shared: self.shared.clone(), runtime: PhantomData }
    }

    async fn install_snapshot(
        &mut self,
        _meta: &SnapshotMeta<ElectedId, RaftMembership>,
        snapshot: StoredSnapshot,
    ) -> Result<(), io::Error> {
        let shared = self.shared.clone();
        let blocks = shared.snapshots.blocks();
        let (machine, stored) = blocking(blocks, move || shared.snapshots.install(&snapshot)).await?;
        let view = machine.view();
        *self = Machine::new(machine, Some(stored), self.shared.clone());
        self.check_feature_level()?;
        self.shared.hub.install(view);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<RaftSnapshot>, io::Error> {
        let snapshot = self.shared.lock().snapshot.clone();
        snapshot.map(raft_snapshot).transpose()
    }
}

/// Provides openraft with the newest snapshot, and writes one first if none contains the applied state.
pub(crate) struct Builder<R> {
    shared: Arc<MachineShared>,
    runtime: PhantomData<fn() -> R>,
}

impl<R: AsyncRuntime> RaftSnapshotBuilder<Types<R>> for Builder<R> {
    type SnapshotData = StoredSnapshot;

    async fn build_snapshot(&mut self) -> Result<RaftSnapshot, io::Error> {
        // The compaction loop writes the file before it triggers a Raft snapshot, because the loop can handle a full
        // disk and Raft cannot.
        let prepared = self.shared.lock().prepared.take();
        let stored = match prepared {
            Some(stored) => stored,
            None => {
                let shared = self.shared.clone();
                blocking(shared.snapshots.blocks(), move || shared.write_snapshot()).await?
            }
        };
        raft_snapshot(stored)
    }
}

/// Converts a snapshot to openraft's type.
pub(crate) fn raft_snapshot(stored: StoredSnapshot) -> io::Result<RaftSnapshot> {
    let membership = membership_to_raft(stored.meta.membership.clone().unwrap_or_default())?;
    let meta = SnapshotMeta {
        last_log_id: stored.meta.last.map(log_id_to_raft),
        last_membership: RaftStoredMembership::new(stored.meta.membership_id.map(log_id_to_raft), membership),
    };
    Ok(Snapshot { meta, snapshot: stored })
}
