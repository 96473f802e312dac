//! Extracts the state of rollouts and `pre_deploy` jobs from a status snapshot, for a wait.

use jaco_proto::v1::{Job, JobRun, Rollout, StatusResponse};
use jaco_types::{RolloutState, RunState, RunTrigger};

use super::Target;
use crate::progress::{Step, StepState};

fn in_state(status: &StatusResponse, state: RolloutState) -> impl Iterator<Item = &Rollout> {
    status.rollouts.iter().filter(move |rollout| rollout.state == state.as_str())
}

/// Returns whether a replica of the rollout failed. In that case, the rollout's `details` describe that replica.
fn has_failure(rollout: &Rollout) -> bool {
    !rollout.details.is_empty()
}

/// Returns the rollout whose abort activated the current revision.
pub fn aborted(status: &StatusResponse) -> Option<&Rollout> {
    in_state(status, RolloutState::Aborted).next()
}

/// Returns the rollout that ended the change, because it was aborted or a failure paused it.
pub(super) fn failed<'a>(status: &'a StatusResponse, target: &Target) -> Option<&'a Rollout> {
    let paused = in_state(status, RolloutState::Paused).filter(|rollout| has_failure(rollout));
    aborted(status).into_iter().chain(paused).find(|rollout| rollout.target_revision == target.revision)
}

/// Returns the `pre_deploy` runs of the change.
pub(super) fn runs<'a>(status: &'a StatusResponse, target: &Target) -> impl Iterator<Item = (&'a Job, &'a JobRun)> {
    let all = status.jobs.iter().flat_map(|job| job.runs.iter().map(move |run| (job, run)));
    all.filter(|(_, run)| {
        run.trigger == RunTrigger::PreDeploy.as_str() && (run.revision == target.revision || run.ended_at_ms.is_none())
    })
}

/// Returns the steps that do not belong to a replica: jobs, waiting rollouts, and unscheduled replicas.
pub(super) fn steps(status: &StatusResponse, target: &Target) -> Vec<Step> {
    let step = |id: String, activity: String, state| Step { id, activity, detail: None, error_detail: None, state };
    let runs = runs(status, target).map(|(job, run)| {
        let state = match RunState::parse(&run.state) {
            Some(RunState::Succeeded) => StepState::Done,
            Some(RunState::Failed) => StepState::Failed,
            Some(RunState::Pending | RunState::Running) | None => StepState::Working,
        };
        step(
            format!("job {}", job.name),
            if run.reason.is_empty() { run.state.clone() } else { format!("{}: {}", run.state, run.reason) },
            state,
        )
    });
    // A failed job already has its own line above.
    let is_shown = |rollout: &&Rollout| {
        rollout.target_revision == target.revision && !status.jobs.iter().any(|job| job.name == rollout.service)
    };
    let rollouts = status.rollouts.iter().filter(is_shown).map(|rollout| {
        let state = match RolloutState::parse(&rollout.state) {
            Some(RolloutState::Completed) => StepState::Done,
            Some(RolloutState::Aborted) => StepState::Failed,
            Some(RolloutState::InProgress | RolloutState::Paused) | None => StepState::Working,
        };
        let reason = if rollout.reason.is_empty() { String::new() } else { format!("; {}", rollout.reason) };
        step(
            format!("rollout of {}", rollout.service),
            format!("{} of {} done{reason}", rollout.step, rollout.total),
            state,
        )
    });
    let unscheduled = status
        .deployments
        .iter()
        .filter(|deployment| deployment.status_details.contains_key("nodes"))
        .filter_map(|deployment| {
            let service = deployment.status_details.get("service")?;
            let advice = format!("see `jaco explain {}/{service}`", deployment.name);
            let shown =
                step(format!("placement of {service}"), format!("waiting for a node; {advice}"), StepState::Working);
            // Scripts may read this key, so it must not be reworded.
            Some(Step { error_detail: Some((format!("wait of {service} for a node"), advice)), ..shown })
        });
    runs.chain(rollouts).chain(unscheduled).collect()
}
