//! Finds the volumes and services that must be on one node, and the nodes that could run them.

use std::collections::{BTreeMap, BTreeSet};

use jaco_state::View;
use jaco_types::{
    DeploymentSpec, Mount, NodeId, Pair, Placement, ReplicatedVolume, ReplicationPhase, ServiceName, ServiceSpec,
    is_data_path,
};

use crate::admission::{self, Exclusion};
use crate::cluster::{Cluster, ClusterNode};
use crate::data::{plain_nodes, services_bound_to};
use crate::resources::Reservation;

/// The services that mount a volume, their other volumes, the services that mount those, and so on.
pub(super) struct Group<'a> {
    /// Empty if the volume's deployment was deleted.
    pub(super) services: BTreeMap<&'a ServiceName, &'a ServiceSpec>,
    /// The Docker names of all volumes, whether or not they are replicated.
    pub(super) volumes: BTreeSet<String>,
    /// The node with data of the services that is not replicated, such as after a rollback, or while replication is
    /// being turned off. They cannot leave it.
    pub(super) plain_node: Option<NodeId>,
    /// The nodes on which one of the services cannot run, each with the reason.
    excluded: BTreeMap<NodeId, String>,
}

impl<'a> Group<'a> {
    pub(super) fn new(view: &View, cluster: &Cluster<'_>, spec: Option<&'a DeploymentSpec>, volume: &str) -> Self {
        let (services, plain_node, excluded) = Default::default();
        let mut group = Group { services, volumes: BTreeSet::from([volume.to_owned()]), plain_node, excluded };
        let Some(spec) = spec else { return group };
        let names = services_bound_to(view, spec, volume);
        for (name, service) in spec.services.iter().filter(|(name, _)| names.contains(*name)) {
            group.services.insert(name, service);
            group.volumes.extend(service.container.volumes().map(|key| spec.engine_volume(key)));
            let has_plain_data = |mount: &Mount| match mount {
                Mount::Volume { source, .. } => {
                    let volume = spec.engine_volume(source);
                    view.replicated(&volume).is_none() && !plain_nodes(view, &volume).is_empty()
                }
                Mount::Bind { source, read_only, .. } => !read_only && is_data_path(source),
                Mount::Anonymous { read_only, .. } => !read_only,
                Mount::Tmpfs(_) | Mount::Project(_) => false,
            };
            if service.container.mounts.iter().any(has_plain_data) {
                let mut replicas = view.replicas_of(&spec.name).filter(|replica| replica.service == *name);
                group.plain_node = group.plain_node.or(replicas.next().map(|replica| replica.node));
            }
            for (node, exclusion) in admission::excluded(view, cluster, spec, service) {
                if let Some(node) = cluster.get(node).filter(|_| exclusion != Exclusion::PathCheckPending) {
                    group.excluded.insert(node.id, format!("for {name}, {} {}", exclusion.describe(), node.hostname));
                }
            }
            if let Placement::Hosts(hosts) = placement(service) {
                for node in cluster.nodes().filter(|node| !hosts.contains(node.hostname)) {
                    group.excluded.insert(node.id, format!("{} is not in the `hosts` of {name}", node.hostname));
                }
            }
        }
        group
    }

    pub(super) fn of(view: &'a View, cluster: &Cluster<'_>, record: &ReplicatedVolume) -> Self {
        Group::new(view, cluster, view.active_spec(&record.deployment), &record.volume)
    }

    pub(super) fn records<'v>(&self, view: &'v View) -> Vec<&'v ReplicatedVolume> {
        self.volumes.iter().filter_map(|volume| view.replicated(volume)).collect()
    }

    /// Whether the services' placement rules allow a node.
    pub(super) fn allows(&self, node: NodeId) -> bool {
        !self.excluded.contains_key(&node)
    }

    /// Returns why the services should not be started on a node now.
    pub(super) fn obstacle(&self, node: &ClusterNode<'_>) -> Option<String> {
        let is_ready = node.eligible && node.is_healthy;
        let not_ready = || (!is_ready).then(|| format!("{} is not healthy, or accepts no replicas", node.hostname));
        self.excluded.get(&node.id).cloned().or_else(not_ready)
    }

    /// Returns why a node cannot receive new copies of the group's replicated volumes.
    pub(super) fn copy_obstacle(&self, view: &View, node: &ClusterNode<'_>) -> Option<String> {
        let host = node.hostname;
        let of_volume = |volume: &String| {
            let record = view.replicated(volume);
            if record.is_some_and(|record| record.has_role(node.id)) {
                None
            } else if let Some(name) = other_copy(view, volume, node.id) {
                Some(format!("{host} has another copy of {name}, which `jaco volume remove` deletes"))
            } else {
                let is_candidate = record.is_none_or(|record| record.candidates.contains(&node.id));
                (!is_candidate).then(|| format!("{host} lacks DRBD, kernel WireGuard, disk space or a working disk"))
            }
        };
        self.obstacle(node).or_else(|| self.volumes.iter().find_map(of_volume))
    }

    /// Returns the total reservation of the services.
    pub(super) fn reservation(&self) -> Reservation {
        Reservation::of_all(self.services.values().copied())
    }

    /// Returns the node that is the primary of the fewest `pairs`.
    pub(super) fn fewest_primaries<'c>(
        &self,
        pairs: &[Pair],
        nodes: impl Iterator<Item = &'c ClusterNode<'c>>,
    ) -> Option<NodeId> {
        self.best(nodes, |node| pairs.iter().filter(|pair| pair.primary.node == node).count())
    }

    /// Returns the node that is in the fewest `pairs`.
    pub(super) fn fewest_copies<'c>(
        &self,
        pairs: &[Pair],
        nodes: impl Iterator<Item = &'c ClusterNode<'c>>,
    ) -> Option<NodeId> {
        self.best(nodes, |node| pairs.iter().filter(|pair| pair.contains(node)).count())
    }

    /// Prefers a node with capacity for all services, then one with few copies, and then one with few replicas.
    fn best<'c>(
        &self,
        nodes: impl Iterator<Item = &'c ClusterNode<'c>>,
        copies: impl Fn(NodeId) -> usize,
    ) -> Option<NodeId> {
        let need = self.reservation();
        nodes.min_by_key(|node| (!node.can_accept(&need), copies(node.id), node.load.replicas)).map(|node| node.id)
    }
}

/// Returns the nodes of every replicated volume.
pub(super) fn pairs(view: &View) -> Vec<Pair> {
    let records = view.list::<ReplicatedVolume>().filter(|record| record.phase != ReplicationPhase::Removed);
    records.map(|record| record.pair).collect()
}

/// Returns the name of the volume if a node has a diverged or plain copy of it.
fn other_copy(view: &View, volume: &str, node: NodeId) -> Option<String> {
    let diverged = view.replicated(volume).filter(|record| record.diverged.contains(&node));
    diverged.map(ReplicatedVolume::name).or_else(|| view.copy_on(volume, node).map(jaco_types::VolumeCopy::name))
}

/// Returns the placement that a service has while it is not stopped.
pub(super) fn placement(service: &ServiceSpec) -> &Placement {
    service.stopped.as_ref().map_or(&service.placement, |stopped| &stopped.placement)
}
