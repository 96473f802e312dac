//! Explains why a replica is waiting for its data, and how to resolve the wait.

use jaco_state::View;
use jaco_types::{BackupSettings, Node, NodeId, ReplicaDesired, Tombstone, VolumeCopy};

use super::data_mounts::has_templated_name;

/// Why no node can provide all of a replica's volumes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MissingData {
    /// The copy's node has left the cluster or is leaving it.
    Lost(VolumeCopy),
    /// The service's `hosts` exclude the copy's node.
    NotInHosts(VolumeCopy),
    /// The copy is on a different node than the replica's other data.
    OnDifferentNode(VolumeCopy),
    /// Every eligible node has an outdated copy, such as this one.
    OnlyOutdated(VolumeCopy),
    /// No record shows which of these copies to use.
    Ambiguous(Vec<VolumeCopy>),
}

/// Returns the name of a node, even a removed one. A removed node is marked as such if a current member has the same
/// name, as after a cluster restore.
pub fn node_name(view: &View, node: NodeId) -> String {
    let key = node.to_string();
    match (view.get::<Node>(&key), view.get::<Tombstone>(&key)) {
        (Some(member), _) => member.hostname.to_string(),
        (None, Some(tombstone)) if view.list::<Node>().any(|member| member.hostname == tombstone.hostname) => {
            format!("{} (removed)", tombstone.hostname)
        }
        (None, Some(tombstone)) => tombstone.hostname.to_string(),
        (None, None) => key,
    }
}

/// Describes the data that a replica is missing because its node left the cluster, and how to recover. The deployment
/// status shows this text for only one of the affected replicas.
pub fn lost_data(view: &View, replica: &ReplicaDesired) -> Option<String> {
    let mut copies = view.on_node::<VolumeCopy>(replica.node);
    copies.find(|copy| copy.is_written_by(replica)).map(|copy| MissingData::Lost(copy.clone()).describe(view))
}

impl MissingData {
    pub(crate) fn describe(&self, view: &View) -> String {
        let describe_misplaced = |copy: &VolumeCopy, obstacle: &str| {
            let name = copy.name();
            let host = node_name(view, copy.node);
            if has_templated_name(view, copy) {
                return format!(
                    "volume {name} is on {host}, {obstacle}; back it up with `jaco volume backup {name} FILE`, \
                     abandon it with `jaco volume start-empty {name}`, and restore the file into the new volume"
                );
            }
            let has_several =
                view.copies_of(&copy.volume).any(|other| other.node != copy.node && !other.is_superseded());
            let node_flag = if has_several { format!(" --node {host}") } else { String::new() };
            format!(
                "volume {name} is on {host}, {obstacle}; move it with `jaco volume move {name} NODE{node_flag}`, or \
                 abandon it with `jaco volume start-empty {name}{node_flag}`"
            )
        };
        match self {
            MissingData::Lost(copy) => {
                let host = node_name(view, copy.node);
                let kind = if copy.is_host_path() { "host path" } else { "volume" };
                let may_have_backup = !copy.is_external()
                    && view.preview(&copy.deployment).is_none()
                    && view.count::<BackupSettings>() > 0;
                let from_backup = if may_have_backup { "run `jaco backup restore --missing`, or " } else { "" };
                format!(
                    "{kind} {} was on {host}, which has left the cluster; {from_backup}{}",
                    copy.name(),
                    copy.recovery_options()
                )
            }
            MissingData::NotInHosts(copy) => describe_misplaced(copy, "which is not in the service's `hosts`"),
            MissingData::OnDifferentNode(copy) if copy.is_host_path() => {
                let path = copy.name();
                let host = node_name(view, copy.node);
                format!(
                    "host path {path} is on {host}, but the replica's other data is on another node; move all of \
                     the data to one node, using `jaco volume use PATH --node NODE` for each host path and `jaco \
                     volume move` for volumes, or abandon this path with `jaco volume start-empty {path} --node \
                     {host}`"
                )
            }
            MissingData::OnDifferentNode(copy) => {
                describe_misplaced(copy, "but the replica's other data is on another node")
            }
            MissingData::OnlyOutdated(copy) => format!(
                "every eligible node has an outdated or diverged copy of volume {}; select a copy with `jaco volume \
                 use`, or add a node, where the replica will start without this data; `jaco volume list` shows which \
                 copies may contain writes that no other copy has",
                copy.name()
            ),
            MissingData::Ambiguous(copies) => {
                let name = copies.first().map(VolumeCopy::name).unwrap_or_default();
                let hosts = Vec::from_iter(copies.iter().map(|copy| node_name(view, copy.node))).join(", ");
                format!("volume {name} has data on {hosts}; select a copy with `jaco volume use {name} --node NODE`")
            }
        }
    }
}
