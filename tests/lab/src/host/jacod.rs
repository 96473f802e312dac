//! Starts, stops, pauses and kills the real `jacod` on a host.

use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use rustix::process::Signal;

use super::{Host, lock};
use crate::eventually;
use crate::options::JacodOptions;
use crate::process::{PidRecord, Process, read_lossy};
use crate::state::{read_json, write_json};

/// How long to wait for a daemon to respond.
const START_TIMEOUT: Duration = Duration::from_secs(40);

/// How long to wait for a daemon to exit.
const STOP_TIMEOUT: Duration = Duration::from_secs(90);

/// A handle to a host's daemon, which may or may not be running.
#[derive(Debug, Clone, Copy)]
pub struct Jacod<'a> {
    host: &'a Host,
}

impl Host {
    /// Writes `/etc/jaco/jacod.yaml` and starts the real `jacod` with the default paths, and with the user and
    /// privileges of its systemd unit. Returns when the daemon responds on its socket.
    pub fn start_jacod(&self, options: &JacodOptions) -> anyhow::Result<Jacod<'_>> {
        let daemon = self.spawn_jacod(options)?;
        daemon.wait_until_up(START_TIMEOUT)?;
        Ok(daemon)
    }

    /// Like [`Host::start_jacod`], but does not wait for the daemon to respond.
    pub fn spawn_jacod(&self, options: &JacodOptions) -> anyhow::Result<Jacod<'_>> {
        self.ensure_not_frozen()?;
        ensure!(!self.jacod().is_running(), "jacod is already running on {}", self.name());
        std::fs::write(self.path("/etc/jaco/jacod.yaml")?, options.to_yaml())?;
        self.start_network_helper()?;
        let line = options.command();
        let mut command = self.helper("serve", &line.iter().map(String::as_str).collect::<Vec<_>>());
        for (name, value) in options.environment() {
            command.env(name, value);
        }
        if let Some(seconds) = options.clock_shift() {
            self.prepare_clock(&mut command, seconds)?;
        }
        let mut process = Process::start(command, "jacod", self.log_dir().join("jacod.log"))?;
        // The daemon runs as long as the host does, even if this process exits first.
        process.detach();
        write_json(&self.dir.jacod(), &PidRecord::of(process.pid_promptly()?)?)?;
        lock(&self.helpers).push(process);
        Ok(self.jacod())
    }

    /// Restarts the network helper as root. On a server, its systemd units do this.
    fn start_network_helper(&self) -> anyhow::Result<()> {
        if let Ok(earlier) = read_json::<PidRecord>(&self.dir.network_helper()) {
            earlier.kill()?;
        }
        let command = self.enter(&["jacod", "--config", "/dev/null", "network-helper"]);
        let mut process = Process::start(command, "the network helper", self.log_dir().join("network-helper.log"))?;
        process.detach();
        write_json(&self.dir.network_helper(), &PidRecord::of(process.pid()?)?)?;
        lock(&self.helpers).push(process);
        Ok(())
    }

    /// Returns a handle to the host's `jacod`, whether or not it is running.
    pub fn jacod(&self) -> Jacod<'_> {
        Jacod { host: self }
    }
}

impl Jacod<'_> {
    fn record(&self) -> anyhow::Result<PidRecord> {
        let record = read_json::<PidRecord>(&self.host.dir.jacod()).ok().filter(|record| record.is_alive());
        record.with_context(|| format!("jacod is not running on {}", self.host.name()))
    }

    /// Returns the PID in the machine's PID namespace.
    pub fn pid(&self) -> anyhow::Result<u32> {
        Ok(u32::try_from(self.record()?.pid)?)
    }

    /// Returns whether the daemon is running. A paused daemon counts as running.
    pub fn is_running(&self) -> bool {
        self.record().is_ok()
    }

    /// Kills the daemon with SIGKILL and waits for it to exit.
    pub fn kill9(&self) -> anyhow::Result<()> {
        self.record()?.kill()?;
        self.reap();
        Ok(())
    }

    /// Stops the daemon as systemd does, and waits up to 90 s for it to exit. Returns the elapsed time.
    pub fn stop(&self) -> anyhow::Result<Duration> {
        let (record, begin) = (self.record()?, Instant::now());
        record.signal(Signal::TERM)?;
        ensure!(record.wait(STOP_TIMEOUT)?, "jacod on {} did not stop\n{}", self.host.name(), self.log_tail(30));
        self.reap();
        Ok(begin.elapsed())
    }

    fn reap(&self) {
        lock(&self.host.helpers).retain_mut(Process::is_running);
    }

    /// Suspends the daemon with SIGSTOP.
    pub fn pause(&self) -> anyhow::Result<()> {
        self.record()?.signal(Signal::STOP).map(|_| ())
    }

    /// Resumes the daemon with SIGCONT.
    pub fn resume(&self) -> anyhow::Result<()> {
        self.record()?.signal(Signal::CONT).map(|_| ())
    }

    /// Waits until the daemon responds on its socket.
    pub fn wait_until_up(&self, timeout: Duration) -> anyhow::Result<()> {
        let name = self.host.name();
        eventually(timeout, &format!("jacod on {name} responds"), || {
            if !self.is_running() {
                return Ok(Err(anyhow::anyhow!("jacod on {name} exited")));
            }
            // Try a plain connection first, because starting a client is more expensive.
            let socket = self.host.path("/run/jaco/jaco.sock").map_err(|error| error.to_string())?;
            UnixStream::connect(socket).map_err(|error| error.to_string())?;
            let output = self.host.jaco(&["cluster", "status"]).map_err(|error| error.to_string())?;
            if output.is_success() { Ok(Ok(())) } else { Err(output.stderr) }
        })
        .and_then(|ended| ended)
        .with_context(|| self.log_tail(30))
    }

    /// Returns the concatenated logs of all daemons that ran on this host.
    pub fn logs(&self) -> String {
        read_lossy(&self.host.log_dir().join("jacod.log"))
    }

    /// Returns the last lines of [`Jacod::logs`], under a heading with the host name.
    pub fn log_tail(&self, lines: usize) -> String {
        let text = self.logs();
        let all: Vec<&str> = text.lines().collect();
        let tail = all.get(all.len().saturating_sub(lines)..).unwrap_or_default();
        format!("jacod's log on {} ends with:\n{}", self.host.name(), tail.join("\n"))
    }
}
