//! Decides whether a node is a clone or was restored from a snapshot, and what it may do in that case. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use jaco_state::View;
use jaco_types::{Node, NodeId, NodeMark, ReplicaDesired, ReplicatedVolume, SequenceNumber, ServiceSpec, VolumeCopy};

use crate::log::{LogId, LogState, Membership};
use crate::transport::{CheckReply, Evidence, MachineInfo, PeerCall};

/// Returns the sort key by which Raft compares logs: the term and index of the last entry.
pub(crate) fn log_order(id: LogId) -> (u64, u64) {
    (id.term, id.index)
}

/// Returns the end of a node's log. A snapshot from the leader is applied before the log is updated, so the view counts
/// too.
pub(crate) fn log_end(log: &LogState, view: &View) -> LogId {
    let applied = LogId { term: view.term(), index: view.index() };
    std::cmp::max_by_key(log.last.unwrap_or_default(), applied, |id| log_order(*id))
}

/// Returns a node's committed sequence number: the counter that it writes to its disk and then to the cluster state.
pub(crate) fn known_sequence_number(view: &View, node: NodeId) -> SequenceNumber {
    view.get::<NodeMark>(&node.to_string()).map(|record| record.mark).unwrap_or_default()
}

/// Returns the log index of a change of role after which the node has not written a sequence number, or 0. Such a change
/// clears the address in its record.
pub(crate) fn role_change_index(view: &View, node: NodeId) -> u64 {
    let key = node.to_string();
    let is_cleared = view.get::<NodeMark>(&key).is_some_and(|record| record.address.is_empty());
    view.version::<NodeMark>(&key).filter(|_| is_cleared).unwrap_or(0)
}

/// Returns the recorded address of the machine that runs as this node.
pub(crate) fn known_address(view: &View, node: NodeId) -> Option<&str> {
    let key = node.to_string();
    let recorded = view.get::<NodeMark>(&key).map(|record| record.address.as_str());
    let announced = view.get::<Node>(&key).map(|node| node.cluster_address.as_str());
    recorded.into_iter().chain(announced).find(|address| !address.is_empty())
}

/// Returns whether containers store data on the node. That data changes even while the cluster state does not.
pub(crate) fn has_data(view: &View, node: NodeId) -> bool {
    let keeps_data = |replica: &ReplicaDesired| {
        let service =
            view.spec(&replica.deployment, replica.revision).and_then(|spec| spec.services.get(&replica.service));
        service.is_some_and(ServiceSpec::keeps_data)
    };
    view.on_node::<VolumeCopy>(node).any(|copy| copy.is_written && !copy.is_superseded())
        || view.on_node::<ReplicaDesired>(node).any(keeps_data)
}

/// Returns whether a restore would revert application data on the node, including a standby copy of a volume.
pub fn has_revertible_data(view: &View, node: NodeId) -> bool {
    has_data(view, node) || view.list::<ReplicatedVolume>().any(|volume| volume.has_role(node))
}

pub(crate) fn is_only_voter(membership: &Membership, node: NodeId) -> bool {
    matches!(membership.voter_sets.as_slice(), [set] if set.node_ids == [node.0])
}

/// Returns whether the evidence proves that a disk was restored from a snapshot. The disk has this sequence number, a
/// vote in this term, and a log that ends at `last`.
pub(crate) fn is_restored(evidence: Evidence, sequence_number: SequenceNumber, term: u64, last: LogId) -> bool {
    // The leader of a later term may legitimately have replaced the entry, if it was never committed.
    let lost_entry =
        evidence.acknowledged.is_some_and(|entry| term <= entry.term && log_order(last) < log_order(entry));
    lost_entry || sequence_number.lacks(evidence.mark.into())
}

/// Returns whether `requester` is a clone, given that `other` responds at the node's known address and `known` is the
/// node's committed sequence number.
pub(crate) fn is_clone(requester: &MachineInfo, other: &MachineInfo, known: SequenceNumber) -> bool {
    // If the requester's sequence number is higher than both the committed one and that of `other`, the requester has
    // replaced `other`, and the evaluating node has missed that.
    let has_taken_over = requester.mark.count > known.count.max(other.mark.count);
    // If the addresses are equal, it is the same machine, still reachable at its old address.
    other.address != requester.address && !other.is_copy && !has_taken_over
}

