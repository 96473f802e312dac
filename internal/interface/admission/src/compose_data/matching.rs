//! Matches Docker Compose volumes to the services of a spec, and determines where to copy them. Does no I/O.

use std::collections::BTreeSet;

use jaco_proto::v1::{self, ComposeVolume};
use jaco_state::View;
use jaco_types::{
    DataOwner, DeploymentSpec, Mount, Placement, RevisionCounter, VolumeCopy, VolumeName, derived_volume_name,
};

use super::fixed_names;

/// Returns the Docker name of the volume that a service in the spec would mount instead of this Compose volume, if any.
pub(super) fn counterpart(spec: &DeploymentSpec, found: &ComposeVolume) -> Option<String> {
    if !found.key.is_empty() {
        let keys = || {
            let mounted = spec.services.values().flat_map(|service| service.container.volumes());
            mounted.filter(|key| spec.is_self_contained_volume(key))
        };
        let by_name = keys().find(|key| spec.engine_volume(key) == fixed_names::prefixed_name(&found.name));
        let name = spec.engine_volume(by_name.or_else(|| keys().find(|key| key.as_str() == found.key))?);
        return (!jaco_types::Placeholder::is_in(&name)).then_some(name);
    }
    let (_, service) = spec.services.iter().find(|(name, _)| name.as_str() == found.service)?;
    let is_covered = service
        .container
        .mounts
        .iter()
        .any(|mount| !matches!(mount, Mount::Anonymous { .. }) && is_same_target(mount, found));
    let has_replica = service.placement != Placement::Global && found.number < service.replicas;
    (has_replica && !is_covered).then(|| derived_volume_name(&format!("{} {}", spec.name, found.name)))
}

fn is_same_target(mount: &Mount, anonymous: &ComposeVolume) -> bool {
    mount.target().trim_end_matches('/') == anonymous.path.trim_end_matches('/')
}

/// Returns whether the spec matches this volume by its `name:` rather than by its key.
pub(super) fn is_matched_by_name(volume: &ComposeVolume) -> bool {
    volume.copy.as_ref().is_some_and(|copy| copy.engine_name == fixed_names::prefixed_name(&volume.name))
}

/// Returns the Compose volumes that the spec's services need, each with its copy destination. `found` pairs each volume
/// with its host.
pub(super) fn volumes_to_copy(
    spec: &mut DeploymentSpec,
    projects: &[String],
    found: Vec<(String, ComposeVolume)>,
) -> Vec<ComposeVolume> {
    for (_, volume) in &found {
        fixed_names::rename_conflicting(spec, &volume.name);
    }
    mounted_by_compose(projects, without_unrelated(projects, &with_destinations(spec, found)))
}

/// Returns the volumes that have a [`counterpart`], with the counterpart as their copy destination.
pub(super) fn with_destinations(spec: &DeploymentSpec, found: Vec<(String, ComposeVolume)>) -> Vec<ComposeVolume> {
    let destination = |(host, volume): (String, ComposeVolume)| {
        let copy = Some(v1::VolumeOnNode { engine_name: counterpart(spec, &volume)?, host, ..Default::default() });
        Some(ComposeVolume { deployment: spec.name.to_string(), copy, ..volume })
    };
    found.into_iter().filter_map(destination).collect()
}

/// Returns whether the project has a volume on the same node as this volume. If not, there is no evidence that Compose
/// mounted this volume for the project.
pub(super) fn is_colocated_with_project(
    projects: &[String],
    volumes: &[ComposeVolume],
    volume: &ComposeVolume,
) -> bool {
    volumes.iter().any(|other| projects.contains(&other.project) && other.host() == volume.host())
}

/// Drops volumes that only share a name with one of the project's: on another node, the same name is a different
/// volume.
fn without_unrelated(projects: &[String], volumes: &[ComposeVolume]) -> Vec<ComposeVolume> {
    let is_colocated_with_project = |volume: &ComposeVolume| is_colocated_with_project(projects, volumes, volume);
    let is_unrelated = |volume: &ComposeVolume| {
        !is_colocated_with_project(volume)
            && volumes.iter().any(|other| other.name == volume.name && is_colocated_with_project(other))
    };
    volumes.iter().filter(|volume| !is_unrelated(volume)).cloned().collect()
}

/// Keeps the volumes that Compose would mount. A volume with `name:` is mounted regardless of the project and key that
/// it was created for, and takes precedence over any other volume with that key. The rest come from the first project
/// that has any.
fn mounted_by_compose(projects: &[String], mut volumes: Vec<ComposeVolume>) -> Vec<ComposeVolume> {
    let destination = |volume: &ComposeVolume| volume.copy.as_ref().map(|copy| copy.engine_name.clone());
    let (by_name, by_key): (Vec<_>, Vec<_>) = volumes.iter().partition(|volume| is_matched_by_name(volume));
    let taken = Vec::from_iter(by_name.into_iter().map(destination));
    let project = projects.iter().find(|project| by_key.iter().any(|volume| volume.project == **project));
    volumes.retain(|volume| {
        is_matched_by_name(volume) || (Some(&volume.project) == project && !taken.contains(&destination(volume)))
    });
    volumes
}

