//! Finds the node on which each replica has a volume or a host path. Pure.
//!
//! Both are found by the records of their copies. Below feature level 7 the deployment's [`DataNodes`] find them.

use std::collections::{BTreeMap, BTreeSet};

use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentSpec, Node, NodeId, NodeOperation, Placement, ReplicaDesired, ReplicaId, Reschedule,
    RevisionCounter, ServiceName, ServiceSpec, VolumeCopy, Writer, paths_overlap, store_key,
};

use super::data_mounts::{DataMount, Recorded, data_mounts, written_keys};

/// Whether a service goes to the others that bind its paths. `reschedule: always` says that all nodes see the same there.
pub(crate) fn follows_paths(service: &ServiceSpec) -> bool {
    matches!(service.placement, Placement::Spread | Placement::Pack) && service.reschedule != Reschedule::Always
}

/// Nodes by the [`store_key`] of a volume or host path, and by the number of the replica. Each writing service has an entry of its own, and
/// a common one serves readers, new services and renamed ones.
pub(crate) type DataNodes = BTreeMap<String, BTreeMap<u32, NodeId>>;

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

/// The copies of a mount's volume or path.
pub(crate) fn copies<'v>(view: &'v View, spec: &DeploymentSpec, mount: &DataMount<'_>) -> Vec<&'v VolumeCopy> {
    mount.recorded.map(|data| data.copies(view, spec)).unwrap_or_default()
}

/// Whether the records say whose data the copies are. From then on the entries of [`DataNodes`] mean nothing.
pub(crate) fn is_recorded(view: &View, spec: &DeploymentSpec, mount: &DataMount<'_>, copies: &[&VolumeCopy]) -> bool {
    if mount.is_plain_volume() {
        return copies.iter().any(|copy| copy.is_superseded() || !copy.writers.is_empty());
    }
    // Other deployments may have the same path on other nodes, and other data may match the same placeholders.
    let is_own = |copy: &VolumeCopy, writer: &Writer| {
        let replica = (&writer.service, writer.number);
        writer.deployment == spec.name && mount.recorded.is_some_and(|data| data.is_copy(view, spec, replica, copy))
    };
    copies.iter().any(|copy| copy.writers.iter().any(|writer| is_own(copy, writer)))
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
    for (copy, writer) in copies.iter().flat_map(|copy| copy.writers.iter().map(move |writer| (copy, writer))) {
        let whose = Whose::of(view, spec, service, &mount.key, writer);
        let is_of_replica =
            |data: Recorded<'_>| !data.has_placeholders() || data.is_copy(view, spec, (service, writer.number), copy);
        // A path may come from another deployment with its service. A reader follows a present writer only, see below.
        let is_drawn = || {
            mount.is_written
                && still_writing(view, writer, copy).is_none_or(follows_paths)
                && spec.services.get(service).is_some_and(follows_paths)
        };
        let is_foreign_path = mount.path().is_some() && whose == Whose::OtherDeployment;
        let counts = mount.recorded.is_none_or(is_of_replica) && (!is_foreign_path || is_drawn());
        if counts {
            found.push((whose, copy.generation, writer.number, copy.node));
        }
    }
    if let Some(counter) = view.get::<RevisionCounter>(spec.name.as_str())
        && !is_recorded(view, spec, mount, &copies)
    {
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
    if found.is_empty() && !mount.is_written && mount.is_plain_volume() {
        let chosen = copies.iter().filter(|copy| copy.is_written && !copy.is_superseded() && copy.was_chosen());
        found.extend(chosen.map(|copy| (Whose::Former, copy.generation, 0, copy.node)));
    }
    let name = service;
    let service = spec.services.get(service);
    if let Some(path) = mount.path()
        && service.is_some_and(follows_paths)
    {
        let foreign = foreign_writers(view, spec, (name, path));
        found.extend(foreign.map(|(writer, node)| (Whose::OtherDeployment, 0, writer.number, node)));
    }
    let is_listed = |node| service.is_none_or(|service| is_listed(view, service, node));
    found.sort_unstable_by_key(|(whose, generation, _, node)| (*whose, is_listed(*node), *generation, *node));
    found.into_iter().map(|(whose, _, number, node)| (number, Home { node, whose })).collect()
}

/// The service of a writer, if its active revision still writes to the path.
fn still_writing<'v>(view: &'v View, writer: &Writer, path: &VolumeCopy) -> Option<&'v ServiceSpec> {
    let spec = view.active_spec(&writer.deployment)?;
    let service = spec.services.get(&writer.service)?;
    let is_it = |own: &str| view.filled_on(path.node, own, spec, (&writer.service, writer.number)) == path.source;
    service.data_paths().any(|(own, writes)| writes && is_it(own)).then_some(service)
}

