//! Starts and stops the processes of a run, and reads their memory usage and CPU time.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use jaco_lab::eventually;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Time between SIGTERM and SIGKILL.
const GRACE_PERIOD: Duration = Duration::from_secs(15);

/// A child process of this run.
pub(crate) struct Process {
    child: Child,
}

impl Process {
    /// Starts a process, with its output redirected to a file. Writes the PID to the file named by `BENCH_PIDS`, so
    /// that the calling script can stop the process if `jaco-bench` is killed.
    pub(crate) fn start(mut command: Command, log: &Path) -> anyhow::Result<Process> {
        let log = std::fs::OpenOptions::new().create(true).append(true).open(log)?;
        let child = command
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("cannot start {}", command.get_program().display()))?;
        if let Some(path) = std::env::var_os("BENCH_PIDS") {
            let mut pids = std::fs::OpenOptions::new().create(true).append(true).open(path)?;
            writeln!(pids, "{}", child.id())?;
        }
        Ok(Process { child })
    }

    /// Returns the PID.
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Kills the process with SIGKILL, and waits for it to exit.
    pub(crate) fn kill(&mut self) -> anyhow::Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Whether the process has exited.
    pub(crate) fn has_exited(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    /// Sends SIGTERM, and SIGKILL after the grace period. Returns when the process has exited.
    pub(crate) fn stop(&mut self) {
        if self.has_exited() {
            return;
        }
        if let Ok(pid) = i32::try_from(self.child.id()) {
            let _ = kill(Pid::from_raw(pid), Signal::SIGTERM);
        }
        let ended = eventually(GRACE_PERIOD, "the process exits", || match self.child.try_wait() {
            Ok(Some(_)) => Ok(()),
            Ok(None) => Err("still running".to_owned()),
            Err(error) => Err(error.to_string()),
        });
        if ended.is_err() {
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Memory usage of a process, in MiB.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Memory {
    /// Resident set size (RSS), including shared pages and pages of the binary.
    pub(crate) resident: f64,
    /// Proportional set size (PSS), which counts only a share of each shared page.
    pub(crate) proportional: f64,
    /// Resident memory that is not backed by a file: what the process has allocated.
    pub(crate) anonymous: f64,
}

/// Returns the current memory usage of a process.
pub(crate) fn memory(pid: u32) -> anyhow::Result<Memory> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).context("no memory map of the process")?;
    let of = |key| mebibytes(&text, key);
    Ok(Memory { resident: of("Rss:")?, proportional: of("Pss:")?, anonymous: of("Anonymous:")? })
}

/// Sums a metric over a process and its children, such as `jacod` and its data plane, or nginx and its workers.
pub(crate) fn with_children(pid: u32, metric: impl Fn(u32) -> anyhow::Result<f64>) -> anyhow::Result<f64> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).context("the process is gone")?.flatten();
    let children =
        String::from_iter(threads.flat_map(|thread| std::fs::read_to_string(thread.path().join("children"))));
    // A short-lived child, such as `nft`, may have exited since it was listed.
    let of_children: f64 = children.split_whitespace().filter_map(|child| metric(child.parse().ok()?).ok()).sum();
    Ok(metric(pid)? + of_children)
}

/// Returns the peak RSS of a process since [`reset_peak_memory`], in MiB.
pub(crate) fn peak_memory(pid: u32) -> anyhow::Result<f64> {
    mebibytes(&std::fs::read_to_string(format!("/proc/{pid}/status")).context("the process is gone")?, "VmHWM:")
}

/// Resets the kernel's peak RSS counter for a process.
pub(crate) fn reset_peak_memory(pid: u32) -> anyhow::Result<()> {
    std::fs::write(format!("/proc/{pid}/clear_refs"), "5").context("the process is gone")
}

fn mebibytes(text: &str, key: &str) -> anyhow::Result<f64> {
    let line = text.lines().find_map(|line| line.strip_prefix(key)).with_context(|| format!("no {key}"))?;
    let kibibytes: f64 = line.trim().trim_end_matches("kB").trim().parse()?;
    Ok(kibibytes / 1024.0)
}

/// Returns the CPU time that a process has used, in seconds, including threads that have exited.
///
/// The process's CPU clock counts nanoseconds. `/proc/<pid>/stat` has a resolution of only 10 ms, and `schedstat` omits
/// threads that have exited.
#[allow(unsafe_code)]
pub(crate) fn cpu_seconds(pid: u32) -> anyhow::Result<f64> {
    let pid = libc::pid_t::try_from(pid)?;
    let mut clock: libc::clockid_t = 0;
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: each call writes one value, through a pointer to a variable of that type.
    let is_read = unsafe {
        libc::clock_getcpuclockid(pid, &raw mut clock) == 0 && libc::clock_gettime(clock, &raw mut time) == 0
    };
    ensure!(is_read, "the process is gone");
    Ok(time.tv_sec as f64 + time.tv_nsec as f64 / 1e9)
}

/// Returns the number of context switches of each thread of a process, by thread ID.
pub(crate) fn context_switches(pid: u32) -> anyhow::Result<BTreeMap<OsString, u64>> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).context("the process is gone")?;
    let of_thread = |thread: std::fs::DirEntry| {
        // A thread may have exited since it was listed.
        let status = std::fs::read_to_string(thread.path().join("status")).ok()?;
        let counts = status.lines().filter_map(|line| line.split_once("voluntary_ctxt_switches:"));
        Some((thread.file_name(), counts.filter_map(|(_, count)| count.trim().parse::<u64>().ok()).sum::<u64>()))
    };
    Ok(threads.flatten().filter_map(of_thread).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_has_memory_and_time() {
        let own = std::process::id();
        let memory = memory(own).unwrap();
        assert!(memory.resident >= memory.anonymous && memory.anonymous > 0.0);
        assert!(cpu_seconds(own).unwrap() > 0.0);
        assert!(context_switches(own).unwrap().contains_key(&OsString::from(own.to_string())));
        assert!(cpu_seconds(u32::MAX).is_err());
    }

    #[test]
    fn a_child_that_has_exited_is_left_out() {
        let mut child = Command::new("true").spawn().unwrap();
        let has_exited = || memory(child.id()).err().ok_or_else(|| "still running".to_owned());
        eventually(GRACE_PERIOD, "the child exits", has_exited).unwrap();
        assert!(with_children(std::process::id(), |pid| Ok(memory(pid)?.anonymous)).unwrap() > 0.0);
        child.wait().unwrap();
    }

    #[test]
    fn dropping_a_process_stops_it() {
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new("sleep");
        command.arg("600");
        let process = Process::start(command, &dir.path().join("log")).unwrap();
        let id = process.id();
        drop(process);
        assert!(!Path::new(&format!("/proc/{id}")).exists());
        assert!(cpu_seconds(id).is_err());
    }
}
