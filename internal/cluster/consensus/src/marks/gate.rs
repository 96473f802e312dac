//! Decides which requests a node may send and accept, based on what it knows about its own disk and those of other
//! nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use jaco_state::View;
use jaco_types::{ClusterMeta, Mark, NodeId, NodeMark};
use tokio::sync::watch;
use tokio::time::Instant;

use super::file::StoredMark;
use super::rules::{self, Floor};
use super::{SelfCheck, Sighting};
use crate::log::{LogId, LogState};
use crate::transport::{Evidence, Machine, PeerCall, Preface, Refusal, RefusalCode};

/// How long a reported finding is kept. A machine repeats its report more often than this.
const SIGHTING: Duration = Duration::from_secs(30);

/// A node's filter for incoming and outgoing peer requests.
pub(crate) struct Gate {
    address: String,
    view: Box<dyn Fn() -> View + Send + Sync>,
    /// Changed only while `state` is locked.
    check: watch::Sender<SelfCheck>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    mark: Mark,
    /// Whether there is evidence of a restore. Set before the check finishes, which may still find that this machine is
    /// a clone.
    is_put_back: bool,
    floor: Option<Floor>,
    /// Whether no other node has responded yet, while this node has a new address or is the only voter.
    is_unconfirmed: bool,
    /// See [`Evidence::acknowledged`].
    acknowledged: BTreeMap<NodeId, LogId>,
    /// The nodes that have sent requests since the restore was detected. A restored disk may know none of their
    /// addresses.
    callers: BTreeSet<(NodeId, String)>,
    /// The reported findings, each with its time and the node's known sequence number at that time.
    sightings: BTreeMap<(NodeId, Sighting), (Instant, Mark)>,
}

/// Returns whether a request is part of the Raft protocol, and therefore counts toward a quorum.
fn counts_for_majority(call: &PeerCall) -> bool {
    match call {
        PeerCall::Append(_)
        | PeerCall::Vote(_)
        | PeerCall::PreVote(_)
        | PeerCall::Transfer(_)
        | PeerCall::Snapshot(_) => true,
        PeerCall::Propose(_) | PeerCall::Proposals(_) | PeerCall::ReadIndex(_) | PeerCall::Check(_) => false,
    }
}

fn kept_out(why: &str) -> Result<(), Refusal> {
    Err(Refusal::new(RefusalCode::KeptOut, why))
}

