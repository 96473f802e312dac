//! Remembers on which node the data of each replica is.
//!
//! Volumes stay on their node when a service is stopped or deleted. Its next replicas must go there, as on any other
//! node they would start with empty volumes.

use std::collections::{BTreeMap, BTreeSet};

use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentRevision, DeploymentSpec, Mount, NodeId, Placement, ReplicaDesired, ReplicaIndex, Reschedule,
    RevisionCounter, ServiceName, ServiceSpec, store_key,
};

use crate::affinity::engine_name;
use crate::cluster::{Availability, Cluster};
use crate::service_plan::ServicePlan;

/// Nodes by the [`store_key`] of a volume or host path, and by the number of the replica.
pub(crate) type DataNodes = BTreeMap<String, BTreeMap<u32, NodeId>>;

/// Maximum number of pairs of volume and replica that are remembered of a deployment. Each apply writes them all, with some 50 bytes
/// for each.
const REMEMBERED: usize = 1024;

/// The nodes that have the data of one replica.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ReplicaData {
    /// The node of each volume and host path that the replica writes to, in the order of its mounts. The nodes differ
    /// when a service is given volumes that were written on different nodes.
    written: Vec<NodeId>,
    /// The node of each volume and host path that it only reads.
    read: Vec<NodeId>,
}

impl ReplicaData {
    /// The node for a new replica.
    pub(crate) fn node(&self) -> Option<NodeId> {
        self.written.first().or(self.read.first()).copied()
    }

    /// Whether the replica has data to write to, but none of it on this node.
    pub(crate) fn is_elsewhere(&self, node: NodeId) -> bool {
        !self.written.is_empty() && !self.written.contains(&node)
    }
}

/// The [`store_key`] of each volume and host path that a service mounts, and whether it writes there.
fn data_mounts<'a>(spec: &'a DeploymentSpec, service: &'a ServiceSpec) -> impl Iterator<Item = (String, bool)> {
    service.container.mounts.iter().filter_map(|mount| match mount {
        Mount::Volume { source, read_only, .. } => Some((store_key(engine_name(spec, source)), !read_only)),
        Mount::Bind { source, read_only, .. } => Some((store_key(source), !read_only)),
        Mount::Anonymous { .. } | Mount::Tmpfs(_) => None,
    })
}

/// Finds the data that binds the replicas of a service, by their number. Leaves out nodes that the manifest excludes,
/// removed nodes, and nodes whose data may be given up. `existing` are the desired replicas of the service.
pub(crate) fn nodes_of(
    counter: Option<&RevisionCounter>,
    (spec, service): (&DeploymentSpec, &ServiceSpec),
    cluster: &Cluster<'_>,
    existing: &[&ReplicaDesired],
) -> BTreeMap<u32, ReplicaData> {
    let Some(counter) = counter.filter(|counter| !counter.data_nodes.is_empty()) else { return BTreeMap::new() };
    let is_in_manifest = |node: NodeId| match &service.placement {
        Placement::Spread | Placement::Pack => true,
        Placement::Hosts(hosts) => cluster.get(node).is_some_and(|node| hosts.contains(node.hostname)),
        Placement::Global => false,
    };
    let binds = |node: NodeId| match cluster.availability(node) {
        Availability::Active => true,
        Availability::Draining | Availability::Down => {
            service.reschedule != Reschedule::Always && !cluster.is_forced(node)
        }
        Availability::Removed => false,
    };
    let mut data: BTreeMap<u32, ReplicaData> = BTreeMap::new();
    for (key, is_written) in data_mounts(spec, service) {
        let Some(nodes) = counter.data_nodes.get(&key) else { continue };
        for number in 0..service.replicas {
            // The numbers are those of the replicas that write. A reader with another number goes to the data of the
            // first of them.
            let node = nodes.get(&number).or_else(|| nodes.values().next().filter(|_| !is_written));
            if let Some(node) = node.copied().filter(|node| is_in_manifest(*node) && binds(*node)) {
                let nodes = data.entry(number).or_default();
                if is_written { nodes.written.push(node) } else { nodes.read.push(node) }
            }
        }
    }
    if let Placement::Hosts(_) = service.placement {
        // A pinned service has one replica on each host. When a host has the data of several replicas, only the first
        // returns to it.
        let taken: BTreeMap<NodeId, &ReplicaIndex> =
            existing.iter().map(|record| (record.node, &record.index)).collect();
        let mut chosen = BTreeSet::new();
        data.retain(|number, data| {
            let is_free = |node: &NodeId| taken.get(node).is_none_or(|index| **index == ReplicaIndex::Index(*number));
            data.node().is_some_and(|node| is_free(&node) && chosen.insert(node))
        });
    }
    data
}

