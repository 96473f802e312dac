//! Tests the decisions about cloned and restored nodes.

use super::*;
use crate::log::{Vote, VoterSet};
use crate::transport::{AppendRequest, EncodedSequenceNumber, VoteRequest};

const OWN: NodeId = NodeId(1);

fn id(term: u64, index: u64) -> LogId {
    LogId { term, index }
}

fn machine(address: &str, count: u64) -> MachineInfo {
    MachineInfo { address: address.to_owned(), mark: EncodedSequenceNumber { count, id: 1 }, ..MachineInfo::default() }
}

fn state(last: LogId, sets: &[&[u64]]) -> CheckReply {
    let voter_sets = sets.iter().map(|set| VoterSet { node_ids: set.to_vec() }).collect();
    let membership = Membership { voter_sets, members: Vec::new() };
    CheckReply { term: last.term, last, membership, ..CheckReply::default() }
}

/// Returns the floor of a node whose disk knows only a single-node cluster. Each response is a node, and whether that
/// node was restored too.
fn floor(sets: &[&[u64]], replies: &[(u64, bool)]) -> Option<Floor> {
    let reply = |(node, is_restored): &(u64, bool)| {
        let machine = MachineInfo { is_put_back: *is_restored, ..MachineInfo::default() };
        (NodeId(*node), CheckReply { machine, ..state(id(3, 10 * node), sets) })
    };
    Floor::compute(OWN, &state(id(1, 5), &[&[1]]), &replies.iter().map(reply).collect(), &BTreeSet::new())
}

#[test]
fn an_entry_is_lost_only_if_no_later_leader_can_have_replaced_it() {
    let evidence = Evidence { acknowledged: Some(id(3, 20)), ..Evidence::default() };
    for (term, last, lost) in [(3, id(3, 19), true), (2, id(2, 30), true), (3, id(3, 20), false), (4, id(3, 9), false)]
    {
        assert_eq!(is_restored(evidence, SequenceNumber::default(), term, last), lost, "{term} {last:?}");
    }
}

#[test]
fn a_machine_is_a_clone_only_if_another_one_holds_the_identity() {
    let (requester, known) = (machine("new", 5), SequenceNumber { count: 5, id: 1 });
    assert!(is_clone(&requester, &machine("old", 5), known));
    assert!(is_clone(&requester, &machine("old", 2), known), "the original was put back");
    assert!(!is_clone(&requester, &requester, known), "both addresses lead to one machine");
    assert!(!is_clone(&requester, &MachineInfo { is_copy: true, ..machine("old", 5) }, known));
    assert!(!is_clone(&machine("new", 6), &machine("old", 5), known), "it has taken over");
}

#[test]
fn a_floor_needs_a_reliable_voter_from_every_quorum_or_all_voters() {
    let (three, five): (&[u64], &[u64]) = (&[1, 2, 3], &[1, 2, 3, 4, 5]);
    assert_eq!(floor(&[three], &[]), None, "its own membership says nothing");
    assert_eq!(floor(&[three], &[(2, false)]), None);
    assert_eq!(floor(&[three], &[(2, false), (9, false)]), None, "a learner is in no majority");
    assert_eq!(floor(&[five], &[(2, false), (3, false), (4, true)]), None);
    assert_eq!(floor(&[three, five], &[(2, false), (3, false)]), None, "both halves of a change count");
    let last = |floor: Option<Floor>| floor.map(|floor| (floor.term, floor.last.index));
    assert_eq!(last(floor(&[three], &[(2, true), (3, true), (9, false)])), Some((3, 30)));
    assert_eq!(last(floor(&[five], &[(2, false), (3, false), (4, false)])), Some((3, 40)));
}

#[test]
fn the_only_voter_is_its_own_floor_and_excludes_a_learner_that_is_ahead() {
    let own = CheckReply { machine: machine("a", 5), ..state(id(1, 5), &[&[1]]) };
    let learner = |count| {
        let evidence = Evidence { mark: EncodedSequenceNumber { count, id: 1 }, acknowledged: None };
        CheckReply { evidence, ..state(id(2, 9), &[&[1]]) }
    };
    let replies = [(NodeId(2), learner(6)), (NodeId(3), learner(5))].into();
    assert_eq!(
        Floor::compute(OWN, &own, &replies, &BTreeSet::new()),
        Some(Floor { term: 1, last: id(1, 5), learners_ahead: [NodeId(2)].into() })
    );
}

#[test]
fn no_vote_and_no_entry_passes_below_the_floor() {
    let floor = Floor { term: 4, last: id(3, 20), learners_ahead: BTreeSet::new() };
    let vote = |term| Vote { term, node_id: 2, committed: false };
    let request = |term, last| VoteRequest { vote: vote(term), last: Some(last), transfer: false };
    let append = |term| PeerCall::Append(AppendRequest { vote: vote(term), ..AppendRequest::default() });
    for (call, allowed) in [
        (PeerCall::Vote(request(5, id(3, 20))), true),
        (PeerCall::Vote(request(5, id(3, 19))), false),
        (PeerCall::Vote(request(4, id(3, 20))), false),
        (PeerCall::PreVote(request(2, id(3, 20))), true),
        (PeerCall::PreVote(request(9, id(2, 99))), false),
        (append(4), true),
        (append(3), false),
    ] {
        assert_eq!(floor.allows(&call), allowed, "{call:?}");
    }
}
