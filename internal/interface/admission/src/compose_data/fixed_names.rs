//! Handles a volume whose `name:` is already taken by a Docker Compose volume: adds a prefix to its Docker name, and
//! keeps that prefix in later applies. Does no I/O.

use jaco_proto::v1::Remark;
use jaco_state::View;
use jaco_types::{COMPOSE_CONFLICT_PREFIX, Deployment, DeploymentLimit, DeploymentSpec, Placeholder, VolumeSpec};

pub(super) fn prefixed_name(name: &str) -> String {
    format!("{COMPOSE_CONFLICT_PREFIX}{name}")
}

fn is_cluster_managed(volume: &VolumeSpec) -> bool {
    !volume.external && volume.driver_opts.is_empty()
}

/// Returns the `name:` values in the compose file for the volumes that the cluster would create.
pub(super) fn given_names(spec: &DeploymentSpec) -> Vec<String> {
    let managed = spec.volumes.values().filter(|volume| is_cluster_managed(volume));
    let names = managed.filter_map(|volume| volume.literal_name.as_deref()).filter(|name| !Placeholder::is_in(name));
    names.map(|name| name.strip_prefix(COMPOSE_CONFLICT_PREFIX).unwrap_or(name).to_owned()).collect()
}

/// Renames the spec's volumes that would otherwise mount this Compose volume.
pub(super) fn rename_conflicting(spec: &mut DeploymentSpec, compose_name: &str) {
    let managed = spec.volumes.values_mut().filter(|volume| is_cluster_managed(volume));
    for name in managed.filter_map(|volume| volume.literal_name.as_mut()).filter(|name| *name == compose_name) {
        *name = prefixed_name(name);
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
    has_volume(spec, &prefixed_name(name))
        && (view.copies_of(name).any(|copy| copy.deployment != spec.name)
            || active_specs(view).any(|other| has_volume(other, name)))
}

/// Reapplies the renames of earlier applies. External volumes are renamed too, because they refer to the data that is
/// in use.
///
/// Warns when a deployment first uses another deployment's renamed volume, which may have started empty.
pub(crate) fn apply_volume_renames(view: &View, spec: &mut DeploymentSpec, scope: &DeploymentLimit) -> Vec<Remark> {
    let active = view.active_spec(&spec.name);
    let mut remarks = Vec::new();
    let is_active = |name: &str| active.is_some_and(|active| has_volume(active, name));
    let without_options = spec.volumes.values_mut().filter(|volume| volume.driver_opts.is_empty());
    for name in without_options.filter_map(|volume| volume.literal_name.as_mut()) {
        let other = prefixed_name(name);
        let was_renamed =
            view.copies_of(&other).next().is_some() || active_specs(view).any(|spec| has_volume(spec, &other));
        if !was_renamed || is_active(name) {
            continue;
        }
        if !is_active(&other) && view.copies_of(&other).all(|copy| copy.deployment != spec.name) {
            let creator = view.copies_of(&other).map(|copy| &copy.deployment).find(|creator| scope.allows(creator));
            let creator = creator.map_or_else(|| "that created it".to_owned(), ToString::to_string);
            remarks.push(super::warning(format!(
                "the services mount the cluster's volume {name}, not the Docker Compose volume {name}. It contains \
                 the Compose data only if the deployment {creator} was applied with `--copy-compose-data`"
            )));
        }
        *name = other;
    }
    remarks
}
