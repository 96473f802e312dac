//! Feeds the systemd watchdog while the daemon's tasks make progress.
//!
//! A hung daemon stops feeding it, and systemd kills and restarts the daemon. Progress means that control loops finish
//! their passes, and that Raft and `jaco_runtime` (which runs the containers) still respond. A timer alone would keep
//! firing while they are hung.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use jaco_task::Supervisor;
use sd_notify::NotifyState;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::sockets;

/// A task without progress for this long is hung: every call in a pass has a much shorter timeout.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum time between two cycles (runs of the daemon's components), when there are no tasks. The cleanup after a node
/// removal may take 90 s.
const BETWEEN_CYCLES_TIMEOUT: Duration = Duration::from_secs(300);
/// How many times the watchdog is fed per systemd watchdog timeout.
const FEEDS_PER_TIMEOUT: u32 = 3;

/// The task that feeds the watchdog. It stops when this value is dropped.
pub(crate) struct Watchdog {
    watched: Arc<Mutex<Watched>>,
    _task: JoinSet<()>,
}

enum Watched {
    /// The tasks of the current cycle.
    Cycle(Supervisor),
    /// Between two cycles, with no tasks since this time.
    BetweenCycles(Instant),
}

impl Watchdog {
    /// Starts feeding the watchdog. Does nothing if systemd has no watchdog enabled for this daemon.
    pub(crate) fn start() -> Self {
        Watchdog::feeding(sd_notify::watchdog_enabled(), || sockets::notify(&[NotifyState::Watchdog]))
    }

    fn feeding(timeout: Option<Duration>, feed: impl Fn() + Send + 'static) -> Self {
        let watched = Arc::new(Mutex::new(Watched::BetweenCycles(Instant::now())));
        let mut task = JoinSet::new();
        if let Some(timeout) = timeout {
            let watched = Arc::clone(&watched);
            task.spawn(async move {
                loop {
                    let hung_tasks = lock(&watched).hung_tasks();
                    if hung_tasks.is_empty() {
                        feed();
                    } else {
                        tracing::error!(tasks = ?hung_tasks, "tasks are hung; systemd will restart jacod");
                    }
                    tokio::time::sleep(timeout / FEEDS_PER_TIMEOUT).await;
                }
            });
        }
        Watchdog { watched, _task: task }
    }

    /// Watches the tasks of a new cycle.
    pub(crate) fn watch(&self, tasks: &Supervisor) {
        *lock(&self.watched) = Watched::Cycle(tasks.clone());
    }

    /// Ends the cycle: there are no tasks until the next one.
    pub(crate) fn end_cycle(&self) {
        *lock(&self.watched) = Watched::BetweenCycles(Instant::now());
    }
}

fn lock(watched: &Mutex<Watched>) -> std::sync::MutexGuard<'_, Watched> {
    watched.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Watched {
    fn hung_tasks(&self) -> Vec<String> {
        match self {
            Watched::Cycle(tasks) => tasks.stalled(STALL_TIMEOUT),
            Watched::BetweenCycles(since) if since.elapsed() > BETWEEN_CYCLES_TIMEOUT => vec!["start".to_owned()],
            Watched::BetweenCycles(_) => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::atomic::{AtomicU32, Ordering};

    use jaco_task::{LoopSpec, TaskContext, Wake};

    use super::*;

    const WATCHDOG_TIMEOUT: Duration = Duration::from_secs(30);

    #[tokio::test(start_paused = true)]
    async fn watchdog_is_fed_while_every_loop_makes_progress() {
        let fed = Arc::new(AtomicU32::new(0));
        let counter = Arc::clone(&fed);
        let watchdog = Watchdog::feeding(Some(WATCHDOG_TIMEOUT), move || {
            counter.fetch_add(1, Ordering::Relaxed);
        });
        let feeds_within = async |time: Duration| {
            let before = fed.load(Ordering::Relaxed);
            tokio::time::sleep(time).await;
            fed.load(Ordering::Relaxed) - before
        };
        let tasks = Supervisor::new();
        let (hang, hangs) = tokio::sync::watch::channel(false);
        tasks.spawn_loop(LoopSpec::new("loop", WATCHDOG_TIMEOUT), Wake::new(), move |_context: TaskContext| {
            let mut hangs = hangs.clone();
            async move {
                let _ended = hangs.wait_for(|hangs| !hangs).await;
                Ok::<(), Infallible>(())
            }
        });
        watchdog.watch(&tasks);
        assert!(feeds_within(10 * STALL_TIMEOUT).await >= 10 * 12);
        hang.send_replace(true);
        feeds_within(STALL_TIMEOUT + 2 * WATCHDOG_TIMEOUT).await;
        assert_eq!(feeds_within(10 * WATCHDOG_TIMEOUT).await, 0);
        hang.send_replace(false);
        assert!(feeds_within(10 * WATCHDOG_TIMEOUT).await >= 29);
        watchdog.end_cycle();
        assert!(feeds_within(BETWEEN_CYCLES_TIMEOUT + WATCHDOG_TIMEOUT).await > 0);
        assert_eq!(feeds_within(10 * WATCHDOG_TIMEOUT).await, 0, "a life that never begins");
    }
}
