//! Determines the outcome of a deployment's latest change, which `--wait` and all other clients use.
//!
//! The deployment status alone is not enough: it does not distinguish waiting from failure, and does not cover
//! containers that are still to be removed.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use jaco_proto::v1::{self, outcome::State};
use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentRevision, DeploymentStatus, ErrorCode, Node, OLD_CONTAINER_DETAIL, ReplicaDesired,
    ReplicaObserved, ReplicaRole, ReplicaState, RevisionKind, Rollout, RolloutState, ServiceName, ServiceSpec,
    UserError, VerificationState,
};

use super::replica::is_current;
use super::scheduling::warning;
use crate::replica_reports::is_unobserved;

/// A node that cannot open a published port reports that within this time after the change.
const PORT_CHECK_DELAY_MS: u64 = 2_000;
/// The nodes check the bind mount paths within this time after the change.
const PATH_CHECK_DELAY_MS: u64 = 5_000;
/// How long to wait for a failing replica that has dependencies, because those may not have been ready yet.
const DEPENDENCY_GRACE_PERIOD_MS: u64 = 30_000;

/// The state of a change at one point in time, according to the records.
enum Evaluation {
    Waiting,
    /// Waiting until this time, unless the state changes first.
    WaitingUntil(u64),
    /// The change is complete. Contains notes about containers on lost nodes, and routes with an increased error rate.
    Completed(Vec<String>),
    Failed(UserError),
}

/// A replica's progress in the change.
enum ReplicaProgress<'a> {
    Done,
    /// The replica waits for a dependency, or runs until the rollout replaces it. In both cases, other replicas must
    /// progress first.
    Blocked,
    InProgress,
    Failed(&'a ReplicaObserved),
}

/// Returns the sandbox templates to check: after an apply or rollback, all that are not stopped; after a command for
/// specific services, only those that it changed.
fn templates_to_check(view: &View, deployment: &Deployment) -> Vec<String> {
    let key = DeploymentRevision::key_of(&deployment.name, deployment.active_revision);
    let Some(active) = view.get::<DeploymentRevision>(&key) else { return Vec::new() };
    let applies_to_all = matches!(active.kind, RevisionKind::Apply | RevisionKind::Rollback);
    let before = deployment.previous_revision.and_then(|revision| view.spec(&deployment.name, revision));
    let mut names = Vec::new();
    for (name, service, _) in active.spec.sandbox_templates() {
        let is_unchanged = before.and_then(|spec| spec.services.get(name)) == Some(service);
        if service.stopped.is_none() && (applies_to_all || !is_unchanged) {
            names.push(name.to_string());
        }
    }
    names
}

/// Returns the outcome of the latest change. `details` are the key-value entries of the deployment's status, as clients
/// see them.
pub(super) fn outcome(
    view: &View,
    deployment: &Deployment,
    details: &BTreeMap<String, String>,
    now_ms: u64,
) -> v1::Outcome {
    let aborted = deployment.outcomes.last_abort.as_deref();
    let revision = aborted.map_or(deployment.active_revision, |rollout| rollout.target_revision);
    let change = Change { view, deployment, details, revision, now_ms };
    let evaluation = match aborted {
        Some(rollout) => {
            change.failed_with(rollout, &format!("Revision {} is active again", deployment.active_revision))
        }
        None => change.evaluate(),
    };
    let plain = |state: State| v1::Outcome { state: state.into(), revision, ..v1::Outcome::default() };
    match evaluation {
        Evaluation::Waiting => plain(State::Waiting),
        Evaluation::WaitingUntil(at_ms) => v1::Outcome { review_at_ms: Some(at_ms), ..plain(State::Waiting) },
        Evaluation::Completed(notes) => {
            let sandbox_templates = templates_to_check(view, deployment);
            v1::Outcome { notes, sandbox_templates, ..plain(State::Reached) }
        }
        Evaluation::Failed(UserError { code, message, details }) => {
            let error = Some(v1::ErrorDetail { code: code.to_string(), message, details });
            v1::Outcome { error, ..plain(State::Failed) }
        }
    }
}

struct Change<'a> {
    view: &'a View,
    deployment: &'a Deployment,
    details: &'a BTreeMap<String, String>,
    revision: u64,
    now_ms: u64,
}

