//! Decides about previews: short-lived copies of a deployment. Pure.
//!
//! A preview is an ordinary deployment with a [`Preview`] record beside it. Its life has three parts:
//!
//! 1. An apply [confines](confine) the spec of its files, and writes the record with a time of expiry. Each later change is
//!    [judged](judge) by the rules that the original has then.
//! 2. `jaco delete`, or the leader at that time, deletes the deployment and marks the record as ended.
//! 3. Each node deletes the volumes that the preview has made there, and notes that in the record. Then the leader deletes the record.
//!
//! Invariants:
//! - nothing in a preview's own files widens what it may reach;
//! - a preview begins only under a name that has no data, so all data under that name is its own. Records can lack a volume, so the nodes
//!   are asked too. One that has not answered looks later, and until it has found nothing, nothing starts or is deleted there;
//! - while the record exists, no other deployment gets that name.

mod confine;
mod ending;
mod routes;

use std::collections::BTreeSet;

use jaco_state::{Transaction, View};
use jaco_types::{
    ClusterMeta, Deployment, DeploymentName, DeploymentSpec, ErrorCode, NodeId, Preview, PreviewRules, Requester,
    Stored, Token, UserError, VolumeCopy, given_volume_name, host_access,
};

pub use confine::confine;
pub use ending::{end_previews, note_cleared, note_empty};

fn conflict(text: String) -> UserError {
    UserError::new(ErrorCode::Conflict, text)
}

/// The active spec of a deployment that may have previews.
fn original<'v>(view: &'v View, name: &DeploymentName) -> Result<&'v DeploymentSpec, UserError> {
    let Some(spec) = view.active_spec(name) else {
        let text =
            format!("there is no deployment {name}, from which a preview would take its rules; apply that first");
        return Err(UserError::new(ErrorCode::DeploymentNotFound, text).with("deployment", name));
    };
    if spec.preview.is_some() {
        return Err(conflict(format!("{name} is a preview itself, and has none")));
    }
    Ok(spec)
}

fn rules_of(original: &DeploymentSpec) -> PreviewRules {
    original.preview_rules.as_deref().cloned().unwrap_or_default()
}

fn check_level(view: &View) -> Result<(), UserError> {
    if view.cluster().is_some_and(ClusterMeta::has_previews) {
        return Ok(());
    }
    Err(UserError::new(
        ErrorCode::VersionIncompatible,
        "a node runs a version without previews: upgrade every node first",
    ))
}

/// Checks any spec that is to become active: a preview's by the present rules of its original, another for its name.
///
/// Errors: `permission_denied`, `privilege_denied`, `conflict`, `deployment_not_found`, `version_incompatible`.
pub(crate) fn judge(view: &View, spec: &DeploymentSpec, by: &Requester) -> Result<(), UserError> {
    let Some(mark) = &spec.preview else { return judge_ordinary(view, spec, by) };
    check_level(view)?;
    if !by.deployments.allows_previews_of(&mark.original) {
        return Err(by.deployments.refusal(&by.identity, &format!("may not make previews of {}", mark.original)));
    }
    let rules = rules_of(original(view, &mark.original)?);
    if let Some(what) = beyond_rules(spec, &rules) {
        let text = format!("a preview of {} may not have {what}", mark.original);
        return Err(UserError::new(ErrorCode::PermissionDenied, text));
    }
    // Also for an admin, who may be trying the files of a stranger.
    if let Some((service, access)) = host_access(spec, |_| rules.paths.clone()).pop_first() {
        let fields = Vec::from_iter(access.fields()).join(",");
        let text = format!(
            "service {service} reaches the host by {fields}, which no preview may; leave that out for previews"
        );
        return Err(UserError::new(ErrorCode::PrivilegeDenied, text).with("service", service).with("fields", fields));
    }
    Ok(())
}

/// The first thing in a confined spec that the original allows no longer.
fn beyond_rules(spec: &DeploymentSpec, rules: &PreviewRules) -> Option<String> {
    if let Some(name) = spec.external_secrets().find(|name| !rules.secrets.values().any(|given| given == *name)) {
        return Some(format!("the secret {name}"));
    }
    let mut volumes = spec.volumes.values().filter(|volume| volume.external).flat_map(|volume| &volume.literal_name);
    if let Some(name) = volumes.find(|name| !rules.volumes.contains(given_volume_name(name))) {
        return Some(format!("the volume {name}"));
    }
    let mut networks = spec.networks.values().flat_map(|network| &network.external);
    if let Some(name) = networks.find(|name| !rules.networks.values().any(|given| given == *name)) {
        return Some(format!("the network {name}"));
    }
    (!rules.schedules && confine::has_schedule(spec)).then(|| "a schedule".to_owned())
}

