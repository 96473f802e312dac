//! Gives a volume with `name:` another name in the engine where docker compose has that one, and keeps to it at later applies. Pure.

use jaco_proto::v1::ComposeVolume;
use jaco_state::View;
use jaco_types::{BESIDE_COMPOSE_PREFIX, DeploymentSpec, VolumeCopy};

fn beside_compose(name: &str) -> String {
    format!("{BESIDE_COMPOSE_PREFIX}{name}")
}

/// Renames the volumes that would be mounted in the place of compose's own.
pub(super) fn make_way(spec: &mut DeploymentSpec, found: &[ComposeVolume]) {
    let made_here = spec.volumes.values_mut().filter(|volume| !volume.external && volume.driver_opts.is_empty());
    for name in made_here.filter_map(|volume| volume.literal_name.as_mut()) {
        if found.iter().any(|volume| volume.name == *name) {
            *name = beside_compose(name);
        }
    }
}

/// Renames the volumes that have made way before. An external volume follows too, as it means the data that is in use.
pub(crate) fn follow_fixed_names(view: &View, spec: &mut DeploymentSpec) {
    let (deployment, active) = (&spec.name, view.active_spec(&spec.name));
    let is_active =
        |name: &str| active.is_some_and(|spec| spec.volumes.keys().any(|key| spec.engine_volume(key) == name));
    let is_own = |copy: &VolumeCopy| {
        copy.deployment == *deployment || copy.writers.iter().any(|writer| writer.deployment == *deployment)
    };
    let plain = spec.volumes.values_mut().filter(|volume| volume.driver_opts.is_empty());
    for name in plain.filter_map(|volume| volume.literal_name.as_mut()) {
        let other = beside_compose(name);
        // A deployment that has worked on the volume of the plain name must not change to other data.
        let has_plain = is_active(name) || view.copies_of(name).any(is_own);
        if is_active(&other) || (!has_plain && view.copies_of(&other).next().is_some()) {
            *name = other;
        }
    }
}
