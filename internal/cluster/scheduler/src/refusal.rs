//! Explains why a node is ineligible for a replica, and what would make it eligible.

use std::collections::BTreeMap;

use jaco_types::{CPUS, MEMORY, NodeId, Placement, ServiceSpec};

use crate::admission::{Excluded, Exclusion};
use crate::cluster::{Availability, Cluster, ClusterNode};
use crate::resources::Need;

/// Maximum number of ineligible nodes that a deployment status lists.
const NAMED: usize = 5;

/// Why a node is ineligible for a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The first condition that the node does not meet.
    pub reason: String,
    /// The change that would make the node meet that condition.
    pub remedy: String,
}

fn refused(reason: impl Into<String>, remedy: impl Into<String>) -> Option<Refusal> {
    Some(Refusal { reason: reason.into(), remedy: remedy.into() })
}

/// Why replicas can be placed on only one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BoundBy {
    /// Their data is on that node.
    Data,
    /// Their service must be co-located with other services, which are on that node.
    Services,
}

impl BoundBy {
    pub(crate) fn described(self) -> &'static str {
        match self {
            BoundBy::Data => "where its data is stored",
            BoundBy::Services => "where the services that share a network or volume with it are running",
        }
    }
}

/// A replica that needs a node.
pub(crate) struct PlacementRequest<'a> {
    pub(crate) service: &'a ServiceSpec,
    pub(crate) excluded: &'a Excluded<'a>,
    /// The only node that the replica may be placed on, if any, and the reason.
    pub(crate) bound: Option<(NodeId, BoundBy)>,
    /// The service's replica count per node.
    pub(crate) counts: BTreeMap<NodeId, usize>,
}

impl PlacementRequest<'_> {
    /// Returns `None` if the node is eligible for the replica. Permanent reasons take precedence over temporary ones.
    pub(crate) fn refusal(&self, cluster: &Cluster<'_>, node: &ClusterNode<'_>) -> Option<Refusal> {
        self.by_rules(cluster, node).or_else(|| by_state(cluster, node)).or_else(|| self.by_room(node))
    }

    /// Returns the reasons of all ineligible nodes as one line.
    pub(crate) fn summary(&self, cluster: &Cluster<'_>) -> String {
        let mut lines = cluster.nodes().filter_map(|node| {
            let Refusal { reason, remedy } = self.refusal(cluster, node)?;
            Some(format!("{}: {reason} ({remedy})", node.hostname))
        });
        let mut named: Vec<String> = lines.by_ref().take(NAMED).collect();
        named.extend(lines.next().map(|_| "run `jaco explain` for the other nodes".to_owned()));
        named.join("; ")
    }

    fn by_rules(&self, cluster: &Cluster<'_>, node: &ClusterNode<'_>) -> Option<Refusal> {
        let host = node.hostname;
        if matches!(&self.service.placement, Placement::Hosts(hosts) if !hosts.contains(host)) {
            return refused("it is not in the service's `hosts`", "add it to `hosts` in jaco.yaml");
        }
        match self.excluded.get(&node.id) {
            Some(Exclusion::Constraint(constraint)) => refused(
                format!("it does not satisfy the constraint `{constraint}`"),
                match (&constraint.label, constraint.equals) {
                    (Some(label), true) => format!("jaco node label {host} {label}={}", constraint.value),
                    (Some(label), false) => format!("jaco node label {host} {label}-"),
                    (None, _) => "change the constraint".to_owned(),
                },
            ),
            Some(Exclusion::Architecture) => refused(
                "the image does not support its CPU architecture".to_owned(),
                "also build the image for this architecture",
            ),
            Some(Exclusion::MissingPath(path)) => {
                refused(format!("host path {path} does not exist on it"), "create the path")
            }
            Some(Exclusion::OlderCopy(volume)) => refused(
                format!("it has an outdated or diverged copy of volume {volume}"),
                "check the copy with `jaco volume list`; select it with `jaco volume use`",
            ),
            Some(Exclusion::DataWaits) => refused(
                "it was restored from a snapshot, and its data has not been accepted yet",
                format!("jaco node accept-data {host}"),
            ),
            Some(Exclusion::BeforePreview) => refused(
                "an earlier deployment with this name may have left data on it",
                "check `jaco volume list`; if there is no such data, the node accepts the preview shortly",
            ),
            Some(Exclusion::Undecided) => {
                refused("the nodes have not checked the service's host paths yet", "they check them after the apply")
            }
            None => {
                let (only, by) = self.bound.filter(|(only, _)| *only != node.id)?;
                let Some(only) = cluster.get(only) else {
                    return refused("its data was on a node that has left the cluster", "see `jaco volume list`");
                };
                let remedy = match by {
                    BoundBy::Data => "move the data with `jaco volume move`",
                    BoundBy::Services => "move those services",
                };
                refused(format!("the replica must run on {}, {}", only.hostname, by.described()), remedy)
            }
        }
    }

    fn by_room(&self, node: &ClusterNode<'_>) -> Option<Refusal> {
        let count = self.counts.get(&node.id).copied().unwrap_or(0);
        if count > 0 && matches!(self.service.placement, Placement::Hosts(_) | Placement::Global) {
            return refused("it already runs the one replica of the service that each host may have", "add a host");
        }
        if let Some(most) = self.service.node_rules.max_replicas_per_node.filter(|most| count >= *most as usize) {
            return refused(
                format!("it has reached max_replicas_per_node ({count} of {max})"),
                "raise the limit, or add a node",
            );
        }
        let lack = node.lack(&Need::of(self.service))?;
        let remedy = match lack.resource.as_str() {
            _ if !lack.never_fits() => {
                format!("free up {} on the node, or reserve less", lack.amount(lack.wanted - lack.free))
            }
            CPUS | MEMORY => format!("reserve at most {}", lack.amount(lack.free)),
            generic => format!("set `resources: {{{generic}: {}}}` in its jacod.yaml", lack.wanted),
        };
        refused(
            format!(
                "the replica reserves {}, but only {} of {} is free",
                lack.wanted_text(),
                lack.amount(lack.free),
                lack.amount(lack.total)
            ),
            remedy,
        )
    }
}

fn by_state(cluster: &Cluster<'_>, node: &ClusterNode<'_>) -> Option<Refusal> {
    let host = node.hostname;
    if node.is_cordoned || cluster.availability(node.id) == Availability::Draining {
        return refused(
            if node.is_cordoned { "it is cordoned" } else { "it is drained" },
            format!("jaco node uncordon {host}"),
        );
    }
    if node.eligible {
        return None;
    }
    refused(format!("its status is {}", node.state), format!("run `jaco doctor` on {host}"))
}
