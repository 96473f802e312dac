//! Filters a node's incoming and outgoing peer requests, to fence clones and nodes that were restored from a disk
//! snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use jaco_state::View;
use jaco_types::{ClusterMeta, NodeId, NodeMark, SequenceNumber};
use tokio::sync::watch;
use tokio::time::Instant;

use super::file::StoredSequence;
use super::rules::{self, Floor};
use super::{SelfCheck, SelfCheckFinding};
use crate::log::{LogId, LogState};
use crate::transport::{Evidence, MachineInfo, PeerCall, Rejection, RejectionCode, SelfCheckHeader};

/// How long a finding (another machine's report that it is a clone or was restored) is kept. A machine repeats its
/// report more often than this.
const FINDING_TTL: Duration = Duration::from_secs(30);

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
    sequence_number: SequenceNumber,
    /// Whether there is evidence of a restore. Set before the check finishes, which may still find that this machine is
    /// a clone.
    is_restored: bool,
    floor: Option<Floor>,
    /// Whether no other node has responded yet, while this node has a new address or is the only voter.
    is_unconfirmed: bool,
    /// See [`Evidence::acknowledged`].
    acknowledged: BTreeMap<NodeId, LogId>,
    /// The nodes that have sent requests since the restore was detected, with their addresses, which may all be missing
    /// from the restored disk.
    callers: BTreeSet<(NodeId, String)>,
    /// The reported findings, each with its time and the node's known sequence number at that time.
    findings: BTreeMap<(NodeId, SelfCheckFinding), (Instant, SequenceNumber)>,
}

/// Returns whether a request is part of the Raft protocol, and therefore counts toward a quorum.
fn counts_toward_quorum(call: &PeerCall) -> bool {
    match call {
        PeerCall::Append(_)
        | PeerCall::Vote(_)
        | PeerCall::PreVote(_)
        | PeerCall::Transfer(_)
        | PeerCall::Snapshot(_) => true,
        PeerCall::Propose(_) | PeerCall::Proposals(_) | PeerCall::ReadIndex(_) | PeerCall::Check(_) => false,
    }
}

fn exclude(reason: &str) -> Result<(), Rejection> {
    Err(Rejection::new(RejectionCode::KeptOut, reason))
}

