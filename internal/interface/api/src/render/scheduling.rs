//! Renders rollouts, jobs, and the scheduling explanation for a replica.

use jaco_controlplane::Explanation;
use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{Deployment, Job, JobRun, Node, ReplicaDesired, Rollout, ServiceName, service_key};

use super::autoscaling::autoscaling;

/// The window after a rollout in which a node failure may explain an increased error rate. It covers the minute in
/// which responses are monitored, plus the time to mark a node as down.
const POST_ROLLOUT_WINDOW_MS: u64 = 120_000;

/// Renders the latest rollout of each service. An aborted rollout comes before those of its rollback.
pub(crate) fn rollouts<'a>(view: &'a View, deployment: &'a Deployment) -> impl Iterator<Item = v1::Rollout> {
    let aborted = deployment.outcomes.last_abort.as_deref();
    // Skip the open rollout records of an aborted revision. They remain until the scheduler's next pass.
    let is_current = move |rollout: &&Rollout| {
        !rollout.is_open() || aborted.is_none_or(|aborted| aborted.target_revision != rollout.target_revision)
    };
    aborted.into_iter().chain(view.of_deployment::<Rollout>(&deployment.name).filter(is_current)).map(move |rollout| {
        v1::Rollout {
            deployment: rollout.deployment.to_string(),
            service: rollout.service.to_string(),
            state: rollout.state.to_string(),
            target_revision: rollout.target_revision,
            step: rollout.step,
            total: rollout.total,
            reason: rollout.display_reason().to_owned(),
            details: rollout.details.clone(),
            warning: warning(view, deployment, rollout).unwrap_or_default(),
        }
    })
}

/// Returns the warning about an increased error rate, which applies only to the active revision.
pub(super) fn warning(view: &View, deployment: &Deployment, rollout: &Rollout) -> Option<String> {
    if rollout.target_revision != deployment.active_revision {
        return None;
    }
    let error_increase = rollout.more_errors.as_ref()?;
    let window =
        rollout.started_at_ms..rollout.batch_ended_at_ms.unwrap_or(rollout.started_at_ms) + POST_ROLLOUT_WINDOW_MS;
    let went_down = |node: &&Node| view.last_down_ms(node.hostname.as_str()).is_some_and(|time| window.contains(&time));
    let cause = view.list::<Node>().find(went_down).map(|node| format!("; {} went down at that time", node.hostname));
    Some(format!("{error_increase}{}", cause.unwrap_or_default()))
}

pub(crate) fn jobs<'a>(view: &'a View, deployment: &'a Deployment) -> impl Iterator<Item = v1::Job> {
    view.jobs_of(deployment).into_iter().map(move |(name, spec): (&ServiceName, _)| {
        let record = view.get::<Job>(&service_key(&deployment.name, name));
        let (schedule, time_zone) = spec.schedule.clone().map(|schedule| (schedule.cron, schedule.time_zone)).unzip();
        v1::Job {
            deployment: deployment.name.to_string(),
            name: name.to_string(),
            pre_deploy: spec.pre_deploy,
            schedule,
            time_zone,
            next_run_at_ms: record.and_then(|job| Some(job.timer.as_ref()?.due_at_ms)),
            runs: record.into_iter().flat_map(|job| &job.runs).map(|record| run(view, record)).collect(),
        }
    })
}

fn run(view: &View, run: &JobRun) -> v1::JobRun {
    v1::JobRun {
        number: run.number,
        replica_id: run.replica.to_string(),
        trigger: run.trigger.to_string(),
        revision: run.revision,
        state: run.state.to_string(),
        reason: run.reason.clone(),
        created_at_ms: run.created_at_ms,
        ended_at_ms: run.ended_at_ms,
        host: view.get::<ReplicaDesired>(run.replica.as_str()).map(|replica| replica.hostname.to_string()),
    }
}

pub(crate) fn explanation(view: &View, explanation: Explanation) -> v1::ExplainResponse {
    let scaled = view.get::<Deployment>(explanation.deployment.as_str()).map(|record| autoscaling(view, record));
    let other_nodes = explanation.other_nodes.into_iter().map(|(hostname, rejection)| {
        let (reason, remedy) = rejection.map(|rejection| (rejection.reason, rejection.remedy)).unzip();
        v1::NodeVerdict { hostname: hostname.into(), reason, remedy }
    });
    v1::ExplainResponse {
        replica_id: explanation.replica.into(),
        host: explanation.host.map(String::from),
        reasons: explanation.reasons,
        others: other_nodes.collect(),
        autoscaling: scaled.into_iter().flatten().find(|scaled| scaled.service == explanation.service.as_str()),
    }
}
