//! Finds the node on which each replica has a volume or a host path. Pure.
//!
//! A named volume is found by the records of its copies. Host paths, volumes with placeholders in their names, and all volumes below
//! feature level 7 are found by the deployment's [`DataNodes`].

use std::collections::BTreeMap;

use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentSpec, Mount, Node, NodeId, Placeholder, Placement, ReplicaDesired, ReplicaId,
    RevisionCounter, ServiceName, ServiceSpec, VolumeCopy, VolumeName, Writer, store_key,
};

/// Nodes by the [`store_key`] of a volume or host path, and by the number of the replica. Each writing service has an entry of its own, and
/// a common one serves readers, new services and renamed ones.
pub(crate) type DataNodes = BTreeMap<String, BTreeMap<u32, NodeId>>;

/// The name that identifies a volume within its deployment: the engine's name where the user gave one, else the key.
pub(crate) fn engine_name<'a>(spec: &'a DeploymentSpec, volume: &'a VolumeName) -> &'a str {
    let literal = spec.volumes.get(volume).and_then(|volume| volume.literal_name.as_deref());
    literal.unwrap_or(volume.as_str())
}

/// A volume or a host path that a service mounts.
#[derive(Debug, Clone)]
pub(crate) struct DataMount<'a> {
    /// Its common entry in [`DataNodes`].
    pub(crate) key: String,
    pub(crate) is_written: bool,
    /// The volume, if it is of those that have records.
    pub(crate) volume: Option<&'a VolumeName>,
}

impl<'a> DataMount<'a> {
    pub(crate) fn of_volume(spec: &DeploymentSpec, volume: &'a VolumeName, is_written: bool) -> Self {
        let name = engine_name(spec, volume);
        DataMount { key: store_key(name), is_written, volume: Some(volume).filter(|_| !Placeholder::is_in(name)) }
    }
}

pub(crate) fn data_mounts<'a>(
    spec: &'a DeploymentSpec,
    service: &'a ServiceSpec,
) -> impl Iterator<Item = DataMount<'a>> {
    service.container.mounts.iter().filter_map(|mount| match mount {
        Mount::Volume { source, read_only, .. } => Some(DataMount::of_volume(spec, source, !read_only)),
        Mount::Bind { source, read_only, .. } => {
            Some(DataMount { key: store_key(source), is_written: !read_only, volume: None })
        }
        Mount::Anonymous { .. } | Mount::Tmpfs(_) | Mount::Project(_) => None,
    })
}

pub(crate) fn written_keys<'a>(spec: &'a DeploymentSpec, service: &'a ServiceSpec) -> impl Iterator<Item = String> {
    data_mounts(spec, service).filter(|mount| mount.is_written).map(|mount| mount.key)
}

/// The key of a service's own entry for the volume or host path with this key.
pub(crate) fn own_key(key: &str, service: &ServiceName) -> String {
    store_key(&format!("{key} of {service}"))
}

/// Whose data a replica finds. It takes the last of these that there is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Whose {
    /// That of another deployment, which still exists.
    OtherDeployment,
    /// That of a service which is gone, unknown, or writes there no more. It may be this one under an earlier name.
    Former,
    /// That of another service of its deployment.
    OtherService,
    Own,
}

impl Whose {
    /// Whose data a writer's is, for a service of this spec.
    pub(crate) fn of(view: &View, spec: &DeploymentSpec, service: &ServiceName, key: &str, writer: &Writer) -> Whose {
        let still_writes = |other: &ServiceSpec| written_keys(spec, other).any(|written| written == key);
        if writer.deployment != spec.name {
            let exists = view.version::<Deployment>(writer.deployment.as_str()).is_some();
            if exists { Whose::OtherDeployment } else { Whose::Former }
        } else if writer.service == *service {
            Whose::Own
        } else if spec.services.get(&writer.service).is_some_and(still_writes) {
            Whose::OtherService
        } else {
            Whose::Former
        }
    }
}

/// Where a replica finds a volume or a host path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Home {
    pub(crate) node: NodeId,
    pub(crate) whose: Whose,
}

/// The copies of a mount's volume.
pub(crate) fn copies<'v>(view: &'v View, spec: &DeploymentSpec, mount: &DataMount<'_>) -> Vec<&'v VolumeCopy> {
    mount.volume.map(|volume| view.copies_of(&spec.engine_volume(volume)).collect()).unwrap_or_default()
}

/// Whether the records say whose data the copies are. From then on the entries of [`DataNodes`] mean nothing.
pub(crate) fn is_recorded(copies: &[&VolumeCopy]) -> bool {
    copies.iter().any(|copy| copy.is_older || !copy.writers.is_empty())
}

/// The homes of a service's replicas, by their number.
pub(crate) fn homes(
    view: &View,
    spec: &DeploymentSpec,
    service: &ServiceName,
    mount: &DataMount<'_>,
) -> BTreeMap<u32, Home> {
    let mut homes = stored_homes(view, spec, service, mount);
    for [(first, first_node), (second, second_node)] in exchanges(view, spec, service, mount) {
        homes.extend(
            [(first, second_node), (second, first_node)]
                .map(|(number, node)| (number, Home { node, whose: Whose::Own })),
        );
    }
    homes
}

