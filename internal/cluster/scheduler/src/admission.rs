//! Finds the nodes that a service is excluded from by its constraints, its image architecture, a missing host path or
//! device, or an outdated volume copy.
//!
//! A volume is local to one node, so the same name may refer to a separate *copy* on each node. A copy is *outdated*
//! once another copy has replaced it, for example after the volume was moved or restored to another node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use jaco_state::View;
use jaco_types::{
    Constraint, DeploymentSpec, FloatingIp, Forwarding, HostPaths, Node, NodeId, Placement, Reschedule, ServiceSpec,
    VolumeCopy,
};

use crate::cluster::Cluster;
use crate::data::is_unassigned;

/// Why a node is excluded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exclusion<'a> {
    Constraint(&'a Constraint),
    /// The image has no variant for the node's CPU architecture.
    Architecture,
    MissingPath(&'a str),
    MissingDevice(&'a str),
    /// The services of other deployments that it must share the Docker socket with are on other nodes.
    OtherEngine,
    /// Another node has the address of a port that is open only on a replica's own node.
    OtherAddress,
    /// The node has an outdated copy of the volume with this source.
    OutdatedCopy(&'a str),
    /// The node was restored from a snapshot and awaits `jaco node accept-data`. Until then, a replica with new data
    /// would not start there either.
    DataNotAccepted,
    /// The node has not confirmed that it has no data under the name of this preview (a temporary copy of a
    /// deployment). Data that the preview created there would never be deleted.
    UncheckedForPreview,
    /// Some node has not checked a host path yet. Without this wait, the fastest node would receive all replicas.
    PathCheckPending,
}

pub(crate) type Excluded<'a> = BTreeMap<NodeId, Exclusion<'a>>;

pub(crate) fn excluded<'a>(
    view: &View,
    cluster: &Cluster<'_>,
    spec: &'a DeploymentSpec,
    service: &'a ServiceSpec,
) -> Excluded<'a> {
    // If there is no choice of nodes, the replica itself reports a missing path.
    let has_choice = view.count::<Node>() > 1;
    let paths =
        Vec::from_iter(spec.host_paths(service).filter(|_| has_choice && service.placement != Placement::Global));
    let devices = Vec::from_iter(spec.device_paths(service).filter(|_| has_choice));
    let mut excluded = Excluded::new();
    for key in service.container.volumes() {
        let copies =
            Vec::from_iter(view.copies_of(&spec.engine_volume(key)).filter(|copy| cluster.get(copy.node).is_some()));
        // If the current copy is being abandoned (replaced by another copy or an empty volume), treat the copies that
        // belong to no replica as outdated, because this pass marks them as such.
        let is_abandoned = service.reschedule != Reschedule::Always
            && copies.iter().any(|copy| !copy.writers.is_empty() && cluster.abandons_volumes(copy.node));
        let outdated = copies.iter().filter(|copy| copy.is_superseded() || (is_abandoned && is_unassigned(view, copy)));
        excluded.extend(outdated.map(|copy| (copy.node, Exclusion::OutdatedCopy(spec.volume_source(key)))));
    }
    // A node that runs an older version has no `HostPaths` record. Assume that the path exists there.
    let path_exists = |node: NodeId, path: &str| {
        view.get::<HostPaths>(&node.to_string()).map_or(Some(true), |host_paths| host_paths.has(path))
    };
    let mut all_paths = paths.iter().map(|path| path.as_str()).chain(devices.iter().copied());
    let is_check_pending = all_paths.any(|path| cluster.eligible().any(|node| path_exists(node.id, path).is_none()));
    let preview = view.preview(&spec.name);
    let exclusion = |node: &Node| {
        // A preview's volumes are deleted with it, so a node must first confirm that it has no older ones by that name.
        if preview.is_some_and(|preview| !preview.began_empty_on.contains(&node.id)) {
            return Some(Exclusion::UncheckedForPreview);
        }
        if !service.runs_on(&node.architecture) {
            return Some(Exclusion::Architecture);
        }
        if let Some(constraint) = service.node_rules.unmet_by(node) {
            return Some(Exclusion::Constraint(constraint));
        }
        let is_missing = |path: &str| path_exists(node.id, path) == Some(false);
        let path = paths.iter().find(|path| is_missing(path) && !may_create_path(view, spec, service, node.id, path));
        path.map(|path| Exclusion::MissingPath(path))
            .or_else(|| devices.iter().copied().find(|path| is_missing(path)).map(Exclusion::MissingDevice))
            .or(is_check_pending.then_some(Exclusion::PathCheckPending))
    };
    excluded.extend(cluster.nodes().filter_map(|node| Some((node.id, exclusion(node.record)?))));
    excluded
}

/// Returns the live nodes on which a service must run for its ports to be open. Empty if it may run anywhere.
pub(crate) fn nodes_with_port_addresses(view: &View, cluster: &Cluster<'_>, service: &ServiceSpec) -> BTreeSet<NodeId> {
    let ports = service.ports.iter().filter(|port| port.binding.forwarding == Forwarding::DirectOnly);
    // A replica does not follow a floating IP, which may move at any time.
    let is_fixed = |address: &IpAddr| view.list::<FloatingIp>().all(|floating| floating.address != *address);
    let addresses = ports.flat_map(|port| port.binding.addresses.iter().copied()).filter(is_fixed);
    let owners = addresses.flat_map(|address| view.list::<Node>().filter(move |node| node.has_address(address)));
    let is_usable = |node: &NodeId| service.placement.is_automatic() && cluster.eligible().any(|own| own.id == *node);
    owners.map(|node| node.id).filter(is_usable).collect()
}

/// Whether a node may create a missing host path. This is allowed only on first use, because a path that is missing
/// later may be an unmounted disk or the data of a lost node.
fn may_create_path(view: &View, spec: &DeploymentSpec, service: &ServiceSpec, node: NodeId, path: &str) -> bool {
    let lacks_path = |node: &Node| {
        view.get::<HostPaths>(&node.id.to_string()).is_some_and(|host_paths| host_paths.has(path) == Some(false))
    };
    let is_missing_everywhere = || {
        !view.copies_of(&VolumeCopy::name_of_host_path(path)).any(|copy| copy.is_written)
            && view.list::<Node>().all(lacks_path)
    };
    // With `hosts`, each host has its own path, so the path need not be missing on all nodes.
    spec.paths_to_make.contains(path)
        && view.is_first_use(path, service, node)
        && (matches!(service.placement, Placement::Hosts(_)) || is_missing_everywhere())
}

impl Exclusion<'_> {
    /// Returns the start of a sentence that the caller completes with hostnames.
    pub(crate) fn describe(self) -> String {
        match self {
            Exclusion::Constraint(constraint) => format!("constraint `{constraint}` is not satisfied by"),
            Exclusion::Architecture => "its image does not support the CPU architecture of".to_owned(),
            Exclusion::MissingPath(path) => format!("{path} does not exist on"),
            Exclusion::MissingDevice(path) => format!("the GPU or device {path} does not exist on"),
            Exclusion::OtherEngine => "the Docker socket does not show its proxy or backends on".to_owned(),
            Exclusion::OtherAddress => "the address of its published port is missing on".to_owned(),
            Exclusion::OutdatedCopy(volume) => format!("an outdated copy of volume {volume} blocks placement on"),
            Exclusion::DataNotAccepted => "data is waiting for `jaco node accept-data` on".to_owned(),
            Exclusion::UncheckedForPreview => {
                "an earlier deployment with the same name may have left data on".to_owned()
            }
            Exclusion::PathCheckPending => "its host paths are still being checked on".to_owned(),
        }
    }
}
