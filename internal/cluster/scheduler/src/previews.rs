//! Manages the lifecycle of previews, which are short-lived copies of a deployment. Does no I/O.
//!
//! A preview is a regular deployment with an additional [`Preview`] record. Its lifecycle has three phases:
//!
//! 1. An apply [confines](confine) the spec from its files, and writes the record with an expiry time. Each later
//!    change is [validated](validate) against the current `previews` rules of the deployment that it copies (the
//!    original).
//! 2. `jaco delete`, or the leader at the expiry time, deletes the deployment and marks the record as ended.
//! 3. Each node deletes the volumes that the preview created there, and notes that in the record. The leader then
//!    deletes the record.
//!
//! Invariants:
//! - nothing in a preview's own files extends what it may access;
//! - a preview starts only under a name that has no data, so all data under that name belongs to it. Volumes may be
//!   missing from the records, so the nodes are queried too. A node that did not respond checks later, and nothing is
//!   started or deleted there until it has confirmed that it has no such data;
//! - while the record exists, no other deployment can use that name.

mod cleanup;
mod confine;
mod routes;

use std::collections::BTreeSet;

use jaco_state::{Transaction, View};
use jaco_types::{
    ClusterMeta, Deployment, DeploymentName, DeploymentSpec, NodeId, Preview, PreviewRules, Requester, Stored, Token,
    UserError, VolumeCopy, declared_volume_name, host_access,
};

use crate::error::{Forbidden, MissingFeature, PreviewError, ScopeViolation};

pub use cleanup::{clean_up_previews, record_cleared, record_empty};
pub use confine::confine;

/// Returns the active spec of a deployment that may have previews.
fn original<'v>(view: &'v View, name: &DeploymentName) -> Result<&'v DeploymentSpec, PreviewError> {
    let spec = view.active_spec(name).ok_or_else(|| PreviewError::NoOriginal(name.clone()))?;
    if spec.preview.is_some() {
        return Err(PreviewError::OriginalIsPreview(name.clone()));
    }
    Ok(spec)
}

fn rules_of(original: &DeploymentSpec) -> PreviewRules {
    original.preview_rules.as_deref().cloned().unwrap_or_default()
}

/// Returns the role to which the previews of a deployment are confined.
pub(crate) fn node_role_of_previews(view: &View, original: &DeploymentName) -> Option<jaco_types::NodeRole> {
    view.active_spec(original)?.preview_rules.as_ref()?.node_role
}

fn check_level(view: &View) -> Result<(), MissingFeature> {
    if view.cluster().is_some_and(ClusterMeta::has_previews) { Ok(()) } else { Err(MissingFeature::Previews) }
}

/// Validates any spec that is about to become active. A preview is checked against its original's current rules, and
/// any other deployment for name conflicts with previews.
///
/// Errors: `permission_denied`, `privilege_denied`, `conflict`, `deployment_not_found`, `version_incompatible`.
pub(crate) fn validate(view: &View, spec: &DeploymentSpec, requester: &Requester) -> Result<(), UserError> {
    let Some(marker) = &spec.preview else { return validate_regular(view, spec, requester) };
    check_level(view)?;
    if !requester.deployments.allows_previews_of(&marker.original) {
        return Err(ScopeViolation::PreviewOf(marker.original.clone()).to_user_error(requester));
    }
    let rules = rules_of(original(view, &marker.original)?);
    if let Some(resource) = find_forbidden(spec, &rules) {
        return Err(PreviewError::NotAllowed { original: marker.original.clone(), resource }.into());
    }
    // This also applies to admins, who may be previewing untrusted files.
    if let Some((service, access)) = host_access(spec, |_| rules.paths.clone()).pop_first() {
        let fields = Vec::from_iter(access.fields());
        return Err(PreviewError::HostAccessDenied { service: service.clone(), fields }.into());
    }
    Ok(())
}

/// Returns the first item in a confined spec that the original no longer allows.
fn find_forbidden(spec: &DeploymentSpec, rules: &PreviewRules) -> Option<Forbidden> {
    if let Some(name) =
        spec.external_secrets().find(|name| !rules.secrets.values().any(|substitute| substitute == *name))
    {
        return Some(Forbidden::Secret(name.clone()));
    }
    let mut volumes = spec.volumes.values().filter(|volume| volume.external).flat_map(|volume| &volume.literal_name);
    if let Some(name) = volumes.find(|name| !rules.volumes.contains(declared_volume_name(name))) {
        return Some(Forbidden::Volume(name.clone()));
    }
    let mut networks = spec.networks.values().flat_map(|network| &network.external);
    if let Some(name) = networks.find(|name| !rules.networks.values().any(|substitute| substitute == *name)) {
        return Some(Forbidden::Network(name.clone()));
    }
    if !rules.schedules && confine::has_schedule(spec) {
        return Some(Forbidden::Schedule);
    }
    let required = rules.node_role.map(jaco_types::Constraint::on_role);
    if required
        .is_some_and(|required| spec.services.values().any(|own| !own.node_rules.constraints.contains(&required)))
    {
        return Some(Forbidden::AnyRole);
    }
    None
}

