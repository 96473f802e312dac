//! Runs the self-check, which detects whether this node is a clone or was restored from a disk snapshot.
//!
//! The check runs at startup and while there is no leader. This loop also lets a restored node catch up, and writes the
//! sequence numbers from which a later restore is detected (see the `self_check` module).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use jaco_state::{Leadership, ProposeError, Store, View};
use jaco_types::{ClusterMeta, Kind, Node, NodeId, NodeMark};
use tokio::time::Instant;

use super::peer_check::PeerCheckResults;
use super::peer_check::rotation::{PeerSelection, Rotation};
use super::{Inner, ReplicatedStore};
use crate::log::LogWrite;
use crate::options::Randomness;
use crate::runtime::Runtime;
use crate::self_check::{Floor, SelfCheck, SequenceFile, StoredSequence, record_sequence_number, rules, update_mark};

/// The time between two passes while there are nodes to query or a sequence number to write.
const PASS_INTERVAL: Duration = Duration::from_millis(500);
/// The number of passes per sequence number interval while the node is only waiting to write its next sequence number.
const CHECKS_PER_INTERVAL: u32 = 60;
/// A node queries the others again if no leader has contacted it for this long, because another machine may have
/// replaced it.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the only voter waits for any peer to respond after its address has changed, because a clone's network may
/// come up late. Other nodes wait indefinitely.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a clone reports to the nodes that it is still running.
const CLONE_REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Why a pass did not complete. The next pass retries.
#[derive(Debug, thiserror::Error)]
enum PassError {
    #[error("cannot write this node's sequence number to disk: {0}")]
    Disk(#[from] io::Error),
    #[error(transparent)]
    Store(#[from] ProposeError),
}

/// The state of the self-check loop.
pub(super) struct SelfCheckLoop<R: Runtime> {
    store: ReplicatedStore<R>,
    file: SequenceFile,
    /// The content of the file.
    stored: StoredSequence,
    randomness: Arc<dyn Randomness>,
    opened_at: Instant,
    /// The node's known address when the store was opened, if it differs from this machine's address.
    former_address: Option<String>,
    results: PeerCheckResults,
    rotation: Rotation,
    /// When this process last wrote a sequence number, and the view at that time.
    last_written: Option<(Instant, View)>,
}

impl<R: Runtime> SelfCheckLoop<R> {
    /// Creates the loop. Opens the gate (the filter for peer requests) immediately if there is no node to query.
    pub(super) async fn begin(
        store: ReplicatedStore<R>,
        file: SequenceFile,
        stored: StoredSequence,
        randomness: Arc<dyn Randomness>,
    ) -> Self {
        let opened_at = Instant::now();
        let results = PeerCheckResults::default();
        let former_address = store.inner.former_address(&store.view());
        let rotation = Rotation::for_node(store.inner.node_id);
        let self_check = SelfCheckLoop {
            store,
            file,
            stored,
            randomness,
            opened_at,
            former_address,
            results,
            rotation,
            last_written: None,
        };
        let inner = &self_check.store.inner;
        let view = self_check.store.view();
        let original = &self_check.stored.original;
        let has_peer =
            has_sequence_numbers(&view, inner.node_id) && (view.managers().count() > 1 || inner.has_moved(&view));
        // A clone that was given the address of the machine that it was cloned from (the original) is meant to replace
        // that machine.
        if !original.is_empty() && *original != inner.address {
            self_check.set_result(SelfCheck::Cloned { original: original.clone() }).await;
        } else if !has_peer {
            self_check.set_result(SelfCheck::Passed).await;
        }
        self_check
    }

    /// Runs until the store stops.
    pub(super) async fn run(mut self) {
        // Until the Raft task has run, its metrics list no voters, and every node would consider itself the only one.
        self.store.ping().await;
        let mut checks = self.store.inner.gate.subscribe();
        let mut last_error = String::new();
        loop {
            let before = checks.borrow_and_update().clone();
            match self.pass(&before).await {
                Ok(()) => last_error.clear(),
                Err(PassError::Store(error)) => {
                    tracing::debug!(%error, "this node's sequence number is not committed yet")
                }
                Err(error @ PassError::Disk(_)) => {
                    if std::mem::replace(&mut last_error, error.to_string()) != last_error {
                        tracing::warn!("{error}");
                    }
                }
            }
            self.rotation.count_pass();
            let next = async {
                tokio::select! {
                    biased;
                    _ = checks.changed() => {}
                    () = self.wait_for_next_pass(&before) => {}
                }
            };
            if self.unless_stopped(next).await.is_err() {
                return;
            }
        }
    }

    /// Waits until the next pass is due.
    async fn wait_for_next_pass(&self, check: &SelfCheck) {
        let inner = &self.store.inner;
        let is_checked = matches!(check, SelfCheck::Passed | SelfCheck::CaughtUp) && !inner.gate.is_unconfirmed();
        // `Rotation` measures the delay until its next queries in passes, so keep the passes frequent until that delay
        // is over.
        if let Some((written_at, _)) = &self.last_written
            && is_checked
            && self.rotation.is_due()
            && inner.has_leader()
        {
            let idle_delay = idle_delay(inner.limits.sequence_number_interval, written_at.elapsed());
            let _waited = tokio::time::timeout(idle_delay, inner.leader_missed.notified()).await;
        } else {
            tokio::time::sleep(if matches!(check, SelfCheck::Cloned { .. }) {
                CLONE_REPORT_INTERVAL
            } else {
                PASS_INTERVAL
            })
            .await;
        }
    }

    /// Cancels a wait when the store stops. Do not use it for file writes: a canceled write continues in the
    /// background, and could overwrite a write by the reopened store.
    async fn unless_stopped<T>(&self, wait: impl Future<Output = T>) -> Result<T, ProposeError> {
        let mut stopping = self.store.inner.stopping.subscribe();
        tokio::select! {
            biased;
            _ = stopping.wait_for(|stopping| *stopping) => Err(ProposeError::Stopped),
            done = wait => Ok(done),
        }
    }

    async fn pass(&mut self, check: &SelfCheck) -> Result<(), PassError> {
        let inner = self.store.inner.clone();
        let view = self.store.view();
        match check {
            SelfCheck::Cloned { original } => {
                self.unless_stopped(inner.query_peers(&self.results, PeerSelection::All)).await?;
                self.save(StoredSequence { original: original.clone(), ..self.stored.clone() }).await
            }
            SelfCheck::Pending | SelfCheck::Unconfirmed => self.query_peers(PeerSelection::All).await,
            SelfCheck::Restored => self.catch_up().await,
            SelfCheck::Passed | SelfCheck::CaughtUp if !self.stored.original.is_empty() => {
                self.save(StoredSequence { original: String::new(), ..self.stored.clone() }).await
            }
            SelfCheck::Passed | SelfCheck::CaughtUp if !has_sequence_numbers(&view, inner.node_id) => Ok(()),
            SelfCheck::Passed | SelfCheck::CaughtUp if inner.gate.is_unconfirmed() => {
                self.query_peers(PeerSelection::All).await
            }
            SelfCheck::Passed | SelfCheck::CaughtUp if !inner.has_leader() => {
                let Some(peers) = self.rotation.next_round(view.managers().count()) else { return Ok(()) };
                self.query_peers(peers).await
            }
            // Defer the new sequence number. The probe would carry it to the original, which would then consider itself
            // restored from a snapshot.
            SelfCheck::Passed if self.is_recently_moved_single_node(&view) => self.probe_former_address().await,
            SelfCheck::Passed | SelfCheck::CaughtUp if self.is_sequence_number_due(&view) => {
                self.next_sequence_number().await.map(drop)
            }
            SelfCheck::Passed | SelfCheck::CaughtUp => Ok(()),
        }
    }

    /// Queries the other nodes, and derives the result from their responses.
    async fn query_peers(&mut self, peers: PeerSelection) -> Result<(), PassError> {
        let inner = self.store.inner.clone();
        self.results = self.unless_stopped(inner.query_peers(&self.results, peers)).await?;
        if let Some(original) = self.results.original_address.clone() {
            return self.become_clone(original).await;
        }
        let view = self.store.view();
        inner.compare_with_own_view(&view);
        let no_response = self.results.replies.is_empty() && view.managers().count() > 1;
        if !no_response {
            inner.gate.set_unconfirmed(false);
        }
        let must_wait = no_response && inner.has_moved(&view);
        match inner.gate.check() {
            SelfCheck::Pending | SelfCheck::Unconfirmed if !must_wait => {
                // The only voter elects itself. It stays unconfirmed until a learner responds, so that it cannot
                // overwrite entries that a learner has applied.
                inner.gate.set_unconfirmed(no_response && inner.is_sole_voter());
                self.set_result(SelfCheck::Passed).await;
            }
            SelfCheck::Pending if self.opened_at.elapsed() >= CONFIRMATION_TIMEOUT => {
                inner.gate.set_unconfirmed(true);
                // The only voter needs no other node to operate, and its learners may be permanently offline.
                self.set_result(if inner.is_sole_voter() { SelfCheck::Passed } else { SelfCheck::Unconfirmed }).await;
            }
            SelfCheck::Pending
            | SelfCheck::Unconfirmed
            | SelfCheck::Passed
            | SelfCheck::Restored
            | SelfCheck::CaughtUp
            | SelfCheck::Cloned { .. } => {}
        }
        Ok(())
    }

    fn is_recently_moved_single_node(&self, view: &View) -> bool {
        self.former_address.is_some() && view.managers().count() == 1 && self.opened_at.elapsed() < CONFIRMATION_TIMEOUT
    }

    /// Probes the node's previous address. A single node has no peer to wait for, so it starts immediately, but its
    /// original may respond once the network is up.
    async fn probe_former_address(&mut self) -> Result<(), PassError> {
        let Some(address) = self.former_address.clone() else { return Ok(()) };
        let inner = self.store.inner.clone();
        let local = inner.gate.machine_info();
        if self.unless_stopped(inner.is_clone_of(&address, inner.node_id, &local)).await? {
            self.become_clone(address).await?;
        }
        Ok(())
    }

    /// Records that this machine is a clone. The gate closes even if the disk write fails.
    async fn become_clone(&mut self, original: String) -> Result<(), PassError> {
        let saved = self.save(StoredSequence { original: original.clone(), ..self.stored.clone() }).await;
        self.set_result(SelfCheck::Cloned { original }).await;
        saved
    }

    async fn set_result(&self, check: SelfCheck) {
        let inner = &self.store.inner;
        inner.gate.set_result(check);
        if inner.gate.check() == SelfCheck::Passed {
            inner.allow_elections().await;
        }
    }

    /// Computes the `Floor` (the minimum term and log position at which this node may take part in Raft), catches up
    /// with the leader, and records that this node was restored from a snapshot.
    async fn catch_up(&mut self) -> Result<(), PassError> {
        let inner = self.store.inner.clone();
        self.save(StoredSequence { is_put_back: true, ..self.stored.clone() }).await?;
        self.query_peers(PeerSelection::All).await?;
        if inner.gate.check() != SelfCheck::Restored {
            return Ok(());
        }
        let local = inner.check_reply(inner.node_id);
        let floor = Floor::compute(inner.node_id, &local, &self.results.replies, &self.results.nodes_ahead)
            .or(inner.gate.floor());
        let Some(floor) = floor else { return Ok(()) };
        let may_lead = rules::log_order(local.last) >= rules::log_order(floor.last);
        inner.gate.set_floor(floor);
        // A node whose log is below the floor must not start elections, because its outdated membership could make it
        // the only voter.
        if may_lead {
            inner.allow_elections().await;
        }
        if !self.next_sequence_number().await? {
            return Ok(());
        }
        // The new sequence number follows every entry that this node had lost, so those entries are applied now. Sync
        // the log, because a crash could still lose them.
        let (sender, flushed) = tokio::sync::oneshot::channel();
        inner.log.submit(LogWrite::Append(Vec::new()), Box::new(move |result| drop(sender.send(result))));
        self.unless_stopped(flushed).await?.map_err(io::Error::other)??;
        self.save(StoredSequence { is_put_back: false, ..self.stored.clone() }).await?;
        inner.gate.caught_up();
        inner.allow_elections().await;
        Ok(())
    }

    /// Returns whether a new sequence number is due: once after each startup, and then periodically while the node
    /// stores container data or the cluster state is changing.
    fn is_sequence_number_due(&self, view: &View) -> bool {
        let inner = &self.store.inner;
        let has_changed = |old_view: &View| {
            view.changes_since(old_view).iter().any(|change| change.known_kind() != Some(Kind::NodeMark))
        };
        let needs_renewal = |(at, old_view): &(Instant, View)| {
            at.elapsed() >= inner.limits.sequence_number_interval
                && (rules::has_revertible_data(view, inner.node_id) || has_changed(old_view))
        };
        // In a single-node cluster, the store is reverted together with the disk, so sequence numbers would detect
        // nothing. Such a node writes one only to update the address that is stored with it.
        let is_useful = view.managers().count() > 1 || inner.has_moved(view) && view.count::<NodeMark>() > 0;
        is_useful && self.last_written.as_ref().is_none_or(needs_renewal)
    }

    /// Writes a new sequence number to disk and then to the store. Returns whether this node's view contains it.
    async fn next_sequence_number(&mut self) -> Result<bool, PassError> {
        let inner = self.store.inner.clone();
        let view = self.unless_stopped(self.store.linearizable_view()).await??;
        let was_restored = inner.gate.machine_info().is_put_back;
        inner.compare_with_own_view(&view);
        let floor = inner.gate.floor();
        if inner.gate.machine_info().is_put_back && !(was_restored && floor.is_some()) {
            return Ok(false);
        }
        self.save(self.stored.next(&view, inner.node_id, || self.randomness.next_u64())).await?;
        let mut transaction =
            record_sequence_number(&view, inner.node_id, self.stored.mark.into(), &inner.address, floor.is_some());
        for learner in floor.iter().flat_map(|floor| &floor.learners_ahead) {
            update_mark(&mut transaction, &view, *learner, |before| NodeMark { is_ahead: true, ..before });
        }
        let commit = self.unless_stopped(self.store.propose(transaction)).await??;
        let reached = tokio::time::timeout(inner.limits.request_timeout, self.store.reached(commit.index));
        let Ok(view) = self.unless_stopped(reached).await? else { return Ok(false) };
        self.last_written = Some((Instant::now(), view?));
        Ok(true)
    }

    async fn save(&mut self, stored: StoredSequence) -> Result<(), PassError> {
        if stored != self.stored {
            self.file.write(stored.clone()).await?;
            self.store.inner.gate.set_sequence_number(stored.mark.into());
            self.stored = stored;
        }
        Ok(())
    }
}

impl<R: Runtime> Inner<R> {
    /// Compares the sequence number in this node's own view with the one on its disk. The only voter relies on its
    /// learners' evidence instead, because it could not catch up without their responses.
    fn compare_with_own_view(&self, view: &View) {
        if !self.is_sole_voter() {
            self.gate.check_evidence(self.gate.evidence(view, self.node_id), &self.log.state());
        }
    }

    fn former_address(&self, view: &View) -> Option<String> {
        rules::known_address(view, self.node_id).filter(|recorded| *recorded != self.address).map(str::to_owned)
    }

    fn has_moved(&self, view: &View) -> bool {
        self.former_address(view).is_some()
    }

    /// Returns whether this node is the leader, or has recently heard from its leader.
    fn has_leader(&self) -> bool {
        match self.leadership() {
            Leadership::Leader { .. } => true,
            Leadership::Follower { leader } => leader
                .and_then(|leader| self.last_leader.since_contact(leader))
                .is_some_and(|idle_time| idle_time < LEADERLESS_TIMEOUT),
        }
    }

    /// Enables elections. Raft starts with elections disabled, because the only voter would elect itself without
    /// sending a request, and so bypass the gate.
    async fn allow_elections(&self) {
        self.raft.runtime_config().elect(true);
        // A single voter need not wait for an election timeout.
        if self.raft.voter_ids().eq([self.node_id.0]) && !matches!(self.leadership(), Leadership::Leader { .. }) {
            // This fails only if Raft has stopped, which the store reports separately.
            let _ended = self.raft.trigger().elect(false).await;
        }
    }
}

/// Returns how long a node sleeps while it is only waiting to write its next sequence number. Once the interval has
/// passed, the node polls for a change in the store.
fn idle_delay(interval: Duration, since_write: Duration) -> Duration {
    let until_due = interval.checked_sub(since_write).unwrap_or(Duration::MAX);
    until_due.min(interval / CHECKS_PER_INTERVAL).max(PASS_INTERVAL)
}

/// Returns whether the cluster uses sequence numbers and the node belongs to it.
fn has_sequence_numbers(view: &View, node: NodeId) -> bool {
    view.cluster().is_some_and(ClusterMeta::has_sequence_numbers) && view.get::<Node>(&node.to_string()).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_idle_delay_ends_with_the_sequence_number_interval() {
        let delays = [0, 298, 300, 301]
            .map(|since| idle_delay(Duration::from_secs(300), Duration::from_secs(since)).as_millis());
        assert_eq!(delays, [5_000, 2_000, 500, 5_000]);
    }
}
