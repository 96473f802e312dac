//! Decides how to reconcile Raft membership with the node records. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use jaco_scheduler::{NodeRaftState, Sessions, Suffrage, has_vacated};
use jaco_state::View;
use jaco_types::{Node, NodeId, NodeOperation, NodeSchedulability, NodeState, NodeStatus};

use crate::sessions::{NodeReport, is_responsive};
use jaco_consensus::RaftTarget;
use jaco_consensus::Status;

/// Maximum lag, in log entries, at which a learner can be promoted to voter. The time since it joined does not matter.
pub(super) const MAX_PROMOTION_LAG: u64 = 100;
/// The leader does not wait for a voter that has been unresponsive for this long.
const VOTER_RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// A log sync that takes longer than this counts as slow.
pub(super) const SLOW_SYNC_THRESHOLD: Duration = Duration::from_millis(500);
/// A disk counts as slow when at least this many of the node's recent heartbeats report a slow sync.
const MIN_SLOW_SYNCS: usize = 3;

/// Returns the nodes in the form that the voter policy needs, and the Raft members that have no node record.
pub(super) fn members(
    view: &View,
    status: &Status,
    sessions: &Sessions,
    local_node: NodeId,
) -> (Vec<NodeRaftState>, Vec<(NodeId, Suffrage)>) {
    let down_after = view.cluster().map(|cluster| cluster.node_down_after()).unwrap_or_default();
    let raft: BTreeMap<NodeId, _> = status.members.iter().map(|member| (member.node_id, member)).collect();
    let suffrage = |voter: bool| if voter { Suffrage::Voter } else { Suffrage::Learner };
    let is_live = |node: &Node| {
        let key = node.id.to_string();
        let state = view.get::<NodeStatus>(&key).map(|status| status.state);
        let has_reported = view.get::<NodeSchedulability>(&key).is_some();
        // Until all nodes have had time to reconnect to a new leader, nodes that reported in an earlier term count as
        // live.
        let in_contact = match sessions.unresponsive_for.contains_key(&node.id) {
            true => is_responsive(sessions, node.id, down_after),
            false => has_reported && sessions.leading_for < down_after.saturating_add(jaco_scheduler::RECONNECT_PERIOD),
        };
        node.id == local_node || (state != Some(NodeState::Down) && in_contact)
    };
    let member = |node: &Node| {
        let raft = raft.get(&node.id);
        let operation = view.get::<NodeOperation>(&node.id.to_string());
        NodeRaftState {
            id: node.id,
            hostname: node.hostname.clone(),
            live: is_live(node),
            is_responding: raft
                .and_then(|member| member.since_response)
                .is_some_and(|elapsed| elapsed < VOTER_RESPONSE_TIMEOUT),
            leaving: node.is_demoting || operation.is_some_and(|operation| has_vacated(view, operation)),
            suffrage: raft.map_or(Suffrage::None, |member| suffrage(member.voter)),
            caught_up: raft.is_some_and(|member| {
                member.matched.is_some() && member.lag.is_some_and(|lag| lag <= MAX_PROMOTION_LAG)
            }) && is_known_to_voters(view, status, local_node, node.id),
        }
    };
    // Raft cannot reach a node whose cluster address is not known.
    let reachable = |node: &&Node| raft.contains_key(&node.id) || !node.cluster_address.is_empty();
    let members = view.managers().filter(reachable).map(member).collect();
    let recorded_nodes: BTreeSet<NodeId> = view.managers().map(|node| node.id).collect();
    let unknown_members = status.members.iter().filter(|member| !recorded_nodes.contains(&member.node_id));
    (members, unknown_members.map(|member| (member.node_id, suffrage(member.voter))).collect())
}

/// Returns whether every responsive voter has the record of `node` in its log. A voter accepts votes and entries only
/// from nodes with a record, so if `node` were promoted sooner and this leader died, the remaining voters might be
/// unable to elect a leader.
fn is_known_to_voters(view: &View, status: &Status, local_node: NodeId, node: NodeId) -> bool {
    let version = view.version::<Node>(&node.to_string());
    let voters = status.members.iter().filter(|member| member.voter && member.node_id != local_node);
    let mut responsive =
        voters.filter(|member| member.since_response.is_some_and(|elapsed| elapsed < VOTER_RESPONSE_TIMEOUT));
    responsive.all(|voter| voter.matched.is_some_and(|matched| Some(matched) >= version))
}

/// Returns a manager that is being demoted and has left the Raft group.
pub(super) fn demoted<'a>(view: &'a View, status: &Status) -> Option<&'a Node> {
    view.managers().find(|node| node.is_demoting && status.members.iter().all(|member| member.node_id != node.id))
}

/// Returns the new address of a node whose address in Raft is outdated.
pub(super) fn changed_address(view: &View, status: &Status) -> Option<RaftTarget> {
    status.members.iter().find_map(|member| {
        let node = view.get::<Node>(&member.node_id.to_string())?;
        let address = &node.cluster_address;
        let differs = !address.is_empty() && *address != member.address;
        differs.then(|| RaftTarget { node_id: node.id, address: address.clone() })
    })
}

/// Returns a node's Raft address.
pub(super) fn target(view: &View, node: NodeId) -> Option<RaftTarget> {
    let address = &view.get::<Node>(&node.to_string())?.cluster_address;
    (!address.is_empty()).then(|| RaftTarget { node_id: node, address: address.clone() })
}

/// Returns whether enough syncs were slow for the disk to count as slow.
pub(super) fn is_slow(syncs: &VecDeque<Duration>) -> bool {
    syncs.iter().filter(|sync| **sync > SLOW_SYNC_THRESHOLD).count() >= MIN_SLOW_SYNCS
}

/// Returns a better leader if this node's disk is slow, full or hung: a responsive voter that is nearly caught up and
/// whose disk is none of these.
pub(super) fn healthier_leader(
    status: &Status,
    reports: &BTreeMap<NodeId, NodeReport>,
    local_node: NodeId,
) -> Option<NodeId> {
    let slow = reports.get(&local_node).is_some_and(|report| is_slow(&report.syncs) || report.disk_hung);
    if !slow && !status.log.disk_full {
        return None;
    }
    let other_voters = status.members.iter().filter(|member| member.voter && member.node_id != local_node);
    let candidates = other_voters.filter(|member| {
        let report = reports.get(&member.node_id);
        let is_responsive = member.since_response.is_some_and(|elapsed| elapsed < Duration::from_secs(1));
        is_responsive
            && member.lag.is_some_and(|lag| lag <= MAX_PROMOTION_LAG)
            && report.is_some_and(|report| {
                !report.disk_full && !report.disk_hung && report.syncs.iter().all(|sync| *sync <= SLOW_SYNC_THRESHOLD)
            })
    });
    candidates.max_by_key(|member| member.matched).map(|member| member.node_id)
}