impl<'a> Change<'a> {
    fn evaluate(&self) -> Evaluation {
        let name = &self.deployment.name;
        let Some(active) = self.view.get::<DeploymentRevision>(&DeploymentRevision::key_of(name, self.revision)) else {
            return Evaluation::Waiting;
        };
        let is_paused = |rollout: &&Rollout| {
            rollout.state == RolloutState::Paused && rollout.has_failure() && rollout.target_revision == self.revision
        };
        if let Some(paused) = self.view.of_deployment::<Rollout>(name).find(is_paused) {
            let next_steps =
                format!("The rollout is paused; run `jaco rollout resume {name}` or `jaco rollout abort {name}`");
            return self.failed_with(paused, &next_steps);
        }
        if let Some(error) =
            self.status_error(ErrorCode::JobFailed).or_else(|| self.status_error(ErrorCode::DataMissing))
        {
            return Evaluation::Failed(error);
        }
        // Count only regular replicas. Standby replicas (temporary substitutes) and the old containers of rescheduled
        // replicas are internal to the cluster, and job runs are tracked by their jobs.
        let replicas = self.view.replicas_of(name).filter(|replica| replica.role == ReplicaRole::Current);
        let progresses: Vec<_> = replicas.map(|replica| self.progress(replica, active)).collect();
        if let Some(evaluation) = self.replica_failure(&progresses, active) {
            return evaluation;
        }
        if let Some(error) = self.status_error(ErrorCode::PortConflict)
            && !self.is_undecided(None)
        {
            return Evaluation::Failed(error);
        }
        // The nodes check their host paths again after a change, so wait in case the scheduler used outdated results.
        if let Some(error) = self.status_error(ErrorCode::BindSourceMissing) {
            return self.after(active.applied_at_ms, PATH_CHECK_DELAY_MS, Evaluation::Failed(error));
        }
        let all_done = progresses.iter().all(|progress| matches!(progress, ReplicaProgress::Done));
        if self.deployment.status != DeploymentStatus::Active || !all_done {
            return Evaluation::Waiting;
        }
        let Some(mut notes) = self.old_containers() else { return Evaluation::Waiting };
        if active.spec.has_max_5xx() && self.is_undecided(None) {
            return Evaluation::Waiting;
        }
        notes.extend(
            self.view.of_deployment::<Rollout>(name).find_map(|rollout| warning(self.view, self.deployment, rollout)),
        );
        let has_ports =
            !progresses.is_empty() && active.spec.services.values().any(|service| !service.ports.is_empty());
        self.after(active.applied_at_ms, if has_ports { PORT_CHECK_DELAY_MS } else { 0 }, Evaluation::Completed(notes))
    }

    /// Returns `evaluation` once the period has passed. `since_ms` comes from another node's clock, which must not
    /// prolong the wait if it is far ahead.
    fn after(&self, since_ms: u64, period_ms: u64, evaluation: Evaluation) -> Evaluation {
        if self.now_ms.abs_diff(since_ms) < period_ms {
            Evaluation::WaitingUntil(since_ms + period_ms)
        } else {
            evaluation
        }
    }

