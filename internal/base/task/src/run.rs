//! Runs control loops and services, and restarts them after failures.

use std::any::Any;
use std::fmt::Display;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::backoff::{Backoff, Jitter};
use crate::status::{TaskHeartbeat, TaskRecord, TaskState};
use crate::wake::Wake;

/// The name and timing of a control loop.
#[derive(Debug, Clone)]
pub struct LoopSpec {
    /// The name shown in the status and in logs.
    pub name: String,
    /// The periodic tick: the maximum time between the end of one run and the next, unless [`LoopBody::period`]
    /// overrides it.
    pub period: Duration,
    /// The loop runs once no further wake-up has arrived for this long. With zero, it runs immediately.
    pub debounce: Duration,
    /// The maximum time by which further wake-ups may delay a run.
    pub max_wait: Duration,
    /// The retry delays after failures.
    pub backoff: Backoff,
}

impl LoopSpec {
    /// Creates a spec with this tick period, a 20 ms debounce, a 200 ms maximum wait, and the default backoff.
    pub fn new(name: impl Into<String>, period: Duration) -> Self {
        LoopSpec {
            name: name.into(),
            period,
            debounce: Duration::from_millis(20),
            max_wait: Duration::from_millis(200),
            backoff: Backoff::default(),
        }
    }

    /// Sets the debounce and the maximum wait.
    #[must_use]
    pub fn debounce(mut self, debounce: Duration, max_wait: Duration) -> Self {
        self.debounce = debounce;
        self.max_wait = max_wait;
        self
    }

    /// Sets the backoff.
    #[must_use]
    pub fn backoff(mut self, backoff: Backoff) -> Self {
        self.backoff = backoff;
        self
    }
}

/// What happens when a service exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnExit {
    /// The node cannot continue without the service: [`crate::Supervisor::fatal`] completes.
    StopNode,
    /// The service is restarted after a delay. If it ran for longer than the maximum backoff delay, its failure count
    /// is reset.
    Restart(Backoff),
}

/// The context that the supervisor passes to a control loop body or a service.
#[derive(Debug, Clone)]
pub struct TaskContext {
    /// The task name.
    pub name: Arc<str>,
    /// Canceled when the task must stop. The task then finishes or abandons its current work, and returns.
    pub shutdown: CancellationToken,
    /// Signals that a service is still making progress. Control loops do not need a heartbeat, because each completed
    /// pass shows progress.
    pub heartbeat: TaskHeartbeat,
    next_run: Arc<Mutex<Option<Instant>>>,
}

impl TaskContext {
    /// Creates a context without a supervisor, for code that runs a single pass itself.
    pub fn standalone(name: &str) -> Self {
        let shutdown = CancellationToken::new();
        let heartbeat = TaskHeartbeat::default();
        TaskContext { name: name.into(), shutdown, heartbeat, next_run: Arc::default() }
    }

    fn new(record: &TaskRecord) -> Self {
        TaskContext {
            name: record.name.as_str().into(),
            shutdown: record.shutdown.clone(),
            heartbeat: record.heartbeat.clone(),
            next_run: Arc::default(),
        }
    }

    /// Schedules another pass of this control loop at `at`, unless the loop is woken earlier. The request applies to
    /// the current pass only. If a pass calls this twice, the earlier time wins.
    pub fn run_again_at(&self, at: Instant) {
        let mut next = self.next_run.lock().unwrap_or_else(PoisonError::into_inner);
        *next = Some(next.map_or(at, |earlier| earlier.min(at)));
    }

    fn take_next_run(&self) -> Option<Instant> {
        self.next_run.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// The code that a control loop runs: a closure that takes a [`TaskContext`], or a stateful struct that implements this
/// trait.
pub trait LoopBody: Send + 'static {
    /// Why a pass failed.
    type Error: Display + Send;

    /// Returns a tick period that overrides the one in the [`LoopSpec`] until the next pass. Called after each
    /// successful pass.
    fn period(&self) -> Option<Duration> {
        None
    }

    /// Runs one full, idempotent pass.
    ///
    /// It must return soon after `context.shutdown` is canceled. Otherwise it is dropped mid-pass when its share of the
    /// shutdown timeout expires.
    fn run(&mut self, context: &TaskContext) -> impl Future<Output = Result<(), Self::Error>> + Send;
}

impl<F, R, E> LoopBody for F
where
    F: FnMut(TaskContext) -> R + Send + 'static,
    R: Future<Output = Result<(), E>> + Send,
    E: Display + Send,
{
    type Error = E;

    fn run(&mut self, context: &TaskContext) -> impl Future<Output = Result<(), E>> + Send {
        self(context.clone())
    }
}

/// One run of a control loop body or of a service, with its error as a string.
type RunFuture<'a> = BoxFuture<'a, Result<(), String>>;

/// [`LoopBody`] as a trait object, so that the surrounding code is compiled once for all control loops.
pub(crate) trait DynLoopBody: Send {
    fn period(&self) -> Option<Duration>;
    fn run<'a>(&'a mut self, context: &'a TaskContext) -> RunFuture<'a>;
}

impl<B: LoopBody> DynLoopBody for B {
    fn period(&self) -> Option<Duration> {
        LoopBody::period(self)
    }

