//! Prevents the first apply of a deployment from starting its services on empty volumes when Docker Compose has volumes
//! for the same project.

mod conflicts;
mod dry_run;
mod fixed_names;
mod images;
mod matching;
mod other_names;
mod search;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use jaco_proto::v1::{self, ComposeData, ComposeVolume};
use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentLimit, DeploymentSpec, ErrorCode, HostPaths, Node, Requester, UserError, store_key,
};

pub(crate) use fixed_names::apply_volume_renames;
pub use images::RunningImages;
pub(crate) use search::Findings;

use self::conflicts::{describe, find_conflict, unmatched_message};
use self::dry_run::after_copies;
use self::matching::{
    has_data, is_choice_valid, is_choice_valid_for_all, may_use_data, unmatched_volumes, volumes_to_copy, without_data,
};
use self::other_names::similar_volumes_warning;

const MIGRATE_AGAIN_HINT: &str = "repeat the migration as described in the guide \"Migrate from Docker Compose\"";

/// The Compose data that an apply found.
#[derive(Debug, Default)]
pub(crate) struct FoundData {
    /// The volumes that the client must copy.
    pub(crate) volumes: Vec<ComposeVolume>,
    /// For a dry run: the cluster state as it will be after the volumes are copied, so that the plan shows the nodes
    /// where the services will start.
    pub(crate) after_copies: Option<View>,
    pub(crate) images: RunningImages,
    pub(crate) remarks: Vec<v1::Remark>,
}

fn warning(text: String) -> v1::Remark {
    jaco_proto::remark_to_wire(v1::remark::Severity::Warning, UserError::new(ErrorCode::DataChoiceNeeded, text))
}

/// Handles a node that does not report its Compose volumes.
///
/// Unless the node reported this project earlier, this is only a warning: a cluster must accept new deployments while a
/// node is down.
fn check_unresponsive_node(
    view: &View,
    spec: &DeploymentSpec,
    request: &v1::ApplyRequest,
    node: &Node,
) -> Result<Option<v1::Remark>, UserError> {
    let host = &node.hostname;
    let reported = view.get::<HostPaths>(&node.id.to_string()).and_then(|report| report.compose_projects.as_ref());
    let has_project = |project: &String| reported.is_some_and(|reported| reported.contains(&store_key(project)));
    let text = match (request.compose_data(), candidate_projects(spec, request).into_iter().find(has_project)) {
        (ComposeData::Leave, _) => return Ok(None),
        (ComposeData::Unspecified, None) if spec.volumes.is_empty() => return Ok(None),
        (ComposeData::Unspecified, None) => {
            return Ok(Some(warning(format!("cannot check {host} for Docker Compose data of this project"))));
        }
        (ComposeData::Unspecified, Some(project)) => format!(
            "{host} is not responding, and has Docker Compose data of project {project}. Apply with \
             `--copy-compose-data` when the node is back, or with `--empty-compose-data` to start with empty volumes"
        ),
        (ComposeData::Copy, _) => format!(
            "cannot check {host} for Docker Compose data of this project, so the copy could be incomplete; apply \
             again when the node is back or has been removed"
        ),
    };
    if request.dry_run && request.compose_data() == ComposeData::Unspecified {
        return Ok(Some(warning(text)));
    }
    Err(UserError::new(ErrorCode::DataChoiceNeeded, text))
}

/// Returns the names that the Compose project may have had, most likely first.
fn candidate_projects(spec: &DeploymentSpec, request: &v1::ApplyRequest) -> Vec<String> {
    // If the user named the project to copy from, try no other name: a typo must not import another project's data.
    let is_chosen = request.is_compose_project_chosen && !request.compose_project.is_empty();
    if is_chosen && request.compose_data() == ComposeData::Copy {
        return vec![request.compose_project.clone()];
    }
    let requested_name = &request.compose_project;
    if requested_name.is_empty() || requested_name == spec.name.as_str() {
        return vec![spec.name.to_string()];
    }
    vec![requested_name.clone(), spec.name.to_string()]
}