/// The service and the node of data whose replicas are still to be created. `data` has the data of each service's
/// replicas.
pub(crate) fn without_replica<'a>(
    spec: &'a DeploymentSpec,
    data: &BTreeMap<&'a ServiceName, BTreeMap<u32, ReplicaData>>,
    existing: &[&ReplicaDesired],
) -> Vec<(&'a ServiceName, NodeId)> {
    let created: BTreeSet<(&ServiceName, &ReplicaIndex)> =
        existing.iter().map(|record| (&record.service, &record.index)).collect();
    let mut missing = Vec::new();
    for (name, service) in &spec.services {
        for (number, data) in data.get(name).into_iter().flat_map(|data| data.range(..service.replicas)) {
            if !created.contains(&(name, &ReplicaIndex::Index(*number))) {
                missing.extend(data.node().map(|node| (name, node)));
            }
        }
    }
    missing
}

/// The nodes to remember after a pass; `None` when the counter has exactly these already.
pub(crate) fn changed_nodes<'a>(
    counter: &RevisionCounter,
    spec: &DeploymentSpec,
    plans: impl Iterator<Item = (&'a ServiceSpec, &'a ServicePlan<'a>)>,
) -> Option<DataNodes> {
    let mut nodes = DataNodes::new();
    let mut abandoned: BTreeSet<(String, u32, NodeId)> = BTreeSet::new();
    let mut count = 0;
    for (service, plan) in plans {
        let keys: Vec<String> =
            data_mounts(spec, service).filter(|(_, is_written)| *is_written).map(|(key, _)| key).collect();
        for (number, node) in &plan.abandoned_data {
            abandoned.extend(keys.iter().map(|key| (key.clone(), *number, *node)));
        }
        // A replica that still has earlier settings may not have these volumes.
        let current = plan.replicas.iter().filter(|replica| replica.is_current).map(|replica| &replica.record);
        for record in current.filter(|record| !record.is_old_copy()) {
            let ReplicaIndex::Index(number) = record.index else { continue };
            for key in keys.iter().take(REMEMBERED.saturating_sub(count)) {
                count += 1;
                nodes.entry(key.clone()).or_default().insert(number, record.node);
            }
        }
    }
    for (key, earlier) in &counter.data_nodes {
        for (number, node) in earlier {
            let is_new = !nodes.get(key).is_some_and(|known| known.contains_key(number));
            if is_new && count < REMEMBERED && !abandoned.contains(&(key.clone(), *number, *node)) {
                count += 1;
                nodes.entry(key.clone()).or_default().insert(*number, *node);
            }
        }
    }
    (nodes != counter.data_nodes).then_some(nodes)
}

/// The stopped services that have data on a node, as `deployment/service`. Without the node they could only start with
/// empty volumes.
pub(crate) fn stopped_services(view: &View, node: NodeId) -> BTreeSet<String> {
    let mut services = BTreeSet::new();
    for counter in view.list::<RevisionCounter>().filter(|counter| !counter.data_nodes.is_empty()) {
        let Some(deployment) = view.get::<Deployment>(counter.deployment.as_str()) else { continue };
        let key = DeploymentRevision::key_of(&deployment.name, deployment.active_revision);
        let Some(revision) = view.get::<DeploymentRevision>(&key) else { continue };
        for (name, service) in &revision.spec.services {
            let Some(stopped) = &service.stopped else { continue };
            let is_on_node = |(key, is_written): (String, bool)| {
                let nodes = counter.data_nodes.get(&key).filter(|_| is_written);
                nodes.is_some_and(|nodes| nodes.range(..stopped.replicas).any(|(_, data_node)| *data_node == node))
            };
            if service.reschedule != Reschedule::Always && data_mounts(&revision.spec, service).any(is_on_node) {
                services.insert(format!("{}/{name}", deployment.name));
            }
        }
    }
    services
}
