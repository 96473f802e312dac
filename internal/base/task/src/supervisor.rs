//! Starts, monitors and stops all tasks of the process.

use std::fmt::{self, Display};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::backoff::Jitter;
use crate::run::{self, LoopBody, LoopSpec, OnExit, TaskContext};
use crate::status::{ExitGuard, TaskRecord, TaskStatus};
use crate::stop::{self, StopReport};
use crate::wake::Wake;

/// The exit of a service that the node cannot run without.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FatalExit {
    /// The task name.
    pub task: String,
    /// Why the task exited.
    pub reason: String,
}

impl Display for FatalExit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.task, self.reason)
    }
}

/// Owns every task of the process. Clones are handles to the same supervisor, and a task that holds one keeps the
/// supervisor alive until it exits.
#[derive(Clone)]
pub struct Supervisor {
    inner: Arc<Inner>,
}

struct Inner {
    tasks: Mutex<Tasks>,
    fatal: watch::Sender<Option<FatalExit>>,
    jitter: Jitter,
    /// Initialized when the first control loop starts, so that the grid uses the clock of that loop's tokio runtime.
    tick_grid: OnceLock<run::TickGrid>,
}

struct Tasks {
    set: JoinSet<()>,
    records: Vec<Arc<TaskRecord>>,
    draining: bool,
}

impl Default for Supervisor {
    fn default() -> Self {
        Supervisor::new()
    }
}

impl Supervisor {
    /// Creates a supervisor with no tasks and random jitter.
    pub fn new() -> Self {
        Supervisor::with_jitter(rand::random::<f64>)
    }

    /// Creates a supervisor whose jitter comes from `jitter`, which returns numbers in `0.0..1.0`.
    pub fn with_jitter(jitter: impl Fn() -> f64 + Send + Sync + 'static) -> Self {
        let tasks = Tasks { set: JoinSet::new(), records: Vec::new(), draining: false };
        let (fatal, _) = watch::channel(None);
        Supervisor {
            inner: Arc::new(Inner {
                tasks: Mutex::new(tasks),
                fatal,
                jitter: Arc::new(jitter),
                tick_grid: OnceLock::new(),
            }),
        }
    }

    fn tick_grid(&self) -> run::TickGrid {
        *self.inner.tick_grid.get_or_init(|| run::TickGrid { first: tokio::time::Instant::now() })
    }

    /// Starts a control loop: `body` runs immediately, then on each `wake` and on the periodic tick. Must be called
    /// inside a tokio runtime.
    pub fn spawn_loop<B: LoopBody>(&self, spec: LoopSpec, wake: Wake, body: B) {
        self.start_loop(spec, wake, Box::new(body), Box::new(|_| Box::pin(std::future::pending())));
    }

    /// Starts a control loop together with the future that wakes it, for example by watching a store. The future is
    /// dropped when the loop exits. Must be called inside a tokio runtime.
    pub fn spawn_woken_loop<B, S, R>(&self, spec: LoopSpec, body: B, waker: S)
    where
        B: LoopBody,
        S: Fn(Wake) -> R + Send + 'static,
        R: Future<Output = ()> + Send + 'static,
    {
        self.start_loop(spec, Wake::new(), Box::new(body), Box::new(move |wake| Box::pin(waker(wake))));
    }

    fn start_loop(&self, spec: LoopSpec, wake: Wake, body: Box<dyn run::DynLoopBody>, waker: Box<run::StartWaker>) {
        let record = TaskRecord::new(spec.name.clone(), CancellationToken::new(), Some(wake.clone()));
        let jitter = Arc::clone(&self.inner.jitter);
        let tick_grid = self.tick_grid();
        self.spawn_task(record, |record| async move {
            let waker = run::run_waker(waker, wake.clone(), Arc::clone(&record));
            tokio::select! {
                // The waker subscribes before the first pass reads the state, so that no change is missed in between.
                biased;
                () = waker => {}
                () = run::run_loop(spec, wake, body, record, jitter, tick_grid) => {}
            }
        });
    }

    /// Starts a service. The future that `start` returns must run until its context's `shutdown` is canceled. If it
    /// exits earlier, with or without an error, `on_exit` decides what happens. `start` is called again for each
    /// restart. Must be called inside a tokio runtime.
    pub fn spawn_service<S, R, E>(&self, name: impl Into<String>, on_exit: OnExit, mut start: S)
    where
        S: FnMut(TaskContext) -> R + Send + 'static,
        R: Future<Output = Result<(), E>> + Send + 'static,
        E: Display + 'static,
    {
        let start = move |context| start(context).map(|outcome| outcome.map_err(|error| error.to_string())).boxed();
        self.start_service(name.into(), on_exit, Box::new(start));
    }

