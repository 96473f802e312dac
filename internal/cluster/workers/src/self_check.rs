//! Detects that a worker is a clone or was restored from a disk snapshot.
//!
//! The leader tells a clone by rejecting its session. A restore shows in the sequence number, as on a manager. A worker
//! has no votes or log to lose, so it writes sequence numbers only while its containers store data.

use std::io;
use std::time::Duration;

use jaco_consensus::{
    Randomness, SelfCheck, SequenceFile, StoredSequence, SystemRandomness, has_revertible_data, record_sequence_number,
};
use jaco_state::{Store, WatchFrom};
use jaco_types::{Node, NodeId};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::WorkerStore;

/// A worker with its previous address starts its containers if no leader has responded within this time.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// A worker with a new address waits indefinitely, and reports that after this time.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(30);
/// Shorter than the silence after which the leader lets another machine take over.
const MAX_HEARTBEAT_AGE: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// A worker's self-check. Cheap to clone.
#[derive(Clone)]
pub struct WorkerSelfCheck {
    store: WorkerStore,
    node: NodeId,
    file: SequenceFile,
    has_moved: bool,
    result: watch::Sender<SelfCheck>,
}

impl WorkerSelfCheck {
    /// Creates the check of a worker whose node-to-node port is at `address`. Blocks.
    pub fn open(store: WorkerStore, node: NodeId, address: &str, file: SequenceFile) -> io::Result<Self> {
        let original = file.read()?.original;
        let result =
            watch::Sender::new(if original.is_empty() { SelfCheck::Pending } else { SelfCheck::Cloned { original } });
        let has_moved = store.view().get::<Node>(&node.to_string()).is_some_and(|own| own.cluster_address != address);
        Ok(WorkerSelfCheck { store, node, file, has_moved, result })
    }

    /// Returns the current and future results.
    pub fn results(&self) -> watch::Receiver<SelfCheck> {
        self.result.subscribe()
    }

    /// Records that the leader receives this node's heartbeats from the machine at `original`.
    pub fn record_clone(&self, original: String) {
        self.set(SelfCheck::Cloned { original });
    }

    fn set(&self, new: SelfCheck) {
        self.result.send_if_modified(|result| {
            let is_change = !matches!(result, SelfCheck::Cloned { .. }) && *result != new;
            if is_change {
                *result = new;
            }
            is_change
        });
    }

    /// Runs the check, and writes a sequence number every `interval`, until `stop` is canceled. Do not drop the future
    /// instead: a file write would continue in the background, and could overwrite a later one.
    pub async fn run(&self, interval: Duration, stop: &CancellationToken) -> io::Result<()> {
        let (mut stored, started_at) = (self.file.read()?, Instant::now());
        let (mut results, mut changes) = (self.results(), self.store.watch(WatchFrom::Now));
        let mut due_at = started_at;
        loop {
            let (result, view) = (results.borrow_and_update().clone(), self.store.view());
            let mut next_pass = Instant::now() + RETRY_DELAY;
            match result {
                SelfCheck::Cloned { original } => {
                    self.save(&mut stored, |stored| stored.original = original).await?;
                    stop.cancelled().await;
                }
                SelfCheck::Pending | SelfCheck::Unconfirmed => {
                    stop.run_until_cancelled(self.ask_leader(&stored, started_at)).await;
                }
                SelfCheck::Restored => {
                    // The next sequence number would hide the restore after a crash.
                    self.save(&mut stored, |stored| stored.is_put_back = true).await?;
                    if self.write_sequence_number(&mut stored, stop).await? {
                        self.save(&mut stored, |stored| stored.is_put_back = false).await?;
                        self.set(SelfCheck::CaughtUp);
                    }
                }
                _ if stored.is_restored(&view, self.node) => self.set(SelfCheck::Restored),
                _ if Instant::now() < due_at => next_pass = due_at,
                _ if !has_revertible_data(&view, self.node) => next_pass += interval,
                _ => {
                    if self.write_sequence_number(&mut stored, stop).await? {
                        due_at = Instant::now() + interval;
                    }
                }
            }
            tokio::select! {
                biased;
                // A clone must be recorded on disk even if its result has already stopped the daemon's tasks.
                _ = results.changed() => {}
                () = stop.cancelled() => return Ok(()),
                change = changes.next() => if change.is_none() { return Ok(()) },
                () = sleep_until(next_pass) => {}
            }
        }
    }

    /// The store learns of the leader only from an accepted session, so a linearizable read proves that this is no clone.
    async fn ask_leader(&self, stored: &StoredSequence, started_at: Instant) {
        let view = timeout(QUERY_TIMEOUT, self.store.linearizable_view()).await.ok().and_then(Result::ok);
        if stored.is_restored(&self.store.view(), self.node) {
            self.set(SelfCheck::Restored);
        } else if view.is_some() || !self.has_moved {
            self.set(SelfCheck::Passed);
        } else if started_at.elapsed() >= CONFIRMATION_TIMEOUT {
            self.set(SelfCheck::Unconfirmed);
        }
    }

    /// Writes a new sequence number to disk and then to the cluster state. Returns whether it was committed.
    async fn write_sequence_number(&self, stored: &mut StoredSequence, stop: &CancellationToken) -> io::Result<bool> {
        let Some(Ok(view)) = stop.run_until_cancelled(self.store.linearizable_view()).await else { return Ok(false) };
        // Without a session, this may be a machine that has been replaced. Its number would make the new one look restored.
        let has_session = self.store.since_quorum_contact() < MAX_HEARTBEAT_AGE;
        // If only this view shows a restore, the next pass records that first.
        if !has_session || stored.is_restored(&view, self.node) != stored.is_put_back {
            return Ok(false);
        }
        self.save(stored, |stored| *stored = stored.next(&view, self.node, || SystemRandomness.next_u64())).await?;
        // Only the leader records a worker's address.
        let transaction = record_sequence_number(&view, self.node, stored.sequence_number(), "", stored.is_put_back);
        let committed = stop.run_until_cancelled(self.store.propose(transaction)).await;
        if let Some(Err(error)) = &committed {
            tracing::debug!(%error, "this node's sequence number is not committed yet");
        }
        Ok(matches!(committed, Some(Ok(_))))
    }

    async fn save(&self, stored: &mut StoredSequence, update: impl FnOnce(&mut StoredSequence)) -> io::Result<()> {
        let mut updated = stored.clone();
        update(&mut updated);
        if updated != *stored {
            self.file.write(updated.clone()).await?;
            *stored = updated;
        }
        Ok(())
    }
}