impl Gate {
    /// Creates the gate for the machine at `address`. It is closed until [`Gate::conclude`].
    pub(crate) fn new(
        address: &str,
        stored: &StoredMark,
        view: impl Fn() -> View + Send + Sync + 'static,
    ) -> Arc<Gate> {
        let state = State { mark: stored.mark.into(), is_put_back: stored.is_put_back, ..State::default() };
        let check = watch::Sender::new(SelfCheck::Pending);
        Arc::new(Gate { address: address.to_owned(), view: Box::new(view), check, state: Mutex::new(state) })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // A panic elsewhere leaves the state consistent, because no update has a step that can panic.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn check(&self) -> SelfCheck {
        self.check.borrow().clone()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<SelfCheck> {
        self.check.subscribe()
    }

    fn publish(&self, check: SelfCheck) {
        self.check.send_if_modified(|known| std::mem::replace(known, check) != *known);
    }

    /// Sets the result of a check. Evidence that arrived in the meantime overrides a passing result.
    pub(crate) fn conclude(&self, check: SelfCheck) {
        let state = self.state();
        let is_overruled = state.is_put_back && !matches!(check, SelfCheck::Copy { .. });
        self.publish(if is_overruled { SelfCheck::PutBack } else { check });
    }

    /// Lets a restored node take part normally again.
    pub(crate) fn caught_up(&self) {
        let mut state = self.state();
        (state.is_put_back, state.floor) = (false, None);
        state.callers.clear();
        self.publish(SelfCheck::CaughtUp);
    }

    pub(crate) fn set_mark(&self, mark: Mark) {
        self.state().mark = mark;
    }

    pub(crate) fn set_unconfirmed(&self, is_unconfirmed: bool) {
        self.state().is_unconfirmed = is_unconfirmed;
    }

    pub(crate) fn is_unconfirmed(&self) -> bool {
        self.state().is_unconfirmed
    }

    /// Sets the floor. A learner that is ahead remains so, because its later responses are not examined.
    pub(crate) fn set_floor(&self, mut floor: Floor) {
        let mut state = self.state();
        floor.ahead.extend(state.floor.iter().flat_map(|earlier| &earlier.ahead));
        state.floor = Some(floor);
    }

    pub(crate) fn floor(&self) -> Option<Floor> {
        self.state().floor.clone()
    }

    pub(crate) fn callers(&self) -> BTreeSet<(NodeId, String)> {
        self.state().callers.clone()
    }

    /// Returns this machine's description of itself, as sent to other nodes.
    pub(crate) fn machine(&self) -> Machine {
        let state = self.state();
        let is_copy = matches!(*self.check.borrow(), SelfCheck::Copy { .. });
        Machine { address: self.address.clone(), mark: state.mark.into(), is_put_back: state.is_put_back, is_copy }
    }

    /// Returns what this node knows to have been on another node's disk.
    pub(crate) fn evidence(&self, view: &View, node: NodeId) -> Evidence {
        let acknowledged = self.state().acknowledged.get(&node).copied();
        Evidence { mark: rules::known_mark(view, node).into(), acknowledged }
    }

    /// Returns the header for a request to the node `to`. Returns `None` in a cluster without sequence numbers, whose
    /// nodes may not support the header.
    pub(crate) fn preface(&self, to: NodeId, call: &PeerCall) -> Option<Preface> {
        let view = (self.view)();
        let sender = self.machine();
        // After startup, the view may lag behind the disk.
        let knows_marks =
            view.cluster().is_some_and(ClusterMeta::has_marks) || sender.mark.count > 0 || sender.is_put_back;
        let is_due = knows_marks || matches!(call, PeerCall::Check(_));
        is_due.then(|| Preface { sender, evidence: self.evidence(&view, to) })
    }

    /// Records that a node acknowledged its log up to this entry to this node, as the leader of `term`.
    pub(crate) fn note_acknowledged(&self, node: NodeId, term: u64, entry: LogId) {
        // An entry from an earlier term may be followed by entries that Raft must discard, and a snapshot then briefly
        // discards them all.
        if entry.term == term {
            let mut state = self.state();
            let known = state.acknowledged.entry(node).or_insert(entry);
            *known = std::cmp::max_by_key(*known, entry, |id| rules::rank(*id));
        }
    }

    /// Compares evidence with this node's disk, and closes the gate if the disk was restored from a snapshot. `log`
    /// must be read after the evidence was received.
    pub(crate) fn examine(&self, evidence: Evidence, log: &LogState) {
        let term = log.vote.map_or(0, |vote| vote.term);
        let last = rules::log_end(log, &(self.view)());
        let state = self.state();
        if rules::is_put_back(evidence, state.mark, term, last) {
            self.close(state);
        }
    }

    /// Closes the gate because the disk was restored from a snapshot.
    pub(crate) fn note_put_back(&self) {
        self.close(self.state());
    }

    fn close(&self, mut state: MutexGuard<'_, State>) {
        state.is_put_back = true;
        match self.check() {
            SelfCheck::Passed | SelfCheck::Unanswered | SelfCheck::CaughtUp => self.publish(SelfCheck::PutBack),
            SelfCheck::Pending | SelfCheck::PutBack | SelfCheck::Copy { .. } => {}
        }
    }

    /// Returns whether a node has applied entries that the cluster has lost. Raft would overwrite them in its log but
    /// leave them in its state.
    pub(crate) fn is_ahead(&self, view: &View, node: NodeId) -> bool {
        view.get::<NodeMark>(&node.to_string()).is_some_and(|record| record.is_ahead)
            || self.state().floor.as_ref().is_some_and(|floor| floor.ahead.contains(&node))
    }

    /// Checks whether this node may send a request.
    pub(crate) fn may_send(&self, to: NodeId, call: &PeerCall) -> Result<(), Refusal> {
        // The receiver of a vote request treats the sender's address as the node's address, and a learner would follow
        // any machine as its voter.
        if counts_for_majority(call) && self.is_unconfirmed() {
            return kept_out("no other node has confirmed this node since it started");
        }
        self.may_take_part(&(self.view)(), to, call)
    }

    /// Checks whether this node may serve a request. Examines the request header first, and waits for this node's
    /// self-check to finish if necessary.
    pub(crate) async fn may_answer(
        &self,
        from: NodeId,
        preface: Option<&Preface>,
        call: &PeerCall,
        log: impl Fn() -> LogState,
    ) -> Result<(), Refusal> {
        let view = (self.view)();
        if let Some(Preface { sender, evidence }) = preface
            && !self.is_ahead(&view, from)
        {
            self.examine(*evidence, &log());
            let known = rules::known_mark(&view, from);
            self.note_caller(from, sender, known);
            if sender.is_copy && !matches!(call, PeerCall::Check(_)) {
                return kept_out("the sender is a clone of another server");
            }
            // A sender that knows it was restored enforces its own floor.
            if counts_for_majority(call) && !sender.is_put_back && Mark::from(sender.mark).lacks(known) {
                return kept_out("the sender's disk lacks its node's latest sequence number");
            }
        }
        if preface.is_none() && counts_for_majority(call) && rules::known_mark(&view, from).count > 0 {
            return kept_out("the sender's disk predates its node's first sequence number");
        }
        if counts_for_majority(call) && *self.check.borrow() == SelfCheck::Pending {
            // A rejection would make the leader back off after every follower restart. The watch sender lives as long
            // as the gate.
            let _ended = self.subscribe().wait_for(|check| *check != SelfCheck::Pending).await.is_ok();
        }
        self.may_take_part(&view, from, call)
    }

    fn may_take_part(&self, view: &View, other: NodeId, call: &PeerCall) -> Result<(), Refusal> {
        if matches!(call, PeerCall::Check(_)) {
            return Ok(());
        }
        if self.is_ahead(view, other) {
            return kept_out("one of the nodes has log entries that the only voter has lost");
        }
        let state = self.state();
        match &*self.check.borrow() {
            SelfCheck::Passed | SelfCheck::CaughtUp | SelfCheck::Unanswered => Ok(()),
            SelfCheck::Copy { .. } => kept_out("this server is a clone of another server"),
            SelfCheck::Pending | SelfCheck::PutBack if !counts_for_majority(call) => Ok(()),
            SelfCheck::Pending => kept_out("the node has not finished its startup check yet"),
            SelfCheck::PutBack if state.floor.as_ref().is_some_and(|floor| floor.allows(call)) => Ok(()),
            SelfCheck::PutBack => kept_out("the node was restored from a snapshot and has not caught up yet"),
        }
    }

    fn note_caller(&self, node: NodeId, sender: &Machine, known: Mark) {
        let mut state = self.state();
        if state.is_put_back && !sender.is_copy {
            state.callers.insert((node, sender.address.clone()));
        }
        if sender.is_copy || sender.is_put_back {
            let sighting = if sender.is_copy { Sighting::Copy(sender.address.clone()) } else { Sighting::PutBack };
            state.sightings.retain(|_, (at, _)| at.elapsed() < SIGHTING);
            state.sightings.insert((node, sighting), (Instant::now(), known));
        }
    }

    /// Returns the findings that other machines recently reported about themselves and that still apply.
    pub(crate) fn sightings(&self) -> Vec<(NodeId, Sighting)> {
        let view = (self.view)();
        let holds = |(node, sighting): &(NodeId, Sighting), (at, known): &(Instant, Mark)| {
            // A restored node writes a new sequence number when it has caught up.
            at.elapsed() < SIGHTING && (*sighting != Sighting::PutBack || *known == rules::known_mark(&view, *node))
        };
        self.state().sightings.iter().filter(|(key, seen)| holds(key, seen)).map(|(key, _)| key.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::VoteRequest;

    #[test]
    fn a_second_floor_keeps_the_learners_that_are_ahead() {
        let gate = Gate::new("a:1", &StoredMark::default(), View::default);
        let floor = Floor { term: 1, last: LogId::default(), ahead: BTreeSet::new() };
        gate.set_floor(Floor { ahead: [NodeId(2)].into(), ..floor });
        gate.set_floor(floor);
        assert_eq!([2, 3].map(|id| gate.is_ahead(&View::default(), NodeId(id))), [true, false]);
    }

    #[test]
    fn a_node_whose_view_lags_behind_its_disk_sends_a_preface() {
        let has_preface = |stored: StoredMark| {
            let gate = Gate::new("a:1", &stored, View::default);
            gate.preface(NodeId(2), &PeerCall::Vote(VoteRequest::default())).is_some()
        };
        assert!(!has_preface(StoredMark::default()), "the other node may be of a release without marks");
        assert!(has_preface(StoredMark { mark: Mark { count: 1, id: 7 }.into(), ..StoredMark::default() }));
        assert!(has_preface(StoredMark { is_put_back: true, ..StoredMark::default() }));
    }
}
