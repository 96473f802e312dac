//! Runs the self-check at startup and while there is no leader, lets a restored node catch up, and writes new sequence
//! numbers.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use jaco_state::{Leadership, ProposeError, Store, Transaction, View};
use jaco_types::{Actor, ClusterMeta, Kind, Mark, Node, NodeId, NodeMark, Tombstone};
use tokio::time::Instant;

use super::witnesses::Testimony;
use super::witnesses::rota::{Circle, Rota};
use super::{Inner, ReplicatedStore};
use crate::log::LogWrite;
use crate::marks::{Floor, MarkFile, SelfCheck, StoredMark, rules};
use crate::options::Randomness;
use crate::runtime::Runtime;

/// The time between two passes while there are nodes to query or a sequence number to write.
const TICK: Duration = Duration::from_millis(500);
/// How often a node that is only waiting for its next sequence number checks within each sequence number interval.
const LOOKS_PER_MARK: u32 = 60;
/// A node queries the others again if no leader has contacted it for this long, because another machine may have
/// replaced it.
const LEADERLESS: Duration = Duration::from_secs(2);
/// How long the only voter waits for any response at a new address, because a clone's network may come up late. Other
/// nodes keep waiting.
const PATIENCE: Duration = Duration::from_secs(30);
/// How often a clone reports to the nodes that it is still running.
const REMINDER: Duration = Duration::from_secs(10);

