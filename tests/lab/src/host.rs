//! Boots, kills and freezes a lab host, and runs commands on it.

mod clock;
mod disk;
mod engine;
mod jacod;

use std::io::{BufRead, BufReader};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use serde_json::Value;

use crate::agent::{StartResult, UNSET_ENV_VARS, kill_host};
use crate::binary::binary_path;
use crate::cgroup;
use crate::namespace::inside_network;
use crate::network::Network;
use crate::process::{Output, PidRecord, Process, read_lossy, run};
use crate::state::{HostDir, HostSpec, host_address, read_json};

pub use engine::NEWEST_BIN_DIR;
pub use jacod::Jacod;

/// Default command timeout.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);

/// A host, which may be running or off. Its disks persist while it is off.
///
/// All methods take `&self`, so that several test threads can use a host concurrently.
#[derive(Debug)]
pub struct Host {
    name: String,
    spec: HostSpec,
    dir: HostDir,
    /// The launcher, if it is a child of this process.
    launcher: Mutex<Option<Child>>,
    /// Helpers of the processes that run until the host stops. They are kept so that they can be reaped.
    helpers: Mutex<Vec<Process>>,
    /// Sequence number for the log files of spawned processes.
    spawned: AtomicUsize,
}

impl Host {
    /// Opens the host with this directory, whether or not it is running.
    pub(crate) fn open(dir: HostDir) -> anyhow::Result<Host> {
        let spec: HostSpec = read_json(&dir.spec())?;
        Ok(Host {
            name: spec.name(),
            spec,
            dir,
            launcher: Mutex::new(None),
            helpers: Mutex::new(Vec::new()),
            spawned: AtomicUsize::new(0),
        })
    }

    /// Returns the host's name, which is also its hostname.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the host's number, starting at 1.
    pub fn number(&self) -> usize {
        self.spec.number
    }

    /// Returns the host's IP address.
    pub fn address(&self) -> Ipv4Addr {
        host_address(self.spec.subnet, self.spec.number)
    }

    /// Returns the init process (PID 1) of the running host.
    fn init(&self) -> anyhow::Result<PidRecord> {
        let init = read_json::<PidRecord>(&self.dir.init()).ok().filter(|init| init.is_alive());
        init.with_context(|| format!("{} is not running", self.name))
    }

    /// Returns whether the host is running.
    pub fn is_running(&self) -> bool {
        self.init().is_ok()
    }

    /// Translates a path on the running host to a path on the machine. Absolute symlinks resolve to paths outside the
    /// host.
    pub fn path(&self, inside: &str) -> anyhow::Result<PathBuf> {
        Ok(PathBuf::from(format!("/proc/{}/root", self.init()?.pid)).join(inside.trim_start_matches('/')))
    }

    /// Returns the directory that contains the host's files.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the directory that contains `jacod.log`, `dockerd.log`, `init.log`, and the logs of spawned processes.
    pub fn log_dir(&self) -> PathBuf {
        self.dir.path().join("log")
    }

    /// Boots the host from its current disks, and returns when its network and file systems are ready. Its Docker
    /// daemon, if any, may still be starting.
    pub fn boot(&self) -> anyhow::Result<()> {
        ensure!(!self.is_running(), "{} is running", self.name);
        self.start_launcher().with_context(|| format!("{} did not boot", self.name))
    }