fn judge_ordinary(view: &View, spec: &DeploymentSpec, by: &Requester) -> Result<(), UserError> {
    let name = &spec.name;
    if let Some(rules) = &spec.preview_rules {
        check_level(view)?;
        check_opened_volumes(view, name, rules, by)?;
    }
    if by.deployments.original_of(name).is_some() {
        return Err(by.deployments.refusal(&by.identity, &format!("may apply {name} only with --preview")));
    }
    if view.preview(name).is_some() {
        return Err(conflict(format!("{name} is a preview; apply it with --preview, or choose another name")));
    }
    // Such a token goes by the name alone, and would reach this deployment.
    let mut tokens = view.list::<Token>().filter(|token| token.revoked_at_ms.is_none());
    if let Some(original) = tokens.find_map(|token| token.deployments.original_of(name)) {
        return Err(conflict(format!("the name {name} is kept for a preview of {original}; choose another")));
    }
    Ok(())
}

/// An external volume can be any data of a node, so only a requester who could mount one may open it.
fn check_opened_volumes(
    view: &View,
    name: &DeploymentName,
    rules: &PreviewRules,
    by: &Requester,
) -> Result<(), UserError> {
    if by.rights.may_reach_host() {
        return Ok(());
    }
    let opened = view.active_spec(name).map(rules_of).unwrap_or_default().volumes;
    let Some(added) = rules.volumes.difference(&opened).next() else { return Ok(()) };
    let text =
        format!("{} may not reach the host, as the external volume {added} in `previews.volumes` does", by.identity);
    Err(UserError::new(ErrorCode::PrivilegeDenied, text).with("fields", "previews.volumes"))
}

/// Adds the record of a preview to the transaction of its apply, or gives it a new time of expiry.
///
/// Errors: `conflict`; `request_too_large` if the original has all its previews.
pub(crate) fn record_apply(
    transaction: &mut Transaction,
    view: &View,
    spec: &DeploymentSpec,
    nodes_without_data: &BTreeSet<NodeId>,
    now_ms: u64,
) -> Result<(), UserError> {
    let Some(mark) = &spec.preview else { return Ok(()) };
    let name = &spec.name;
    // The clock of this node may be behind.
    let expires_at_ms = now_ms.max(view.now_ms()).saturating_add(mark.ttl_ms);
    let preview = match view.preview(name) {
        Some(ended) if ended.has_ended => {
            let hosts = Vec::from_iter(ending::awaited_nodes(view, ended).iter().map(|node| node.hostname.as_str()));
            let place = if hosts.is_empty() { "the leader".to_owned() } else { hosts.join(", ") };
            return Err(conflict(format!(
                "the end of an earlier {name} still waits for {place}; try again in a moment. If that lasts, \
                 `jaco node status` there says why; a node that is down must return or be removed"
            )));
        }
        Some(present) => {
            transaction.check_unchanged::<Preview>(present.key(), view.version::<Preview>(&present.key()));
            Preview { expires_at_ms, ..present.clone() }
        }
        None => {
            check_name_is_unused(view, spec)?;
            let original = mark.original.clone();
            let slot = take_slot(transaction, view, &mark.original)?;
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
    let is_own =
        |volume: &str| spec.volumes.keys().any(|key| spec.holds_its_data(key) && spec.is_volume_of(key, volume));
    if let Some(copy) = view.list::<VolumeCopy>().find(|copy| copy.deployment != *name && is_own(&copy.volume)) {
        return Err(conflict(format!("another deployment has made the volume {}; choose another label", copy.volume)));
    }
    transaction.put(preview);
    Ok(())
}

/// The end of a preview deletes all data under its name.
fn check_name_is_unused(view: &View, spec: &DeploymentSpec) -> Result<(), UserError> {
    let name = &spec.name;
    if view.get::<Deployment>(name.as_str()).is_some() {
        return Err(conflict(format!("{name} is a deployment that is no preview; choose another label")));
    }
    if let Some(copy) = view.list::<VolumeCopy>().find(|copy| copy.deployment == *name && !copy.is_external) {
        let volume = copy.name();
        return Err(conflict(format!(
            "an earlier deployment has left the volume {volume}; remove it, or choose another label"
        )));
    }
    Ok(())
}

fn take_slot(transaction: &mut Transaction, view: &View, of: &DeploymentName) -> Result<u32, UserError> {
    let limit = rules_of(original(view, of)?).max;
    let living = view.list::<Preview>().filter(|preview| preview.original == *of && !preview.has_ended).count();
    let mut free = None;
    for slot in 0..Preview::SLOTS {
        let key = Preview::key_of(of, slot);
        let version = view.version::<Preview>(&key);
        if free.is_none() && version.is_none() {
            free = Some(slot);
        }
        transaction.check_unchanged::<Preview>(key, version);
    }
    if living >= limit as usize {
        let text =
            format!("{of} may have {limit} previews at once; delete one, or raise `previews.max` and apply {of}");
        return Err(UserError::new(ErrorCode::RequestTooLarge, text).with("limit", limit).with("unit", "previews"));
    }
    free.ok_or_else(|| {
        conflict(format!("too many ended previews of {of} wait for a node to delete their data; see `jaco node list`"))
    })
}
