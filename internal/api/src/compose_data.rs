//! Keeps a first apply from starting on empty volumes beside those that docker compose has made for the same project.

mod fixed_names;
mod foreseen;
mod missed;
mod objection;
mod other_names;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use jaco_proto::v1::{self, ComposeData, ComposeVolume};
use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentLimit, DeploymentSpec, ErrorCode, HostPaths, Node, RevisionCounter, UserError, store_key,
};

pub(crate) use fixed_names::follow_fixed_names;

use self::foreseen::after_copies;
use self::missed::{may_use_data, missed, passed_over, without_data};
use self::objection::{described, objection};
use self::other_names::{Doubt, OtherNames};
use crate::Api;
use crate::caller::Identity;

const MOVE_IN_AGAIN: &str = "move in a second time, as the guide \"Coming from docker compose\" says";

/// What an apply has found of compose's data.
#[derive(Debug, Default)]
pub(crate) struct FoundData {
    /// The volumes that the client is to copy.
    pub(crate) volumes: Vec<ComposeVolume>,
    /// For a dry run: the view as it will be after the copies, so that its plan puts the services where they will start.
    pub(crate) after_copies: Option<View>,
    pub(crate) remarks: Vec<v1::Remark>,
}

fn warning(text: String) -> v1::Remark {
    jaco_proto::remark_to_wire(v1::remark::Severity::Warning, UserError::new(ErrorCode::DataChoiceNeeded, text))
}

/// What follows when a node does not say which volumes of compose it has.
///
/// Unless it is known to have had some, that is only a warning: a cluster must take new deployments while a node is down.
fn about_silent_node(
    view: &View,
    spec: &DeploymentSpec,
    request: &v1::ApplyRequest,
    node: &Node,
) -> Result<Option<v1::Remark>, UserError> {
    let (host, reported) = (&node.hostname, view.get::<HostPaths>(&node.id.to_string()));
    let had =
        |project: &String| reported.is_some_and(|reported| reported.compose_projects.contains(&store_key(project)));
    let text = match (request.compose_data(), projects(spec, request).into_iter().find(had)) {
        (ComposeData::Leave, _) => return Ok(None),
        (ComposeData::Unspecified, None) if spec.volumes.is_empty() => return Ok(None),
        (ComposeData::Unspecified, None) => {
            return Ok(Some(warning(format!(
                "{host} does not say whether docker compose has data of this project there"
            ))));
        }
        (ComposeData::Unspecified, Some(project)) => format!(
            "{host} does not answer, and docker compose has data of {project} there. Apply with `--copy-compose-data` \
             when that node is back, or with `--empty-compose-data` to start empty"
        ),
        (ComposeData::Copy, _) => format!(
            "{host} does not say whether docker compose has data of this project there, so the copy could be \
             incomplete; apply again when that node is back, or has been removed"
        ),
    };
    if request.dry_run && request.compose_data() == ComposeData::Unspecified {
        return Ok(Some(warning(text)));
    }
    Err(UserError::new(ErrorCode::DataChoiceNeeded, text))
}

/// The names that the project may have had, the likelier one first.
fn projects(spec: &DeploymentSpec, request: &v1::ApplyRequest) -> Vec<String> {
    let other = Some(request.compose_project.clone()).filter(|name| !name.is_empty() && name != spec.name.as_str());
    other.into_iter().chain([spec.name.to_string()]).collect()
}

/// Warns of the volumes of the spec that start `empty` after a copy, and of those of compose that it has `left`.
fn about_the_rest(empty: &BTreeSet<String>, left: &[ComposeVolume]) -> Option<v1::Remark> {
    let mut facts = Vec::new();
    if !empty.is_empty() {
        facts.push(format!(
            "these volumes get no copy, and start empty: {}",
            Vec::from_iter(empty.iter().cloned()).join(", ")
        ));
    }
    if !left.is_empty() {
        facts.push(format!("these of compose are not copied, as others go before them: {}", described(left)));
    }
    let text = format!("{}. If that is wrong, check the project's name, and {MOVE_IN_AGAIN}", facts.join("; "));
    (!facts.is_empty()).then(|| warning(text))
}

/// An identity with a limit learns no more of another project's volume than of another deployment's: that its name is taken.
///
/// Errors: `permission_denied`.
fn refuse_foreign(identity: &str, limit: &DeploymentLimit, volumes: &[ComposeVolume]) -> Result<(), UserError> {
    let Some(foreign) = volumes.iter().find(|volume| !limit.allows(&volume.project)) else { return Ok(()) };
    Err(limit.refusal_to_add(identity, "volumes", &format!("the volume {}, as that name is taken", foreign.name)))
}

