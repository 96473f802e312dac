//! Finds and kills container processes without going through Docker.

use std::collections::BTreeMap;
use std::fs;
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open, pidfd_send_signal};

/// Finds and kills containers' processes.
pub trait Processes {
    /// Kills every process in these containers and returns how many there were.
    fn kill(&mut self, containers: &[&str]) -> usize;
}

/// Finds processes by cgroup. Docker names a container's cgroup after the container ID, under any parent, in both
/// cgroup v1 and v2.
#[derive(Debug, Default)]
pub struct ControlGroups;

impl ControlGroups {
    /// Like [`Processes::kill`], but returns whether every process is known to have received the signal. That is not
    /// known if `/proc` hides the processes of other users.
    pub fn kill_with_certainty(containers: &[&str]) -> bool {
        kill_found(&ControlGroups::find(containers)) && fs::read("/proc/1/cgroup").is_ok()
    }

    /// Returns the processes in the cgroups of these containers, as a map from PID to container ID.
    fn find(containers: &[&str]) -> BTreeMap<i32, String> {
        let Ok(entries) = fs::read_dir("/proc") else { return BTreeMap::new() };
        let pids = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
        pids.filter_map(|pid| {
            let cgroups = fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
            let container = containers.iter().find(|container| is_in_container(&cgroups, container))?;
            Some((pid, (*container).to_owned()))
        })
        .collect()
    }
}

/// Returns whether one of the cgroup paths has a component for the container: its ID, or `docker-<id>.scope`.
fn is_in_container(cgroups: &str, container: &str) -> bool {
    // A short or empty ID could match another container's cgroup.
    container.len() == 64
        && cgroups.lines().filter_map(|line| line.splitn(3, ':').nth(2)).any(|path| {
            path.split('/').any(|part| {
                let scope = part.strip_suffix(".scope").and_then(|name| name.rsplit('-').next());
                part == container || scope == Some(container)
            })
        })
}

impl Processes for ControlGroups {
    fn kill(&mut self, containers: &[&str]) -> usize {
        let found = ControlGroups::find(containers);
        kill_found(&found);
        found.len()
    }
}

/// Returns whether every process has received the signal.
fn kill_found(found: &BTreeMap<i32, String>) -> bool {
    let (own_pid, mut are_all_killed) = (i32::try_from(std::process::id()).unwrap_or_default(), true);
    for (pid, container) in found.iter().filter(|(pid, _)| **pid != own_pid) {
        let Some(id) = Pid::from_raw(*pid) else { continue };
        let pidfd = pidfd_open(id, PidfdFlags::empty());
        // The PID may have been reused, so check the cgroups again after opening the pidfd.
        let cgroups = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        if is_in_container(&cgroups, container)
            && let Err(error) = kill(id, pidfd)
        {
            crate::journal::log(&format!("cannot kill process {pid} of container {container}: {error}"));
            are_all_killed = false;
        }
    }
    are_all_killed
}

/// Kills a process through its pidfd. An old kernel or a seccomp filter may deny the pidfd. The process must be killed
/// regardless, so this falls back to the PID.
pub(crate) fn kill(id: Pid, pidfd: Result<OwnedFd, Errno>) -> Result<(), Errno> {
    match pidfd {
        Ok(process) => pidfd_send_signal(&process, Signal::KILL),
        Err(Errno::SRCH) => Ok(()),
        Err(_) => kill_process(id, Signal::KILL),
    }
}

#[cfg(test)]
mod tests;
