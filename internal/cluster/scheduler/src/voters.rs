//! Computes the next Raft membership change that reconciles the membership with the cluster's nodes.
//!
//! The node records are the source of truth. The Raft membership follows them one step at a time, and the leader calls
//! this module again after each step. The policy:
//! - the number of voters is odd, and at most seven;
//! - a new node starts as a learner. Learners whose log has caught up are promoted in hostname order;
//! - if there are too many voters, the last by hostname is demoted. A dead voter is demoted before any live one, and
//!   the leader is never demoted;
//! - a live voter leaves only if a majority of the remaining voters is responding;
//! - a leader that is not a voter transfers leadership to one.

use jaco_types::{Hostname, NodeId};

#[cfg(test)]
mod tests;

/// A node's state according to its record and the Raft membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeRaftState {
    /// The node id.
    pub id: NodeId,
    /// The node's hostname.
    pub hostname: Hostname,
    /// Whether its heartbeats are arriving, or have been missing for less than `node_down_after`.
    pub live: bool,
    /// Whether it has responded to the leader within the last seconds.
    pub is_responding: bool,
    /// Whether it is being removed from the cluster and its replicas have been rescheduled.
    pub leaving: bool,
    /// Its role in the Raft membership.
    pub suffrage: Suffrage,
    /// Whether its log has nearly all of the leader's entries.
    pub caught_up: bool,
}

/// A node's role in the Raft membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Suffrage {
    /// The node is not in the membership.
    None,
    /// The node replicates the log but does not vote.
    Learner,
    /// The node replicates the log and votes.
    Voter,
}

/// One Raft membership change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MembershipStep {
    /// The node becomes a learner.
    AddLearner(NodeId),
    /// A learner becomes a voter.
    Promote(NodeId),
    /// A voter becomes a learner.
    Demote(NodeId),
    /// A learner is removed from the membership.
    Remove(NodeId),
    /// The leader, which is being removed or has no vote, transfers leadership to this voter.
    TransferLeadership(NodeId),
}

/// Returns the number of voters, at least 1, for a cluster with this many nodes.
pub fn voters_for(nodes: usize) -> usize {
    match nodes {
        0..=2 => 1,
        3..=4 => 3,
        5..=6 => 5,
        _ => 7,
    }
}

/// Returns the next step, or `None` if there is nothing to do or a learner must catch up first.
///
/// `removed` lists the nodes that are still in the Raft membership but no longer have a record.
pub fn membership_step(
    nodes: &[NodeRaftState],
    removed: &[(NodeId, Suffrage)],
    leader: NodeId,
) -> Option<MembershipStep> {
    let mut nodes: Vec<&NodeRaftState> = nodes.iter().collect();
    nodes.sort_by(|a, b| (&a.hostname, a.id).cmp(&(&b.hostname, b.id)));
    // A node can win an election while its own demotion is uncommitted, if it is the only one with that log entry. Raft
    // then keeps it as the leader, but a sole voter never forwards a proposal to another node.
    if nodes.iter().any(|node| node.id == leader && node.suffrage == Suffrage::Learner)
        && let Some(voter) = nodes.iter().find(|node| node.suffrage == Suffrage::Voter && node.is_responding)
    {
        return Some(MembershipStep::TransferLeadership(voter.id));
    }
    let joining = nodes.iter().find(|node| !node.leaving && node.suffrage == Suffrage::None);
    if let Some(node) = joining {
        return Some(MembershipStep::AddLearner(node.id));
    }
    let staying: Vec<&NodeRaftState> = nodes.iter().copied().filter(|node| !node.leaving).collect();
    let leaving = nodes.iter().filter(|node| node.leaving).map(|node| (node.id, node.suffrage));
    let mut outgoing =
        Vec::from_iter(leaving.chain(removed.iter().copied()).filter(|(_, suffrage)| *suffrage != Suffrage::None));
    outgoing.sort_unstable();
    // The number of voters is adjusted last, because that could also demote a voter that the quorum still needs.
    if outgoing.is_empty() {
        voter_count_step(&staying, leader)
    } else {
        removal_step(&nodes, &staying, outgoing, leader)
    }
}

/// Returns the next step for taking removed and leaving nodes out of the membership.
fn removal_step(
    nodes: &[&NodeRaftState],
    staying: &[&NodeRaftState],
    removed: Vec<(NodeId, Suffrage)>,
    leader: NodeId,
) -> Option<MembershipStep> {
    let learner = removed.iter().find(|(_, suffrage)| *suffrage == Suffrage::Learner);
    if let Some((id, _)) = learner {
        return Some(MembershipStep::Remove(*id));
    }
    let is_live = |id: NodeId| id == leader || nodes.iter().any(|node| node.id == id && node.live);
    let is_responding = |id: NodeId| id == leader || nodes.iter().any(|node| node.id == id && node.is_responding);
    let mut voters = Vec::from_iter(removed.into_iter().map(|(id, _)| id));
    // The leader goes last, because it cannot demote itself.
    voters.sort_by_key(|id| (*id == leader, is_live(*id)));
    let first = *voters.first()?;
    let staying_voters = || staying.iter().filter(|node| node.suffrage == Suffrage::Voter);
    // A live voter must remain, so in a two-node cluster with one voter, the other node is promoted first.
    let Some(successor) = staying_voters().find(|node| node.live) else { return promotion_step(staying) };
    let remaining = Vec::from_iter(staying_voters().map(|node| node.id).chain(voters[1..].iter().copied()));
    if is_live(first) && 2 * remaining.iter().filter(|id| is_responding(**id)).count() <= remaining.len() {
        let dead = staying_voters().rfind(|node| !node.live);
        return promotion_step(staying).or(dead.map(|node| MembershipStep::Demote(node.id)));
    }
    Some(if first == leader { MembershipStep::TransferLeadership(successor.id) } else { MembershipStep::Demote(first) })
}

/// Returns the next step toward the desired number of live voters.
fn voter_count_step(staying: &[&NodeRaftState], leader: NodeId) -> Option<MembershipStep> {
    let voters: Vec<&&NodeRaftState> = staying.iter().filter(|node| node.suffrage == Suffrage::Voter).collect();
    let desired = voters_for(staying.len());
    if voters.len() > desired {
        let candidates = || voters.iter().rev().filter(|node| node.id != leader);
        let last = candidates().find(|node| !node.live).or_else(|| candidates().next());
        return last.map(|node| MembershipStep::Demote(node.id));
    }
    let has_dead_voter = voters.iter().any(|node| !node.live);
    // Replacing a dead voter briefly leaves one voter too many. The next step demotes the dead one.
    if voters.len() < desired || has_dead_voter { promotion_step(staying) } else { None }
}

/// Promotes the first learner by hostname that is live and has caught up.
fn promotion_step(staying: &[&NodeRaftState]) -> Option<MembershipStep> {
    staying
        .iter()
        .find(|node| node.suffrage == Suffrage::Learner && node.live && node.caught_up)
        .map(|node| MembershipStep::Promote(node.id))
}
