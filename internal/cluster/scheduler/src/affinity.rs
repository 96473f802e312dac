//! Chooses the node for the services of a deployment that must be co-located.
//!
//! A volume is local to one node, so services that mount the same volume or bind-mount the same host path must share
//! that node. A running replica is never rescheduled for this reason: the choice applies only to replicas that need a
//! node anyway.

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::{
    DeploymentSpec, Mount, NetworkName, NodeId, Placement, ReplicaDesired, Reschedule, ServiceName, ServiceSpec,
    paths_overlap,
};

use crate::admission::Excluded;
use crate::cluster::{Availability, Cluster, may_reschedule};
use crate::data::{engine_name, is_bound_by_paths};
use crate::dependencies::colocated_services;
use crate::resources::Reservation;

/// A resource that two services can share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SharedResource<'a> {
    /// Container namespaces or volumes that services share with each other. Identified by the first of those services.
    Containers(&'a ServiceName),
    /// A volume, by its Docker name or compose key (see [`engine_name`]).
    Volume(&'a str),
    /// A host path that a service writes to.
    Path(&'a str),
    /// A network with a fixed subnet, or any network while a node runs a version without the WireGuard mesh.
    Network(&'a NetworkName),
    /// The Docker socket, which one service mounts to manage others.
    EngineSocket,
}

/// The node of each service that must share a node with other services.
#[derive(Debug, Default)]
pub(crate) struct SharedNodes<'a>(BTreeMap<&'a ServiceName, NodeId>);

impl<'a> SharedNodes<'a> {
    /// Chooses a node for each group of services. `existing` lists the deployment's desired replicas. `data` lists the
    /// service and data node of each replica that has data but does not exist yet.
    pub(crate) fn choose(
        spec: &'a DeploymentSpec,
        cluster: &Cluster<'_>,
        existing: &[&ReplicaDesired],
        data: &[(&ServiceName, NodeId)],
        excluded: &BTreeMap<&ServiceName, Excluded<'_>>,
    ) -> Self {
        let groups = groups(spec, cluster.has_mesh);
        if groups.is_empty() {
            return SharedNodes::default();
        }
        let current = current_nodes(spec, &groups, cluster, existing, data);
        let mut services_by_group: BTreeMap<&ServiceName, Vec<(&'a ServiceName, &'a ServiceSpec)>> = BTreeMap::new();
        for (name, group) in &groups {
            services_by_group
                .entry(group)
                .or_default()
                .extend(spec.services.get(*name).map(|service| (*name, service)));
        }
        let mut chosen = BTreeMap::new();
        for (group, services) in services_by_group {
            let node = current.get(group).copied().or_else(|| pinned_node(&services, cluster));
            let Some(node) = node.or_else(|| least_loaded_node(&services, cluster, excluded)) else { continue };
            let is_active = cluster.availability(node) == Availability::Active;
            // A service with `reschedule: always` runs apart from the others instead of waiting for their node.
            let waits_for_node = |service: &ServiceSpec| {
                is_active || service.reschedule != Reschedule::Always || has_fixed_subnet(spec, service)
            };
            let bound =
                services.into_iter().filter(|(_, service)| service.placement.is_automatic() && waits_for_node(service));
            chosen.extend(bound.map(|(name, _)| (name, node)));
        }
        SharedNodes(chosen)
    }

    /// Merges the exclusions within each group, because a group can be placed only where all of its services may run.
    pub(crate) fn share_exclusions(
        spec: &'a DeploymentSpec,
        cluster: &Cluster<'_>,
        excluded: &mut BTreeMap<&'a ServiceName, Excluded<'a>>,
    ) {
        if excluded.values().all(Excluded::is_empty) {
            return;
        }
        let groups = groups(spec, cluster.has_mesh);
        let mut group_exclusions: BTreeMap<&ServiceName, Excluded<'a>> = BTreeMap::new();
        for (name, group) in &groups {
            group_exclusions.entry(group).or_default().extend(excluded.get(name).into_iter().flatten());
        }
        for (name, group) in groups {
            excluded.insert(name, group_exclusions.get(group).cloned().unwrap_or_default());
        }
        for name in crate::dependencies::planning_order(spec).into_iter().rev() {
            let own = excluded.get(name).cloned().unwrap_or_default();
            for colocated in spec.services.get(name).into_iter().flat_map(colocated_services) {
                if let Some((colocated, _)) =
                    spec.services.get_key_value(&colocated).filter(|(_, service)| service.placement.is_automatic())
                {
                    excluded.entry(colocated).or_default().extend(&own);
                }
            }
        }
    }

    /// Returns the node chosen for a service, or `None` if the service does not need to share one.
    pub(crate) fn of(&self, service: &ServiceName) -> Option<NodeId> {
        self.0.get(service).copied()
    }
}

/// Maps each service that must share a node to the first service of its group. Global services are omitted: they run on
/// every node, so they do not constrain other services.
pub(crate) fn groups(spec: &DeploymentSpec, has_mesh: bool) -> BTreeMap<&ServiceName, &ServiceName> {
    let services = || {
        let has_replicas = |service: &ServiceSpec| service.placement != Placement::Global && service.replicas > 0;
        spec.services.iter().filter(move |(_, service)| has_replicas(service))
    };
    // Services that share namespaces or use `volumes_from` are co-located replica by replica, on any node. They
    // therefore count as one unit, and only a group of several units needs a common node.
    let units = first_of_group(services().map(|(name, service)| {
        let colocated = colocated_services(service);
        let colocated = colocated.iter().filter_map(|name| spec.services.get_key_value(name)).map(|(name, _)| name);
        (name, colocated.chain([name]).map(SharedResource::Containers).collect())
    }));
    let bound_by_paths = services().filter(|(_, service)| is_bound_by_paths(service));
    let written: BTreeSet<&str> = bound_by_paths
        .flat_map(|(_, service)| service.data_paths())
        .filter(|(_, writes)| *writes)
        .map(|(path, _)| path)
        .collect();
    let has_manager = services().any(|(_, service)| service.mounts_engine_socket());
    let mut groups = first_of_group(services().map(|(name, service)| {
        let mut resources = BTreeSet::from([SharedResource::Containers(units.get(name).copied().unwrap_or(name))]);
        resources.extend(volumes(spec, service).map(SharedResource::Volume));
        if is_bound_by_paths(service) {
            for (own, _) in service.data_paths() {
                resources.extend(
                    written.iter().filter(|path| paths_overlap(own, path)).map(|path| SharedResource::Path(path)),
                );
            }
        }
        let is_on_one_node =
            |key: &&NetworkName| !has_mesh || spec.networks.get(*key).is_some_and(|network| network.fixed.is_some());
        resources.extend(service.container.networks.keys().filter(is_on_one_node).map(SharedResource::Network));
        resources.extend((has_manager && service.shares_engine).then_some(SharedResource::EngineSocket));
        (name, resources)
    }));
    let mut units_by_group: BTreeMap<&ServiceName, BTreeSet<Option<&&ServiceName>>> = BTreeMap::new();
    for (name, group) in &groups {
        units_by_group.entry(group).or_default().insert(units.get(name));
    }
    // With a fixed subnet, even the replicas of a single service must share a node.
    let fixed: BTreeSet<&ServiceName> = services()
        .filter(|(_, service)| has_fixed_subnet(spec, service))
        .filter_map(|(name, _)| groups.get(name).copied())
        .collect();
    groups.retain(|_, group| fixed.contains(group) || units_by_group.get(group).is_some_and(|units| units.len() > 1));
    groups
}

fn has_fixed_subnet(spec: &DeploymentSpec, service: &ServiceSpec) -> bool {
    spec.fixed_subnets_of(service).next().is_some()
}

fn volumes<'a>(spec: &'a DeploymentSpec, service: &'a ServiceSpec) -> impl Iterator<Item = &'a str> {
    service.container.mounts.iter().filter_map(|mount| match mount {
        Mount::Volume { source, .. } => Some(engine_name(spec, source)),
        Mount::Bind { .. } | Mount::Anonymous { .. } | Mount::Tmpfs(_) | Mount::Project(_) => None,
    })
}

/// Maps each service to the first service of its group. Services are in one group if they share a resource, directly or
/// transitively.
fn first_of_group<'a>(
    services: impl Iterator<Item = (&'a ServiceName, BTreeSet<SharedResource<'a>>)>,
) -> BTreeMap<&'a ServiceName, &'a ServiceName> {
    let services: BTreeMap<&ServiceName, BTreeSet<SharedResource<'_>>> = services.collect();
    let mut users: BTreeMap<SharedResource<'_>, Vec<&'a ServiceName>> = BTreeMap::new();
    for (name, resources) in &services {
        for resource in resources {
            users.entry(*resource).or_default().push(name);
        }
    }
    let mut first_of = BTreeMap::new();
    for first in services.keys().copied() {
        let mut next = vec![first];
        while let Some(name) = next.pop() {
            if !first_of.contains_key(name) {
                first_of.insert(name, first);
                // Remove the entry so that each shared resource is visited once, however many services use it.
                next.extend(
                    services.get(name).into_iter().flatten().filter_map(|resource| users.remove(resource)).flatten(),
                );
            }
        }
    }
    first_of
}

/// Returns the current node of each group: the node with its data or with replicas that `hosts` pins there, or else the
/// node with most of its replicas.
fn current_nodes<'a>(
    spec: &DeploymentSpec,
    groups: &BTreeMap<&'a ServiceName, &'a ServiceName>,
    cluster: &Cluster<'_>,
    existing: &[&ReplicaDesired],
    data: &[(&ServiceName, NodeId)],
) -> BTreeMap<&'a ServiceName, NodeId> {
    /// A group's presence on a node, as three counts: the replicas that are bound to the node by their data or
    /// placement (0 unless the node is alive), the same replicas regardless of liveness, and all replicas.
    type Weight = (usize, usize, usize);
    let mut weights: BTreeMap<&ServiceName, BTreeMap<NodeId, Weight>> = BTreeMap::new();
    for record in existing.iter().filter(|record| !record.is_old_copy()) {
        let Some((group, service)) = groups.get(&record.service).zip(spec.services.get(&record.service)) else {
            continue;
        };
        let availability = cluster.availability(record.node);
        let must_stay = !may_reschedule(cluster, service, record);
        let stays = match availability {
            Availability::Active => true,
            Availability::Draining | Availability::Down => must_stay,
            Availability::Removed => false,
        };
        if stays {
            let is_bound = must_stay || cluster.is_stateful(service, record) || !service.placement.is_automatic();
            let weight = weights.entry(*group).or_default().entry(record.node).or_default();
            weight.0 += usize::from(is_bound && availability.is_alive());
            weight.1 += usize::from(is_bound);
            weight.2 += 1;
        }
    }
    for (service, node) in data {
        if let Some(group) = groups.get(service) {
            let weight = weights.entry(*group).or_default().entry(*node).or_default();
            weight.0 += usize::from(cluster.availability(*node).is_alive());
            weight.1 += 1;
            weight.2 += 1;
        }
    }
    let heaviest = |nodes: BTreeMap<NodeId, Weight>| {
        let tie_breaker = |node| std::cmp::Reverse(cluster.position(node));
        nodes.into_iter().max_by_key(|(node, weight)| (*weight, tie_breaker(*node))).map(|(node, _)| node)
    };
    weights.into_iter().filter_map(|(group, nodes)| Some((group, heaviest(nodes)?))).collect()
}

