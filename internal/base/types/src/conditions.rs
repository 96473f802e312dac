//! Derives a node's conditions from its status: whether it can run containers, and whether other nodes should send
//! traffic to those containers. Does no I/O.
//!
//! A heartbeat shows only that the daemon is running, so the scheduler, the ingress, DNS and problem detection use
//! these conditions to determine a node's health.
//!
//! A *node status detail* is an entry in [`NodeStatus::details`] that describes one problem. The `…_DETAIL` constants
//! are the keys of those entries.

use std::collections::BTreeMap;

use crate::{MESH_DETAIL, NodeId, NodeState, NodeStatus};

/// Node status detail: why Docker is not responding.
pub const ENGINE_DETAIL: &str = "docker";
/// Node status detail: the node's firewall rules are not in effect.
pub const ISOLATION_DETAIL: &str = "isolation";
/// Node status detail: no disk space is left for the Raft log.
pub const DISK_FULL_DETAIL: &str = "disk_full";
/// Node status detail: a write to the Raft log is hanging.
pub const DISK_STALLED_DETAIL: &str = "disk_stalled";
/// Node status detail: the disk of a replicated volume completes no I/O. The node counts as unresponsive meanwhile.
pub const DISK_HUNG_DETAIL: &str = "disk_hung";
/// Node status detail: a disk is almost out of space or inodes.
pub const DISK_PRESSURE_DETAIL: &str = "disk_pressure";
/// Node status detail: the node is thrashing. Traffic and new replicas prefer other nodes. Its replicas are not evicted,
/// because they would take the shortage to the other nodes.
pub const MEMORY_PRESSURE_DETAIL: &str = "memory_pressure";
/// Node status detail: Docker's firewall chains are missing.
pub const ENGINE_FIREWALL_DETAIL: &str = "engine_firewall";
/// Node status detail: IP forwarding is disabled.
pub const FORWARDING_DETAIL: &str = "ip_forward";
/// Node status detail: another firewall dropped the most recent container connections. The node still receives traffic
/// and keeps its replicas. The cause may be a single blocked port, and only new connections can show that the problem
/// is gone.
pub const FORWARD_DROPS_DETAIL: &str = "forward_drops";
/// Node status detail: the node can reach fewer than half of the other nodes over the WireGuard mesh.
pub const MESH_ISOLATED_DETAIL: &str = "mesh_isolated";
/// Node status detail: high packet loss to most other nodes.
pub const PACKET_LOSS_DETAIL: &str = "packet_loss";
/// Node status detail: the data plane is not responding. Clients are sent to other nodes, and the replicas stay.
pub const DATA_PLANE_DETAIL: &str = "data_plane";
/// Node status detail: the leader is evicting (rescheduling) the node's replicas, because Docker or the node's
/// container network has been failing for some time. See [`NodeConditions::can_serve`].
pub const EVICTED_DETAIL: &str = "evicted";

/// A node's conditions, according to its latest report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeConditions {
    /// Whether Docker responds. If it does not, the state of the node's containers is unknown.
    pub can_run: bool,
    /// Whether new containers can be expected to start.
    pub can_start: bool,
    /// Whether other nodes can reach the node's containers.
    pub is_reachable: bool,
}

impl NodeConditions {
    /// Whether the node's existing containers can be expected to serve traffic: Docker responds, and other nodes can
    /// reach them.
    pub fn can_serve(self) -> bool {
        self.can_run && self.is_reachable
    }
}

/// Whether each peer responds to this node's pings over the mesh. Empty while no peer is being pinged.
pub type PingResults = BTreeMap<NodeId, bool>;

/// Whether one node should send traffic to the containers of another, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reachability {
    /// No problem is known.
    Reachable,
    /// The node is under memory pressure. Its containers receive traffic only if no reachable replica is left.
    Slow,
    /// The containers receive traffic only if no other replica is left. Open connections are kept.
    Suspect,
    /// The containers receive no traffic, and open connections are reset.
    Lost,
}

