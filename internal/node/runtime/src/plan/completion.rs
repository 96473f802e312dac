//! Decides from a service's restart policy when a replica has finished permanently. Does no I/O.

use std::time::Duration;

use jaco_types::{ReplicaObserved, ReplicaState, RestartLimits, RestartMode};

use super::{Facts, STABLE_UPTIME_MS, WantedReplica, restart_delay};
use crate::engine::Container;

/// Exit codes from this value up mean a signal, or that Docker lost track of the process.
const MIN_SIGNAL_EXIT_CODE: i64 = 128;
/// Prevents a `delay` of 0 from causing a busy restart loop.
const MIN_DELAY_MS: u64 = 100;

/// Why a replica is not restarted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FinalState {
    /// It succeeded. Only a new spec runs it again.
    Completed,
    /// It has no attempts left until the next apply.
    Failed,
}

impl FinalState {
    pub(super) fn of(observed: &ReplicaObserved) -> Option<Self> {
        let state = if observed.state == ReplicaState::Completed { FinalState::Completed } else { FinalState::Failed };
        observed.has_ended().then_some(state)
    }
}

/// Why a container's process exited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExitCause {
    /// The process exited on its own, so its exit code counts.
    Process,
    /// A shutdown, a power failure or `docker stop` may have stopped it, so the exit code is meaningless.
    Shutdown,
    /// A signal from Docker stopped a task (a job run, or a replica whose completion another service awaits). Either a
    /// user requested that, or Docker is about to shut down.
    Signal,
}

impl ExitCause {
    /// Returns the cause, assuming that the container has exited.
    pub(super) fn of(wanted: &WantedReplica<'_>, container: &Container, facts: &Facts<'_>) -> Self {
        let has_custom_stop_signal = wanted.service.container.stop_signal.is_some();
        let was_signaled = facts.signals.was_signaled_to_stop(container, has_custom_stop_signal);
        if was_signaled && wanted.is_task() {
            return if facts.was_watched { ExitCause::Signal } else { ExitCause::Shutdown };
        }
        // The image may have its own stop signal, so every signal counts.
        let would_complete = wanted.service.restart == RestartMode::UnlessCompleted && container.exit_code == 0;
        if would_complete && !wanted.is_task() && facts.signals.was_signaled_to_stop(container, true) {
            return ExitCause::Shutdown;
        }
        let exited_while_unwatched = wanted.service.restart != RestartMode::Always
            && container.exit_code < MIN_SIGNAL_EXIT_CODE
            && container.finished_at_ms >= Some(facts.engine_since_ms);
        if facts.was_watched || exited_while_unwatched { ExitCause::Process } else { ExitCause::Shutdown }
    }
}

/// The restart settings of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RestartPolicy {
    mode: RestartMode,
    limits: RestartLimits,
    /// Whether a run that has never been healthy keeps running when its health check fails.
    pub(super) allows_slow_start: bool,
}

pub(super) fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl RestartPolicy {
    pub(super) fn of(wanted: &WantedReplica<'_>) -> Self {
        let service = wanted.service;
        // An `alive` probe asks for restarts, and has its own start period.
        let has_alive_probe = service.container.probe.as_ref().is_some_and(|probe| probe.alive.is_some());
        let allows_slow_start = wanted.deployment.is_compose_up && !has_alive_probe;
        RestartPolicy { mode: service.restart, limits: service.restart_limits, allows_slow_start }
    }

    pub(super) fn is_success(self, exit_code: i64) -> bool {
        self.mode != RestartMode::Always && exit_code == 0
    }

    /// Whether restarts stop after this many consecutive failures.
    pub(super) fn is_exhausted_after(self, failures: u32) -> bool {
        self.mode == RestartMode::No || self.limits.max_attempts.is_some_and(|restarts| failures > restarts)
    }

    pub(super) fn delay_ms(self, failures: u32) -> u64 {
        self.limits.delay.map_or(restart_delay(failures), |delay| milliseconds(delay).max(MIN_DELAY_MS))
    }

    /// Returns the run length that resets the failure count. With `max_attempts` and no `window`, the count is never
    /// reset, or a job that fails slowly would restart forever.
    pub(super) fn window_ms(self) -> u64 {
        self.limits
            .window
            .map_or(if self.limits.max_attempts.is_some() { u64::MAX } else { STABLE_UPTIME_MS }, milliseconds)
    }
}
