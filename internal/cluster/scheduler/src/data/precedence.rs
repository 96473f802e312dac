//! Chooses, for each replica of a service, the node that stores its copy of a volume or host path. Does no I/O.
//!
//! The candidates for a replica index are:
//! 1. the copies whose record lists a writing replica (a writer) with that index;
//! 2. the [fallback nodes](super::data_nodes) of data without records;
//! 3. only if no index has either of these: the copies [without a writer](without_owner);
//! 4. for a host path: the nodes on which other deployments write to an overlapping path.
//!
//! Candidates are ranked by these criteria, in order:
//! 1. the [`Ownership`]: data of the service itself, of its deployment, of a former service, and finally of another
//!    deployment;
//! 2. a node that the service's `hosts` allow;
//! 3. the higher generation, which is the copy that became current later;
//! 4. the higher node id, so that every pass makes the same choice.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentSpec, Node, NodeId, NodeOperation, Placement, Reschedule, ServiceName, ServiceSpec,
    VolumeCopy, Writer, paths_overlap,
};

use super::data_mounts::{DataMount, TrackedData, data_mounts, written_keys};
use super::data_nodes::fallback_nodes;
use super::replicated::bound_node;

/// Who owns a candidate copy. Later variants take precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Ownership {
    /// Another deployment that still exists.
    OtherDeployment,
    /// A service that was removed, is unknown, or no longer writes there. It may be this service under an earlier name.
    Former,
    /// Another service of the same deployment.
    OtherService,
    Own,
}

impl Ownership {
    /// Returns the ownership of a writer's data, from the perspective of a service of this spec.
    pub(crate) fn of(
        view: &View,
        spec: &DeploymentSpec,
        service: &ServiceName,
        key: &str,
        writer: &Writer,
    ) -> Ownership {
        let still_writes = |other: &ServiceSpec| written_keys(spec, other).any(|written| written == key);
        if writer.deployment != spec.name {
            let exists = view.version::<Deployment>(writer.deployment.as_str()).is_some();
            if exists { Ownership::OtherDeployment } else { Ownership::Former }
        } else if writer.service == *service {
            Ownership::Own
        } else if spec.services.get(&writer.service).is_some_and(still_writes) {
            Ownership::OtherService
        } else {
            Ownership::Former
        }
    }
}

/// Where a replica's copy of a volume or host path is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DataLocation {
    pub(crate) node: NodeId,
    pub(crate) ownership: Ownership,
}

/// A node that may store the data of the replica with this index.
struct Candidate {
    index: u32,
    location: DataLocation,
    /// 0 if there is no record.
    generation: u64,
}

impl Candidate {
    fn new(index: u32, node: NodeId, ownership: Ownership) -> Self {
        Candidate { index, location: DataLocation { node, ownership }, generation: 0 }
    }

    fn of_copy(index: u32, copy: &VolumeCopy, ownership: Ownership) -> Self {
        Candidate { generation: copy.generation, ..Candidate::new(index, copy.node, ownership) }
    }
}

/// Returns the best candidate for each replica index.
pub(super) fn stored_locations(
    view: &View,
    spec: &DeploymentSpec,
    name: &ServiceName,
    mount: &DataMount<'_>,
) -> BTreeMap<u32, DataLocation> {
    let service = spec.services.get(name);
    if let Some(node) = mount.replicated(view, spec).and_then(|record| bound_node(view, &record.volume)) {
        let replicas = service.map_or(1, |own| own.stopped.as_ref().map_or(own.replicas, |stopped| stopped.replicas));
        return (0..replicas.max(1)).map(|index| (index, DataLocation { node, ownership: Ownership::Own })).collect();
    }
    let mut candidates = writer_candidates(view, spec, name, mount);
    let fallback = fallback_nodes(view, spec, name, mount);
    for (ownership, nodes) in [(Ownership::OtherService, fallback.common), (Ownership::Own, fallback.own)] {
        candidates.extend(nodes.into_iter().map(|(index, node)| Candidate::new(index, node, ownership)));
    }
    if candidates.is_empty() {
        let copies = without_owner(view, spec, mount).into_iter();
        candidates.extend(copies.map(|copy| Candidate::of_copy(0, copy, Ownership::Former)));
    }
    if let Some(path) = mount.path()
        && service.is_some_and(is_bound_by_paths)
    {
        let foreign = foreign_writers(view, spec, (name, path));
        candidates
            .extend(foreign.map(|(writer, node)| Candidate::new(writer.number, node, Ownership::OtherDeployment)));
    }
    candidates.sort_unstable_by_key(|Candidate { location, generation, .. }| {
        let is_allowed = service.is_none_or(|service| is_in_hosts(view, service, location.node));
        (location.ownership, is_allowed, *generation, location.node)
    });
    // The map keeps the last candidate for each index.
    candidates.into_iter().map(|candidate| (candidate.index, candidate.location)).collect()
}

