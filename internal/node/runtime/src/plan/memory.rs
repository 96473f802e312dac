//! Keeps each replica's failures, backoff and pending changes in memory between plans.
//!
//! After a daemon restart, this state is initialized from the committed observation (the replica's last status report
//! in the cluster state), so that no failure is lost or counted twice.

mod failed_run;
mod steps;

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::{
    ErrorCode, FailureHistory, LastEnding, PERMANENT_DETAIL, ReplicaDesired, ReplicaObserved, ReplicaState,
    ServiceName, StateChange,
};

use super::interruption::Interruption;
use super::{ExitCause, FinalState, MAX_FAILURES, RestartPolicy, STABLE_UPTIME_MS, is_serving};
use crate::engine::{Container, Health, ProcessState};
use crate::now::{Now, Stopwatch};
pub use failed_run::FailedRun;

/// The window in which restarts count toward flapping, in milliseconds.
const FLAP_WINDOW_MS: u64 = 60_000;
/// The number of failures within the window at which a replica is flapping.
const FLAP_THRESHOLD: usize = 3;
/// A failure within this time before Docker became unavailable does not count. When Docker shuts down, it first stops
/// its containers and allows each up to 15 s.
const ENGINE_SHUTDOWN_WINDOW_MS: u64 = 20_000;
/// One run of one container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerRun {
    /// The container ID.
    pub container: String,
    /// The start time, by Docker's clock.
    pub started_at_ms: Option<u64>,
}

impl ContainerRun {
    /// Returns the latest run of a container.
    pub fn of(container: &Container) -> Self {
        ContainerRun { container: container.id.clone(), started_at_ms: container.started_at_ms }
    }
}

/// A route's port on which a run under health verification does not accept connections.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ClosedPort {
    run: ContainerRun,
    pub(super) port: u16,
    /// The monotonic time of the run's first refused connection. A wall clock change must not fail the verification.
    pub(super) since_ms: u64,
}

/// A counted failure, with the data needed to undo it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CountedFailure {
    /// Monotonic time.
    at_ms: u64,
    failures_before: u32,
}

/// Whether the image of the desired generation is on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ImageState {
    /// Not checked yet.
    #[default]
    Unknown,
    /// Being pulled.
    Pulling,
    /// On this node.
    Ready,
    /// The last attempt failed.
    Failed,
}

/// Why the last step failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The replica state that results from the failure.
    pub state: ReplicaState,
    /// Error code that users see.
    pub code: ErrorCode,
    /// What happened, in one line.
    pub message: String,
    /// Additional details, by name.
    pub details: BTreeMap<String, String>,
}

impl Problem {
    /// Marks the problem as permanent if `is_permanent` is set, so that clients need not wait for the replica.
    #[must_use]
    pub fn permanent_if(mut self, is_permanent: bool) -> Self {
        if is_permanent {
            self.details.insert(PERMANENT_DETAIL.to_owned(), "true".to_owned());
        }
        self
    }
}

