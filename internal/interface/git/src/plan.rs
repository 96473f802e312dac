//! Decides a source's next step from a listing of its branches. Does no I/O.

use std::collections::BTreeMap;

use jaco_state::View;
use jaco_types::{Deployment, DeploymentName, GitRun, GitRunState, GitSource, Preview, PreviewRules, preview_name};
use ring::digest::{SHA256, digest};

use crate::settings::{is_branch, matches};

const MAX_LABEL_BYTES: usize = 30;
/// The failure of a run that is repeated as soon as there is room.
pub(crate) const NO_ROOM: &str = "the deployment has reached `previews.max`; delete a preview, or raise the limit";

/// The commit of each branch. Always complete: a listing that fails or is too large is an error.
pub(crate) type Listing = BTreeMap<String, String>;

/// A source has one task for its deployment and one for its previews, so that no preview delays production.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    Production,
    Previews,
}

impl Lane {
    /// Returns the latest run of each deployment in this lane.
    pub(crate) fn latest_runs<'a>(self, view: &'a View, source: &GitSource) -> Vec<&'a GitRun> {
        let mut runs = view.latest_git_runs();
        runs.retain(|run| run.source == source.name && (run.deployment == source.name) == (self == Lane::Production));
        runs
    }

    /// Returns whether the lane has a reason to contact the repository.
    pub(crate) fn is_active(self, view: &View, source: &GitSource) -> bool {
        let has_previews = || !source.previews.is_empty() || !self.latest_runs(view, source).is_empty();
        !source.is_paused && (self == Lane::Production || has_previews())
    }
}

/// A branch, and the deployment to apply it to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) deployment: DeploymentName,
    pub(crate) branch: String,
    pub(crate) commit: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    Deploy(Target),
    DeletePreview(DeploymentName),
}

/// Returns the next step, or why there can be none.
pub(crate) fn next_step(
    view: &View,
    source: &GitSource,
    lane: Lane,
    listing: &Listing,
) -> Result<Option<Step>, String> {
    // An empty or replaced repository must not count as one whose preview branches were all deleted.
    if !listing.contains_key(&source.branch) {
        return Err(format!(
            "the repository has no branch {}; push it, or run `jaco git set {} --branch`",
            source.branch, source.name
        ));
    }
    let runs = lane.latest_runs(view, source);
    let deploy = |deployment: &DeploymentName, branch: &str, latest: Option<&GitRun>| {
        let commit = listing.get(branch)?.clone();
        let has_got_room = |run: &GitRun| {
            matches!(&run.state, GitRunState::Failed(reason) if reason == NO_ROOM) && has_room(view, source, deployment)
        };
        let is_due = latest.is_none_or(|run| run.commit != commit || run.is_sync_requested || has_got_room(run));
        is_due.then(|| Step::Deploy(Target { deployment: deployment.clone(), branch: branch.to_owned(), commit }))
    };
    if lane == Lane::Production {
        return Ok(deploy(&source.name, &source.branch, runs.first().copied()));
    }
    if let Some(run) = runs.iter().find(|run| !listing.contains_key(&run.branch)) {
        return Ok(Some(Step::DeletePreview(run.deployment.clone())));
    }
    if view.get::<Deployment>(source.name.as_str()).is_none() {
        return Ok(None);
    }
    let gets_preview = |branch: &&String| {
        **branch != source.branch && is_branch(branch) && source.previews.iter().any(|pattern| matches(pattern, branch))
    };
    let mut due = Vec::new();
    for branch in listing.keys().filter(gets_preview) {
        if let Some(run) = runs.iter().find(|run| run.branch == *branch) {
            due.extend(deploy(&run.deployment, branch, Some(run)).map(|step| (run.started_at_ms, step)));
        } else if runs.len() < PreviewRules::MAX_PREVIEWS as usize && due.iter().all(|(since, _)| *since > 0) {
            let name = free_preview_name(view, source, branch);
            due.extend(name.and_then(|name| deploy(&name, branch, None)).map(|step| (0, step)));
        }
    }
    // The branch that has waited longest goes first, so that a busy branch cannot starve the others.
    Ok(due.into_iter().min_by_key(|(since, _)| *since).map(|(_, step)| step))
}

/// Returns whether `previews.max` allows this preview.
pub(crate) fn has_room(view: &View, source: &GitSource, name: &DeploymentName) -> bool {
    let rules = view.active_spec(&source.name).and_then(|spec| spec.preview_rules.as_deref().cloned());
    let active = || view.list::<Preview>().filter(|preview| preview.original == source.name && !preview.has_ended);
    active().any(|preview| preview.name == *name) || active().count() < rules.unwrap_or_default().max as usize
}

/// Returns the name for a branch's first preview: `shop--feature-x` for `feature/X`, with a hash if that is taken.
fn free_preview_name(view: &View, source: &GitSource, branch: &str) -> Option<DeploymentName> {
    let lowercase = branch.to_ascii_lowercase();
    let words = lowercase.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let text = Vec::from_iter(words).join("-");
    let shortened = |bytes: usize| format!("{text:.bytes$}").trim_end_matches('-').to_owned();
    let hash = hex::encode(digest(&SHA256, branch.as_bytes()));
    let with_hash = format!("{}-{hash:.6}", shortened(MAX_LABEL_BYTES - 7)).trim_start_matches('-').to_owned();
    // A preview that someone else created, or whose data is still being deleted, is not taken over.
    let is_free = |name: &DeploymentName| {
        let is_deployed = view.get::<Deployment>(name.as_str()).is_some() || view.preview(name).is_some();
        !is_deployed && view.git_runs(name).is_empty() && view.get::<GitSource>(name.as_str()).is_none()
    };
    let labels = [shortened(MAX_LABEL_BYTES), with_hash];
    labels.iter().filter_map(|label| preview_name(source.name.as_str(), label).ok()).find(is_free)
}
