//! Asks the kernel whether a container's process is alive.
//!
//! A slow Docker daemon can report a container as running for seconds after its process has exited.

use std::sync::atomic::{AtomicBool, Ordering};

use bollard::models::ContainerInspectResponse;
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};

/// Checks the processes of one Docker daemon's containers.
#[derive(Default)]
pub(super) struct Processes {
    /// Whether Docker's PIDs are valid in this process. In another PID namespace they are not, and only Docker's status
    /// is available.
    pids_are_valid: AtomicBool,
}

fn main_process(container: &ContainerInspectResponse) -> Option<Pid> {
    let id = container.state.as_ref().filter(|state| state.running == Some(true))?.pid?;
    Pid::from_raw(i32::try_from(id).ok().filter(|id| *id > 0)?)
}

impl Processes {
    /// Marks PIDs as valid once a process that Docker reports is found in its container's cgroup.
    pub(super) fn validate_pids(&self, container: &ContainerInspectResponse) {
        if self.pids_are_valid.load(Ordering::Relaxed) {
            return;
        }
        let Some((process, id)) = main_process(container).zip(container.id.as_deref()) else { return };
        let cgroups = std::fs::read_to_string(format!("/proc/{}/cgroup", process.as_raw_pid())).unwrap_or_default();
        if !id.is_empty() && cgroups.contains(id) {
            self.pids_are_valid.store(true, Ordering::Relaxed);
        }
    }

    /// Whether Docker reports the container as running, and the kernel does not contradict it.
    pub(super) fn is_alive(&self, container: &ContainerInspectResponse) -> bool {
        let is_running = container.state.as_ref().is_some_and(|state| state.running == Some(true));
        let is_gone = self.pids_are_valid.load(Ordering::Relaxed)
            && main_process(container).is_some_and(|process| test_kill_process(process) == Err(Errno::SRCH));
        is_running && !is_gone
    }
}

#[cfg(test)]
mod tests {
    use bollard::models::ContainerState;

    use super::*;

    fn running(id: &str, process: u32) -> ContainerInspectResponse {
        let state = ContainerState { running: Some(true), pid: Some(process.into()), ..ContainerState::default() };
        ContainerInspectResponse { id: Some(id.to_owned()), state: Some(state), ..ContainerInspectResponse::default() }
    }

    #[test]
    fn the_kernel_overrules_the_engine_only_where_their_process_ids_agree() {
        // This PID exceeds the kernel's maximum.
        let (processes, exited) = (Processes::default(), running("c0ffee", 5_000_000));
        processes.validate_pids(&running("of-another-namespace", std::process::id()));
        assert!(processes.is_alive(&exited));
        // Every cgroup path contains a slash.
        let own = running("/", std::process::id());
        processes.validate_pids(&own);
        assert_eq!((processes.is_alive(&own), processes.is_alive(&exited)), (true, false));
    }
}
