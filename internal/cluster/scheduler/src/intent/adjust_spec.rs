//! Removes settings that this cluster must not act on from a spec before it is stored.

use jaco_state::View;
use jaco_types::{
    ClusterMeta, Constraint, DeploymentSpec, ErrorCode, Node, NodeRole, RevisionCounter, UserError, VolumeCopy,
    store_key,
};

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

/// Removes the `node.role` constraints that exclude managers while the cluster has no worker, and returns a warning.
/// Earlier versions ignore such a constraint, and files that they applied must still apply.
pub fn adjust_role_constraints(view: &View, spec: &mut DeploymentSpec) -> Option<UserError> {
    // A confined preview waits for a worker instead.
    if spec.preview.as_ref().is_some_and(|own| crate::previews::node_role_of_previews(view, &own.original).is_some()) {
        return None;
    }
    let has_worker = view.list::<Node>().any(|node| !node.is_manager());
    let is_supported = view.cluster()?.has_workers();
    let mut names = Vec::new();
    for (name, service) in &mut spec.services {
        service.node_rules.constraints.retain(|constraint| {
            if constraint.label.as_deref() != Some(Constraint::ROLE) || has_worker {
                return true;
            }
            let allows_managers =
                constraint.value.eq_ignore_ascii_case(NodeRole::Manager.as_str()) == constraint.equals;
            names.extend((!allows_managers).then(|| name.to_string()));
            allows_managers && is_supported
        });
    }
    let text = format!(
        "the cluster has no worker, so `node.role` has no effect on {}; add one with `jaco node issue-join-token --role \
         worker`, and apply again",
        names.join(", ")
    );
    (!names.is_empty()).then(|| UserError::new(ErrorCode::ValidationFailed, text))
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
