//! Tells which volumes of docker compose the services of a spec would miss, and where their copies belong. Pure.

use jaco_proto::v1::{self, ComposeVolume};
use jaco_types::{DeploymentSpec, Mount, Placement, derived_volume_name};

use super::fixed_names;

/// The engine's name of the volume that a service of the spec would mount in place of this one, if there is one.
pub(super) fn counterpart(spec: &DeploymentSpec, found: &ComposeVolume) -> Option<String> {
    if !found.key.is_empty() {
        let keys = || {
            let mounted = spec.services.values().flat_map(|service| service.container.volumes());
            mounted.filter(|key| spec.holds_its_data(key))
        };
        let by_name = keys().find(|key| spec.engine_volume(key) == fixed_names::beside_compose(&found.name));
        let name = spec.engine_volume(by_name.or_else(|| keys().find(|key| key.as_str() == found.key))?);
        return (!jaco_types::Placeholder::is_in(&name)).then_some(name);
    }
    let (_, service) = spec.services.iter().find(|(name, _)| name.as_str() == found.service)?;
    let is_covered = service.container.mounts.iter().any(|mount| {
        !matches!(mount, Mount::Anonymous { .. })
            && mount.target().trim_end_matches('/') == found.path.trim_end_matches('/')
    });
    let has_replica = service.placement != Placement::Global && found.number < service.replicas;
    (has_replica && !is_covered).then(|| derived_volume_name(&format!("{} {}", spec.name, found.name)))
}

/// Whether the spec means this volume by its `name:`, and not by its key.
pub(super) fn is_by_name(volume: &ComposeVolume) -> bool {
    volume.copy.as_ref().is_some_and(|copy| copy.engine_name == fixed_names::beside_compose(&volume.name))
}

/// Those of compose's volumes that the spec's services would miss, each with the place of its copy. `found` has each with its host.
pub(super) fn missed(
    spec: &mut DeploymentSpec,
    projects: &[String],
    found: Vec<(String, ComposeVolume)>,
) -> Vec<ComposeVolume> {
    for (_, volume) in &found {
        fixed_names::make_way(spec, &volume.name);
    }
    let placed = found.into_iter().filter_map(|(host, volume)| {
        let copy = Some(v1::VolumeOnNode { engine_name: counterpart(spec, &volume)?, host, ..Default::default() });
        Some(ComposeVolume { deployment: spec.name.to_string(), copy, ..volume })
    });
    let placed = Vec::from_iter(placed);
    let place = |volume: &ComposeVolume| volume.copy.as_ref().map(|copy| copy.engine_name.clone());
    // Compose mounts a volume with `name:` whichever project and key it was made for, and then no other under that key.
    let taken = Vec::from_iter(placed.iter().filter(|volume| is_by_name(volume)).map(place));
    let has_others = |project: &String| placed.iter().any(|volume| volume.project == *project && !is_by_name(volume));
    let project = projects.iter().find(|project| has_others(project));
    let is_by_key = |volume: &ComposeVolume| Some(&volume.project) == project && !taken.contains(&place(volume));
    // On another node, the same name is another volume.
    let is_ours = |volume: &ComposeVolume| projects.contains(&volume.project);
    let is_namesake = |volume: &ComposeVolume| {
        !is_ours(volume) && placed.iter().any(|ours| is_ours(ours) && ours.name == volume.name)
    };
    let is_missed = |volume: &&ComposeVolume| if is_by_name(volume) { !is_namesake(volume) } else { is_by_key(volume) };
    placed.iter().filter(is_missed).cloned().collect()
}

/// Whether any volume of compose could have a [`counterpart`].
pub(super) fn may_use_data(spec: &DeploymentSpec) -> bool {
    spec.services.values().any(|service| {
        let has_numbered_replicas = service.placement != Placement::Global && service.replicas > 0;
        has_numbered_replicas || service.container.volumes().any(|key| spec.holds_its_data(key))
    })
}