impl NodeStatus {
    /// Returns the node's conditions.
    pub fn conditions(&self) -> NodeConditions {
        let has_none = |keys: &[&str]| !keys.iter().any(|key| self.details.contains_key(*key));
        let can_run = has_none(&[ENGINE_DETAIL]);
        NodeConditions {
            can_run,
            can_start: can_run
                && has_none(&[DISK_FULL_DETAIL, DISK_STALLED_DETAIL, DISK_HUNG_DETAIL, DISK_PRESSURE_DETAIL])
                && has_none(&[ISOLATION_DETAIL, ENGINE_FIREWALL_DETAIL, FORWARD_DROPS_DETAIL]),
            is_reachable: has_none(&[MESH_DETAIL, MESH_ISOLATED_DETAIL, PACKET_LOSS_DETAIL, FORWARDING_DETAIL]),
        }
    }

    /// Whether the node is thrashing, so that its containers respond slowly. It still counts as healthy, because a
    /// failover to a slow node is better than none.
    pub fn has_memory_pressure(&self) -> bool {
        self.details.contains_key(MEMORY_PRESSURE_DETAIL)
    }

    /// Whether the leader is rescheduling the node's replicas even though it sends heartbeats.
    pub fn is_evicted(&self) -> bool {
        self.details.contains_key(EVICTED_DETAIL)
    }

    /// Whether the node is evicted, and its containers still cannot serve traffic.
    pub fn is_being_evicted(&self) -> bool {
        self.is_evicted() && !self.conditions().can_serve()
    }

    /// Whether the node is suitable for new workloads. An evicted node becomes suitable again once its containers have
    /// been able to serve traffic for a while.
    pub fn is_healthy(&self) -> bool {
        let conditions = self.conditions();
        conditions.can_serve() && conditions.can_start && !self.is_evicted()
    }

    /// Whether the node cannot write its Raft log, and therefore cannot learn about new replicas.
    pub fn is_log_blocked(&self) -> bool {
        [DISK_FULL_DETAIL, DISK_STALLED_DETAIL].iter().any(|key| self.details.contains_key(*key))
    }

    /// Whether the node is down or evicted, so that its replicas may have replacements on other nodes.
    pub fn is_down_or_evicted(&self) -> bool {
        self.state == NodeState::Down || self.is_evicted()
    }

    /// Returns the reachability of this node's containers, as seen from a node with the given ping results.
    ///
    /// If there is a ping result, `Lost` requires both a failed ping and a node that is down or evicted. Neither is
    /// enough alone: a firewall may drop pings, and containers keep running when their daemon stops.
    pub fn reachability(&self, pings: &PingResults) -> Reachability {
        let ping = pings.get(&self.id).copied();
        let is_lost =
            ping.map_or(self.state == NodeState::Down, |has_responded| !has_responded && self.is_down_or_evicted());
        if is_lost {
            Reachability::Lost
        } else if self.is_unresponsive() || ping == Some(false) || !self.conditions().can_serve() {
            Reachability::Suspect
        } else if self.has_memory_pressure() {
            Reachability::Slow
        } else {
            Reachability::Reachable
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Reachability::{Lost, Reachable, Slow, Suspect};
    use super::*;

    #[test]
    fn containers_are_lost_only_if_the_node_is_down_or_evicted_and_fails_pings() {
        for (state, details, [unprobed, responsive, unresponsive]) in [
            (NodeState::Ready, &[][..], [Reachable, Reachable, Suspect]),
            (NodeState::Ready, &[DISK_PRESSURE_DETAIL], [Reachable, Reachable, Suspect]),
            (NodeState::Ready, &[MEMORY_PRESSURE_DETAIL], [Slow, Slow, Suspect]),
            (NodeState::Joining, &[ENGINE_DETAIL], [Suspect, Suspect, Suspect]),
            (NodeState::Ready, &[MESH_ISOLATED_DETAIL], [Suspect, Suspect, Suspect]),
            (NodeState::Ready, &[MESH_ISOLATED_DETAIL, EVICTED_DETAIL], [Suspect, Suspect, Lost]),
            (NodeState::Unreachable, &[], [Suspect, Suspect, Suspect]),
            (NodeState::Down, &[], [Lost, Suspect, Lost]),
        ] {
            let details = details.iter().map(|key| ((*key).to_owned(), String::new())).collect();
            let status = NodeStatus { id: NodeId(2), state, details, short_silences: Default::default() };
            let seen = [None, Some(true), Some(false)]
                .map(|ping| status.reachability(&PingResults::from_iter(ping.map(|ping| (status.id, ping)))));
            assert_eq!(seen, [unprobed, responsive, unresponsive], "{status:?}");
        }
    }
}