fn writer_candidates(view: &View, spec: &DeploymentSpec, name: &ServiceName, mount: &DataMount<'_>) -> Vec<Candidate> {
    let candidate = |copy: &VolumeCopy, writer: &Writer| {
        let ownership = Ownership::of(view, spec, name, &mount.key, writer);
        let is_of_replica =
            |data: TrackedData<'_>| !data.has_placeholders() || data.is_copy(view, spec, (name, writer.number), copy);
        let is_foreign_path = mount.path().is_some() && ownership == Ownership::OtherDeployment;
        // A service that writes to a host path inherits the node of another deployment's record, because the service
        // may have moved from that deployment. A service that only reads the path is placed only with the current
        // writers.
        let inherits_path = || {
            mount.is_written
                && writing_service(view, writer, copy).is_none_or(is_bound_by_paths)
                && spec.services.get(name).is_some_and(is_bound_by_paths)
        };
        let is_candidate = mount.tracked.is_none_or(is_of_replica) && (!is_foreign_path || inherits_path());
        is_candidate.then(|| Candidate::of_copy(writer.number, copy, ownership))
    };
    let copies = mount.copies(view, spec).into_iter();
    let writers = copies.flat_map(|copy| copy.writers.iter().map(move |writer| (copy, writer)));
    writers.filter_map(|(copy, writer)| candidate(copy, writer)).collect()
}

/// Returns the candidate copies for the first replica while no writer is known. A writable mount uses a copy only if no
/// other copy has data. A read-only mount uses the copy that an operator selected.
fn without_owner<'v>(view: &'v View, spec: &DeploymentSpec, mount: &DataMount<'_>) -> Vec<&'v VolumeCopy> {
    if mount.is_written {
        let copies = without_writers(view, spec, mount);
        return if copies.len() == 1 { copies } else { Vec::new() };
    }
    let mut copies = if mount.is_plain_volume() { mount.copies(view, spec) } else { Vec::new() };
    copies.retain(|copy| copy.is_written && !copy.is_superseded() && copy.was_chosen());
    copies
}

/// Returns the written copies that a new writer could use if the volume has no known writer. Such copies were reported
/// by nodes or created by a restore. Copies of a global service do not count, because it has one on every node.
pub(crate) fn without_writers<'v>(view: &'v View, spec: &DeploymentSpec, mount: &DataMount<'_>) -> Vec<&'v VolumeCopy> {
    let mut copies = mount.copies(view, spec);
    let is_global_user = |service: &ServiceSpec| {
        service.placement == Placement::Global && data_mounts(spec, service).any(|other| other.key == mount.key)
    };
    // Consider only a writable mount of a volume without placeholders. A node also records paths that its containers
    // only read, and the volumes of different replicas are not alternatives to each other.
    if !mount.is_written
        || !mount.is_plain_volume()
        || copies.iter().any(|copy| !copy.writers.is_empty())
        || spec.services.values().any(is_global_user)
    {
        return Vec::new();
    }
    copies.retain(|copy| copy.is_written && !copy.is_superseded());
    copies
}

/// Whether a service is co-located with other services that bind-mount its host paths. A service with
/// `reschedule: always` is not, because that setting declares that all nodes see the same files.
pub(crate) fn is_bound_by_paths(service: &ServiceSpec) -> bool {
    service.placement.is_automatic() && service.reschedule != Reschedule::Always
}

/// Returns a writer's service, if its active revision still writes to the path.
fn writing_service<'v>(view: &'v View, writer: &Writer, path: &VolumeCopy) -> Option<&'v ServiceSpec> {
    let spec = view.active_spec(&writer.deployment)?;
    let service = spec.services.get(&writer.service)?;
    let is_same_path =
        |own: &str| view.expand_on_node(path.node, own, spec, (&writer.service, writer.number)) == path.source;
    service.data_paths().any(|(own, writes)| writes && is_same_path(own)).then_some(service)
}

/// Returns the replicas of other deployments that write to a path, or to one of its subdirectories or parents, each
/// with its node.
///
/// Drained and removed nodes are skipped, because the other deployment decides what happens to that data.
pub(crate) fn foreign_writers<'v>(
    view: &'v View,
    spec: &'v DeploymentSpec,
    (service, path): (&'v ServiceName, &'v str),
) -> impl Iterator<Item = (&'v Writer, NodeId)> {
    let is_in_service = |node: NodeId| {
        let key = node.to_string();
        view.version::<Node>(&key).is_some() && view.version::<NodeOperation>(&key).is_none()
    };
    let still_writes =
        |writer: &Writer, path: &VolumeCopy| writing_service(view, writer, path).is_some_and(is_bound_by_paths);
    let overlaps = move |writer: &Writer, copy: &VolumeCopy| {
        paths_overlap(&copy.source, &view.expand_on_node(copy.node, path, spec, (service, writer.number)))
    };
    view.list_prefix::<VolumeCopy>(VolumeCopy::HOST_PATH_PREFIX)
        .filter(move |copy| copy.is_host_path() && is_in_service(copy.node))
        .flat_map(|copy| copy.writers.iter().map(move |writer| (writer, copy)))
        .filter(move |(writer, copy)| {
            writer.deployment != spec.name && overlaps(writer, copy) && still_writes(writer, copy)
        })
        .map(|(writer, copy)| (writer, copy.node))
}

/// Whether the service's `hosts` allow a node.
pub(crate) fn is_in_hosts(view: &View, service: &ServiceSpec, node: NodeId) -> bool {
    let Placement::Hosts(hosts) = &service.placement else { return true };
    view.get::<Node>(&node.to_string()).is_some_and(|node| hosts.contains(&node.hostname))
}
