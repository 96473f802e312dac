//! Detects the problems of one deployment, and their root causes. Does no I/O.

use std::collections::BTreeMap;

use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentRevision, ErrorCode, Job, ReplicaDesired, ReplicaRole, Rollout, RolloutState, RunState,
    RunTrigger, ServiceName, service_key,
};

use crate::DetectionInputs;
use crate::problem::{Kind, Problem, first_root_cause};
use crate::replicas::Service;

/// Returns the deployment's problems. `node_problems` are possible root causes.
pub(crate) fn find(
    view: &View,
    inputs: &DetectionInputs,
    deployment: &Deployment,
    node_problems: &[Problem],
) -> Vec<Problem> {
    let key = DeploymentRevision::key_of(&deployment.name, deployment.active_revision);
    let Some(revision) = view.get::<DeploymentRevision>(&key) else { return Vec::new() };
    let mut problems = Vec::from_iter(waiting_data(deployment));
    for name in view.jobs_of(deployment).into_keys() {
        let job = view.get::<Job>(&service_key(&deployment.name, name));
        problems.extend(job.and_then(|job| failed_job(view, job, deployment, node_problems)));
    }
    problems.extend(failed_rollout(view, deployment, revision));

    let mut replicas: BTreeMap<&ServiceName, Vec<&ReplicaDesired>> = BTreeMap::new();
    for replica in view.replicas_of(&deployment.name).filter(|replica| replica.role == ReplicaRole::Current) {
        replicas.entry(&replica.service).or_default().push(replica);
    }
    let mut blocked = Vec::new();
    for (name, spec) in &revision.spec.services {
        if spec.job.is_some() || spec.stopped.is_some() || deployment.outcomes.skipped.contains_key(name) {
            continue;
        }
        let replicas = replicas.remove(name).unwrap_or_default();
        problems.extend(jaco_scheduler::proxy_that_misses(view, &revision.spec, name).map(|proxy| {
            let what = format!("the proxy in deployment {proxy} runs on another node, and does not see this service");
            let advice = "move its data to the proxy's node with `jaco volume move`, or use a route in jaco.yaml";
            Problem::new(Kind::ProxyMismatch, service_key(&deployment.name, name), &what, advice)
        }));
        let service = Service::new(view, inputs.now_ms, (deployment, revision), (name, spec), &replicas);
        for problem in service.problems(node_problems) {
            if problem.kind == Kind::ReplicasMissing && service.has_no_own_failure() {
                blocked.push(problem);
            } else {
                problems.push(problem);
            }
        }
    }
    // A service that has not started yet is blocked by whatever else is wrong in the deployment.
    let cause = first_root_cause(problems.iter().filter(|problem| blocks_others(problem, deployment)));
    problems.extend(
        blocked.into_iter().map(|problem| Problem { cause: problem.cause.clone().or(cause.clone()), ..problem }),
    );
    problems.iter_mut().for_each(|problem| problem.deployment = Some(deployment.name.clone()));
    problems
}

fn reason(deployment: &Deployment) -> Option<ErrorCode> {
    ErrorCode::parse(deployment.status_details.get("reason")?)
}

/// Whether this problem can keep the deployment's other services from starting.
fn blocks_others(problem: &Problem, deployment: &Deployment) -> bool {
    let is_failed_migration = problem.kind == Kind::JobFailed && reason(deployment) == Some(ErrorCode::JobFailed);
    is_failed_migration || [Kind::DataWaits, Kind::ReplicasLoop, Kind::ReplicasMissing].contains(&problem.kind)
}

/// Returns the problem of a service that cannot start because its volume's data is missing.
fn waiting_data(deployment: &Deployment) -> Option<Problem> {
    let name = &deployment.name;
    let details = &deployment.status_details;
    if reason(deployment) != Some(ErrorCode::DataMissing) {
        return None;
    }
    let message = details.get("message")?;
    let what = format!("{name}/{} is waiting for its data: {message}", details.get("service")?);
    let advice = format!("`jaco status {name}` lists your options, and `jaco volume list` shows the copies");
    Some(Problem { is_critical: true, ..Problem::new(Kind::DataWaits, name.as_str(), &what, &advice) })
}

fn failed_rollout(view: &View, deployment: &Deployment, active: &DeploymentRevision) -> Option<Problem> {
    let name = &deployment.name;
    let is_paused = |rollout: &&Rollout| rollout.state == RolloutState::Paused && rollout.has_failure();
    if let Some(paused) = view.of_deployment::<Rollout>(name).find(is_paused) {
        let what = format!("the rollout of {name}/{} is paused: {}", paused.service, paused.reason);
        let advice = format!("apply a fix, or run `jaco rollout abort {name}` or `jaco rollout resume {name}`");
        let since_ms = Some(paused.started_at_ms);
        return Some(Problem { since_ms, ..Problem::new(Kind::RolloutFailed, name.as_str(), &what, &advice) });
    }
    // A manual abort is not a problem: the operator already knows.
    let aborted = deployment.outcomes.last_abort.as_deref().filter(|rollout| !rollout.is_aborted_manually())?;
    let revision = aborted.target_revision;
    let what = format!(
        "revision {revision} of {name} was aborted, and revision {} is active again: {}",
        active.revision, aborted.reason
    );
    let advice = if failed_before_start(aborted) {
        "fix the cause and apply again, which clears this problem".to_owned()
    } else {
        format!("`jaco logs {name} --revision {revision}` shows its logs; the next apply clears this problem")
    };
    let since_ms = Some(active.applied_at_ms.max(aborted.started_at_ms));
    Some(Problem { since_ms, ..Problem::new(Kind::RolloutFailed, name.as_str(), &what, &advice) })
}

/// Whether the rollout failed because a container could not be created or started, so that no logs explain the failure.
fn failed_before_start(rollout: &Rollout) -> bool {
    let start_errors =
        [ErrorCode::ImagePullFailed, ErrorCode::DockerError, ErrorCode::BindSourceMissing, ErrorCode::SecretNotFound];
    let cause = rollout.details.get("cause").and_then(|cause| ErrorCode::parse(cause));
    cause.is_some_and(|cause| start_errors.contains(&cause)) && !rollout.details.contains_key("exit_code")
}

fn failed_job(view: &View, job: &Job, deployment: &Deployment, node_problems: &[Problem]) -> Option<Problem> {
    let failures = job.runs.iter().rev().filter(|run| !run.is_active()).take_while(|run| run.state == RunState::Failed);
    let last = failures.clone().next()?;
    let first = failures.last()?;
    // Skip a failed `pre_deploy` job of an aborted update. It is already reported as a failed rollout, and does not run
    // again until the next update.
    if last.trigger == RunTrigger::PreDeploy && last.revision != deployment.active_revision {
        return None;
    }
    let subject = service_key(&job.deployment, &job.name);
    let what = format!("the last run of job {subject} failed: {}", last.reason);
    let advice = format!("check `jaco job logs {subject}`, and retry with `jaco job run {subject}`");
    let host = view.get::<ReplicaDesired>(last.replica.as_str()).map(|replica| replica.hostname.as_str());
    let host_problems =
        node_problems.iter().filter(|problem| problem.kind == Kind::NodeDown && Some(problem.subject.as_str()) == host);
    Some(Problem {
        since_ms: first.ended_at_ms,
        cause: first_root_cause(host_problems),
        ..Problem::new(Kind::JobFailed, subject, &what, &advice)
    })
}
