//! Runs the daemon's long-running tasks: wakes them, restarts them after failures, and stops them in order.
//!
//! A [`Supervisor`] owns all tasks. There are two kinds:
//! - A *control loop* ([`Supervisor::spawn_loop`]) runs its body once at startup, then whenever its [`Wake`] is
//!   notified (debounced, with a maximum wait) and on a slow periodic tick. A wake-up does not say what changed, so
//!   each run (a *pass*) reads all of its inputs again, and is idempotent.
//! - A *service* ([`Supervisor::spawn_service`]) is one long-running future. When it exits, the node stops or the
//!   service is restarted.
//!
//! Invariants:
//! - No task fails silently. An error or a panic is counted, shown in [`Supervisor::status`], and logged (at first,
//!   when it changes, and every ten minutes while it persists). The task is then restarted with backoff, or the node
//!   stops.
//! - A wake-up that arrives while the body is running causes another run.
//! - [`Supervisor::stalled`] lists the tasks that hang, but not those that are merely waiting.
//! - Shutdown does not interrupt a body. Its [`CancellationToken`] asks it to return, and it is aborted only if it is
//!   still running after its share of the shutdown timeout.
//! - Dropping the last `Supervisor` aborts all tasks that are still running.
//!
//! Time comes from tokio and jitter is a parameter, so that a simulation can control both.

mod backoff;
mod failure_log;
mod keyed_lock;
mod pass_limiter;
mod run;
mod shared_pass;
mod status;
mod stop;
mod supervisor;
#[cfg(test)]
mod tests;
mod wake;

pub use backoff::Backoff;
pub use failure_log::{FailureLog, FailureReport};
pub use keyed_lock::KeyedLock;
pub use pass_limiter::PassLimiter;
pub use run::{LoopBody, LoopSpec, OnExit, TaskContext};
pub use shared_pass::SharedPass;
pub use status::{TaskHeartbeat, TaskState, TaskStatus};
pub use stop::StopReport;
pub use supervisor::{FatalExit, Supervisor};
pub use tokio_util::sync::CancellationToken;
pub use wake::Wake;
