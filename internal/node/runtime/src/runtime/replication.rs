//! Runs this node's side of every replicated volume.
//!
//! `jaco_replication` decides when a volume is mounted here, and tells its containers through a [gate](crate::files::gates).
//! For each record, a [`Worker`] runs that agent, and keeps Docker's volume and the node's files in line with the record.

mod containers;
mod conversion;
mod link;
mod worker;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use jaco_replication::{Health, Report};
use jaco_state::{Event, WatchFrom};
use jaco_task::CancellationToken;
use jaco_types::{Kind, NodeStatus, ReplicatedVolume, UserError};
use tokio::task::JoinSet;

use super::{Runtime, RuntimeError};
use crate::files::gates::Gate;
use worker::Worker;

/// How long a host that is shutting down waits for the standbys to take over.
const SWITCHOVER_TIMEOUT: Duration = Duration::from_secs(20);

/// The state of this node's copy of a replicated volume.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CopyStatus {
    /// What the agent waits for, or why it is failing.
    pub health: Health,
    /// The latest report on the copy.
    pub report: Report,
    /// Why the copy cannot be set up, converted or deleted.
    pub error: Option<String>,
    /// Why the copy cannot be grown or compared.
    pub maintenance_error: Option<String>,
    /// Present while the data is being copied from or to a plain volume.
    pub conversion: Option<ConversionProgress>,
}

/// How much of a volume's data has been copied.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ConversionProgress {
    /// May exceed the total, because changed files are copied again.
    pub copied_bytes: u64,
    /// The size of the data when the copy began.
    pub total_bytes: u64,
}

#[derive(Default)]
pub(super) struct Replication {
    statuses: Mutex<BTreeMap<u8, CopyStatus>>,
    /// Canceled when the host shuts down.
    stop: CancellationToken,
}

impl Replication {
    fn statuses(&self) -> MutexGuard<'_, BTreeMap<u8, CopyStatus>> {
        self.statuses.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Runtime {
    /// Runs the replicated volumes. Dropping the future leaves them mounted and connected.
    pub async fn run_replication(&self) -> Result<(), RuntimeError> {
        self.shared.replication.stop.run_until_cancelled(self.run_workers()).await.transpose()?;
        std::future::pending().await
    }

    async fn run_workers(&self) -> Result<(), RuntimeError> {
        let shared = &self.shared;
        let Some(storage) = &shared.runner.files.options.storage else { return Ok(()) };
        let gates = &shared.runner.files.gates.0;
        let mut watcher = shared.store.watch(WatchFrom::Now);
        let (mut workers, mut tasks) = (BTreeMap::<u8, Arc<Worker>>::new(), JoinSet::new());
        loop {
            let view = shared.store.view();
            for record in view.list::<ReplicatedVolume>() {
                let worker = workers.entry(record.number).or_insert_with(|| {
                    gates.send_modify(|gates| _ = gates.entry(record.number).or_insert_with(|| Gate::new(record)));
                    let worker = Arc::new(Worker::new(Arc::clone(shared), record));
                    tasks.spawn(Arc::clone(&worker).run(Arc::clone(storage)));
                    worker
                });
                worker.wake.notify_one();
            }
            let concerns = |event: &Event| match event {
                Event::Snapshot(_) => true,
                Event::Batch(batch) => {
                    batch.changes.iter().any(|change| change.known_kind() == Some(Kind::ReplicatedVolume))
                }
            };
            loop {
                tokio::select! {
                    event = watcher.next() => if concerns(&event.ok_or(RuntimeError::StoreStopped)?) { break },
                    Some(ended) = tasks.join_next() => {
                        let number = ended.map_err(|error| RuntimeError::TaskFailed(error.to_string()))?;
                        workers.remove(&number);
                        shared.replication.statuses().remove(&number);
                        gates.send_modify(|gates| _ = gates.remove(&number));
                        break;
                    }
                }
            }
        }
    }

    /// Returns the state of this node's copies, by record number.
    pub fn replication_status(&self) -> BTreeMap<u8, CopyStatus> {
        self.shared.replication.statuses().clone()
    }

    /// Returns the bytes that are available for new copies. The error says why this node cannot store any.
    pub async fn replication_support(&self) -> Result<u64, UserError> {
        self.shared.runner.files.with_storage(|storage| storage.probe()).await
    }

    /// Lets the standbys take over, and unmounts the volumes while the mesh still works. systemd would unmount them
    /// later, when DRBD holds all I/O.
    pub(super) async fn stop_replication(&self) {
        let shared = &self.shared;
        if shared.replication.statuses().is_empty() {
            return;
        }
        let switch_over = async {
            let mut view = shared.store.view();
            loop {
                let can_switch_over = |record: &ReplicatedVolume| {
                    let standby = view.get::<NodeStatus>(&record.pair.standby.node.to_string());
                    let is_primary = record.holds_data() && record.pair.primary.node == shared.node;
                    is_primary && record.pair.state.is_in_sync() && standby.is_some_and(NodeStatus::is_healthy)
                };
                if !view.list().any(can_switch_over) {
                    return;
                }
                let Ok(next) = shared.store.reached(view.index() + 1).await else { return };
                view = next;
            }
        };
        if tokio::time::timeout(SWITCHOVER_TIMEOUT, switch_over).await.is_err() {
            tracing::warn!("the standby of a replicated volume did not take over before the shutdown");
        }
        shared.replication.stop.cancel();
        if let Err(error) = shared.runner.files.with_storage(|storage| storage.detach_all()).await {
            tracing::warn!(%error, "cannot detach the replicated volumes");
        }
    }
}
