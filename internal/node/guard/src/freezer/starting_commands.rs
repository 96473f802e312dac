//! Aborts an exec, such as a health check, whose container was paused while the exec was starting.
//!
//! The OCI runtime process, such as `runc`, waits for its frozen child. Debian 12's containerd 1.6.20 then responds to
//! no request about that container, not even to unpause it, until the command times out, and most commands have no
//! timeout. Docker 20.10 blocks in a similar way.

use std::fs;

use rustix::process::{Pid, PidfdFlags, pidfd_open};

use crate::processes::kill;

/// Kills the OCI runtime processes that are starting a command in one of these containers. Those commands fail.
/// Commands that are already running are not affected.
pub(super) fn abort(containers: &[&str]) {
    let Ok(entries) = fs::read_dir("/proc") else { return };
    for pid in entries.flatten().filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)) {
        if !is_starting_command(pid, containers) {
            continue;
        }
        // The PID may have been reused, so check again after opening the pidfd.
        let pidfd = pidfd_open(pid, PidfdFlags::empty());
        if is_starting_command(pid, containers) {
            // This fails if the process has already exited.
            kill(pid, pidfd).unwrap_or_default();
        }
    }
}

/// Reads the process name first, because reading the arguments of a process that is blocked on disk I/O may block too.
fn is_starting_command(pid: Pid, containers: &[&str]) -> bool {
    let read = |file: &str| fs::read_to_string(format!("/proc/{}/{file}", pid.as_raw_nonzero())).unwrap_or_default();
    if !matches!(read("comm").trim_end(), "runc" | "crun") {
        return false;
    }
    let line = read("cmdline");
    let arguments = Vec::from_iter(line.split_terminator('\0'));
    let targets_container = arguments.last().is_some_and(|last| containers.contains(last));
    targets_container && arguments.contains(&"exec") && arguments.contains(&"--detach")
}
