//! Records the state, failures and lag of each task.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use tokio::task::AbortHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::failure_log::FailureLog;
use crate::wake::Wake;

/// What a task is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskState {
    /// A control loop that is waiting for a wake-up or its tick.
    Idle,
    /// The task body is running.
    Running,
    /// The task failed and is waiting to retry.
    Backoff,
    /// The task has exited.
    Stopped,
}

impl TaskState {
    /// Returns the state name used in output.
    pub fn as_str(self) -> &'static str {
        match self {
            TaskState::Idle => "idle",
            TaskState::Running => "running",
            TaskState::Backoff => "backoff",
            TaskState::Stopped => "stopped",
        }
    }
}

/// One line of `jaco node status`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskStatus {
    /// The name that the task was spawned with.
    pub name: String,
    /// What the task is doing.
    pub state: TaskState,
    /// The number of failures since the last success, including panics.
    pub consecutive_errors: u32,
    /// The number of failures since the task was spawned.
    pub errors_total: u64,
    /// The last failure's message. A success does not clear it.
    pub last_error: Option<String>,
    /// The number of runs started since the task was spawned.
    pub runs: u64,
    /// The time since the last run started, or `None` before the first run.
    pub since_last_run: Option<Duration>,
    /// How long the oldest pending wake-up has waited or, if there is none, how long the last handled one waited.
    pub lag: Duration,
}

/// Signals that a service is still making progress. A service with an internal loop calls [`TaskHeartbeat::beat`] in each
/// iteration. After its first heartbeat, the service counts as stalled if the heartbeats stop.
#[derive(Debug, Clone, Default)]
pub struct TaskHeartbeat(Arc<Mutex<Option<Instant>>>);

impl TaskHeartbeat {
    /// Reports that the service is making progress.
    pub fn beat(&self) {
        self.set(Some(Instant::now()));
    }

    fn set(&self, last: Option<Instant>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = last;
    }

    fn last(&self) -> Option<Instant> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The state that a task shares with its supervisor.
#[derive(Debug)]
pub(crate) struct TaskRecord {
    pub(crate) name: String,
    pub(crate) shutdown: CancellationToken,
    /// Canceled when the task has exited, for any reason.
    pub(crate) ended: CancellationToken,
    abort: OnceLock<AbortHandle>,
    wake: Option<Wake>,
    pub(crate) heartbeat: TaskHeartbeat,
    progress: Mutex<Progress>,
}

#[derive(Debug)]
struct Progress {
    state: TaskState,
    consecutive_errors: u32,
    errors_total: u64,
    last_error: Option<String>,
    runs: u64,
    last_run: Option<Instant>,
    last_lag: Duration,
    log: FailureLog,
}

impl TaskRecord {
    pub(crate) fn new(name: String, shutdown: CancellationToken, wake: Option<Wake>) -> Self {
        let progress = Progress {
            state: TaskState::Idle,
            consecutive_errors: 0,
            errors_total: 0,
            last_error: None,
            runs: 0,
            last_run: None,
            last_lag: Duration::ZERO,
            log: FailureLog::default(),
        };
        let ended = CancellationToken::new();
        let abort = OnceLock::new();
        TaskRecord {
            name,
            shutdown,
            ended,
            abort,
            wake,
            heartbeat: TaskHeartbeat::default(),
            progress: Mutex::new(progress),
        }
    }

    pub(crate) fn set_abort(&self, handle: AbortHandle) {
        // Set once, right after the spawn.
        let _ = self.abort.set(handle);
    }

    pub(crate) fn abort(&self) {
        if let Some(handle) = self.abort.get() {
            handle.abort();
        }
    }

    fn with<R>(&self, change: impl FnOnce(&mut Progress) -> R) -> R {
        change(&mut self.progress.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn set_state(&self, state: TaskState) {
        self.with(|progress| progress.state = state);
    }

    pub(crate) fn begin_run(&self) {
        let now = Instant::now();
        let woken_at = self.wake.as_ref().and_then(Wake::take_pending);
        self.heartbeat.set(None);
        self.with(|progress| {
            progress.state = TaskState::Running;
            progress.runs += 1;
            progress.last_run = Some(now);
            progress.last_lag = woken_at.map_or(Duration::ZERO, |at| now.duration_since(at));
        });
    }

    pub(crate) fn succeeded(&self) {
        let ended = self.with(|progress| {
            progress.state = TaskState::Idle;
            progress.consecutive_errors = 0;
            progress.log.recovered(Instant::now())
        });
        if let Some(report) = ended {
            tracing::info!(task = %self.name, failures = report.count, lasting = ?report.duration, "task recovered");
        }
    }

    /// Counts and logs a failure. Returns the number of consecutive failures.
    pub(crate) fn failed(&self, message: &str) -> u32 {
        let (failures, report) = self.with(|progress| {
            progress.consecutive_errors = progress.consecutive_errors.saturating_add(1);
            progress.errors_total += 1;
            let report = progress.log.failed(message, Instant::now());
            progress.last_error = Some(message.to_owned());
            (progress.consecutive_errors, report)
        });
        if let Some(report) = report {
            tracing::warn!(task = %self.name, error = message, times = report.count, lasting = ?report.duration, "task failed");
        }
        failures
    }

    /// Resets the consecutive failure count of a service that has since run for long enough.
    pub(crate) fn reset_failures(&self) {
        self.with(|progress| progress.consecutive_errors = 0);
    }

    /// Returns whether the task hangs: a control loop has been in the same pass, or a service has sent no heartbeat,
    /// for longer than `limit`.
    pub(crate) fn is_stalled(&self, limit: Duration) -> bool {
        let (state, last_run) = self.with(|progress| (progress.state, progress.last_run));
        let is_loop = self.wake.is_some();
        let since = if is_loop { last_run } else { self.heartbeat.last() };
        state == TaskState::Running && since.is_some_and(|since| since.elapsed() > limit)
    }

    pub(crate) fn status(&self) -> TaskStatus {
        let now = Instant::now();
        let pending_for = self.wake.as_ref().and_then(Wake::pending_since).map(|at| now.duration_since(at));
        self.with(|progress| TaskStatus {
            name: self.name.clone(),
            state: progress.state,
            consecutive_errors: progress.consecutive_errors,
            errors_total: progress.errors_total,
            last_error: progress.last_error.clone(),
            runs: progress.runs,
            since_last_run: progress.last_run.map(|at| now.duration_since(at)),
            lag: pending_for.unwrap_or(progress.last_lag),
        })
    }
}

/// Marks a task as exited when dropped, which also covers aborted tasks.
pub(crate) struct ExitGuard(pub(crate) std::sync::Arc<TaskRecord>);

impl Drop for ExitGuard {
    fn drop(&mut self) {
        self.0.set_state(TaskState::Stopped);
        self.0.ended.cancel();
    }
}
