//! Stops all tasks in order, within one deadline.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::status::TaskRecord;

/// The result of stopping all tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StopReport {
    /// The tasks that exited on their own, on request or earlier.
    pub joined: Vec<String>,
    /// The tasks that were aborted because they did not exit within their share of the timeout.
    pub aborted: Vec<String>,
}

/// Groups tasks into shutdown stages: one for each entry of `order`, and a final one for all other tasks.
pub(crate) fn stages(tasks: Vec<Arc<TaskRecord>>, order: &[&str]) -> Vec<Vec<Arc<TaskRecord>>> {
    let mut rest = tasks;
    let mut stages = Vec::new();
    for entry in order {
        let (matching, unmatched) = rest.into_iter().partition(|task: &Arc<TaskRecord>| matches(entry, &task.name));
        stages.push(matching);
        rest = unmatched;
    }
    stages.push(rest);
    stages.retain(|stage| !stage.is_empty());
    stages
}

fn matches(entry: &str, name: &str) -> bool {
    entry.strip_suffix('*').map_or(entry == name, |prefix| name.starts_with(prefix))
}

/// Asks the tasks of a stage to stop, and waits for them until `until`. Returns the tasks that are still running.
pub(crate) async fn stop(stage: &[Arc<TaskRecord>], until: Instant) -> Vec<Arc<TaskRecord>> {
    for task in stage {
        task.shutdown.cancel();
    }
    let mut overdue = Vec::new();
    for task in stage {
        if timeout_at(until, task.ended.cancelled()).await.is_err() {
            overdue.push(Arc::clone(task));
        }
    }
    overdue
}

/// Returns the deadline of a stage. The last stage may use all the remaining time. Any other stage may use only half of
/// it, so that later stages can still stop gracefully if one hangs.
pub(crate) fn stage_deadline(deadline: Instant, is_last: bool) -> Instant {
    let remaining = deadline.saturating_duration_since(Instant::now());
    if is_last { deadline } else { Instant::now() + remaining / 2 }
}

/// How long to wait for aborted tasks. A task exits at its next await point, which it never reaches if it blocks its
/// thread.
pub(crate) const ABORT_TIMEOUT: Duration = Duration::from_millis(500);