/// Why a pass did not complete. The next pass retries.
#[derive(Debug, thiserror::Error)]
enum PassError {
    #[error("cannot write this node's sequence number to disk: {0}")]
    Disk(#[from] io::Error),
    #[error(transparent)]
    Store(#[from] ProposeError),
}

/// The state of the self-check loop.
pub(super) struct Marking<R: Runtime> {
    store: ReplicatedStore<R>,
    file: MarkFile,
    /// The content of the file.
    stored: StoredMark,
    randomness: Arc<dyn Randomness>,
    opened: Instant,
    /// The node's known address when the store was opened, if it differs from this machine's address.
    former_address: Option<String>,
    testimony: Testimony,
    rota: Rota,
    /// When this process last wrote a sequence number, and the view at that time.
    marked: Option<(Instant, View)>,
}

impl<R: Runtime> Marking<R> {
    /// Creates the loop. Opens the gate immediately if there is no node to query.
    pub(super) async fn begin(
        store: ReplicatedStore<R>,
        file: MarkFile,
        stored: StoredMark,
        randomness: Arc<dyn Randomness>,
    ) -> Self {
        let opened = Instant::now();
        let testimony = Testimony::default();
        let former_address = store.inner.former_address(&store.view());
        let rota = Rota::of(store.inner.node_id);
        let marking =
            Marking { store, file, stored, randomness, opened, former_address, testimony, rota, marked: None };
        let inner = &marking.store.inner;
        let view = marking.store.view();
        let original = &marking.stored.original;
        let has_witness = has_marks(&view, inner.node_id) && (view.count::<Node>() > 1 || inner.has_moved(&view));
        // A clone that was given its original's address is meant to replace it.
        if !original.is_empty() && *original != inner.address {
            marking.conclude(SelfCheck::Copy { original: original.clone() }).await;
        } else if !has_witness {
            marking.conclude(SelfCheck::Passed).await;
        }
        marking
    }

    /// Runs until the store stops.
    pub(super) async fn run(mut self) {
        // Until the Raft task has run, its metrics list no voters, and every node would consider itself the only one.
        self.store.answers().await;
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
            self.rota.pass_ends();
            let next = async {
                tokio::select! {
                    biased;
                    _ = checks.changed() => {}
                    () = self.pause(&before) => {}
                }
            };
            if self.unless_stopped(next).await.is_err() {
                return;
            }
        }
    }

    /// Waits until the next pass is due.
    async fn pause(&self, check: &SelfCheck) {
        let inner = &self.store.inner;
        let is_checked = matches!(check, SelfCheck::Passed | SelfCheck::CaughtUp) && !inner.gate.is_unconfirmed();
        // The rotation counts passes, so its countdown must finish before passes become infrequent.
        if let Some((marked_at, _)) = &self.marked
            && is_checked
            && self.rota.is_due()
            && inner.has_leader()
        {
            let rest = rest(inner.limits.mark_interval, marked_at.elapsed());
            let _rested = tokio::time::timeout(rest, inner.leader_missed.notified()).await;
        } else {
            tokio::time::sleep(if matches!(check, SelfCheck::Copy { .. }) { REMINDER } else { TICK }).await;
        }
    }

    /// Cancels a wait when the store stops. Not for file writes, which must finish before the store stops, or they
    /// could overwrite a write by the next store.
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
            SelfCheck::Copy { original } => {
                self.unless_stopped(inner.ask_witnesses(&self.testimony, Circle::All)).await?;
                self.save(StoredMark { original: original.clone(), ..self.stored.clone() }).await
            }
            SelfCheck::Pending | SelfCheck::Unanswered => self.ask(Circle::All).await,
            SelfCheck::PutBack => self.catch_up().await,
            SelfCheck::Passed | SelfCheck::CaughtUp if !self.stored.original.is_empty() => {
                self.save(StoredMark { original: String::new(), ..self.stored.clone() }).await
            }
            SelfCheck::Passed | SelfCheck::CaughtUp if !has_marks(&view, inner.node_id) => Ok(()),
            SelfCheck::Passed | SelfCheck::CaughtUp if inner.gate.is_unconfirmed() => self.ask(Circle::All).await,
            SelfCheck::Passed | SelfCheck::CaughtUp if !inner.has_leader() => {
                let Some(circle) = self.rota.next_round(view.count::<Node>()) else { return Ok(()) };
                self.ask(circle).await
            }
            // A new sequence number would be sent with the query and make the original consider itself restored, so it
            // is deferred.
            SelfCheck::Passed if self.has_just_moved_alone(&view) => self.ask_former_address().await,
            SelfCheck::Passed | SelfCheck::CaughtUp if self.is_due(&view) => self.mark().await.map(drop),
            SelfCheck::Passed | SelfCheck::CaughtUp => Ok(()),
        }
    }

    /// Queries the other nodes, and derives the result from their responses.
    async fn ask(&mut self, circle: Circle) -> Result<(), PassError> {
        let inner = self.store.inner.clone();
        self.testimony = self.unless_stopped(inner.ask_witnesses(&self.testimony, circle)).await?;
        if let Some(original) = self.testimony.original.clone() {
            return self.become_copy(original).await;
        }
        let view = self.store.view();
        inner.compare_with_own_view(&view);
        let is_unanswered = self.testimony.answers.is_empty() && view.count::<Node>() > 1;
        if !is_unanswered {
            inner.gate.set_unconfirmed(false);
        }
        let must_wait = is_unanswered && inner.has_moved(&view);
        match inner.gate.check() {
            SelfCheck::Pending | SelfCheck::Unanswered if !must_wait => {
                // The only voter elects itself, and must not overwrite what a learner has applied.
                inner.gate.set_unconfirmed(is_unanswered && inner.is_alone());
                self.conclude(SelfCheck::Passed).await;
            }
            SelfCheck::Pending if self.opened.elapsed() >= PATIENCE => {
                inner.gate.set_unconfirmed(true);
                // The only voter needs no other node to operate, and its learners may be permanently offline.
                self.conclude(if inner.is_alone() { SelfCheck::Passed } else { SelfCheck::Unanswered }).await;
            }
            SelfCheck::Pending
            | SelfCheck::Unanswered
            | SelfCheck::Passed
            | SelfCheck::PutBack
            | SelfCheck::CaughtUp
            | SelfCheck::Copy { .. } => {}
        }
        Ok(())
    }

    fn has_just_moved_alone(&self, view: &View) -> bool {
        self.former_address.is_some() && view.count::<Node>() == 1 && self.opened.elapsed() < PATIENCE
    }

    /// Probes the node's previous address. A single node has no peer to wait for, so it starts immediately, but its
    /// original may respond once the network is up.
    async fn ask_former_address(&mut self) -> Result<(), PassError> {
        let Some(address) = self.former_address.clone() else { return Ok(()) };
        let inner = self.store.inner.clone();
        let own = inner.gate.machine();
        if self.unless_stopped(inner.is_copy_of(&address, inner.node_id, &own)).await? {
            self.become_copy(address).await?;
        }
        Ok(())
    }

    /// Records that this machine is a clone. The gate closes even if the disk write fails.
    async fn become_copy(&mut self, original: String) -> Result<(), PassError> {
        let saved = self.save(StoredMark { original: original.clone(), ..self.stored.clone() }).await;
        self.conclude(SelfCheck::Copy { original }).await;
        saved
    }

    async fn conclude(&self, check: SelfCheck) {
        let inner = &self.store.inner;
        inner.gate.conclude(check);
        if inner.gate.check() == SelfCheck::Passed {
            inner.allow_elections().await;
        }
    }

    /// Computes the floor, follows the leader from there, and records that this node was restored from a snapshot.
    async fn catch_up(&mut self) -> Result<(), PassError> {
        let inner = self.store.inner.clone();
        self.save(StoredMark { is_put_back: true, ..self.stored.clone() }).await?;
        self.ask(Circle::All).await?;
        if inner.gate.check() != SelfCheck::PutBack {
            return Ok(());
        }
        let own = inner.testify(inner.node_id);
        let floor = Floor::of(inner.node_id, &own, &self.testimony.answers, &self.testimony.knowing_more)
            .or(inner.gate.floor());
        let Some(floor) = floor else { return Ok(()) };
        let may_lead = rules::rank(own.last) >= rules::rank(floor.last);
        inner.gate.set_floor(floor);
        // Otherwise its outdated membership could make it the only voter.
        if may_lead {
            inner.allow_elections().await;
        }
        if !self.mark().await? {
            return Ok(());
        }
        // The sequence number comes after every entry that this node had lost. Those entries are applied now, but a
        // crash could still lose them.
        let (sender, flushed) = tokio::sync::oneshot::channel();
        inner.log.submit(LogWrite::Append(Vec::new()), Box::new(move |result| drop(sender.send(result))));
        self.unless_stopped(flushed).await?.map_err(io::Error::other)??;
        self.save(StoredMark { is_put_back: false, ..self.stored.clone() }).await?;
        inner.gate.caught_up();
        inner.allow_elections().await;
        Ok(())
    }

    /// Returns whether a new sequence number is due: once after each startup, and then periodically while the disk has
    /// something to lose.
    fn is_due(&self, view: &View) -> bool {
        let inner = &self.store.inner;
        let has_changed =
            |then: &View| view.changes_since(then).iter().any(|change| change.known_kind() != Some(Kind::NodeMark));
        let is_old = |(at, then): &(Instant, View)| {
            at.elapsed() >= inner.limits.mark_interval && (rules::has_data(view, inner.node_id) || has_changed(then))
        };
        // In a single-node cluster, the store is reverted together with the disk, so sequence numbers would detect
        // nothing. They are written only to keep a recorded address current.
        let is_of_use = view.count::<Node>() > 1 || inner.has_moved(view) && view.count::<NodeMark>() > 0;
        is_of_use && self.marked.as_ref().is_none_or(is_old)
    }

    /// Writes a new sequence number to disk and then to the store. Returns whether this node's view contains it.
    async fn mark(&mut self) -> Result<bool, PassError> {
        let inner = self.store.inner.clone();
        let view = self.unless_stopped(self.store.linearizable_view()).await??;
        let was_put_back = inner.gate.machine().is_put_back;
        inner.compare_with_own_view(&view);
        let floor = inner.gate.floor();
        if inner.gate.machine().is_put_back && !(was_put_back && floor.is_some()) {
            return Ok(false);
        }
        let known = rules::known_mark(&view, inner.node_id);
        // An uncommitted sequence number is proposed again. Incrementing it would let two machines overtake each other.
        if self.stored.mark.count <= known.count {
            let mark = Mark { count: known.count.saturating_add(1), id: self.randomness.next_u64() };
            self.save(StoredMark { mark: mark.into(), ..self.stored.clone() }).await?;
        }
        let transaction = record(&view, inner.node_id, self.stored.mark.into(), &inner.address, floor.as_ref());
        let commit = self.unless_stopped(self.store.propose(transaction)).await??;
        let reached = tokio::time::timeout(inner.limits.deadline, self.store.reached(commit.index));
        let Ok(view) = self.unless_stopped(reached).await? else { return Ok(false) };
        self.marked = Some((Instant::now(), view?));
        Ok(true)
    }

    async fn save(&mut self, stored: StoredMark) -> Result<(), PassError> {
        if stored != self.stored {
            self.file.write(stored.clone()).await?;
            self.store.inner.gate.set_mark(stored.mark.into());
            self.stored = stored;
        }
        Ok(())
    }
}

