//! Records how a failed run ended, in a form that an observation preserves across daemon restarts.

use std::collections::BTreeMap;

use jaco_types::CUT_OFF_DETAIL;

use crate::engine::{Container, ProcessState};
use crate::plan::EndCause;

/// How the last failed run ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ending {
    /// The exit code, or `None` if the health check failed and the process did not exit.
    pub exit_code: Option<i64>,
    /// Whether the container was OOM-killed.
    pub oom_killed: bool,
    /// Whether a signal stopped a task before it finished.
    pub is_cut_off: bool,
    /// The last log lines.
    pub last_log: String,
    /// The output of the failing health check.
    pub health_output: String,
}

impl Ending {
    /// Describes the failure of a container that has exited or is unhealthy.
    pub(super) fn of(container: &Container, cause: EndCause) -> Self {
        let ended = container.state == ProcessState::Exited;
        Ending {
            exit_code: ended.then_some(container.exit_code),
            oom_killed: ended && container.oom_killed,
            is_cut_off: ended && cause == EndCause::Signal,
            last_log: container.last_log.clone(),
            health_output: if ended { String::new() } else { container.health_output.clone() },
        }
    }

    /// Parses the output of [`Ending::details`].
    pub(super) fn read(details: &BTreeMap<String, String>) -> Self {
        Ending {
            exit_code: details.get("exit_code").and_then(|code| code.parse().ok()),
            oom_killed: details.contains_key("oom_killed"),
            is_cut_off: details.contains_key(CUT_OFF_DETAIL),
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
        let cut_off = self.is_cut_off.then(|| (CUT_OFF_DETAIL, "true".to_owned()));
        texts.chain(code).chain(oom_killed).chain(cut_off).map(|(name, value)| (name.to_owned(), value)).collect()
    }
}