/// The volumes of a compose project by another name are not for an identity with a limit to know. So it is told that it has
/// not looked.
fn keep_to_own_name(spec: &DeploymentSpec, request: &mut v1::ApplyRequest) -> Option<v1::Remark> {
    let other = projects(spec, request).into_iter().find(|project| project != spec.name.as_str());
    request.compose_project.clear();
    let other = other.filter(|_| request.compose_data() != ComposeData::Leave && !spec.volumes.is_empty())?;
    Some(warning(format!(
        "a limited token looks for data of docker compose only as the project {}, and not as {other}. To take that \
         along, the first apply must come from an admin",
        spec.name
    )))
}

impl Api {
    /// A volume of the spec that has the name of one of compose's gets another.
    ///
    /// Errors: those of [`refuse_foreign`]; `data_choice_needed`, for which a dry run without a choice gets a warning.
    pub(crate) async fn guard_compose_data(
        &self,
        view: &View,
        caller: &Identity,
        spec: &mut DeploymentSpec,
        request: &mut v1::ApplyRequest,
    ) -> Result<FoundData, UserError> {
        let (name, choice, mut found) = (&spec.name.to_string(), request.compose_data(), FoundData::default());
        if choice == ComposeData::Copy && !view.records_volumes() {
            return Err(UserError::new(
                ErrorCode::VersionIncompatible,
                "a node cannot copy compose's data: upgrade every node first",
            ));
        }
        if view.version::<Deployment>(name).is_some() {
            let text = format!(
                "{name} exists, so nothing is copied from docker compose, and it goes on with the cluster's data. To \
                 take compose's instead, {MOVE_IN_AGAIN}"
            );
            found.remarks.extend((choice == ComposeData::Copy).then(|| warning(text)));
            return Ok(found);
        }
        // The counter outlives a delete. The question was answered at the first apply.
        let is_answered = choice == ComposeData::Unspecified && view.version::<RevisionCounter>(name).is_some();
        // The question below waits for a node that hangs, so it is not asked in vain.
        let is_pointless = choice != ComposeData::Copy && !may_use_data(spec);
        if is_answered || is_pointless || !view.records_volumes() {
            return Ok(found);
        }
        let is_limited = caller.deployments.is_limited();
        if is_limited {
            found.remarks.extend(keep_to_own_name(spec, request));
        }
        let projects = projects(spec, request);
        let (folders, keys) = if is_limited { Default::default() } else { other_names::clues(spec, request) };
        let names = fixed_names::given_names(spec);
        let question = v1::ComposeVolumesRequest { projects: projects.clone(), names, folders, keys };
        let (mut on_hosts, mut others) = (Vec::new(), OtherNames::default());
        for (node, answer) in self.ask_all(view, question).await {
            let on_node = |volumes: Vec<ComposeVolume>| volumes.into_iter().map(|one| (node.hostname.to_string(), one));
            match answer {
                Ok(answer) => {
                    on_hosts.extend(on_node(answer.volumes));
                    others.from_folder.extend(on_node(answer.from_folder));
                    others.with_key.extend(on_node(answer.with_key));
                }
                Err(_) => found.remarks.extend(about_silent_node(view, spec, request, node)?),
            }
        }
        let volumes = missed(spec, &projects, on_hosts.clone());
        refuse_foreign(&caller.requester().identity, &caller.deployments, &volumes)?;
        let has_own = volumes.iter().any(|volume| projects.contains(&volume.project));
        let objection = match (others.doubt(view, spec, request, has_own), objection(view, spec, request, &volumes)) {
            (Some(Doubt::Question(text)), _) => Some(text),
            (Some(Doubt::Warning(text)), Some(objection)) => Some(format!("{objection}. Note: {text}")),
            (Some(Doubt::Warning(text)), None) => {
                found.remarks.push(warning(text));
                None
            }
            (None, objection) => objection,
        };
        match objection {
            Some(text) if request.dry_run && choice == ComposeData::Unspecified => found.remarks.push(warning(text)),
            Some(text) => return Err(UserError::new(ErrorCode::DataChoiceNeeded, text)),
            None => {}
        }
        if request.dry_run && choice != ComposeData::Leave {
            found.after_copies = after_copies(view, spec, &volumes)?;
        }
        if choice == ComposeData::Copy {
            let left = passed_over(spec, &projects, on_hosts, &volumes);
            found.remarks.extend(about_the_rest(&without_data(view, spec, &volumes), &left));
            if request.dry_run {
                found.volumes = volumes;
            }
        }
        Ok(found)
    }
}