/// Returns the node of a pinned service in the group: the first of its hosts that is eligible, or else the first that
/// may become eligible again. In the second case, the whole group waits for that host.
fn pinned_node(services: &[(&ServiceName, &ServiceSpec)], cluster: &Cluster<'_>) -> Option<NodeId> {
    services.iter().find_map(|(_, service)| {
        let Placement::Hosts(hosts) = &service.placement else { return None };
        let nodes = || hosts.iter().filter_map(|host| cluster.by_hostname(host));
        let may_return = |id| matches!(cluster.availability(id), Availability::Active | Availability::Down);
        let eligible = nodes().find(|node| node.eligible);
        eligible.or_else(|| nodes().find(|node| may_return(node.id))).map(|node| node.id)
    })
}

/// Returns the least loaded node with capacity for the whole group or, if there is none, the least loaded node.
fn least_loaded_node(
    services: &[(&ServiceName, &ServiceSpec)],
    cluster: &Cluster<'_>,
    excluded: &BTreeMap<&ServiceName, Excluded<'_>>,
) -> Option<NodeId> {
    let need = Reservation::of_all(services.iter().map(|(_, service)| *service));
    let is_excluded =
        |node| services.iter().any(|(name, _)| excluded.get(name).is_some_and(|nodes| nodes.contains_key(&node)));
    // On a tie, `min_by_key` returns the first node, and nodes are sorted by hostname.
    cluster
        .eligible()
        .min_by_key(|node| (is_excluded(node.id), !node.can_accept(&need), node.load.replicas))
        .map(|node| node.id)
}