    fn start_service(&self, name: String, on_exit: OnExit, start: Box<run::StartService>) {
        let record = TaskRecord::new(name, CancellationToken::new(), None);
        let jitter = Arc::clone(&self.inner.jitter);
        let (fatal, name) = (self.inner.fatal.clone(), record.name.clone());
        let report = move |reason: String| {
            fatal.send_if_modified(|first| {
                if first.is_some() {
                    return false;
                }
                *first = Some(FatalExit { task: name.clone(), reason });
                true
            });
        };
        self.spawn_task(record, |record| run::run_service(on_exit, start, record, jitter, report));
    }

    fn spawn_task<F>(&self, record: TaskRecord, task: impl FnOnce(Arc<TaskRecord>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let record = Arc::new(record);
        let mut tasks = self.tasks();
        if tasks.draining {
            tracing::debug!(task = %record.name, "task not started because the node is shutting down");
            return;
        }
        while tasks.set.try_join_next().is_some() {}
        tasks.records.retain(|existing| existing.name != record.name || !existing.ended.is_cancelled());
        let guard = ExitGuard(Arc::clone(&record));
        let future = task(Arc::clone(&record));
        let abort = tasks.set.spawn(async move {
            let _guard = guard;
            future.await;
        });
        record.set_abort(abort);
        tasks.records.push(record);
    }

    fn tasks(&self) -> MutexGuard<'_, Tasks> {
        self.inner.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the status of every task, in spawn order. A task that has exited stays in the list until another task
    /// with its name is spawned.
    pub fn status(&self) -> Vec<TaskStatus> {
        self.tasks().records.iter().map(|record| record.status()).collect()
    }

    /// Returns the names of the tasks that hang: control loops whose current pass has taken longer than `limit`, and
    /// services whose last [`TaskHeartbeat`](crate::TaskHeartbeat) is older than that.
    pub fn stalled(&self, limit: Duration) -> Vec<String> {
        self.tasks()
            .records
            .iter()
            .filter(|record| record.is_stalled(limit))
            .map(|record| record.name.clone())
            .collect()
    }

    /// Completes when a service with [`OnExit::StopNode`] has exited. Returns the first such exit.
    pub async fn fatal(&self) -> FatalExit {
        let mut exits = self.inner.fatal.subscribe();
        match exits.wait_for(Option::is_some).await.map(|exit| exit.clone()) {
            Ok(Some(exit)) => exit,
            // Neither can happen: `self` holds the sender, and the condition excludes `None`.
            Ok(None) | Err(_) => std::future::pending().await,
        }
    }

    /// Stops every task: first those that `order` names, entry by entry, then all others. An entry is a name, or a
    /// prefix followed by `*`.
    ///
    /// The tasks of an entry are asked to stop. Those that are still running after half of the remaining time (all of
    /// it for the last entry) are aborted. No task can be spawned after this call. If the returned future is dropped,
    /// call it again to finish the shutdown.
    pub async fn stop(&self, order: &[&str], deadline: Duration) -> StopReport {
        let deadline = Instant::now() + deadline;
        let stages = stop::stages(self.begin_stop(), order);
        let mut report = StopReport::default();
        let count = stages.len();
        for (number, stage) in stages.into_iter().enumerate() {
            let overdue = stop::stop(&stage, stop::stage_deadline(deadline, number + 1 == count)).await;
            for task in stage {
                if overdue.iter().any(|overdue| Arc::ptr_eq(overdue, &task)) {
                    tracing::warn!(task = %task.name, "task did not stop in time; aborting it");
                    task.abort();
                    report.aborted.push(task.name.clone());
                } else {
                    report.joined.push(task.name.clone());
                }
            }
        }
        self.join_all().await;
        report
    }

    fn begin_stop(&self) -> Vec<Arc<TaskRecord>> {
        let mut tasks = self.tasks();
        tasks.draining = true;
        tasks.records.clone()
    }

    async fn join_all(&self) {
        let mut set = std::mem::take(&mut self.tasks().set);
        let joined = timeout(stop::ABORT_TIMEOUT, async { while set.join_next().await.is_some() {} }).await;
        if joined.is_err() {
            tracing::warn!(tasks = set.len(), "aborted tasks are still blocked; continuing shutdown without them");
        }
    }
}

impl fmt::Debug for Supervisor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Supervisor").field("tasks", &self.tasks().records.len()).finish()
    }
}