/// Warns about the spec's volumes that start `empty` after a copy, and the `unmatched` Compose volumes that are not
/// copied.
fn uncopied_warning(empty: &BTreeSet<String>, unmatched: &[ComposeVolume]) -> Option<String> {
    let mut details = Vec::new();
    if !empty.is_empty() {
        details.push(format!(
            "these volumes have no Compose data to copy and start empty: {}",
            Vec::from_iter(empty.iter().cloned()).join(", ")
        ));
    }
    if !unmatched.is_empty() {
        details.push(format!("these Compose volumes are not copied: {}", describe(unmatched)));
    }
    let text = format!("{}. If this is unexpected, check the project, service and volume names", details.join("; "));
    (!details.is_empty()).then_some(text)
}

/// Rejects Compose volumes outside a token's scope. As with another deployment's volume, the error reveals only that
/// the name is in use.
///
/// Errors: `permission_denied`.
fn check_volume_scope(identity: &str, scope: &DeploymentLimit, volumes: &[ComposeVolume]) -> Result<(), UserError> {
    let Some(out_of_scope) = volumes.iter().find(|volume| !scope.allows(&volume.project)) else { return Ok(()) };
    Err(scope.denied_to_add(
        identity,
        "volumes",
        &format!("volume {}, because that name is already in use", out_of_scope.name),
    ))
}

/// Decides which Compose volumes a first apply must copy, and whether it may proceed. A volume in the spec is renamed
/// if its name conflicts with a Compose volume.
fn evaluate(
    view: &View,
    requester: &Requester,
    spec: &mut DeploymentSpec,
    request: &v1::ApplyRequest,
    mut findings: Findings,
) -> Result<FoundData, UserError> {
    let choice = request.compose_data();
    let candidate_projects = candidate_projects(spec, request);
    let mut found = FoundData::default();
    for (_, volume) in &findings.project_volumes {
        fixed_names::rename_conflicting(spec, &volume.name);
    }
    if choice == ComposeData::Copy && !request.compose_node.is_empty() {
        findings.restrict_to_node(&request.compose_node);
    }
    for node in &findings.unresponsive {
        found.remarks.extend(check_unresponsive_node(view, spec, request, node)?);
    }
    let mut volumes = volumes_to_copy(spec, &candidate_projects, findings.project_volumes.clone());
    volumes.retain(|volume| choice != ComposeData::Unspecified || !is_choice_valid(view, spec, volume));
    check_volume_scope(&requester.identity, &requester.deployments, &volumes)?;
    found.images = RunningImages::new(spec, std::mem::take(&mut findings.digests), &volumes);
    let decision = match findings.ambiguous_project_message(view, spec, request, &volumes) {
        Some(message) => Err(message),
        None => decide(view, spec, request, &findings, &volumes),
    };
    match decision {
        Ok(None) => {}
        Ok(Some(text)) if request.dry_run => found.remarks.push(warning(text)),
        Ok(Some(text)) => found.remarks.push(warning(format!("{text}. To do so, {MIGRATE_AGAIN_HINT}"))),
        Err(text) if request.dry_run && choice == ComposeData::Unspecified => {
            let plan = if volumes.is_empty() { "" } else { "; this plan assumes that the volumes are copied" };
            found.remarks.push(warning(format!("{text}. The apply will be rejected until you choose{plan}")));
        }
        Err(text) => return Err(UserError::new(ErrorCode::DataChoiceNeeded, text)),
    }
    if request.dry_run && choice != ComposeData::Leave {
        found.after_copies = after_copies(view, spec, &volumes)?;
    }
    if request.dry_run && choice == ComposeData::Copy {
        found.volumes = volumes;
    }
    Ok(found)
}