    fn progress(&self, replica: &ReplicaDesired, active: &DeploymentRevision) -> ReplicaProgress<'a> {
        let observed =
            self.view.get::<ReplicaObserved>(replica.id.as_str()).filter(|observed| is_current(replica, observed));
        let is_lost = self.view.is_lost(replica.node) || is_unobserved(self.view, replica);
        let is_blocked =
            !replica.waiting_on.is_empty() && observed.is_none_or(|observed| observed.container_id.is_none());
        let Some(observed) =
            observed.filter(|observed| !is_blocked && (!is_lost || observed.state == ReplicaState::Completed))
        else {
            return if is_blocked && !is_lost { ReplicaProgress::Blocked } else { ReplicaProgress::InProgress };
        };
        // Each apply or rollback increments `attempt`. A node reports the new number after it has inspected the
        // container again, so a lower number means that its report predates the change. A completed replica needs no
        // such check.
        let is_fresh = observed.attempt >= self.deployment.attempt || is_lost;
        // The container is running, but its route's port never opened. This is a failure only if the container has not
        // crashed: after a crash, the health verification restarts and may still pass.
        if is_fresh
            && observed.state == ReplicaState::Running
            && observed.trial == Some(VerificationState::Failed)
            && observed.failures == 0
            && observed.message.is_some()
        {
            return ReplicaProgress::Failed(observed);
        }
        if matches!(observed.state, ReplicaState::Running | ReplicaState::Completed) {
            let hash = active.spec.services.get(&replica.service).map(ServiceSpec::hash);
            if !is_fresh || hash.as_ref() != Some(&replica.spec_hash) {
                return ReplicaProgress::Blocked;
            }
            let has_old_container = observed.details.contains_key(OLD_CONTAINER_DETAIL) && !is_lost;
            return if has_old_container { ReplicaProgress::InProgress } else { ReplicaProgress::Done };
        }
        if observed.code == Some(ErrorCode::DependsOnUnmet) {
            ReplicaProgress::Blocked
        } else if is_fresh && observed.has_permanent_problem() {
            ReplicaProgress::Failed(observed)
        } else {
            ReplicaProgress::InProgress
        }
    }

    /// Returns the result if replicas have failed permanently and no other replica is still in progress.
    fn replica_failure(&self, progresses: &[ReplicaProgress<'_>], active: &DeploymentRevision) -> Option<Evaluation> {
        let mut failed = Vec::new();
        for progress in progresses {
            match progress {
                ReplicaProgress::Failed(observed) if !self.is_undecided(Some(&observed.service)) => {
                    failed.push(*observed)
                }
                ReplicaProgress::Failed(_) | ReplicaProgress::InProgress => return None,
                ReplicaProgress::Done | ReplicaProgress::Blocked => {}
            }
        }
        let evaluation = Evaluation::Failed(self.replica_error(failed.first()?));
        let may_recover = |observed: &&ReplicaObserved| {
            let has_dependencies =
                active.spec.services.get(&observed.service).is_some_and(|service| !service.depends_on.is_empty());
            has_dependencies && observed.code == Some(ErrorCode::RestartExhausted) && !observed.has_ended()
        };
        let failing_since =
            failed.into_iter().filter(may_recover).filter_map(|observed| Some(observed.history.last()?.at_ms)).max();
        Some(match failing_since {
            Some(since_ms) => self.after(since_ms, DEPENDENCY_GRACE_PERIOD_MS, evaluation),
            None => evaluation,
        })
    }

    /// Returns whether a rollout is in progress and has not recorded a failure yet. An error that is reported at that
    /// point would not mention the rollback.
    fn is_undecided(&self, service: Option<&ServiceName>) -> bool {
        self.view.of_deployment::<Rollout>(&self.deployment.name).any(|rollout| {
            rollout.state == RolloutState::InProgress
                && !rollout.has_failure()
                && service.is_none_or(|service| rollout.service == *service)
        })
    }

    /// Returns notes about the obsolete containers that lost nodes cannot remove, or `None` while any other node still
    /// has one.
    fn old_containers(&self) -> Option<Vec<String>> {
        let name = &self.deployment.name;
        let is_obsolete = |observed: &&ReplicaObserved| {
            observed.deployment == *name && self.view.version::<ReplicaDesired>(observed.id.as_str()).is_none()
        };
        let note = |observed: &ReplicaObserved| {
            let node = self.view.get::<Node>(&observed.node.to_string());
            let location = node.map_or("a node that was removed from the cluster".to_owned(), |node| {
                format!("{}, which is down", node.hostname)
            });
            self.view.is_lost(observed.node).then(|| {
                format!("{} is on {location}; the node will remove the container when it is back", observed.id)
            })
        };
        self.view.list_prefix::<ReplicaObserved>(name.as_str()).filter(is_obsolete).map(note).collect()
    }

    fn error(&self, cause_text: &str) -> UserError {
        let name = &self.deployment.name;
        let revision = self.revision;
        UserError::new(
            ErrorCode::RolloutAborted,
            format!("revision {revision} of deployment {name} did not become healthy: {cause_text}"),
        )
        .with("deployment", name)
        .with("revision", revision)
    }

    fn failed_with(&self, rollout: &Rollout, consequence: &str) -> Evaluation {
        let mut error = self.error(&format!("{}. {consequence}", rollout.reason));
        error.details.extend(rollout.details.clone());
        Evaluation::Failed(error)
    }

    /// Returns the error for a deployment whose status has this reason and a message.
    fn status_error(&self, reason: ErrorCode) -> Option<UserError> {
        self.details.get("reason").filter(|given| *given == reason.as_str())?;
        Some(self.error(self.details.get("message")?).with("cause", reason))
    }

    fn replica_error(&self, observed: &ReplicaObserved) -> UserError {
        let code = observed.code.map(ErrorCode::as_str).unwrap_or_default();
        let cause = Vec::from_iter(observed.code.map(ErrorCode::as_str).into_iter().chain(observed.message.as_deref()))
            .join(": ");
        let exit = observed.details.get("exit_code").map(|code| format!(" (exit code {code})")).unwrap_or_default();
        let mut error = self.error(&format!("{} failed: {cause}{exit}", observed.id));
        error.details.extend(observed.details.clone());
        error.with("replica", &observed.id).with("cause", code)
    }
}
