//! Binds the replicas of a service to the nodes of the services that it must be co-located with.
//!
//! These are the services whose container namespaces or volumes it shares.

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::{NodeId, ReplicaIndex};

use super::ServicePlan;

/// A service's co-location rules, one for each co-located service.
pub(super) struct ColocationRules(Vec<ColocationRule>);

enum ColocationRule {
    /// Replica `i` must run on the same node as replica `i mod count` of the other service.
    Pairs { count: u32, nodes: BTreeMap<u32, NodeId> },
    /// The other service is global, so any node that runs one of its replicas qualifies.
    Any(BTreeSet<NodeId>),
}

impl ColocationRules {
    pub(super) fn new(colocated: &[&ServicePlan<'_>]) -> Self {
        let rule = |plan: &&ServicePlan<'_>| match plan.desired_replicas {
            // A service without replicas imposes no constraint.
            Some(0) => None,
            Some(count) => {
                let nodes = plan.replicas.iter().filter_map(|replica| match replica.record.index {
                    ReplicaIndex::Index(index) => Some((index, replica.record.node)),
                    ReplicaIndex::Host(_) => None,
                });
                Some(ColocationRule::Pairs { count, nodes: nodes.collect() })
            }
            None => Some(ColocationRule::Any(plan.replicas.iter().map(|replica| replica.record.node).collect())),
        };
        ColocationRules(colocated.iter().filter_map(rule).collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether this node runs all replicas that the replica with this index must be co-located with.
    pub(super) fn allows(&self, replica_index: u32, node: NodeId) -> bool {
        self.0.iter().all(|rule| match rule {
            ColocationRule::Pairs { count, nodes } => {
                replica_index.checked_rem(*count).and_then(|index| nodes.get(&index)) == Some(&node)
            }
            ColocationRule::Any(nodes) => nodes.contains(&node),
        })
    }
}