impl Gate {
    /// Creates the gate for the machine at `address`. It is closed until [`Gate::set_result`].
    pub(crate) fn new(
        address: &str,
        stored: &StoredSequence,
        view: impl Fn() -> View + Send + Sync + 'static,
    ) -> Arc<Gate> {
        let state = State { sequence_number: stored.mark.into(), is_restored: stored.is_put_back, ..State::default() };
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
    pub(crate) fn set_result(&self, check: SelfCheck) {
        let state = self.state();
        let is_overridden = state.is_restored && !matches!(check, SelfCheck::Cloned { .. });
        self.publish(if is_overridden { SelfCheck::Restored } else { check });
    }

    /// Lets a restored node take part normally again.
    pub(crate) fn caught_up(&self) {
        let mut state = self.state();
        (state.is_restored, state.floor) = (false, None);
        state.callers.clear();
        self.publish(SelfCheck::CaughtUp);
    }

    pub(crate) fn set_sequence_number(&self, sequence_number: SequenceNumber) {
        self.state().sequence_number = sequence_number;
    }

    pub(crate) fn set_unconfirmed(&self, is_unconfirmed: bool) {
        self.state().is_unconfirmed = is_unconfirmed;
    }

    pub(crate) fn is_unconfirmed(&self) -> bool {
        self.state().is_unconfirmed
    }

    /// Sets the floor: the minimum term and log position at which this restored node takes part in Raft. A learner that
    /// is listed in `learners_ahead` stays listed, because its later responses are not checked.
    pub(crate) fn set_floor(&self, mut floor: Floor) {
        let mut state = self.state();
        floor.learners_ahead.extend(state.floor.iter().flat_map(|earlier| &earlier.learners_ahead));
        state.floor = Some(floor);
    }

    pub(crate) fn floor(&self) -> Option<Floor> {
        self.state().floor.clone()
    }

    pub(crate) fn callers(&self) -> BTreeSet<(NodeId, String)> {
        self.state().callers.clone()
    }

    /// Returns this machine's description of itself, as sent to other nodes.
    pub(crate) fn machine_info(&self) -> MachineInfo {
        let state = self.state();
        let is_clone = matches!(*self.check.borrow(), SelfCheck::Cloned { .. });
        MachineInfo {
            address: self.address.clone(),
            mark: state.sequence_number.into(),
            is_put_back: state.is_restored,
            is_copy: is_clone,
        }
    }

    /// Returns this node's evidence of what another node's disk has contained.
    pub(crate) fn evidence(&self, view: &View, node: NodeId) -> Evidence {
        let acknowledged = self.state().acknowledged.get(&node).copied();
        let acknowledged = acknowledged.filter(|entry| entry.index >= rules::role_change_index(view, node));
        Evidence { mark: rules::known_sequence_number(view, node).into(), acknowledged }
    }

    /// Returns the header for a request to the node `to`. Returns `None` in a cluster without sequence numbers, whose
    /// nodes may not support the header.
    pub(crate) fn header(&self, to: NodeId, call: &PeerCall) -> Option<SelfCheckHeader> {
        let view = (self.view)();
        let sender = self.machine_info();
        // After startup, the view may lag behind the disk.
        let has_sequence_numbers = view.cluster().is_some_and(ClusterMeta::has_sequence_numbers)
            || sender.mark.count > 0
            || sender.is_put_back;
        let needs_header = has_sequence_numbers || matches!(call, PeerCall::Check(_));
        needs_header.then(|| SelfCheckHeader { sender, evidence: self.evidence(&view, to) })
    }

    /// Records the last entry that a node acknowledged while this node was the leader of `term`.
    pub(crate) fn record_acknowledged(&self, node: NodeId, term: u64, entry: LogId) {
        // Ignore entries from earlier terms. They may be followed by conflicting entries, in which case installing a
        // snapshot briefly discards the node's whole log, and that would look like a restore.
        if entry.term == term {
            let mut state = self.state();
            let known = state.acknowledged.entry(node).or_insert(entry);
            *known = std::cmp::max_by_key(*known, entry, |id| rules::log_order(*id));
        }
    }

    /// Compares evidence with this node's disk, and closes the gate if the disk was restored from a snapshot. `log`
    /// must be read after the evidence was received.
    pub(crate) fn check_evidence(&self, evidence: Evidence, log: &LogState) {
        let term = log.vote.map_or(0, |vote| vote.term);
        let last = rules::log_end(log, &(self.view)());
        let state = self.state();
        if rules::is_restored(evidence, state.sequence_number, term, last) {
            self.close(state);
        }
    }

    /// Closes the gate because the disk was restored from a snapshot.
    pub(crate) fn record_restored(&self) {
        self.close(self.state());
    }

    fn close(&self, mut state: MutexGuard<'_, State>) {
        state.is_restored = true;
        match self.check() {
            SelfCheck::Passed | SelfCheck::Unconfirmed | SelfCheck::CaughtUp => self.publish(SelfCheck::Restored),
            SelfCheck::Pending | SelfCheck::Restored | SelfCheck::Cloned { .. } => {}
        }
    }

    /// Returns whether a node has applied entries that the cluster has lost. Raft would overwrite them in its log but
    /// leave them in its state.
    pub(crate) fn is_ahead(&self, view: &View, node: NodeId) -> bool {
        view.get::<NodeMark>(&node.to_string()).is_some_and(|record| record.is_ahead)
            || self.state().floor.as_ref().is_some_and(|floor| floor.learners_ahead.contains(&node))
    }

    /// Checks whether this node may send a request.
    pub(crate) fn may_send(&self, to: NodeId, call: &PeerCall) -> Result<(), Rejection> {
        // An unconfirmed machine may be a clone. The receiver of its vote request would adopt its address as the node's
        // address, and a learner would follow it as the leader.
        if counts_toward_quorum(call) && self.is_unconfirmed() {
            return exclude("no other node has confirmed this node since it started");
        }
        self.may_participate(&(self.view)(), to, call)
    }

    /// Checks whether this node may serve a request. Examines the request header first, and waits for this node's
    /// self-check to finish if necessary.
    pub(crate) async fn may_serve(
        &self,
        from: NodeId,
        header: Option<&SelfCheckHeader>,
        call: &PeerCall,
        log: impl Fn() -> LogState,
    ) -> Result<(), Rejection> {
        let view = (self.view)();
        if let Some(SelfCheckHeader { sender, evidence }) = header
            && !self.is_ahead(&view, from)
        {
            self.check_evidence(*evidence, &log());
            let known = rules::known_sequence_number(&view, from);
            self.record_caller(from, sender, known);
            if sender.is_copy && !matches!(call, PeerCall::Check(_)) {
                return exclude("the sender is a clone of another server");
            }
            // Skip this check for a sender that has detected its own restore, because it already restricts itself to
            // its floor.
            if counts_toward_quorum(call) && !sender.is_put_back && SequenceNumber::from(sender.mark).lacks(known) {
                return exclude("the sender's disk lacks its node's latest sequence number");
            }
        }
        if header.is_none() && counts_toward_quorum(call) && rules::known_sequence_number(&view, from).count > 0 {
            return exclude("the sender's disk predates its node's first sequence number");
        }
        if counts_toward_quorum(call) && *self.check.borrow() == SelfCheck::Pending {
            // Wait instead of rejecting, because a rejection would make the leader back off after every follower
            // restart. The wait cannot fail, because the watch sender lives as long as the gate.
            let _ended = self.subscribe().wait_for(|check| *check != SelfCheck::Pending).await.is_ok();
        }
        self.may_participate(&view, from, call)
    }

    fn may_participate(&self, view: &View, peer: NodeId, call: &PeerCall) -> Result<(), Rejection> {
        if matches!(call, PeerCall::Check(_)) {
            return Ok(());
        }
        if self.is_ahead(view, peer) {
            return exclude("one of the nodes has log entries that the only voter has lost");
        }
        let state = self.state();
        match &*self.check.borrow() {
            SelfCheck::Passed | SelfCheck::CaughtUp | SelfCheck::Unconfirmed => Ok(()),
            SelfCheck::Cloned { .. } => exclude("this server is a clone of another server"),
            SelfCheck::Pending | SelfCheck::Restored if !counts_toward_quorum(call) => Ok(()),
            SelfCheck::Pending => exclude("the node has not finished its startup check yet"),
            SelfCheck::Restored if state.floor.as_ref().is_some_and(|floor| floor.allows(call)) => Ok(()),
            SelfCheck::Restored => exclude("the node was restored from a snapshot and has not caught up yet"),
        }
    }

    fn record_caller(&self, node: NodeId, sender: &MachineInfo, known: SequenceNumber) {
        let mut state = self.state();
        if state.is_restored && !sender.is_copy {
            state.callers.insert((node, sender.address.clone()));
        }
        if sender.is_copy || sender.is_put_back {
            let finding = if sender.is_copy {
                SelfCheckFinding::Cloned(sender.address.clone())
            } else {
                SelfCheckFinding::Restored
            };
            state.findings.retain(|_, (at, _)| at.elapsed() < FINDING_TTL);
            state.findings.insert((node, finding), (Instant::now(), known));
        }
    }

    /// Returns the findings that other machines recently reported about themselves and that still apply.
    pub(crate) fn findings(&self) -> Vec<(NodeId, SelfCheckFinding)> {
        let view = (self.view)();
        let applies = |(node, finding): &(NodeId, SelfCheckFinding), (at, known): &(Instant, SequenceNumber)| {
            // A restored node writes a new sequence number when it has caught up.
            at.elapsed() < FINDING_TTL
                && (*finding != SelfCheckFinding::Restored || *known == rules::known_sequence_number(&view, *node))
        };
        self.state().findings.iter().filter(|(key, report)| applies(key, report)).map(|(key, _)| key.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::VoteRequest;

    #[test]
    fn a_second_floor_keeps_the_learners_that_are_ahead() {
        let gate = Gate::new("a:1", &StoredSequence::default(), View::default);
        let floor = Floor { term: 1, last: LogId::default(), learners_ahead: BTreeSet::new() };
        gate.set_floor(Floor { learners_ahead: [NodeId(2)].into(), ..floor });
        gate.set_floor(floor);
        assert_eq!([2, 3].map(|id| gate.is_ahead(&View::default(), NodeId(id))), [true, false]);
    }

    #[test]
    fn what_a_node_acknowledged_before_its_role_changed_is_no_evidence() {
        let (gate, store) =
            (Gate::new("a:1", &StoredSequence::default(), View::default), jaco_testkit::cluster_store(&["a", "b"]));
        let evidence =
            || gate.evidence(&jaco_state::Store::view(&*store), NodeId(2)).acknowledged.map(|entry| entry.index);
        gate.record_acknowledged(NodeId(2), 1, LogId { term: 1, index: 1 });
        store.write(|all| _ = all.put(NodeMark { address: "b:1".to_owned(), ..NodeMark::initial(NodeId(2)) })).unwrap();
        assert_eq!(evidence(), Some(1));
        let index = store.write(|all| _ = all.put(NodeMark::initial(NodeId(2)))).unwrap().index;
        assert_eq!(evidence(), None);
        gate.record_acknowledged(NodeId(2), 1, LogId { term: 1, index });
        assert_eq!(evidence(), Some(index));
    }

    #[test]
    fn a_node_whose_view_lags_behind_its_disk_sends_the_header() {
        let has_header = |stored: StoredSequence| {
            let gate = Gate::new("a:1", &stored, View::default);
            gate.header(NodeId(2), &PeerCall::Vote(VoteRequest::default())).is_some()
        };
        assert!(!has_header(StoredSequence::default()), "the other node may be of a release without marks");
        assert!(has_header(StoredSequence {
            mark: SequenceNumber { count: 1, id: 7 }.into(),
            ..StoredSequence::default()
        }));
        assert!(has_header(StoredSequence { is_put_back: true, ..StoredSequence::default() }));
    }
}
