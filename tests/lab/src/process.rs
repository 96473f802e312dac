//! Identifies, waits for and kills processes, and collects command output.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use serde::{Deserialize, Serialize};

use crate::eventually;

/// How long to wait for a killed process to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(20);

/// A PID and the process's start time in clock ticks since boot. Unlike a PID alone, the pair is never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PidRecord {
    /// The PID in the machine's PID namespace.
    pub(crate) pid: i32,
    /// Field 22 of `/proc/<pid>/stat`, see proc(5).
    pub(crate) started: u64,
}

impl PidRecord {
    /// Returns the record of an existing process.
    pub(crate) fn of(pid: u32) -> anyhow::Result<PidRecord> {
        let pid = i32::try_from(pid)?;
        let (_, started) = stat(pid).with_context(|| format!("process {pid} is gone"))?;
        Ok(PidRecord { pid, started })
    }

    /// Returns whether the process is running. Zombies do not count.
    pub(crate) fn is_alive(self) -> bool {
        stat(self.pid).is_some_and(|(state, started)| started == self.started && state != 'Z' && state != 'X')
    }

    /// Sends a signal. Returns `false` if the process no longer exists.
    pub(crate) fn signal(self, signal: Signal) -> anyhow::Result<bool> {
        let Some(descriptor) = self.open()? else { return Ok(false) };
        match pidfd_send_signal(&descriptor, signal) {
            Ok(()) => Ok(true),
            Err(rustix::io::Errno::SRCH) => Ok(false),
            Err(error) => Err(error).with_context(|| format!("signal to process {}", self.pid)),
        }
    }

    /// Waits for the process to exit. Returns `false` on timeout.
    pub(crate) fn wait(self, timeout: Duration) -> anyhow::Result<bool> {
        // A process is shown as a zombie once its first thread has exited. The others may still hold its sockets.
        let exists = |record: PidRecord| stat(record.pid).is_some_and(|(_, started)| started == record.started);
        let Some(descriptor) = self.open_if(exists)? else { return Ok(true) };
        until_readable(&descriptor, timeout)
    }

    /// Kills the process and waits for it to exit.
    pub(crate) fn kill(self) -> anyhow::Result<()> {
        if self.signal(Signal::KILL)? {
            ensure!(self.wait(KILL_TIMEOUT)?, "process {} did not die within {KILL_TIMEOUT:?}", self.pid);
        }
        Ok(())
    }

    /// Opens a pidfd, or returns `None` if the PID no longer refers to this process.
    pub(crate) fn open(self) -> anyhow::Result<Option<OwnedFd>> {
        self.open_if(PidRecord::is_alive)
    }

    fn open_if(self, is_valid: impl Fn(PidRecord) -> bool) -> anyhow::Result<Option<OwnedFd>> {
        let pid = Pid::from_raw(self.pid).context("no process id")?;
        let descriptor = match pidfd_open(pid, PidfdFlags::empty()) {
            Ok(descriptor) => descriptor,
            // For an ID that is in use but is not a process, such as a thread ID, Linux returns EINVAL, and newer
            // versions ENOENT.
            Err(rustix::io::Errno::SRCH | rustix::io::Errno::INVAL | rustix::io::Errno::NOENT) => return Ok(None),
            Err(error) => return Err(error).with_context(|| format!("process {pid}")),
        };
        // Check after opening, because from then on the pidfd cannot refer to a different process.
        Ok(is_valid(self).then_some(descriptor))
    }
}

