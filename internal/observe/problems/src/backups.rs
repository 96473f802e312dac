//! Detects failed, overdue and paused backups. Does no I/O.

use jaco_proto::v1::BackupStatus;
use jaco_proto::v1::backup_status::Task;
use jaco_state::View;

use crate::problem::{Kind, Problem, first_root_cause};

const ADVICE: &str = "see `jaco backup status`";

/// Returns the backup problems. `candidates` contains the possible root causes.
pub(crate) fn find(view: &View, now_ms: u64, is_scoped: bool, candidates: &[Problem]) -> Vec<Problem> {
    let Some(status) = jaco_backup::status(view, None, is_scoped, now_ms) else { return Vec::new() };
    if status.is_paused {
        let advice = "if no other cluster writes to the repository, run `jaco backup resume`";
        return vec![Problem::new(Kind::Backup, "repository", "backups are paused", advice)];
    }
    let store_problem = status.tasks.iter().find(|task| task.task == "store").and_then(task_problem);
    let problem_with_cause = |task: &Task| {
        let problem = task_problem(task)?;
        // Treat a failed backup of the cluster state as the root cause of other backup problems. Every backup includes
        // the cluster state, so an unavailable repository makes all of them fail.
        let other = store_problem.iter().filter(|store| store.id() != problem.id());
        let down_nodes = candidates.iter().filter(|candidates| {
            candidates.kind == Kind::NodeDown && has_volume_on(&status, task, &candidates.subject)
        });
        let repository_node_down = candidates
            .iter()
            .filter(|candidates| candidates.kind == Kind::NodeDown && candidates.subject == status.node);
        Some(Problem { cause: first_root_cause(repository_node_down.chain(down_nodes).chain(other)), ..problem })
    };
    status.tasks.iter().filter_map(problem_with_cause).collect()
}

fn has_volume_on(status: &BackupStatus, task: &Task, host: &str) -> bool {
    status.volumes.iter().any(|volume| volume.deployment == task.deployment && volume.host == host)
}

fn task_problem(task: &Task) -> Option<Problem> {
    let (subject, name) = match task.task.as_str() {
        "store" => ("store", "the cluster state backup".to_owned()),
        "volumes" => (task.deployment.as_str(), format!("the backup of {}", task.deployment)),
        "verify" => ("verify", "the restore test".to_owned()),
        other => (other, format!("the {other} of old backups")),
    };
    let (what, since_ms) = if !task.error.is_empty() {
        (format!("{name} failed: {}", task.error), task.started_at_ms)
    } else if task.is_overdue {
        (format!("{name} is overdue"), task.succeeded_at_ms)
    } else {
        return None;
    };
    // Add a prefix or suffix, because a deployment may have the same name as a backup task.
    let subject =
        if task.deployment.is_empty() { format!("repository/{subject}") } else { format!("{subject}/volumes") };
    Some(Problem {
        deployment: task.deployment.parse().ok(),
        since_ms,
        ..Problem::new(Kind::Backup, subject, &what, ADVICE)
    })
}
