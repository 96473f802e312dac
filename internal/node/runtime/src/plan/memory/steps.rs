//! Updates a replica's in-memory state when one of its steps starts, fails or succeeds.

use jaco_types::REPEATED_DETAIL;

use super::{ClosedPort, ContainerRun, ImageState, Problem, ReplicaMemory};
use crate::engine::Container;
use crate::now::Now;
use crate::plan::{Step, backoff};

/// The delay between connection attempts to a closed port.
const PORT_RETRY_DELAY_MS: u64 = 500;
/// The number of consecutive failed pulls, creations or starts that fails health verification or reschedules a replica.
/// A single failure may be a transient registry error.
const MAX_FAILED_STEPS: u32 = 3;

impl ReplicaMemory {
    /// Records that a step has started.
    pub fn step_started(&mut self, step: &Step, now: Now) {
        match step {
            Step::Pull => self.image = ImageState::Pulling,
            Step::Withdraw { container } => {
                self.withdrawing.insert(container.clone(), now.mono_ms);
            }
            Step::Halt { container, .. } | Step::Fence { container, .. } => {
                self.expected_stops.insert(container.clone());
            }
            Step::Start { container, .. } => {
                self.expected_stops.remove(container);
                self.retry_at = None;
            }
            Step::Create | Step::Rename { .. } | Step::Examine { .. } | Step::Retire { .. } => {}
        }
    }

    /// Records why a step failed, and applies exponential backoff.
    pub fn step_failed(&mut self, mut problem: Problem, now: Now) {
        self.failed_steps = self.failed_steps.saturating_add(1);
        if self.keeps_failing() {
            problem.details.insert(REPEATED_DETAIL.to_owned(), "true".to_owned());
        }
        self.retry_at = Some(now.mono_ms + backoff(self.failed_steps));
        self.next_attempt_ms = None;
        self.problem = Some(problem);
    }

    /// Records that a [`Step::Start`] failed in a way that only a new container can fix.
    pub fn start_is_impossible(&mut self, step: &Step, problem: Problem, now: Now) {
        if let Step::Start { container, .. } = step {
            self.unstartable.insert(container.clone());
        }
        self.step_failed(problem, now);
    }

    /// Whether several steps in a row have failed.
    pub(in crate::plan) fn keeps_failing(&self) -> bool {
        self.failed_steps >= MAX_FAILED_STEPS
    }

    /// Schedules a retry in one second for a step that failed for a reason unrelated to the replica.
    pub fn step_postponed(&mut self, now: Now) {
        self.retry_at = Some(now.mono_ms + backoff(1));
        self.next_attempt_ms = None;
    }

    /// Records that a [`Step::Examine`] found a closed port. The retry delay is short, because the old container keeps
    /// running until the check passes.
    pub fn port_refused(&mut self, step: &Step, port: u16, now: Now) {
        if let Step::Examine { run, .. } = step {
            let earlier = self.closed_port.take().filter(|closed| closed.run == *run);
            let since_ms = earlier.map_or(now.mono_ms, |closed| closed.since_ms);
            self.closed_port = Some(ClosedPort { run: run.clone(), port, since_ms });
            self.retry_at = Some(now.mono_ms + PORT_RETRY_DELAY_MS);
        }
    }

    /// Returns the route's port on which this container does not accept connections yet.
    pub(in crate::plan) fn closed_port(&self, container: &Container) -> Option<&ClosedPort> {
        self.closed_port.as_ref().filter(|closed| closed.run == ContainerRun::of(container))
    }

    /// Records a failed pull.
    pub fn pull_failed(&mut self, problem: Problem, now: Now) {
        self.image = ImageState::Failed;
        self.failed_pulls = self.failed_pulls.saturating_add(1);
        self.step_failed(problem, now);
    }

    /// Records that a step succeeded.
    pub fn step_done(&mut self, step: &Step) {
        self.problem = None;
        // A container may exit before its start call returns. Keep the backoff for that exit.
        if !matches!(step, Step::Start { .. }) || self.retry_at.is_none() {
            self.clear_backoff();
        }
        match step {
            Step::Pull => {
                self.image = ImageState::Ready;
                self.failed_steps = 0;
            }
            Step::Start { container, has_run_before: again } => {
                self.withdrawing.remove(container);
                // Users read restarts as a sign of trouble, so a volume backup, restore or move does not count.
                let is_restart = *again && !self.is_stopped_for_lock;
                self.is_stopped_for_lock = false;
                self.restart_count = self.restart_count.saturating_add(u32::from(is_restart));
            }
            Step::Examine { run, .. } => {
                self.verified_run = Some(run.clone());
                self.closed_port = None;
            }
            Step::Create
            | Step::Rename { .. }
            | Step::Withdraw { .. }
            | Step::Halt { .. }
            | Step::Fence { .. }
            | Step::Retire { .. } => {}
        }
    }
}