    fn start_launcher(&self) -> anyhow::Result<()> {
        // Clean up after a host that this process did not kill. Usually nothing is left.
        kill_host(&self.dir, &self.spec.group())?;
        let path = self.dir.log("init.log");
        let log = std::fs::File::options().create(true).append(true).open(&path)?;
        let mut launcher = Command::new(binary_path("jaco-lab"))
            .arg("launch")
            .arg(self.dir.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()
            .context("cannot start jaco-lab")?;
        let stdout = launcher.stdout.take().context("no standard output")?;
        lock(&self.launcher).replace(launcher);
        match read_start_result(stdout).with_context(|| read_lossy(&path))? {
            StartResult::Host => Ok(()),
            StartResult::Failed(reason) => bail!(reason),
            StartResult::Switch(_) | StartResult::Taken(_) => bail!("jaco-lab launch sent an unexpected response"),
        }
    }

    /// Kills the whole host immediately, like a power failure. The network is disconnected first, so that closing
    /// sockets send nothing. The disks and the machine's page cache are kept, so unsynced data is not lost.
    pub fn kill(&self) -> anyhow::Result<()> {
        self.init()?;
        Network::unplug(self.spec.keeper, &self.name)?;
        kill_host(&self.dir, &self.spec.group())?;
        if let Some(mut launcher) = lock(&self.launcher).take() {
            launcher.wait()?;
        }
        lock(&self.helpers).retain_mut(Process::is_running);
        for file in [self.dir.init(), self.dir.launcher(), self.dir.jacod()] {
            let _ = std::fs::remove_file(file);
        }
        Network::remove_port(self.spec.keeper, &self.name)
    }

    /// Suspends every process of the host, like a machine that hangs. The kernel still responds to pings and accepts
    /// connections.
    pub fn freeze(&self) -> anyhow::Result<()> {
        self.init()?;
        cgroup::set_frozen(&self.spec.group(), true)
    }

    /// Reverts [`Host::freeze`].
    pub fn thaw(&self) -> anyhow::Result<()> {
        self.init()?;
        cgroup::set_frozen(&self.spec.group(), false)
    }

    /// Leaves the host only this many bytes for its page cache and new allocations. `None` removes the limit.
    pub fn limit_memory(&self, headroom: Option<u64>) -> anyhow::Result<()> {
        cgroup::limit_memory(&self.spec.group(), headroom)
    }

    /// Fails if the host is frozen. A process started there would be frozen too, and could not even be killed.
    fn ensure_not_frozen(&self) -> anyhow::Result<()> {
        self.init()?;
        ensure!(!cgroup::is_frozen(&self.spec.group()), "{} is frozen and cannot start processes", self.name);
        Ok(())
    }

    /// Runs a command on the host and returns its output, even if the command fails. After two minutes, the command is
    /// killed and the status is 137.
    ///
    /// # Errors
    /// Fails if the host is not running, or is frozen.
    pub fn run(&self, command: &[&str]) -> anyhow::Result<Output> {
        self.run_within(COMMAND_TIMEOUT, command)
    }

    /// Like [`Host::run`], but with a custom timeout.
    pub fn run_within(&self, timeout: Duration, command: &[&str]) -> anyhow::Result<Output> {
        self.ensure_not_frozen()?;
        run(self.enter(command), &command.join(" "), timeout)
    }

    /// Starts a process on the host. It is killed when the returned value is dropped, or when the host stops.
    pub fn spawn(&self, command: &[&str]) -> anyhow::Result<Process> {
        self.ensure_not_frozen()?;
        let number = self.spawned.fetch_add(1, Ordering::Relaxed);
        let program = Path::new(command.first().unwrap_or(&"")).file_name().unwrap_or_default().to_string_lossy();
        let log = self.dir.log(&format!("{program}-{}-{number}.log", std::process::id()));
        Process::start(self.enter(command), &command.join(" "), log)
    }

    /// Runs `work` on a thread in the host's network namespace, for an in-process server or client.
    pub fn inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> anyhow::Result<T> {
        inside_network(self.init()?, work)
    }

    /// Builds the helper invocation that runs a command on the host as root.
    fn enter(&self, command: &[&str]) -> Command {
        self.helper("enter", command)
    }

    /// Builds the helper invocation that runs a command on the host through the `jaco-lab` subcommand `task`.
    fn helper(&self, task: &str, command: &[&str]) -> Command {
        let mut enter = Command::new(binary_path("jaco-lab"));
        enter.arg(task).arg(self.dir.path()).arg("--").args(command);
        for variable in UNSET_ENV_VARS {
            enter.env_remove(variable);
        }
        enter
    }

    /// Runs the real `jaco` against the default socket and returns its output, even if it fails. After two minutes, it
    /// is killed and the status is 137.
    ///
    /// # Errors
    /// Fails if the host is not running.
    pub fn jaco(&self, arguments: &[&str]) -> anyhow::Result<Output> {
        self.jaco_within(COMMAND_TIMEOUT, arguments)
    }

    /// Like [`Host::jaco`], but with a custom timeout.
    pub fn jaco_within(&self, timeout: Duration, arguments: &[&str]) -> anyhow::Result<Output> {
        let client = binary_path("jaco").display().to_string();
        let mut command = vec![client.as_str()];
        command.extend(arguments);
        self.run_within(timeout, &command)
    }

    /// Builds a `jaco` command for this host's daemon. The client runs outside the host as a direct child process, so
    /// the caller can kill it, or attach pipes or a terminal.
    pub fn jaco_command(&self, arguments: &[&str]) -> anyhow::Result<Command> {
        let mut command = Command::new(binary_path("jaco"));
        command.arg("--socket").arg(self.path("/run/jaco/jaco.sock")?).args(arguments).stdin(Stdio::null());
        for variable in UNSET_ENV_VARS {
            command.env_remove(variable);
        }
        Ok(command)
    }

    /// Runs `jaco -o json` and parses the output.
    ///
    /// # Errors
    /// Fails if the command exits with a nonzero code, or does not print JSON.
    pub fn jaco_json(&self, arguments: &[&str]) -> anyhow::Result<Value> {
        let mut all = vec!["-o", "json"];
        all.extend(arguments);
        let what = || format!("jaco {} on {}", all.join(" "), self.name);
        let text = self.jaco(&all)?.ok().with_context(what)?;
        serde_json::from_str(&text).with_context(|| format!("{}: no JSON: {text}", what()))
    }
}

/// Reads the start result from a child process. Fails if the process exits without sending one.
pub(crate) fn read_start_result(stdout: impl std::io::Read) -> anyhow::Result<StartResult> {
    let mut line = String::new();
    BufReader::new(stdout).read_line(&mut line).context("no response")?;
    serde_json::from_str(&line).with_context(|| format!("the process exited without a response ({line:?})"))
}

/// Locks a mutex and ignores poisoning, because no update under these locks can be left half done.
fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