/// The replicas of other deployments that write to a path, inside it or to one that contains it, each with its node.
///
/// Nodes that are drained or gone are left out: the choice about that data is the other deployment's.
pub(crate) fn foreign_writers<'v>(
    view: &'v View,
    spec: &'v DeploymentSpec,
    (service, path): (&'v ServiceName, &'v str),
) -> impl Iterator<Item = (&'v Writer, NodeId)> {
    let is_kept = |node: NodeId| {
        let key = node.to_string();
        view.version::<Node>(&key).is_some() && view.version::<NodeOperation>(&key).is_none()
    };
    let still_writes =
        |writer: &Writer, path: &VolumeCopy| still_writing(view, writer, path).is_some_and(follows_paths);
    let overlaps = move |writer: &Writer, copy: &VolumeCopy| {
        paths_overlap(&copy.source, &view.filled_on(copy.node, path, spec, (service, writer.number)))
    };
    view.list_prefix::<VolumeCopy>(VolumeCopy::HOST_PATH_PREFIX)
        .filter(move |copy| copy.is_host_path() && is_kept(copy.node))
        .flat_map(|copy| copy.writers.iter().map(move |writer| (writer, copy)))
        .filter(move |(writer, copy)| {
            writer.deployment != spec.name && overlaps(writer, copy) && still_writes(writer, copy)
        })
        .map(|(writer, copy)| (writer, copy.node))
}

/// Whether the service's `hosts` allow a node.
pub(crate) fn is_listed(view: &View, service: &ServiceSpec, node: NodeId) -> bool {
    let Placement::Hosts(hosts) = &service.placement else { return true };
    view.get::<Node>(&node.to_string()).is_some_and(|node| hosts.contains(&node.hostname))
}