/// Returns an optional warning if the apply can proceed, or the reason why it cannot. `volumes` are the Compose volumes
/// that its services would otherwise start without.
fn decide(
    view: &View,
    spec: &DeploymentSpec,
    request: &v1::ApplyRequest,
    findings: &Findings,
    volumes: &[ComposeVolume],
) -> Result<Option<String>, String> {
    let choice = request.compose_data();
    let empty = without_data(view, spec, volumes);
    let unmatched =
        unmatched_volumes(spec, &candidate_projects(spec, request), findings.project_volumes.clone(), volumes);
    if choice != ComposeData::Leave && volumes.is_empty() && !unmatched.is_empty() && !has_data(view, spec) {
        // Warn even if the spec has no volume that would start empty: a service that declares no volumes may still have
        // data, depending on its image.
        if choice == ComposeData::Unspecified && empty.is_empty() {
            return Ok(Some(unmatched_message(&unmatched)));
        }
        return Err(format!(
            "{}. To start with empty volumes, apply with `--empty-compose-data`",
            unmatched_message(&unmatched)
        ));
    }
    let starts_empty = volumes.is_empty() && !has_data(view, spec);
    let similar = if starts_empty { findings.similar_volumes(spec) } else { None };
    match (find_conflict(view, spec, request, volumes), similar, choice) {
        (Some(text), Some(similar), _) => Err(format!("{text}. Possible matches: {similar}")),
        (Some(text), None, _) => Err(text),
        (None, _, ComposeData::Copy) => Ok(uncopied_warning(&empty, &unmatched)),
        (None, Some(similar), ComposeData::Unspecified) => Ok(Some(similar_volumes_warning(&similar, request))),
        (None, _, ComposeData::Unspecified | ComposeData::Leave) => Ok(None),
    }
}

/// Returns the query for Docker Compose's volumes, or `None` if they cannot affect this apply.
pub(crate) fn query(
    view: &View,
    spec: &DeploymentSpec,
    request: &v1::ApplyRequest,
) -> Result<Option<v1::ComposeVolumesRequest>, UserError> {
    let choice = request.compose_data();
    if spec.preview.is_some() {
        return Ok(None);
    }
    if choice == ComposeData::Copy && !view.records_volumes() {
        return Err(UserError::new(
            ErrorCode::VersionIncompatible,
            "some nodes do not support copying Docker Compose data; upgrade all nodes first",
        ));
    }
    let exists = view.version::<Deployment>(spec.name.as_str()).is_some();
    let is_decided = choice == ComposeData::Unspecified && is_choice_valid_for_all(view, spec);
    // The query waits for an unresponsive node, so it is sent only if the result matters.
    let is_irrelevant = choice != ComposeData::Copy && !may_use_data(spec);
    let is_needed = !exists && !is_decided && !is_irrelevant && view.records_volumes();
    Ok(is_needed.then(|| search::query(spec, request)))
}

/// Admits or rejects the apply based on the results of [`query`]. Renames each volume of the spec that has the name of
/// a Docker Compose volume.
///
/// Errors: those of [`check_volume_scope`]; `data_choice_needed`, which is only a warning in a dry run with neither
/// `--copy-compose-data` nor `--empty-compose-data`.
pub(crate) fn admit(
    view: &View,
    requester: &Requester,
    spec: &mut DeploymentSpec,
    request: &v1::ApplyRequest,
    findings: Option<Findings>,
) -> Result<FoundData, UserError> {
    let Some(mut findings) = findings else {
        let name = &spec.name;
        let text = format!(
            "deployment {name} already exists, so it keeps its data in the cluster and nothing is copied from \
             Docker Compose. To use the Compose data instead, {MIGRATE_AGAIN_HINT}"
        );
        let ignores_copy = request.compose_data() == ComposeData::Copy && spec.preview.is_none();
        return Ok(FoundData { remarks: Vec::from_iter(ignores_copy.then(|| warning(text))), ..FoundData::default() });
    };
    if !requester.deployments.is_limited() {
        return evaluate(view, requester, spec, request, findings);
    }
    // A scoped token must neither learn about nor copy the data of other projects.
    findings.restrict_to_deployment(spec);
    let request =
        v1::ApplyRequest { compose_project: String::new(), is_compose_project_chosen: false, ..request.clone() };
    evaluate(view, requester, spec, &request, findings)
}
