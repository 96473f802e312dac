//! Resolves the inputs of a plan step: the spec, and the containers and volumes that it shares or inherits.
//! Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use jaco_types::{
    ClusterMeta, DeploymentSpec, Mount, NodeOperation, NodeOperationKind, Placement, ReplicaId, ReplicaIndex,
    ServiceName, VolumeCopy, label, volume_name,
};

use crate::act::{Job, Target};
use crate::container::peer_services;
use crate::engine::{ApiVersion, Container};
use crate::files::data_mounts::DataMounts;
use crate::labels::replica_of;
use crate::plan::{OLD_SUFFIX, Step, WantedReplica, World, split};

/// Returns the step with a snapshot of all its inputs.
pub(super) fn job(world: &World<'_>, cluster: &ClusterMeta, api: ApiVersion, id: ReplicaId, step: Step) -> Job {
    let target = world.records.wanted.get(&id).map(|wanted| Target {
        desired: wanted.desired.clone(),
        raft_index: wanted.raft_index,
        epoch: if wanted.service.exclusive {
            world.facts.permits.epochs.get(&wanted.desired.id).copied()
        } else {
            None
        },
        spec: Arc::clone(wanted.deployment),
        limited_binds: wanted.limited_binds,
        one_off: None,
        volumes: if step == Step::Create { inherited_volumes(world, wanted) } else { BTreeMap::new() },
        peers: peer_services(&wanted.service.container)
            .into_iter()
            .filter_map(|service| {
                let found = peer(world, wanted, &service)?.id.clone();
                Some((service, found))
            })
            .collect(),
    });
    let target = target.map(|target| Target { spec: target.adjusted(Arc::clone(&target.spec)), ..target });
    let (addresses, kept_volumes) = match &step {
        Step::Halt { container, .. } => (addresses(world, container), BTreeSet::new()),
        Step::Retire { container, .. } => (addresses(world, container), kept_volumes(world, &id, container)),
        Step::Pull
        | Step::Create
        | Step::Rename { .. }
        | Step::Start { .. }
        | Step::Examine { .. }
        | Step::Withdraw { .. }
        | Step::Fence { .. } => (Vec::new(), BTreeSet::new()),
    };
    let stopped = if let Step::Halt { container, .. } | Step::Retire { container, .. } = &step {
        world.facts.containers.get(container)
    } else {
        None
    };
    let pre_stop = stopped.map(crate::hooks::pre_stop).unwrap_or_default();
    let data_mounts = if let Step::Start { container, .. } = &step {
        world
            .facts
            .containers
            .get(container)
            .and_then(|candidate| DataMounts::of(world.records.view, world.records.node, candidate))
    } else if let Step::Retire { container, .. } = &step {
        mounts_at_removal(world, container)
    } else {
        None
    };
    Job { id, step, cluster: cluster.clone(), api, target, addresses, kept_volumes, data_mounts, pre_stop }
}

fn mounts_at_removal(world: &World<'_>, container: &str) -> Option<DataMounts> {
    DataMounts::at_removal(world.records.view, world.records.node, world.facts.containers.get(container)?)
}

/// Returns the IP addresses of a container, if it is running.
fn addresses(world: &World<'_>, container: &str) -> Vec<IpAddr> {
    let container = world.facts.containers.get(container).filter(|container| container.is_up());
    container.into_iter().flat_map(|container| container.networks.values().flatten().copied()).collect()
}

/// Returns the anonymous volumes that a replica's next container inherits, by mount path. They come from the records,
/// and from the previous container for volumes that have no record yet.
fn inherited_volumes(world: &World<'_>, wanted: &WantedReplica<'_>) -> BTreeMap<String, String> {
    let view = world.records.view;
    let node = world.records.node;
    let mut volumes = volumes_of_previous(world, &wanted.desired.id);
    volumes.retain(|_, volume| view.copy_on(volume, node).is_none());
    let mut recorded = Vec::from_iter(view.on_node::<VolumeCopy>(node));
    recorded.retain(|copy| {
        !copy.is_superseded() && !copy.is_file() && copy.is_mounted_by(wanted.deployment, wanted.desired)
    });
    recorded.sort_by_key(|copy| !copy.writers.is_empty());
    volumes.extend(
        recorded.into_iter().filter_map(|copy| Some((copy.owner()?.data.path().to_owned(), copy.volume.clone()))),
    );
    volumes
}

/// Returns the previous container's anonymous volumes. Those that it shared with another replica stay with that
/// replica.
fn volumes_of_previous(world: &World<'_>, id: &ReplicaId) -> BTreeMap<String, String> {
    let Some(previous) = split(world, id).outgoing.into_iter().next() else { return BTreeMap::new() };
    let other_containers =
        world.facts.containers.values().filter(|container| replica_of(container) != replica_of(previous));
    let shared: BTreeSet<&String> =
        other_containers.flat_map(|container| container.anonymous_volumes.values()).collect();
    let candidate = previous.kept_volumes().into_iter().filter(|(_, volume)| !shared.contains(volume));
    candidate.map(|(target, volume)| (target.clone(), volume.clone())).collect()
}

