//! Explains why a node is ineligible for a replica, and what would make it eligible.

use std::collections::BTreeMap;

use jaco_types::{CPUS, MEMORY, NodeId, Placement, ServiceSpec};

use crate::admission::{Excluded, Exclusion};
use crate::cluster::{Availability, Cluster, ClusterNode};
use crate::resources::Reservation;

/// Maximum number of ineligible nodes that a deployment status lists.
const MAX_LISTED_NODES: usize = 5;

/// Why a node is ineligible for a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeRejection {
    /// The first condition that the node does not meet.
    pub reason: String,
    /// The change that would make the node meet that condition.
    pub remedy: String,
}

fn reject(reason: impl Into<String>, remedy: impl Into<String>) -> Option<NodeRejection> {
    Some(NodeRejection { reason: reason.into(), remedy: remedy.into() })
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
    pub(crate) fn describe(self) -> &'static str {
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
    pub(crate) bound_node: Option<(NodeId, BoundBy)>,
    /// The service's replica count per node.
    pub(crate) counts: BTreeMap<NodeId, usize>,
}

impl PlacementRequest<'_> {
    /// Returns `None` if the node is eligible for the replica. Permanent reasons take precedence over temporary ones.
    pub(crate) fn rejection(&self, cluster: &Cluster<'_>, node: &ClusterNode<'_>) -> Option<NodeRejection> {
        self.reject_by_rules(cluster, node)
            .or_else(|| reject_by_state(cluster, node))
            .or_else(|| self.reject_by_capacity(node))
    }

    /// Returns the reasons of all ineligible nodes as one line.
    pub(crate) fn summary(&self, cluster: &Cluster<'_>) -> String {
        let mut lines = cluster.nodes().filter_map(|node| {
            let NodeRejection { reason, remedy } = self.rejection(cluster, node)?;
            Some(format!("{}: {reason} ({remedy})", node.hostname))
        });
        let mut shown: Vec<String> = lines.by_ref().take(MAX_LISTED_NODES).collect();
        shown.extend(lines.next().map(|_| "run `jaco explain` for the other nodes".to_owned()));
        shown.join("; ")
    }

    fn reject_by_rules(&self, cluster: &Cluster<'_>, node: &ClusterNode<'_>) -> Option<NodeRejection> {
        let host = node.hostname;
        if matches!(&self.service.placement, Placement::Hosts(hosts) if !hosts.contains(host)) {
            return reject("it is not in the service's `hosts`", "add it to `hosts` in jaco.yaml");
        }
        match self.excluded.get(&node.id) {
            Some(Exclusion::Constraint(constraint)) => reject(
                format!("it does not satisfy the constraint `{constraint}`"),
                match (&constraint.label, constraint.equals) {
                    (Some(label), _) if label == jaco_types::Constraint::ROLE => {
                        "change the constraint, or the node's role".to_owned()
                    }
                    (Some(label), true) => format!("jaco node label {host} {label}={}", constraint.value),
                    (Some(label), false) => format!("jaco node label {host} {label}-"),
                    (None, _) => "change the constraint".to_owned(),
                },
            ),
            Some(Exclusion::Architecture) => reject(
                "the image does not support its CPU architecture".to_owned(),
                "also build the image for this architecture",
            ),
            Some(Exclusion::MissingPath(path)) => {
                reject(format!("host path {path} does not exist on it"), "create the path")
            }
            Some(Exclusion::MissingDevice(path)) => {
                reject(format!("it has no GPU or device {path}"), "install the device and its driver, and apply again")
            }
            Some(Exclusion::OtherEngine) => reject(
                "the proxy on the Docker socket, or the services behind it, run on another node",
                "use routes in jaco.yaml instead of the proxy",
            ),
            Some(Exclusion::OtherAddress) => {
                reject("another node has the address of its published port", "publish the port on all addresses")
            }
            Some(Exclusion::OutdatedCopy(volume)) => reject(
                format!("it has an outdated or diverged copy of volume {volume}"),
                "check the copy with `jaco volume list`; select it with `jaco volume use`",
            ),
            Some(Exclusion::DataNotAccepted) => reject(
                "it was restored from a snapshot, and its data has not been accepted yet",
                format!("jaco node accept-data {host}"),
            ),
            Some(Exclusion::UncheckedForPreview) => reject(
                "an earlier deployment with this name may have left data on it",
                "check `jaco volume list`; if there is no such data, the node accepts the preview shortly",
            ),
            Some(Exclusion::PathCheckPending) => reject(
                "the nodes have not checked the service's host paths, devices and GPUs yet",
                "the check runs after the apply",
            ),
            None => {
                let (required_node, bound_by) =
                    self.bound_node.filter(|(required_node, _)| *required_node != node.id)?;
                let Some(required_node) = cluster.get(required_node) else {
                    return reject("its data was on a node that has left the cluster", "see `jaco volume list`");
                };
                let remedy = match bound_by {
                    BoundBy::Data => "move the data with `jaco volume move`",
                    BoundBy::Services => "move those services",
                };
                reject(format!("the replica must run on {}, {}", required_node.hostname, bound_by.describe()), remedy)
            }
        }
    }

    fn reject_by_capacity(&self, node: &ClusterNode<'_>) -> Option<NodeRejection> {
        let count = self.counts.get(&node.id).copied().unwrap_or(0);
        if count > 0 && matches!(self.service.placement, Placement::Hosts(_) | Placement::Global) {
            return reject("it already runs a replica of the service (limit: one per host)", "add a host");
        }
        if let Some(max) = self.service.node_rules.max_replicas_per_node.filter(|max| count >= *max as usize) {
            return reject(
                format!("it has reached max_replicas_per_node ({count} of {max})"),
                "raise the limit, or add a node",
            );
        }
        let shortfall = node.shortfall(&Reservation::of(self.service))?;
        let remedy = match shortfall.resource.as_str() {
            _ if !shortfall.never_fits() => {
                format!(
                    "free up {} on the node, or reserve less",
                    shortfall.amount(shortfall.requested - shortfall.free)
                )
            }
            CPUS | MEMORY => format!("reserve at most {}", shortfall.amount(shortfall.free)),
            generic => format!("set `resources: {{{generic}: {}}}` in its jacod.yaml", shortfall.requested),
        };
        reject(
            format!(
                "the replica reserves {}, but only {} of {} is free",
                shortfall.format_requested(),
                shortfall.amount(shortfall.free),
                shortfall.amount(shortfall.total)
            ),
            remedy,
        )
    }
}

fn reject_by_state(cluster: &Cluster<'_>, node: &ClusterNode<'_>) -> Option<NodeRejection> {
    let host = node.hostname;
    if node.is_cordoned || cluster.availability(node.id) == Availability::Draining {
        return reject(
            if node.is_cordoned { "it is cordoned" } else { "it is drained" },
            format!("jaco node uncordon {host}"),
        );
    }
    if node.eligible {
        return None;
    }
    reject(format!("its status is {}", node.state), format!("run `jaco doctor` on {host}"))
}