fn stored_homes(
    view: &View,
    spec: &DeploymentSpec,
    service: &ServiceName,
    mount: &DataMount<'_>,
) -> BTreeMap<u32, Home> {
    let copies = copies(view, spec, mount);
    let mut found = Vec::new();
    for copy in &copies {
        let whose = |writer| Whose::of(view, spec, service, &mount.key, writer);
        found.extend(copy.writers.iter().map(|writer| (whose(writer), copy.generation, writer.number, copy.node)));
    }
    if let Some(counter) = view.get::<RevisionCounter>(spec.name.as_str()).filter(|_| !is_recorded(&copies)) {
        for (whose, key) in [(Whose::OtherService, &mount.key), (Whose::Own, &own_key(&mount.key, service))] {
            found.extend(
                counter.data_nodes.get(key).into_iter().flatten().map(|(number, node)| (whose, 0, *number, *node)),
            );
        }
    }
    if let ([], [only]) = (&found[..], &without_writers(view, spec, mount)[..]) {
        found.push((Whose::Former, only.generation, 0, only.node));
    }
    // No writer draws a reader to the copy that an operator has chosen.
    if found.is_empty() && !mount.is_written {
        let chosen = copies.iter().filter(|copy| copy.is_written && !copy.is_older && copy.generation > 0);
        found.extend(chosen.map(|copy| (Whose::Former, copy.generation, 0, copy.node)));
    }
    let service = spec.services.get(service);
    let is_listed = |node| service.is_none_or(|service| is_listed(view, service, node));
    found.sort_unstable_by_key(|(whose, generation, _, node)| (*whose, is_listed(*node), *generation, *node));
    found.into_iter().map(|(whose, _, number, node)| (number, Home { node, whose })).collect()
}

/// Whether the service's `hosts` allow a node.
pub(crate) fn is_listed(view: &View, service: &ServiceSpec, node: NodeId) -> bool {
    let Placement::Hosts(hosts) = &service.placement else { return true };
    view.get::<Node>(&node.to_string()).is_some_and(|node| hosts.contains(&node.hostname))
}

/// The pairs of replicas that exchange their copies, each with its number and its node so far.
///
/// When a host is struck from `hosts`, the replica with the highest number ends, wherever it is. So the replica of that host takes its place.
/// If the host is allowed again before its replica has left, the two exchange their copies once more.
pub(crate) fn exchanges(
    view: &View,
    spec: &DeploymentSpec,
    name: &ServiceName,
    mount: &DataMount<'_>,
) -> Vec<[(u32, NodeId); 2]> {
    let Some(service) = spec.services.get(name) else { return Vec::new() };
    let own = stored_homes(view, spec, name, mount).into_iter().filter(|(_, home)| home.whose == Whose::Own);
    let (wanted, mut surplus): (Vec<_>, Vec<_>) =
        own.map(|(number, home)| (number, home.node)).partition(|(number, _)| *number < service.replicas);
    surplus.retain(|(_, node)| is_listed(view, service, *node));
    if surplus.is_empty() {
        return Vec::new();
    }
    let replica = |number| view.get::<ReplicaDesired>(ReplicaId::indexed(&spec.name, name, number).ok()?.as_str());
    let volume = mount.volume.map(|volume| spec.engine_volume(volume));
    let mut pairs = Vec::new();
    for (number, home) in wanted {
        let writer =
            replica(number).filter(|replica| volume.as_ref().is_some_and(|volume| mounts(view, replica, volume)));
        let is_in_use = |(_, node): &(u32, NodeId)| *node != home && writer.is_some_and(|writer| writer.node == *node);
        let is_ending = |(number, node): &(u32, NodeId)| replica(*number).is_some_and(|replica| replica.node == *node);
        let mut other = surplus.iter().position(is_in_use);
        if other.is_none() && !is_listed(view, service, home) {
            other = surplus.iter().position(is_ending);
        }
        pairs.extend(other.map(|position| [(number, home), surplus.remove(position)]));
    }
    pairs
}

/// The written copies that a new writer could mean, if no writer of the volume is known: nodes have reported them, or a restore has made
/// one. Those of a global service do not count, since it has one on every node.
pub(crate) fn without_writers<'v>(view: &'v View, spec: &DeploymentSpec, mount: &DataMount<'_>) -> Vec<&'v VolumeCopy> {
    let mut copies = copies(view, spec, mount);
    let is_global_user = |service: &ServiceSpec| {
        service.placement == Placement::Global && data_mounts(spec, service).any(|other| other.key == mount.key)
    };
    if !mount.is_written
        || copies.iter().any(|copy| !copy.writers.is_empty())
        || spec.services.values().any(is_global_user)
    {
        return Vec::new();
    }
    copies.retain(|copy| copy.is_written && !copy.is_older);
    copies
}

/// Whether a replica's container mounts a volume.
pub(crate) fn mounts(view: &View, replica: &ReplicaDesired, volume: &str) -> bool {
    let Some(spec) = view.spec(&replica.deployment, replica.revision) else { return false };
    if let Some(copy) = view.copy_on(volume, replica.node).filter(|copy| copy.owner.is_some()) {
        return !copy.writers.is_empty() && copy.is_taken_by(spec, replica);
    }
    spec.services.get(&replica.service).is_some_and(|service| spec.mounts_volume(service, volume))
}

/// Whether a copy has data that is nobody's, such as one that an earlier version has left. It must not pass for the data of replicas that
/// are to start empty, or on another copy.
pub(crate) fn is_left_behind(view: &View, copy: &VolumeCopy) -> bool {
    let mut here = view.on_node::<ReplicaDesired>(copy.node);
    copy.is_written
        && !copy.is_older
        && copy.writers.is_empty()
        && !here.any(|replica| mounts(view, replica, &copy.volume))
}