/// Returns the anonymous volumes to keep when the container `removed` is removed: those that have or will have a
/// record, and those that other containers of the replica mount or list as unmounted.
fn kept_volumes(world: &World<'_>, id: &ReplicaId, removed: &str) -> BTreeSet<String> {
    // Keep all volumes during a forced drain. It reschedules replicas without their data, and guarantees that the data
    // stays on this node.
    let operation = world.records.view.get::<NodeOperation>(&world.records.node.to_string());
    let is_forced_drain =
        operation.is_some_and(|operation| operation.force && operation.kind == NodeOperationKind::Drain);
    let will_be_recorded = mounts_at_removal(world, removed).is_some();
    let keeps_all = will_be_recorded || is_forced_drain;
    let mounted =
        world.facts.containers.get(removed).into_iter().flat_map(|container| container.anonymous_volumes.values());
    let recorded = mounted.filter(|volume| world.records.view.copy_on(volume, world.records.node).is_some());
    let remaining =
        world.by_replica.get(id).into_iter().flatten().filter(|container| keeps_all || container.id != removed);
    remaining.flat_map(|container| container.kept_volumes().into_values()).chain(recorded).cloned().collect()
}

/// Returns the container of a service on this node whose namespaces or volumes the desired replica shares. It is
/// running and not being replaced, and belongs to the replica that the scheduler pairs with this one: index `i` is
/// paired with index `i mod count` of the other service. A global service has only one replica on the node.
fn peer<'a>(world: &World<'a>, wanted: &WantedReplica<'_>, service: &ServiceName) -> Option<&'a Container> {
    let peer_spec = wanted.deployment.services.get(service).filter(|spec| spec.placement != Placement::Global);
    let index = match wanted.desired.index {
        ReplicaIndex::Index(index) => peer_spec.and_then(|spec| index.checked_rem(spec.replicas)),
        ReplicaIndex::Host(_) => None,
    };
    let index = index.map(|index| index.to_string());
    // A completed container still provides its volumes.
    let is_completed = |container| {
        replica_of(container).and_then(|id| world.memory.get(&id)?.final_state)
            == Some(crate::plan::FinalState::Completed)
    };
    world
        .facts
        .containers
        .values()
        .filter(|container| index.as_deref().is_none_or(|index| container.label(label::REPLICA_INDEX) == index))
        .filter(|container| {
            (container.is_up() || is_completed(container))
                && !container.name.ends_with(OLD_SUFFIX)
                && container.label(label::DEPLOYMENT) == wanted.desired.deployment.as_str()
                && container.label(label::SERVICE) == service.as_str()
                && share_revision(world, wanted, container)
        })
        .min_by(|a, b| a.name.cmp(&b.name))
}

/// Whether a single revision matches both the replica and the container. Sharing a container's namespaces or volumes
/// also grants that container's access to the host. In an earlier revision, that access may exceed what the current one
/// allows.
fn share_revision(world: &World<'_>, wanted: &WantedReplica<'_>, container: &Container) -> bool {
    let peer = replica_of(container).and_then(|replica| world.records.wanted.get(&replica));
    [Some(wanted.deployment), peer.map(|peer| peer.deployment)].into_iter().flatten().any(|revision| {
        let candidate = revision.services.get(&wanted.desired.service);
        candidate.is_some_and(|candidate| candidate.hash() == wanted.desired.spec_hash)
            && matches_revision(world, revision, container)
    })
}

/// Whether a container, and every container whose namespaces it shares, has its service's spec in this revision and
/// mounts nothing from the host that the revision does not grant.
fn matches_revision(world: &World<'_>, revision: &DeploymentSpec, container: &Container) -> bool {
    let mut pending = vec![container];
    let mut seen = BTreeSet::new();
    let mut services = Vec::new();
    while let Some(container) = pending.pop() {
        if !seen.insert(container.id.as_str()) {
            continue;
        }
        let candidate = revision.services.get_key_value(container.label(label::SERVICE));
        let Some((name, _)) = candidate.filter(|(_, spec)| spec.hash().as_str() == container.label(label::SPEC_HASH))
        else {
            return false;
        };
        services.push(name);
        for shared in &container.namespace_peers {
            let Some(shared) = world.facts.containers.get(shared) else { return false };
            pending.push(shared);
        }
    }
    let allowed = sources(revision, services);
    let mut mounted =
        seen.into_iter().filter_map(|id| world.facts.containers.get(id)).flat_map(|container| &container.sources);
    // Placeholders in a mount source take the values of the container's own replica.
    let replica = replica_of(container).and_then(|id| world.records.wanted.get(&id));
    let filled: BTreeSet<String> = replica
        .iter()
        .flat_map(|candidate| {
            allowed.iter().map(|text| {
                jaco_types::Placeholder::expand(text, |placeholder| placeholder.value(candidate.desired, 0))
            })
        })
        .collect();
    mounted.all(|source| allowed.contains(source) || filled.contains(source))
}

/// Returns the host paths and named volumes that these services mount, including through `volumes_from`.
fn sources<'a>(revision: &'a DeploymentSpec, services: Vec<&'a ServiceName>) -> BTreeSet<String> {
    let mut pending = services;
    let mut seen = BTreeSet::new();
    let mut sources = BTreeSet::new();
    while let Some(name) = pending.pop() {
        let Some(service) = revision.services.get(name) else { continue };
        if !seen.insert(name) {
            continue;
        }
        for mount in &service.container.mounts {
            match mount {
                Mount::Volume { source, .. } => {
                    let spec = revision.volumes.get(source).cloned().unwrap_or_default();
                    sources.insert(volume_name(&revision.name, source, &spec));
                }
                Mount::Bind { source, .. } => {
                    sources.insert(source.clone());
                }
                Mount::Anonymous { .. } | Mount::Tmpfs(_) | Mount::Project(_) => {}
            }
        }
        pending.extend(service.container.volumes_from.iter().map(|from| &from.service));
    }
    sources
}