/// The in-memory state of one replica, kept between plans.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReplicaMemory {
    /// The replica generation that this state belongs to. It increases whenever the replica needs a new container.
    pub generation: u64,
    /// The deployment attempt that this state belongs to. Each apply and rollback starts a new attempt.
    pub attempt: u64,
    /// The service's restart settings.
    pub policy: RestartPolicy,
    /// Set if the replica will not be restarted.
    pub final_state: Option<FinalState>,
    /// The number of consecutive failures.
    pub failures: u32,
    /// The number of restarts in this generation, excluding starts after a volume lock, which stops the container for a
    /// volume backup, restore or move.
    pub restart_count: u32,
    /// Whether a volume lock is the only reason that the container was stopped.
    pub(super) is_stopped_for_lock: bool,
    /// The last run whose exit or failed health check was counted, so that each counts only once.
    pub counted_run: Option<ContainerRun>,
    /// How the last failed run ended.
    pub failed_run: Option<FailedRun>,
    /// The recent exit and OOM kills that are reported to users.
    pub failure_history: FailureHistory,
    /// The earliest monotonic time of the next attempt.
    pub retry_at: Option<u64>,
    /// `retry_at` on the wall clock. Set only after a container failure, not after a failed step.
    pub next_attempt_ms: Option<u64>,
    /// Dependencies that had no running replica at the last plan. Recorded only while the container is failing.
    pub missing_dependencies: BTreeSet<ServiceName>,
    /// Whether the replica's image is on this node.
    pub image: ImageState,
    /// The number of failed pulls in this generation and attempt.
    pub failed_pulls: u32,
    /// Why the last step failed.
    pub problem: Option<Problem>,
    /// The number of consecutive failed steps.
    pub failed_steps: u32,
    /// The IDs of the containers that Docker can never start again.
    pub(super) unstartable: BTreeSet<String>,
    /// The serving run, and the wall clock time at which it began serving.
    pub running_since: Option<(ContainerRun, u64)>,
    /// The last run that was seen serving.
    pub(super) served_run: Option<ContainerRun>,
    /// How long that run has been serving, for health verification.
    pub(super) serving_time: Stopwatch,
    /// The last run that was seen running and its uptime, for health verification.
    pub(super) uptime: Option<(ContainerRun, Stopwatch)>,
    /// The run that passed the final check of health verification.
    pub verified_run: Option<ContainerRun>,
    /// The closed port that the last check of the routes' ports found, if any.
    pub(super) closed_port: Option<ClosedPort>,
    /// Containers that were removed from routing before their stop, with the monotonic time of the removal.
    pub withdrawing: BTreeMap<String, u64>,
    /// Containers that the reconciler or the guard (the watchdog for exclusive containers) is stopping. Their next exit
    /// is not a failure.
    pub expected_stops: BTreeSet<String>,
    /// Monotonic times of recent failures.
    pub recent_failures: Vec<u64>,
    /// Set after a reboot or a Docker restart, until the container is running again.
    pub(super) interruption: Option<Interruption>,
    /// The monotonic time at which a signal stopped a task, such as a job run. Its result is deferred until it is clear
    /// whether Docker is shutting down.
    pub(super) signaled_at: Option<u64>,
    /// The last ten states.
    pub history: Vec<StateChange>,
    /// The last failure, which is undone if a Docker shutdown turns out to have caused it.
    pub(super) last_failure: Option<CountedFailure>,
}

/// Returns the wall clock time at which a container's last run ended, or the current time if it is still running.
fn end_ms(container: &Container, now: Now) -> u64 {
    if container.is_up() { now.wall_ms } else { container.finished_at_ms.unwrap_or(now.wall_ms) }
}

impl ReplicaMemory {
    /// Restores the state from the committed observation after a daemon restart.
    pub fn from_observed(observed: &ReplicaObserved) -> Self {
        let run = observed
            .container_id
            .clone()
            .map(|container| ContainerRun { container, started_at_ms: observed.started_at_ms });
        let failed = observed.failures > 0 || observed.code.is_some();
        let is_running = observed.state == ReplicaState::Running;
        ReplicaMemory {
            generation: observed.generation,
            attempt: observed.attempt,
            failures: observed.failures,
            restart_count: observed.restart_count,
            served_run: run.clone().filter(|_| is_running),
            verified_run: if is_running && observed.trial.is_none() { run.clone() } else { None },
            counted_run: if failed && !is_running { run } else { None },
            failed_run: failed.then(|| FailedRun::read(&observed.details)),
            history: observed.history.clone(),
            failure_history: observed.mishaps.clone(),
            final_state: FinalState::of(observed),
            ..ReplicaMemory::default()
        }
    }

