//! Removes settings that this cluster must not act on from a spec before it is stored.

use jaco_state::View;
use jaco_types::{ClusterMeta, DeploymentSpec, RevisionCounter, UserError, VolumeCopy, store_key};

use crate::error::MissingFeature;

/// Removes `depends_on.restart` while some node does not support it, and returns a warning. The key is not rejected,
/// because earlier versions accept and ignore it.
pub fn drop_unsupported_restarts(view: &View, spec: &mut DeploymentSpec) -> Option<UserError> {
    if view.cluster()?.feature_level >= ClusterMeta::DEPENDENT_RESTARTS_LEVEL {
        return None;
    }
    let mut names = Vec::new();
    for (name, service) in &mut spec.services {
        if service.depends_on.values().any(|dependency| dependency.restart) {
            service.depends_on.values_mut().for_each(|dependency| dependency.restart = false);
            names.push(name.to_string());
        }
    }
    if names.is_empty() {
        return None;
    }
    Some(MissingFeature::DependentRestarts { services: names }.into())
}

/// Prevents nodes from creating a missing host path that replicas have already used. This covers paths whose writes
/// were not recorded, for example because they happened under an earlier version.
pub fn protect_used_paths(view: &View, spec: &mut DeploymentSpec) {
    let Some(counter) = view.get::<RevisionCounter>(spec.name.as_str()) else { return };
    let was_creatable =
        |path: &String| view.active_spec(&counter.deployment).is_some_and(|active| active.paths_to_make.contains(path));
    let has_had_writer = |path: &String| {
        let mut copies = view.copies_of(&VolumeCopy::name_of_host_path(path));
        counter.data_nodes.contains_key(&store_key(path))
            || copies.any(|copy| !copy.is_written && !copy.writers.is_empty())
    };
    spec.paths_to_make.retain(|path| was_creatable(path) || !has_had_writer(path));
}