fn validate_regular(view: &View, spec: &DeploymentSpec, requester: &Requester) -> Result<(), UserError> {
    let name = &spec.name;
    if let Some(rules) = &spec.preview_rules {
        check_level(view)?;
        check_shared_volumes(view, name, rules, requester)?;
        if rules.node_role.is_some() && !view.cluster().is_some_and(ClusterMeta::has_workers) {
            return Err(MissingFeature::Workers.into());
        }
    }
    if requester.deployments.original_of(name).is_some() {
        return Err(ScopeViolation::NotAsPreview(name.clone()).to_user_error(requester));
    }
    if view.preview(name).is_some() {
        return Err(PreviewError::NameOfPreview(name.clone()).into());
    }
    // A token for previews matches by name alone, and would gain access to this deployment.
    let mut tokens = view.list::<Token>().filter(|token| token.revoked_at_ms.is_none());
    if let Some(original) = tokens.find_map(|token| token.deployments.original_of(name)) {
        return Err(PreviewError::NameReserved { name: name.clone(), original: original.clone() }.into());
    }
    Ok(())
}

/// Checks the volumes in `previews.volumes`. An external volume can contain any data on a node, so only a requester who
/// could mount it may share it with previews.
fn check_shared_volumes(
    view: &View,
    name: &DeploymentName,
    rules: &PreviewRules,
    requester: &Requester,
) -> Result<(), PreviewError> {
    if requester.permissions.has_host_access() {
        return Ok(());
    }
    let shared = view.active_spec(name).map(rules_of).unwrap_or_default().volumes;
    let Some(added) = rules.volumes.difference(&shared).next() else { return Ok(()) };
    Err(PreviewError::VolumeNeedsHostAccess { identity: requester.identity.clone(), volume: added.clone() })
}

/// Adds a preview's record to its apply transaction, or updates its expiry time.
///
/// Errors: `conflict`; `request_too_large` if the original has reached its preview limit.
pub(crate) fn record_apply(
    transaction: &mut Transaction,
    view: &View,
    spec: &DeploymentSpec,
    nodes_without_data: &BTreeSet<NodeId>,
    now_ms: u64,
) -> Result<(), PreviewError> {
    let Some(marker) = &spec.preview else { return Ok(()) };
    let name = &spec.name;
    // Use the time of the newest Raft log entry if it is later, because this node's clock may be behind.
    let expires_at_ms = now_ms.max(view.now_ms()).saturating_add(marker.ttl_ms);
    let preview = match view.preview(name) {
        Some(ended) if ended.has_ended => {
            let hosts =
                Vec::from_iter(cleanup::awaited_nodes(view, ended).iter().map(|node| node.hostname.to_string()));
            return Err(PreviewError::CleanupPending { name: name.clone(), hosts });
        }
        Some(existing) => {
            transaction.check_unchanged::<Preview>(existing.key(), view.version::<Preview>(&existing.key()));
            Preview { expires_at_ms, ..existing.clone() }
        }
        None => {
            check_name_is_unused(view, spec)?;
            let original = marker.original.clone();
            let slot = allocate_slot(transaction, view, &marker.original)?;
            Preview {
                name: name.clone(),
                original,
                slot,
                expires_at_ms,
                began_empty_on: nodes_without_data.clone(),
                has_ended: false,
                cleared_by: [].into(),
            }
        }
    };
    let is_own = |volume: &str| {
        spec.volumes.keys().any(|key| spec.is_self_contained_volume(key) && spec.is_volume_of(key, volume))
    };
    if let Some(copy) = view.list::<VolumeCopy>().find(|copy| copy.deployment != *name && is_own(&copy.volume)) {
        return Err(PreviewError::ForeignVolume(copy.volume.clone()));
    }
    transaction.put(preview);
    Ok(())
}

/// Checks that nothing exists under the preview's name, because deleting a preview deletes all data under that name.
fn check_name_is_unused(view: &View, spec: &DeploymentSpec) -> Result<(), PreviewError> {
    let name = &spec.name;
    if view.get::<Deployment>(name.as_str()).is_some() {
        return Err(PreviewError::NameOfDeployment(name.clone()));
    }
    if let Some(copy) = view.list::<VolumeCopy>().find(|copy| copy.deployment == *name && !copy.is_external()) {
        return Err(PreviewError::LeftoverVolume(copy.name()));
    }
    Ok(())
}

fn allocate_slot(
    transaction: &mut Transaction,
    view: &View,
    original_name: &DeploymentName,
) -> Result<u32, PreviewError> {
    let limit = rules_of(original(view, original_name)?).max;
    let active_count =
        view.list::<Preview>().filter(|preview| preview.original == *original_name && !preview.has_ended).count();
    let mut free = None;
    for slot in 0..Preview::SLOTS {
        let key = Preview::key_of(original_name, slot);
        let version = view.version::<Preview>(&key);
        if free.is_none() && version.is_none() {
            free = Some(slot);
        }
        transaction.check_unchanged::<Preview>(key, version);
    }
    if active_count >= limit as usize {
        return Err(PreviewError::TooMany { original: original_name.clone(), limit });
    }
    free.ok_or_else(|| PreviewError::NoFreeSlot(original_name.clone()))
}