    /// Resets failures and backoff when the desired generation or attempt has changed.
    pub fn sync_generation(&mut self, desired: &ReplicaDesired) {
        if (self.generation, self.attempt) == (desired.generation, desired.attempt) {
            return;
        }
        let defaults = ReplicaMemory::default();
        let stays_completed = self.generation == desired.generation && self.policy.is_success(0);
        self.final_state.take_if(|state| *state == FinalState::Failed || !stays_completed);
        if self.generation != desired.generation {
            self.restart_count = 0;
            self.failure_history.last_ending = None;
            self.verified_run = None;
            self.closed_port = None;
            self.image = ImageState::Unknown;
        } else if self.image == ImageState::Failed {
            self.image = ImageState::Unknown;
        }
        self.generation = desired.generation;
        self.attempt = desired.attempt;
        self.failures = defaults.failures;
        self.failed_run = None;
        self.clear_backoff();
        self.problem = None;
        self.failed_steps = 0;
        self.failed_pulls = 0;
        self.recent_failures.clear();
        self.last_failure = None;
    }

    /// Updates the state from the replica's container. A container that a shutdown stopped is restarted without
    /// counting as a failure.
    pub fn update(&mut self, container: &Container, now: Now, cause: ExitCause) {
        let signaled_at = self.signaled_at.take();
        self.record_missed_oom_kill(container, now);
        if self.final_state.is_some() {
            return;
        }
        let run = ContainerRun::of(container);
        if container.is_up() && self.uptime.as_ref().is_none_or(|(known_run, _)| *known_run != run) {
            self.uptime = container.started_at_ms.map(|started_ms| (run.clone(), Stopwatch::since(started_ms, now)));
        }
        if is_serving(container, now) {
            self.record_serving(container, run, now);
            return;
        }
        let unhealthy = self.has_turned_unhealthy(container);
        let has_exited = container.state == ProcessState::Exited && container.started_at_ms.is_some();
        if !(unhealthy || has_exited) || self.counted_run.as_ref() == Some(&run) {
            return;
        }
        // Wait before reporting a result, because it cannot be undone once the leader has acted on it.
        let shutdown_deadline = signaled_at.unwrap_or(now.mono_ms) + ENGINE_SHUTDOWN_WINDOW_MS;
        if has_exited
            && cause == ExitCause::Signal
            && !self.expected_stops.contains(&container.id)
            && now.mono_ms < shutdown_deadline
        {
            self.signaled_at = signaled_at.or(Some(now.mono_ms));
            self.retry_at = Some(shutdown_deadline);
            return;
        }
        let served_ms = self.served_ms(container, &run, now);
        self.counted_run = Some(run);
        self.running_since = None;
        self.verified_run = None;
        if has_exited && self.expected_stops.remove(&container.id) {
            return;
        }
        if has_exited && cause == ExitCause::Shutdown {
            self.clear_backoff();
            return;
        }
        if served_ms >= self.policy.window_ms() {
            self.failures = 0;
        }
        self.last_failure = Some(CountedFailure { at_ms: now.mono_ms, failures_before: self.failures });
        if has_exited && cause == ExitCause::Process && self.policy.is_success(container.exit_code) {
            self.final_state = Some(FinalState::Completed);
            self.failures = 0;
            // An earlier failure is no longer the most recent exit.
            self.failure_history.last_ending = None;
            return;
        }
        self.failures += 1;
        self.final_state = (has_exited && self.policy.is_exhausted_after(self.failures)).then_some(FinalState::Failed);
        self.recent_failures.retain(|at| at + FLAP_WINDOW_MS > now.mono_ms);
        self.recent_failures.push(now.mono_ms);
        let failed_run = FailedRun::of(container, cause);
        let at_ms = end_ms(container, now);
        self.failure_history.last_ending =
            Some(LastEnding { at_ms, exit_code: failed_run.exit_code, out_of_memory: failed_run.oom_killed });
        self.failed_run = Some(failed_run);
        let delay = self.policy.delay_ms(self.failures);
        self.retry_at = Some(now.mono_ms + delay);
        self.next_attempt_ms = Some(now.wall_ms + delay);
    }

    /// Whether the container's health check has failed in a way that calls for a restart. A run that has never been healthy
    /// may be busy with an installation or a migration, which a restart would interrupt again and again.
    pub(super) fn has_turned_unhealthy(&self, container: &Container) -> bool {
        let is_starting = self.policy.allows_slow_start && self.served_run != Some(ContainerRun::of(container));
        container.state == ProcessState::Running && container.health == Some(Health::Unhealthy) && !is_starting
    }

