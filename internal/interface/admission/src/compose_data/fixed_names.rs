//! Renames a volume with `name:` in Docker if a Compose volume already has that name, and keeps the new name in later
//! applies. Pure.

use jaco_proto::v1::Remark;
use jaco_state::View;
use jaco_types::{BESIDE_COMPOSE_PREFIX, Deployment, DeploymentLimit, DeploymentSpec, Placeholder, VolumeSpec};

pub(super) fn beside_compose(name: &str) -> String {
    format!("{BESIDE_COMPOSE_PREFIX}{name}")
}

fn is_made_here(volume: &VolumeSpec) -> bool {
    !volume.external && volume.driver_opts.is_empty()
}

/// Returns the `name:` values in the compose file for the volumes that the cluster would create.
pub(super) fn given_names(spec: &DeploymentSpec) -> Vec<String> {
    let made_here = spec.volumes.values().filter(|volume| is_made_here(volume));
    let names = made_here.filter_map(|volume| volume.literal_name.as_deref()).filter(|name| !Placeholder::is_in(name));
    names.map(|name| name.strip_prefix(BESIDE_COMPOSE_PREFIX).unwrap_or(name).to_owned()).collect()
}

/// Renames the spec's volumes that would otherwise mount this Compose volume.
pub(super) fn make_way(spec: &mut DeploymentSpec, of_compose: &str) {
    let made_here = spec.volumes.values_mut().filter(|volume| is_made_here(volume));
    for name in made_here.filter_map(|volume| volume.literal_name.as_mut()).filter(|name| *name == of_compose) {
        *name = beside_compose(name);
    }
}

fn has_volume(spec: &DeploymentSpec, name: &str) -> bool {
    spec.volumes.keys().any(|key| spec.engine_volume(key) == name)
}

fn active_specs(view: &View) -> impl Iterator<Item = &DeploymentSpec> {
    view.list::<Deployment>().filter_map(|deployment| view.active_spec(&deployment.name))
}

/// Returns whether another deployment has data in this Compose volume. If the spec's volume were renamed, the two would
/// silently diverge.
pub(super) fn is_shared(view: &View, spec: &DeploymentSpec, name: &str) -> bool {
    has_volume(spec, &beside_compose(name))
        && (view.copies_of(name).any(|copy| copy.deployment != spec.name)
            || active_specs(view).any(|other| has_volume(other, name)))
}

/// Reapplies the renames of earlier applies. External volumes are renamed too, because they refer to the data that is
/// in use.
///
/// Warns when a deployment first uses another deployment's renamed volume, which may have started empty.
pub(crate) fn follow_fixed_names(view: &View, spec: &mut DeploymentSpec, limit: &DeploymentLimit) -> Vec<Remark> {
    let active = view.active_spec(&spec.name);
    let mut remarks = Vec::new();
    let is_active = |name: &str| active.is_some_and(|active| has_volume(active, name));
    let plain = spec.volumes.values_mut().filter(|volume| volume.driver_opts.is_empty());
    for name in plain.filter_map(|volume| volume.literal_name.as_mut()) {
        let other = beside_compose(name);
        let has_made_way =
            view.copies_of(&other).next().is_some() || active_specs(view).any(|spec| has_volume(spec, &other));
        if !has_made_way || is_active(name) {
            continue;
        }
        if !is_active(&other) && view.copies_of(&other).all(|copy| copy.deployment != spec.name) {
            let maker = view.copies_of(&other).map(|copy| &copy.deployment).find(|maker| limit.allows(maker));
            let maker = maker.map_or_else(|| "that created it".to_owned(), ToString::to_string);
            remarks.push(super::warning(format!(
                "the services mount the cluster's volume {name}, not the Docker Compose volume {name}. It contains \
                 the Compose data only if the deployment {maker} was applied with `--copy-compose-data`"
            )));
        }
        *name = other;
    }
    remarks
}