    fn run<'a>(&'a mut self, context: &'a TaskContext) -> RunFuture<'a> {
        Box::pin(async { LoopBody::run(self, context).await.map_err(|error| error.to_string()) })
    }
}

/// Starts one run of a service.
pub(crate) type StartService = dyn FnMut(TaskContext) -> RunFuture<'static> + Send;

/// Starts the future that wakes a control loop.
pub(crate) type StartWaker = dyn FnMut(Wake) -> BoxFuture<'static, ()> + Send;

/// The shared time grid to which the ticks of all control loops are aligned. Wake-ups dominate an idle process's CPU
/// usage, and aligned ticks share one wake-up.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TickGrid {
    pub(crate) first: Instant,
}

impl TickGrid {
    const INTERVAL: Duration = Duration::from_millis(500);

    /// Returns the last grid point within `delay` from now. A delay shorter than the grid interval is not aligned.
    fn last_within(self, delay: Duration) -> Instant {
        let latest = Instant::now() + delay;
        if delay < Self::INTERVAL {
            return latest;
        }
        let past_tick = latest.saturating_duration_since(self.first).as_nanos() % Self::INTERVAL.as_nanos();
        latest - Duration::from_nanos(past_tick.try_into().unwrap_or(0))
    }
}

pub(crate) async fn run_loop(
    spec: LoopSpec,
    wake: Wake,
    mut body: Box<dyn DynLoopBody>,
    record: Arc<TaskRecord>,
    jitter: Jitter,
    tick_grid: TickGrid,
) {
    let shutdown = record.shutdown.clone();
    let context = TaskContext::new(&record);
    while !shutdown.is_cancelled() {
        record.begin_run();
        let outcome = catch_failure(body.run(&context)).await;
        let next_run = context.take_next_run();
        let wait = match outcome {
            Ok(()) => {
                record.succeeded();
                let tick = tick_grid.last_within(body.period().unwrap_or(spec.period));
                tokio::select! {
                    biased;
                    () = shutdown.cancelled() => return,
                    () = wake.notified() => wait_for_debounce(&spec, &wake, &shutdown).await,
                    () = tokio::time::sleep_until(next_run.map_or(tick, |at| at.min(tick))) => {}
                }
                continue;
            }
            Err(message) if shutdown.is_cancelled() => {
                tracing::debug!(task = %spec.name, error = %message, "last pass failed during shutdown");
                return;
            }
            Err(message) => spec.backoff.delay(record.failed(&message), jitter()),
        };
        record.set_state(TaskState::Backoff);
        // Wake-ups do not shorten the retry delay. Otherwise a failing loop that is woken often would spin.
        let _ = tokio::time::timeout(wait, shutdown.cancelled()).await;
    }
}

/// Runs the future that wakes a control loop. The future is restarted after a panic, and until then the loop relies on
/// its periodic tick.
pub(crate) async fn run_waker(mut start: Box<StartWaker>, wake: Wake, record: Arc<TaskRecord>) {
    loop {
        let outcome = catch_failure(async {
            start(wake.clone()).await;
            Ok(())
        });
        let Err(message) = outcome.await else { return std::future::pending().await };
        tracing::error!(task = %record.name, error = %message, "task's change watcher failed; restarting it");
        tokio::time::sleep(Backoff::default().initial).await;
    }
}

/// Waits until no wake-up has arrived for the debounce time, but no longer than `max_wait` after the oldest pending
/// one.
async fn wait_for_debounce(spec: &LoopSpec, wake: &Wake, shutdown: &CancellationToken) {
    let latest = wake.pending_since().unwrap_or_else(Instant::now) + spec.max_wait;
    loop {
        let quiet_at = (Instant::now() + spec.debounce).min(latest);
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            () = tokio::time::sleep_until(quiet_at) => return,
            () = wake.notified() => {}
        }
    }
}

pub(crate) async fn run_service(
    on_exit: OnExit,
    mut start: Box<StartService>,
    record: Arc<TaskRecord>,
    jitter: Jitter,
    fatal: impl Fn(String) + Send,
) {
    let shutdown = record.shutdown.clone();
    let context = TaskContext::new(&record);
    while !shutdown.is_cancelled() {
        record.begin_run();
        let started = Instant::now();
        let outcome = catch_failure(async { start(context.clone()).await }).await;
        if shutdown.is_cancelled() {
            if let Err(message) = outcome {
                tracing::debug!(task = %record.name, error = %message, "task failed during shutdown");
            }
            return;
        }
        let message = outcome.err().unwrap_or_else(|| "exited unexpectedly".to_owned());
        match on_exit {
            OnExit::StopNode => {
                record.failed(&message);
                fatal(message);
                return;
            }
            OnExit::Restart(backoff) => {
                if started.elapsed() > backoff.max {
                    record.reset_failures();
                }
                let wait = backoff.delay(record.failed(&message), jitter());
                record.set_state(TaskState::Backoff);
                let _ = tokio::time::timeout(wait, shutdown.cancelled()).await;
            }
        }
    }
}

/// Runs a future to completion, and returns an error or a panic as a string.
async fn catch_failure(future: impl Future<Output = Result<(), String>>) -> Result<(), String> {
    // Continuing after a panic is safe: the next run is a full pass, so it also sees state that the panic left
    // half-changed.
    match AssertUnwindSafe(future).catch_unwind().await {
        Ok(outcome) => outcome,
        Err(panic) => Err(format!("panic: {}", panic_message(panic.as_ref()))),
    }
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    panic
        .downcast_ref::<&'static str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("no message")
}