/// Returns the volumes in the compose file that receive no copy and have no data in the cluster either.
pub(super) fn without_data(view: &View, spec: &DeploymentSpec, volumes: &[ComposeVolume]) -> BTreeSet<String> {
    let is_seeded = |key: &VolumeName| spec.volumes.get(key).is_some_and(|volume| volume.project.is_some());
    let is_filled = |name: &str| {
        let mut destinations = volumes.iter().filter_map(|volume| volume.copy.as_ref());
        destinations.any(|destination| destination.engine_name == name) || view.copies_of(name).next().is_some()
    };
    let mut empty = BTreeSet::new();
    for (name, service) in &spec.services {
        for key in service.container.volumes().filter(|key| spec.is_self_contained_volume(key) && !is_seeded(key)) {
            if !is_filled(&spec.engine_volume(key)) {
                empty.insert(spec.volume_source(key).to_owned());
            }
        }
        for mount in service.container.mounts.iter().filter(|mount| matches!(mount, Mount::Anonymous { .. })) {
            let is_owner = |owner: &DataOwner| owner.service == *name && owner.data.path() == mount.target();
            let is_kept = |copy: &VolumeCopy| copy.deployment == spec.name && copy.owner().is_some_and(is_owner);
            let is_copied = |volume: &ComposeVolume| volume.service == name.as_str() && is_same_target(mount, volume);
            if !volumes.iter().any(is_copied) && !view.list::<VolumeCopy>().any(is_kept) {
                empty.insert(format!("{} of service {name}", mount.target()));
            }
        }
    }
    empty
}

/// Attaches the host to a volume that is not copied.
pub(super) fn with_host((host, volume): (String, ComposeVolume)) -> ComposeVolume {
    ComposeVolume { copy: Some(v1::VolumeOnNode { host, ..Default::default() }), ..volume }
}

/// Returns the projects' own volumes that are not in `taken` and that no service mounts directly.
pub(super) fn unmatched_volumes(
    spec: &DeploymentSpec,
    projects: &[String],
    found: Vec<(String, ComposeVolume)>,
    taken: &[ComposeVolume],
) -> Vec<ComposeVolume> {
    let is_taken =
        |volume: &ComposeVolume| taken.iter().any(|other| other.name == volume.name && other.host() == volume.host());
    let is_mounted = |volume: &ComposeVolume| {
        spec.volumes.iter().filter(|(key, _)| !spec.is_self_contained_volume(key)).any(|(key, declared)| {
            spec.engine_volume(key) == volume.name || (!declared.external && key.as_str() == volume.key)
        })
    };
    let volumes = found.into_iter().map(with_host);
    volumes.filter(|volume| projects.contains(&volume.project) && !is_taken(volume) && !is_mounted(volume)).collect()
}

/// Returns whether another node has a volume with the same destination. Only global services have data on every node.
pub(super) fn has_duplicate_on_other_node(
    spec: &DeploymentSpec,
    volumes: &[ComposeVolume],
    volume: &ComposeVolume,
) -> bool {
    let destination = |volume: &ComposeVolume| volume.copy.as_ref().map(|copy| copy.engine_name.clone());
    let mut on_other_nodes = volumes.iter().filter(|other| other.host() != volume.host());
    if volume.key.is_empty() {
        return on_other_nodes.any(|other| {
            (&other.service, other.number, &other.path) == (&volume.service, volume.number, &volume.path)
        });
    }
    let is_on_each_node = spec.services.values().all(|service| {
        service.placement == Placement::Global
            || service.container.volumes().all(|key| Some(spec.engine_volume(key)) != destination(volume))
    });
    !is_on_each_node && on_other_nodes.any(|other| destination(other) == destination(volume))
}

/// Returns whether the cluster has any data for the deployment.
pub(super) fn has_data(view: &View, spec: &DeploymentSpec) -> bool {
    view.list::<VolumeCopy>().any(|copy| copy.deployment == spec.name && copy.is_written && !copy.is_host_path())
}

/// Returns whether the deployment was deleted and is being recreated on data that the cluster kept. The revision
/// counter survives a delete.
fn is_recreated(view: &View, spec: &DeploymentSpec) -> bool {
    view.version::<RevisionCounter>(spec.name.as_str()).is_some() && has_data(view, spec)
}

/// Returns whether a deployment that was deleted and is applied again has kept all its volumes. If so, the earlier
/// choice of `--copy-compose-data` or `--empty-compose-data` still applies.
pub(super) fn is_choice_valid_for_all(view: &View, spec: &DeploymentSpec) -> bool {
    let mut keys = spec.services.values().flat_map(|service| service.container.volumes());
    is_recreated(view, spec)
        && keys
            .all(|key| !spec.is_self_contained_volume(key) || view.copies_of(&spec.engine_volume(key)).next().is_some())
}

/// Like [`is_choice_valid_for_all`], for one volume. An anonymous volume need not exist anymore, because JACO removes
/// empty ones automatically.
pub(super) fn is_choice_valid(view: &View, spec: &DeploymentSpec, volume: &ComposeVolume) -> bool {
    let is_kept = volume.copy.as_ref().is_some_and(|copy| view.copies_of(&copy.engine_name).next().is_some());
    is_recreated(view, spec) && (is_kept || volume.key.is_empty())
}

/// Returns whether any Compose volume could have a [`counterpart`].
pub(super) fn may_use_data(spec: &DeploymentSpec) -> bool {
    spec.services.values().any(|service| {
        let has_numbered_replicas = service.placement != Placement::Global && service.replicas > 0;
        has_numbered_replicas || service.container.volumes().any(|key| spec.is_self_contained_volume(key))
    })
}
