//! Records how a failed run ended, in a form that the replica's status report preserves across daemon restarts.

use std::collections::BTreeMap;

use jaco_types::INTERRUPTED_DETAIL;

use crate::engine::{Container, ProcessState};
use crate::plan::ExitCause;

/// How the last failed run ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedRun {
    /// The exit code, or `None` if the health check failed and the process did not exit.
    pub exit_code: Option<i64>,
    /// Whether the container was OOM-killed.
    pub oom_killed: bool,
    /// Whether a signal stopped a task, such as a job run, before it finished.
    pub was_signaled: bool,
    /// The last log lines.
    pub last_log: String,
    /// The output of the failing health check.
    pub health_output: String,
}

impl FailedRun {
    /// Describes the failure of a container that has exited or is unhealthy.
    pub(super) fn of(container: &Container, cause: ExitCause) -> Self {
        let has_exited = container.state == ProcessState::Exited;
        FailedRun {
            exit_code: has_exited.then_some(container.exit_code),
            oom_killed: has_exited && container.oom_killed,
            was_signaled: has_exited && cause == ExitCause::Signal,
            last_log: container.last_log.clone(),
            health_output: if has_exited { String::new() } else { container.health_output.clone() },
        }
    }

    /// Parses the output of [`FailedRun::details`].
    pub(super) fn read(details: &BTreeMap<String, String>) -> Self {
        FailedRun {
            exit_code: details.get("exit_code").and_then(|code| code.parse().ok()),
            oom_killed: details.contains_key("oom_killed"),
            was_signaled: details.contains_key(INTERRUPTED_DETAIL),
            last_log: details.get("last_log").cloned().unwrap_or_default(),
            health_output: details.get("health_output").cloned().unwrap_or_default(),
        }
    }

    /// Returns the details that are shown to users.
    pub fn details(&self) -> BTreeMap<String, String> {
        let texts = [("last_log", &self.last_log), ("health_output", &self.health_output)];
        let texts = texts.into_iter().filter(|(_, text)| !text.is_empty()).map(|(name, text)| (name, text.clone()));
        let code = self.exit_code.map(|code| ("exit_code", code.to_string()));
        let oom_killed = self.oom_killed.then(|| ("oom_killed", "true".to_owned()));
        let signaled = self.was_signaled.then(|| (INTERRUPTED_DETAIL, "true".to_owned()));
        texts.chain(code).chain(oom_killed).chain(signaled).map(|(name, value)| (name.to_owned(), value)).collect()
    }
}
