//! Says why a replica waits for its data, and what ends the wait.

use jaco_state::View;
use jaco_types::{DeploymentSpec, Node, NodeId, Tombstone, VolumeCopy, VolumeName};

/// Why no node can give a replica all of its volumes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Missing<'a> {
    /// The volume's node has left the cluster, or is leaving it.
    Lost(&'a VolumeName, NodeId),
    /// The service's `hosts` leave out the volume's node.
    LeftOut(&'a VolumeName, NodeId),
    /// The volume is on another node than the replica's other data.
    Apart(&'a VolumeName, NodeId),
    /// These nodes have a copy, and nothing says which is meant.
    Ambiguous(&'a VolumeName, Vec<NodeId>),
}

/// The name of a node, also of one that was removed. That is marked if a member has its name, as after a restore of the cluster.
pub fn node_name(view: &View, node: NodeId) -> String {
    let key = node.to_string();
    match (view.get::<Node>(&key), view.get::<Tombstone>(&key)) {
        (Some(member), _) => member.hostname.to_string(),
        (None, Some(gone)) if view.list::<Node>().any(|member| member.hostname == gone.hostname) => {
            format!("{} (removed)", gone.hostname)
        }
        (None, Some(gone)) => gone.hostname.to_string(),
        (None, None) => key,
    }
}

impl Missing<'_> {
    pub(crate) fn described(&self, view: &View, spec: &DeploymentSpec) -> String {
        let copy = |volume: &VolumeName, node: NodeId| {
            let stored = view.copy_on(&spec.engine_volume(volume), node).cloned();
            stored.unwrap_or_else(|| VolumeCopy::of_spec(spec, volume, node))
        };
        let elsewhere = |volume: &VolumeName, node: NodeId, obstacle: &str| {
            let (name, host) = (copy(volume, node).name(), node_name(view, node));
            format!(
                "the volume {name} is on {host}, {obstacle}; bring it along with `jaco volume move {name} NODE`, or leave it with \
                 `jaco volume start-empty {name}`"
            )
        };
        match self {
            Missing::Lost(volume, node) => {
                let (copy, host) = (copy(volume, *node), node_name(view, *node));
                format!("the volume {} was on {host}, which has left the cluster; {}", copy.name(), copy.ways_out())
            }
            Missing::LeftOut(volume, node) => elsewhere(volume, *node, "which the service's `hosts` leave out"),
            Missing::Apart(volume, node) => elsewhere(volume, *node, "and the replica's other data is not"),
            Missing::Ambiguous(volume, nodes) => {
                let name = nodes.first().map(|node| copy(volume, *node).name()).unwrap_or_default();
                let hosts = Vec::from_iter(nodes.iter().map(|node| node_name(view, *node))).join(", ");
                format!("the volume {name} has data on {hosts}; choose one with `jaco volume use {name} --node NODE`")
            }
        }
    }
}