/// Returns whether the only voter's disk lacks the sequence number that a learner has recorded for that voter.
fn has_lost_sequence_number(voter: &CheckReply, learner: Evidence) -> bool {
    let on_disk = SequenceNumber::from(voter.machine.mark);
    let has_lost_only_file = on_disk.count == 0 && voter.evidence.mark.count > 0;
    !has_lost_only_file && on_disk.lacks(learner.mark.into())
}

/// The minimum term and log position at which a restored node takes part in Raft. The votes and entries that the node
/// has lost cannot affect a quorum at or above this minimum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Floor {
    pub term: u64,
    pub last: LogId,
    /// The learners that have applied entries which no voter has anymore.
    pub learners_ahead: BTreeSet<NodeId>,
}

impl Floor {
    /// Computes the floor of `local_node` from its own state and its peers' responses. Returns `None` until enough
    /// voters have responded.
    ///
    /// Enough means that the responding voters with intact disks overlap every quorum that the node was part of. It
    /// also suffices that all voters have responded, even if they were restored too, because no more information
    /// exists. This lets a cluster continue after all its servers were restored from snapshots. `nodes_ahead` are the
    /// nodes that have applied an entry that this node lacks.
    pub(crate) fn compute(
        local_node: NodeId,
        local_state: &CheckReply,
        replies: &BTreeMap<NodeId, CheckReply>,
        nodes_ahead: &BTreeSet<NodeId>,
    ) -> Option<Floor> {
        // Use the newest membership, because the node's own is as old as its restored disk.
        let newest = replies.values().max_by_key(|reply| log_order(reply.last))?;
        let voter_sets =
            &std::cmp::max_by_key(newest, local_state, |reply| log_order(reply.last)).membership.voter_sets;
        let mut voters = Vec::new();
        for set in voter_sets {
            let peers = set.node_ids.iter().map(|id| NodeId(*id)).filter(|node| *node != local_node);
            let responded: Vec<&CheckReply> = peers.clone().filter_map(|node| replies.get(&node)).collect();
            let intact = responded.iter().filter(|reply| !reply.machine.is_put_back).count();
            if responded.len() < peers.count() && intact < set.node_ids.len().div_ceil(2) {
                return None;
            }
            voters.extend(responded);
        }
        let is_ahead = |node: &NodeId, reply: &CheckReply| {
            voters.is_empty() && (nodes_ahead.contains(node) || has_lost_sequence_number(local_state, reply.evidence))
        };
        let learners_ahead =
            replies.iter().filter(|(node, reply)| is_ahead(node, reply)).map(|(node, _)| *node).collect();
        let all = voters.iter().copied().chain([local_state]);
        let term = all.clone().map(|reply| reply.term).max()?;
        let last = all.map(|reply| reply.last).max_by_key(|id| log_order(*id))?;
        if voter_sets.is_empty() {
            return None;
        }
        Some(Floor { term, last, learners_ahead })
    }

    /// Returns whether the node may send or serve this request.
    pub(crate) fn allows(&self, call: &PeerCall) -> bool {
        let has_log = |last: Option<LogId>| log_order(last.unwrap_or_default()) >= log_order(self.last);
        match call {
            // A pre-vote is nonbinding, and a candidate's term increases only afterward.
            PeerCall::PreVote(request) => has_log(request.last),
            PeerCall::Vote(request) => has_log(request.last) && request.vote.term > self.term,
            PeerCall::Append(request) => request.vote.term >= self.term,
            PeerCall::Snapshot(chunk) => chunk.vote.term >= self.term,
            PeerCall::Transfer(_) => false,
            PeerCall::Propose(_) | PeerCall::Proposals(_) | PeerCall::ReadIndex(_) | PeerCall::Check(_) => true,
        }
    }
}

#[cfg(test)]
mod tests;