impl<R: Runtime> Inner<R> {
    /// Compares the sequence number in this node's own view with its disk. The only voter leaves that to its learners,
    /// because it could not catch up without their responses.
    fn compare_with_own_view(&self, view: &View) {
        if !self.is_alone() {
            self.gate.examine(self.gate.evidence(view, self.node_id), &self.log.state());
        }
    }

    fn former_address(&self, view: &View) -> Option<String> {
        rules::known_address(view, self.node_id).filter(|known| *known != self.address).map(str::to_owned)
    }

    fn has_moved(&self, view: &View) -> bool {
        self.former_address(view).is_some()
    }

    /// Returns whether this node is the leader, or has recently heard from its leader.
    fn has_leader(&self) -> bool {
        match self.leadership() {
            Leadership::Leader { .. } => true,
            Leadership::Follower { leader } => {
                leader.and_then(|leader| self.last_leader.silence(leader)).is_some_and(|silence| silence < LEADERLESS)
            }
        }
    }

    /// Enables elections. Raft starts with them disabled, because the only voter would win one without a single request
    /// that the gate could reject.
    async fn allow_elections(&self) {
        self.raft.runtime_config().elect(true);
        // A single voter need not wait for an election timeout.
        if self.raft.voter_ids().eq([self.node_id.0]) && !matches!(self.leadership(), Leadership::Leader { .. }) {
            // This fails only if Raft has stopped, which the store reports separately.
            let _ended = self.raft.trigger().elect(false).await;
        }
    }
}

