//! Starts the steps of a plan, and handles their results.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jaco_types::{ErrorCode, RegistryCredential, ReplicaId, ReplicaState};

use super::{Reconciler, TaskResult};
use crate::act::{Job, Outcome, StepError};
use crate::engine::Container;
use crate::labels::replica_of;
use crate::now::Now;
use crate::plan::{ImageState, NodeRecords, Problem, Step};
use crate::progress::count;
use crate::pull::PullError;

impl Reconciler {
    pub(super) fn start_step(&mut self, job: Job, now: Now) {
        self.memory.entry(job.id.clone()).or_default().step_started(&job.step, now);
        if matches!(job.step, Step::Pull | Step::Start { .. }) {
            self.shared.runner.progress.update(&job.id, |progress| progress.last_attempt_at_ms = Some(now.wall_ms));
        }
        match &job.step {
            Step::Withdraw { .. } => return,
            Step::Pull => return self.pull(job),
            Step::Retire { container, .. } => {
                self.retiring.insert(container.clone());
            }
            Step::Create
            | Step::Rename { .. }
            | Step::Start { .. }
            | Step::Examine { .. }
            | Step::Halt { .. }
            | Step::Fence { .. } => {}
        }
        self.busy.insert(job.id.clone());
        let shared = Arc::clone(&self.shared);
        self.tasks.spawn(async move { TaskResult::Step(Box::new(shared.runner.perform(job).await)) });
    }

    /// Resets the backoff after failed pulls when registry credentials change.
    pub(super) fn watch_credentials(&mut self, view: &jaco_state::View) {
        let versions = view
            .list::<RegistryCredential>()
            .filter_map(|credential| view.version::<RegistryCredential>(&credential.registry))
            .collect();
        if std::mem::replace(&mut self.credential_versions, versions) != self.credential_versions {
            for memory in self
                .memory
                .values_mut()
                .filter(|memory| matches!(memory.image, ImageState::Failed | ImageState::Pulling))
            {
                (memory.retry_at, memory.failed_steps) = (None, 0);
            }
        }
    }

    /// Resets the backoff when an operator runs `jaco node accept-data` for this node, because the backoff grew while
    /// the replicas were waiting.
    pub(super) fn watch_data_acceptance(&mut self, view: &jaco_state::View) {
        let is_awaiting = view.awaits_data_acceptance(self.shared.node);
        if std::mem::replace(&mut self.was_awaiting_acceptance, is_awaiting) && !is_awaiting {
            for memory in self.memory.values_mut().filter(|memory| memory.failed_steps > 0) {
                (memory.retry_at, memory.failed_steps) = (None, 0);
            }
        }
    }

    /// Publishes which containers use the replicated volumes, and returns the volumes on which none may run.
    pub(super) fn follow_gates(&mut self, records: &NodeRecords<'_>) -> BTreeSet<String> {
        let gates = &self.shared.runner.files.gates;
        let is_active = |container: &&Container| {
            let is_changing = |id| self.busy.contains(&id) || records.blocked.contains(&id);
            container.is_up() || replica_of(container).is_some_and(is_changing)
        };
        gates.publish_users(|volume| {
            let volumes = BTreeSet::from([volume.to_owned()]);
            let mounting = self.containers.values().filter(|container| container.mounts_any(&volumes));
            mounting.filter(is_active).map(|container| container.id.clone()).collect()
        });
        let closed = gates.closed();
        // The agent may have killed them, which is not their failure.
        for container in self.containers.values().filter(|container| container.mounts_any(&closed)) {
            if let Some(memory) = replica_of(container).and_then(|id| self.memory.get_mut(&id)) {
                memory.expected_stops.insert(container.id.clone());
            }
        }
        closed
    }

    fn pull(&mut self, job: Job) {
        let Some(target) = job.target else { return };
        let Some(service) = target.stored_service(&self.shared.store.view()).cloned() else { return };
        let shared = Arc::clone(&self.shared);
        let id = job.id;
        let generation = target.desired.generation;
        self.tasks.spawn(async move {
            let progress = &shared.runner.progress;
            let on_progress = |pull| progress.update(&id, |entry| entry.pull = Some(pull));
            let names = (&target.desired.deployment, &target.desired.service);
            let result = shared.ensure_image(names, &service, on_progress, || count(&shared.runner.stats.pulls)).await;
            progress.update(&id, |entry| entry.pull = None);
            TaskResult::Pulled { id, generation, result }
        });
    }

    pub(super) fn step_finished(&mut self, outcome: Outcome, now: Now) {
        self.busy.remove(&outcome.id);
        if let Step::Retire { container, .. } = &outcome.step {
            self.retiring.remove(container);
        }
        for inspection in outcome.inspections {
            self.apply_inspection(inspection, now);
        }
        let Some(memory) = self.memory.get_mut(&outcome.id) else { return };
        // Ignore the result of a step for a different generation.
        if outcome.generation.is_some_and(|generation| generation != memory.generation) {
            return;
        }
        match outcome.result {
            Ok(()) => memory.step_done(&outcome.step),
            Err(StepError::EngineUnavailable(reason)) => {
                tracing::debug!(replica = %outcome.id, %reason, "Docker is unavailable; retrying the container operation");
                memory.step_postponed(now);
            }
            Err(StepError::Denied(reason)) => {
                tracing::debug!(replica = %outcome.id, %reason, "the container operation is not allowed yet; retrying");
                memory.step_postponed(now);
            }
            Err(StepError::PortClosed(port)) => memory.port_refused(&outcome.step, port, now),
            Err(StepError::ImageRemoved) => {
                memory.image = ImageState::Unknown;
                memory.step_postponed(now);
            }
            Err(StepError::Unstartable(problem)) => {
                tracing::warn!(replica = %outcome.id, message = %problem.message, "the container cannot start again");
                memory.start_is_impossible(&outcome.step, problem, now);
            }
            Err(StepError::Problem(problem)) => {
                if memory.problem.as_ref() != Some(&problem) {
                    tracing::warn!(replica = %outcome.id, code = %problem.code, message = %problem.message, "container operation failed");
                }
                memory.step_failed(problem, now);
            }
        }
    }

    pub(super) fn pull_finished(&mut self, id: &ReplicaId, generation: u64, result: Result<(), PullError>, now: Now) {
        let Some(memory) = self.memory.get_mut(id) else { return };
        if memory.generation != generation || memory.image != ImageState::Pulling {
            return;
        }
        match result {
            Ok(()) => memory.step_done(&Step::Pull),
            Err(PullError::Failed { source, .. }) if source.is_unreachable() => {
                memory.image = ImageState::Unknown;
                memory.step_postponed(now);
            }
            Err(error) => {
                let (PullError::Failed { image, .. }
                | PullError::Absent { image }
                | PullError::NotStored { image, .. }) = &error;
                let details = BTreeMap::from([("image".to_owned(), image.clone())]);
                let problem = Problem {
                    state: ReplicaState::Pending,
                    code: ErrorCode::ImagePullFailed,
                    message: error.to_string(),
                    details,
                }
                .permanent_if(error.is_permanent());
                if memory.problem.as_ref() != Some(&problem) {
                    tracing::warn!(replica = %id, %error, "image pull failed");
                }
                memory.pull_failed(problem, now);
            }
        }
    }
}