/// Returns the state and start time of a process.
fn stat(pid: i32) -> Option<(char, u64)> {
    parse_stat(&std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
}

/// Parses `/proc/<pid>/stat`. The name in parentheses may contain any character, so fields are counted from the last
/// closing parenthesis.
fn parse_stat(text: &str) -> Option<(char, u64)> {
    let (_, rest) = text.rsplit_once(") ")?;
    let mut fields = rest.split(' ');
    let state = fields.next()?.chars().next()?;
    Some((state, fields.nth(18)?.parse().ok()?))
}

fn until_readable(descriptor: &OwnedFd, timeout: Duration) -> anyhow::Result<bool> {
    let end = Instant::now() + timeout;
    loop {
        let left = end.saturating_duration_since(Instant::now());
        let mut descriptors = [PollFd::new(descriptor, PollFlags::IN)];
        match poll(&mut descriptors, Some(&left.try_into()?)) {
            Ok(0) => return Ok(false),
            Ok(_) => return Ok(true),
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error).context("poll"),
        }
    }
}

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Output {
    /// The exit code. 128 plus the signal number if a signal killed the command, and 137 after a timeout.
    pub status: i32,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

impl Output {
    /// Returns whether the command exited with code 0.
    #[must_use]
    pub fn is_success(&self) -> bool {
        self.status == 0
    }

    /// Returns standard output, or an error that contains all output if the exit code is nonzero.
    pub fn ok(self) -> anyhow::Result<String> {
        ensure!(
            self.is_success(),
            "exited with code {}\nstdout: {}\nstderr: {}",
            self.status,
            self.stdout,
            self.stderr
        );
        Ok(self.stdout)
    }
}

/// A process running on a host. It is killed when this value is dropped, or when the host stops.
///
/// This value owns the helper process outside the host, whose only child is the actual process.
#[derive(Debug)]
pub struct Process {
    helper: Child,
    command: String,
    log: PathBuf,
    kill_on_drop: bool,
}

impl Process {
    /// Starts a helper and appends its output to a log file.
    pub(crate) fn start(mut enter: Command, command: &str, log: PathBuf) -> anyhow::Result<Process> {
        let file = File::options().create(true).append(true).open(&log).with_context(|| log.display().to_string())?;
        let helper = enter
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .spawn()
            .with_context(|| format!("cannot start {command}"))?;
        Ok(Process { helper, command: command.to_owned(), log, kill_on_drop: true })
    }

    /// Returns the combined standard output and standard error so far.
    pub fn output(&self) -> String {
        read_lossy(&self.log)
    }

    /// Returns the PID in the machine's PID namespace.
    ///
    /// # Errors
    /// Fails if the process has exited, or has not started within ten seconds.
    pub fn pid(&mut self) -> anyhow::Result<u32> {
        let helper = self.helper.id();
        let what = format!("{} runs", self.command);

        eventually(Duration::from_secs(10), &what, || {
            if let Ok(Some(status)) = self.helper.try_wait() {
                return Ok(Err(anyhow::anyhow!("{} exited with {status}: {}", self.command, self.output())));
            }
            child_of(helper).map(Ok).ok_or_else(|| "not yet".to_owned())
        })?
    }

    /// Like [`Process::pid`], but polls every millisecond at first, so that the caller can kill the process early in
    /// its startup.
    #[allow(clippy::disallowed_methods)] // The poll interval of `eventually` is too long for this.
    pub(crate) fn pid_promptly(&mut self) -> anyhow::Result<u32> {
        let end = Instant::now() + Duration::from_millis(100);
        while child_of(self.helper.id()).is_none() && Instant::now() < end {
            std::thread::sleep(Duration::from_millis(1));
        }
        self.pid()
    }

    /// Sends the process a signal by number, see signal(7).
    pub fn signal(&mut self, number: i32) -> anyhow::Result<()> {
        let signal = Signal::from_named_raw(number).with_context(|| format!("no signal {number}"))?;
        PidRecord::of(self.pid()?)?.signal(signal).map(|_| ())
    }

    /// Returns whether the process is still running.
    pub fn is_running(&mut self) -> bool {
        matches!(self.helper.try_wait(), Ok(None))
    }

    /// Waits for the process to exit. Returns its exit code as in [`Output::status`], or `None` on timeout.
    pub fn wait(&mut self, timeout: Duration) -> anyhow::Result<Option<i32>> {
        wait_child(&mut self.helper, timeout).map(|status| status.map(exit_code))
    }

    /// Kills the process and its process group, and waits for it to exit.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        kill_helper(&mut self.helper).map(|_| ())
    }

    /// Keeps the process running when this value is dropped.
    pub(crate) fn detach(&mut self) {
        self.kill_on_drop = false;
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.kill_on_drop {
            let _ = kill_helper(&mut self.helper);
        } else {
            let _ = self.helper.try_wait();
        }
    }
}

/// Runs a helper until it exits or times out. Output goes to files, because leftover background processes could keep a
/// pipe open.
pub fn run(mut enter: Command, command: &str, timeout: Duration) -> anyhow::Result<Output> {
    let mut stdout = tempfile::tempfile()?;
    let mut stderr = tempfile::tempfile()?;
    let mut helper = enter
        .stdin(Stdio::null())
        .stdout(stdout.try_clone()?)
        .stderr(stderr.try_clone()?)
        .spawn()
        .with_context(|| format!("cannot start {command}"))?;
    let ended = wait_child(&mut helper, timeout)?;
    let mut note = String::new();
    let status = match ended {
        Some(status) => exit_code(status),
        None => {
            kill_helper(&mut helper)?;
            note = format!("\nkilled: timed out after {timeout:?}");
            137
        }
    };
    Ok(Output { status, stdout: read_from_start(&mut stdout)?, stderr: read_from_start(&mut stderr)? + &note })
}

fn read_from_start(file: &mut File) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    file.seek(SeekFrom::Start(0))?;
    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Waits for a child of this process.
pub(crate) fn wait_child(child: &mut Child, timeout: Duration) -> anyhow::Result<Option<ExitStatus>> {
    if let Some(status) = child.try_wait()? {
        return Ok(Some(status));
    }
    // The child has not been reaped yet, so its PID cannot have been reused.
    let pid = Pid::from_raw(i32::try_from(child.id())?).context("no process id")?;
    let descriptor = pidfd_open(pid, PidfdFlags::empty()).context("the child's descriptor")?;
    if until_readable(&descriptor, timeout)? { Ok(Some(child.wait()?)) } else { Ok(None) }
}

/// Kills a helper's child, which makes the helper exit too. Falls back to killing the helper itself.
fn kill_helper(helper: &mut Child) -> anyhow::Result<ExitStatus> {
    let child = child_of(helper.id()).and_then(|pid| Pid::from_raw(i32::try_from(pid).ok()?));
    if let Some(group) = child.filter(|child| rustix::process::getpgid(Some(*child)) == Ok(*child)) {
        let _ = rustix::process::kill_process_group(group, Signal::KILL);
        if let Some(status) = wait_child(helper, Duration::from_secs(5))? {
            return Ok(status);
        }
    }
    let _ = helper.kill();
    // Use a timeout, because even SIGKILL does not terminate a process in a frozen v1 cgroup.
    wait_child(helper, Duration::from_secs(5))?.context("the helper did not exit; its host may be frozen")
}

/// Returns the first child of a single-threaded process.
fn child_of(pid: u32) -> Option<u32> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).ok()?;
    text.split_whitespace().next()?.parse().ok()
}

/// Returns the exit code as a shell reports it.
pub(crate) fn exit_code(status: ExitStatus) -> i32 {
    use std::os::unix::process::ExitStatusExt;
    status.code().or_else(|| status.signal().map(|signal| 128 + signal)).unwrap_or(-1)
}

/// Returns the contents of a file, or an empty string if it cannot be read.
pub(crate) fn read_lossy(path: &Path) -> String {
    std::fs::read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
}

#[cfg(test)]
mod tests;