/// Returns how long a node sleeps while it is only waiting for its next sequence number. Once the interval has passed,
/// that sequence number waits for a change in the store.
fn rest(interval: Duration, since_mark: Duration) -> Duration {
    let until_due = interval.checked_sub(since_mark).unwrap_or(Duration::MAX);
    until_due.min(interval / LOOKS_PER_MARK).max(TICK)
}

/// Returns whether the cluster uses sequence numbers and the node belongs to it.
fn has_marks(view: &View, node: NodeId) -> bool {
    view.cluster().is_some_and(ClusterMeta::has_marks) && view.get::<Node>(&node.to_string()).is_some()
}

/// Builds the transaction that records a sequence number. A node with a floor was restored from a snapshot.
fn record(view: &View, node: NodeId, mark: Mark, address: &str, floor: Option<&Floor>) -> Transaction {
    let mut transaction = Transaction::new(Actor::Runtime);
    transaction.check_absent::<Tombstone>(node.to_string());
    let mut change = |node: NodeId, change: &dyn Fn(NodeMark) -> NodeMark| {
        let key = node.to_string();
        let before = view.get::<NodeMark>(&key).cloned().unwrap_or(NodeMark::unmarked(node));
        transaction.check_unchanged::<NodeMark>(&key, view.version::<NodeMark>(&key)).put(change(before));
    };
    let has_old_data = floor.is_some() && rules::has_data(view, node);
    change(node, &|before| NodeMark {
        mark,
        address: address.to_owned(),
        data_waits: before.data_waits || has_old_data,
        ..before
    });
    for learner in floor.iter().flat_map(|floor| &floor.ahead) {
        change(*learner, &|before| NodeMark { is_ahead: true, ..before });
    }
    if floor.is_some() {
        let hostname = view.get::<Node>(&node.to_string()).map(|node| node.hostname.to_string()).unwrap_or_default();
        transaction.audit("node_put_back", [("hostname", hostname), ("has_data", has_old_data.to_string())]);
    }
    transaction
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rest_ends_with_the_interval_of_marks() {
        let rests =
            [0, 298, 300, 301].map(|since| rest(Duration::from_secs(300), Duration::from_secs(since)).as_millis());
        assert_eq!(rests, [5_000, 2_000, 500, 5_000]);
    }
}
