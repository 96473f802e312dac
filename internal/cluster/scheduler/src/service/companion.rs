//! Binds the replicas of a service to the nodes of the services that it must be co-located with.
//!
//! These are the services whose container namespaces or volumes it shares.

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::{NodeId, ReplicaIndex};

use super::ServicePlan;

/// A service's co-location rules, one for each co-located service.
pub(super) struct Bonds(Vec<Bond>);

enum Bond {
    /// Replica `i` must run on the same node as replica `i mod count` of the other service.
    Pairs { count: u32, nodes: BTreeMap<u32, NodeId> },
    /// The other service is global, so any node that runs one of its replicas qualifies.
    Any(BTreeSet<NodeId>),
}

impl Bonds {
    pub(super) fn new(companions: &[&ServicePlan<'_>]) -> Self {
        let bond = |plan: &&ServicePlan<'_>| match plan.wanted {
            // A service without replicas imposes no constraint.
            Some(0) => None,
            Some(count) => {
                let nodes = plan.replicas.iter().filter_map(|replica| match replica.record.index {
                    ReplicaIndex::Index(index) => Some((index, replica.record.node)),
                    ReplicaIndex::Host(_) => None,
                });
                Some(Bond::Pairs { count, nodes: nodes.collect() })
            }
            None => Some(Bond::Any(plan.replicas.iter().map(|replica| replica.record.node).collect())),
        };
        Bonds(companions.iter().filter_map(bond).collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether this node runs all replicas that the replica with this index must be co-located with.
    pub(super) fn allow(&self, number: u32, node: NodeId) -> bool {
        self.0.iter().all(|bond| match bond {
            Bond::Pairs { count, nodes } => {
                number.checked_rem(*count).and_then(|index| nodes.get(&index)) == Some(&node)
            }
            Bond::Any(nodes) => nodes.contains(&node),
        })
    }
}
