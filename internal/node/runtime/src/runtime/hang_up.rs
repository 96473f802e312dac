//! Sends SIGHUP to an exec command when its client disconnects, as closing a terminal does.
//!
//! Docker has no call for this. Without it, every abandoned shell would run as long as its container.

use rustix::process::{Pid, Signal, kill_process_group};

/// Sends SIGHUP to a command if it is dropped before the command has exited.
pub struct HangUp {
    /// `None` if the command has exited or its PID is unknown.
    process: Option<Pid>,
    container: String,
}

impl HangUp {
    pub(super) fn new(process: Option<i32>, container: &str) -> HangUp {
        HangUp { process: process.and_then(Pid::from_raw), container: container.to_owned() }
    }

    /// Prevents the signal. Call this once the command has exited.
    pub fn cancel(mut self) {
        self.process = None;
    }
}

impl Drop for HangUp {
    fn drop(&mut self) {
        let Some(process) = self.process.take() else { return };
        // The PID may have been reused, or belong to another PID namespace. Only signal a process in the container's
        // cgroup.
        let cgroups = std::fs::read_to_string(format!("/proc/{}/cgroup", process.as_raw_pid())).unwrap_or_default();
        if !self.container.is_empty() && cgroups.contains(&self.container) {
            // Docker makes each exec a process group leader. The command may already have exited, so an error is only
            // logged.
            if let Err(error) = kill_process_group(process, Signal::HUP) {
                tracing::debug!(%error, "cannot send SIGHUP to the exec process of a disconnected client");
            }
        }
    }
}
