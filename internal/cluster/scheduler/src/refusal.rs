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
            BoundBy::Data => "where its data is",
            BoundBy::Services => "where the services run that it shares a network or a volume with",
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
        named.extend(lines.next().map(|_| "`jaco explain` has the other nodes".to_owned()));
        named.join("; ")
    }

    fn by_rules(&self, cluster: &Cluster<'_>, node: &ClusterNode<'_>) -> Option<Refusal> {
        let host = node.hostname;
        if matches!(&self.service.placement, Placement::Hosts(hosts) if !hosts.contains(host)) {
            return refused("it is not in the service's `hosts`", "add it in jaco.yaml");
        }
        match self.excluded.get(&node.id) {
            Some(Exclusion::Constraint(constraint)) => refused(
                format!("`{constraint}` is not true of it"),
                match (&constraint.label, constraint.equals) {
                    (Some(label), true) => format!("jaco node label {host} {label}={}", constraint.value),
                    (Some(label), false) => format!("jaco node label {host} {label}-"),
                    (None, _) => "change the constraint".to_owned(),
                },
            ),
            Some(Exclusion::Architecture) => refused(
                "the image is not made for its processor".to_owned(),
                "build the image for this architecture too",
            ),
            Some(Exclusion::MissingPath(path)) => refused(format!("{path} does not exist there"), "create it"),
            Some(Exclusion::OlderCopy(volume)) => refused(
                format!("it has an older copy of the volume {volume}, or a diverged one"),
                "`jaco volume list` shows which, `jaco volume use` takes it",
            ),
            Some(Exclusion::DataWaits) => {
                refused("it was put back, and its data is not accepted yet", format!("jaco node accept-data {host}"))
            }
            Some(Exclusion::BeforePreview) => refused(
                "an earlier deployment with this name may have left data there",
                "`jaco volume list` shows it; without any, the node takes the preview in a moment",
            ),
            Some(Exclusion::Undecided) => {
                refused("the nodes have not looked for its paths yet", "they do after the apply")
            }
            None => {
                let (only, by) = self.bound.filter(|(only, _)| *only != node.id)?;
                let Some(only) = cluster.get(only) else {
                    return refused("its data was on a node that has left the cluster", "see `jaco volume list`");
                };
                let remedy = match by {
                    BoundBy::Data => "`jaco volume move` brings the data along",
                    BoundBy::Services => "move those services",
                };
                refused(format!("the replica must be on {}, {}", only.hostname, by.described()), remedy)
            }
        }
    }

    fn by_room(&self, node: &ClusterNode<'_>) -> Option<Refusal> {
        let count = self.counts.get(&node.id).copied().unwrap_or(0);
        if count > 0 && matches!(self.service.placement, Placement::Hosts(_) | Placement::Global) {
            return refused("it has its one replica of the service", "add a host");
        }
        if let Some(most) = self.service.node_rules.max_replicas_per_node.filter(|most| count >= *most as usize) {
            return refused(
                format!("it has {count} of the service, and max_replicas_per_node is {most}"),
                "raise that, or add a node",
            );
        }
        let lack = node.lack(&Need::of(self.service))?;
        let remedy = match lack.resource.as_str() {
            _ if !lack.never_fits() => format!("free {} there, or reserve less", lack.amount(lack.wanted - lack.free)),
            CPUS | MEMORY => format!("reserve {} at most", lack.amount(lack.free)),
            generic => format!("`resources: {{{generic}: {}}}` in its jacod.yaml", lack.wanted),
        };
        refused(
            format!(
                "the replica reserves {}, and {} of {} is free",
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
    refused(format!("its status is {}", node.state), format!("see `jaco doctor` on {host}"))
}