/// The pairs of replicas that exchange their copies, each with its number and its node so far.
///
/// When a host is struck from `hosts`, the replica with the highest number ends, wherever it is. So the replica of that host takes its place,
/// unless another replica has its data there too. If the host is allowed again before its replica has left, the two exchange their copies
/// once more, also if the number that has ended is wanted again.
pub(crate) fn exchanges(
    view: &View,
    spec: &DeploymentSpec,
    name: &ServiceName,
    mount: &DataMount<'_>,
) -> Vec<[(u32, NodeId); 2]> {
    let can_exchange = !mount.recorded.is_some_and(|data| data.is_numbered(spec));
    if !can_exchange {
        return Vec::new();
    }
    let Some(service) = spec.services.get(name) else { return Vec::new() };
    let own = stored_homes(view, spec, name, mount).into_iter().filter(|(_, home)| home.whose == Whose::Own);
    let own = Vec::from_iter(own.map(|(number, home)| (number, home.node)));
    let wanted = Vec::from_iter(own.iter().copied().filter(|(number, _)| *number < service.replicas));
    let replica = |number| view.get::<ReplicaDesired>(ReplicaId::indexed(&spec.name, name, number).ok()?.as_str());
    let mounts_it = |replica: &&ReplicaDesired| {
        mount.recorded.is_some_and(|data| mounts(view, replica, &data.name(view, spec, (name, 0), replica.node)))
    };
    let is_surplus = |number: u32| number >= service.replicas;
    let mut partners = own;
    partners.retain(|(_, node)| is_listed(view, service, *node));
    let mut taken = BTreeSet::from_iter(wanted.iter().map(|(_, node)| *node));
    let mut pairs: Vec<[(u32, NodeId); 2]> = Vec::new();
    for (number, home) in wanted {
        if pairs.iter().any(|[_, (partner, _)]| *partner == number) {
            continue;
        }
        let runs_on =
            replica(number).filter(|replica| replica.node != home).filter(mounts_it).map(|writer| writer.node);
        let is_in_use = |(other, node): &(u32, NodeId)| {
            runs_on == Some(*node) && (is_surplus(*other) || replica(*other).is_none_or(|other| other.node == home))
        };
        let frees_its_host = |(other, node): &(u32, NodeId)| {
            is_surplus(*other) && !taken.contains(node) && replica(*other).is_some_and(|other| other.node == *node)
        };
        let mut position = runs_on.and_then(|_| partners.iter().position(is_in_use));
        if position.is_none() && !is_listed(view, service, home) {
            position = partners.iter().position(frees_its_host);
        }
        if let Some(partner) = position.map(|position| partners.remove(position)) {
            partners.retain(|(other, _)| *other != number);
            taken.insert(partner.1);
            pairs.push([(number, home), partner]);
        }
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
    // A node also records a path that its containers only read, and the volumes of several replicas are no alternatives.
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

/// Whether a replica's container mounts the volume or the path whose records have this name.
pub(crate) fn mounts(view: &View, replica: &ReplicaDesired, volume: &str) -> bool {
    let Some(spec) = view.spec(&replica.deployment, replica.revision) else { return false };
    if let Some(copy) = view.copy_on(volume, replica.node).filter(|copy| copy.owner().is_some()) {
        return !copy.writers.is_empty() && copy.is_taken_by(spec, replica);
    }
    let Some(service) = spec.services.get(&replica.service) else { return false };
    let volumes = service.container.volumes().map(|key| spec.filled_for(replica, &spec.engine_volume(key)));
    let paths = service.data_paths().map(|(path, _)| VolumeCopy::name_of_host_path(&spec.filled_for(replica, path)));
    volumes.chain(paths).any(|own| own == volume)
}

/// Whether a copy has data that is nobody's, such as one that an earlier version has left. It must not pass for the data of replicas that
/// are to start empty, or on another copy.
pub(crate) fn is_left_behind(view: &View, copy: &VolumeCopy) -> bool {
    let mut here = view.on_node::<ReplicaDesired>(copy.node);
    copy.is_written
        && !copy.is_superseded()
        && !copy.awaits_restore()
        && !copy.is_host_path()
        && copy.writers.is_empty()
        && !here.any(|replica| mounts(view, replica, &copy.volume))
}

/// For each service that would write to a path, or to a volume with placeholders: its first replica that could take this copy, because
/// it has none elsewhere.
pub(crate) fn writers_without_home(view: &View, copy: &VolumeCopy) -> BTreeSet<Writer> {
    let mut writers = BTreeSet::new();
    for spec in view.list::<Deployment>().filter_map(|deployment| view.active_spec(&deployment.name)) {
        for (name, service) in spec.services.iter().filter(|(_, service)| service.placement != Placement::Global) {
            let replicas = service.stopped.as_ref().map_or(service.replicas, |stopped| stopped.replicas).max(1);
            for mount in data_mounts(spec, service).filter(|mount| mount.is_written && !mount.is_plain_volume()) {
                let homes = homes(view, spec, name, &mount);
                let is_its_data =
                    |number: &u32| mount.recorded.is_some_and(|data| data.is_copy(view, spec, (name, *number), copy));
                let first = (0..replicas).filter(|number| !homes.contains_key(number)).find(is_its_data);
                writers.extend(first.map(|number| Writer {
                    deployment: spec.name.clone(),
                    service: name.clone(),
                    number,
                }));
            }
        }
    }
    writers
}