    /// Records that the container is on a locked volume. Must be called before [`ReplicaMemory::update`], which clears the
    /// container's entry in `expected_stops`.
    pub(super) fn record_volume_lock(&mut self, container: &Container) {
        let has_failed = self.counted_run == Some(ContainerRun::of(container));
        if self.expected_stops.contains(&container.id) && !has_failed {
            self.is_stopped_for_lock = true;
        }
    }

    /// Records an OOM kill whose event was lost while the daemon was down. Docker still reports that the run had one.
    fn record_missed_oom_kill(&mut self, container: &Container, now: Now) {
        let is_known = self.failure_history.memory_kills_ms.last().copied() >= container.started_at_ms;
        if container.oom_killed && !is_known {
            let at_ms = end_ms(container, now);
            self.failure_history.record_oom_kill(at_ms.max(container.started_at_ms.unwrap_or(0)));
        }
    }

    /// Whether the replica has failed often enough in a row to be reported. Restarts continue.
    pub fn is_exhausted(&self) -> bool {
        self.failures >= MAX_FAILURES
    }

    /// Records the dependencies that have no running replica. When one of them starts, a failed container is restarted
    /// immediately.
    pub fn record_dependencies(&mut self, missing: BTreeSet<ServiceName>) {
        let dependency_started = self.missing_dependencies.iter().any(|service| !missing.contains(service));
        self.missing_dependencies = missing;
        if dependency_started && self.failures > 0 && self.problem.is_none() {
            self.clear_backoff();
        }
    }

    fn clear_backoff(&mut self) {
        self.retry_at = None;
        self.next_attempt_ms = None;
    }

    fn record_serving(&mut self, container: &Container, run: ContainerRun, now: Now) {
        // The container is healthy again. If its health check fails again in this run, or the run ends, that counts as
        // a new failure.
        if self.counted_run.as_ref() == Some(&run) {
            self.counted_run = None;
        }
        let since = match (&self.running_since, container.health) {
            (Some((known_run, since)), _) if *known_run == run => *since,
            (_, None) => container.started_at_ms.unwrap_or(now.wall_ms),
            (_, Some(_)) => now.wall_ms,
        };
        if self.running_since.as_ref().is_none_or(|(known_run, _)| *known_run != run) {
            self.serving_time = Stopwatch::since(since, now);
        }
        self.served_run = Some(run.clone());
        self.running_since = Some((run, since));
        if now.wall_ms.saturating_sub(since) >= self.policy.window_ms() {
            self.failures = 0;
        }
        if now.wall_ms.saturating_sub(since) >= STABLE_UPTIME_MS {
            self.recent_failures.clear();
            self.failed_steps = 0;
        }
    }

    /// Returns how long the failed run had been serving, in milliseconds.
    fn served_ms(&self, container: &Container, run: &ContainerRun, now: Now) -> u64 {
        let end = end_ms(container, now);
        match &self.running_since {
            Some((known_run, since)) if known_run == run => end.saturating_sub(*since),
            _ if container.health.is_none() => end.saturating_sub(container.started_at_ms.unwrap_or(end)),
            _ => 0,
        }
    }

    /// Handles Docker becoming unavailable: undoes a failure that was counted just before, because Docker's shutdown
    /// caused it.
    pub fn engine_lost(&mut self, now: Now) {
        if let Some(counted) = self.last_failure.take()
            && counted.at_ms + ENGINE_SHUTDOWN_WINDOW_MS > now.mono_ms
        {
            self.failures = counted.failures_before;
            self.final_state = None;
            self.clear_backoff();
            self.recent_failures.pop();
        }
    }

    /// Whether the replica fails so often that a short run should not change its state to running.
    pub fn is_flapping(&self, now: Now) -> bool {
        self.recent_failures.iter().filter(|&&at| at + FLAP_WINDOW_MS > now.mono_ms).count() >= FLAP_THRESHOLD
    }
}
