//! Boots, kills and freezes one host of a lab, and runs programs in it.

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

use crate::agent::{Answer, FOREIGN, end_host};
use crate::cgroup;
use crate::namespace::inside_network;
use crate::network::Network;
use crate::process::{Output, PidRecord, Process, read_lossy, run};
use crate::program::program;
use crate::state::{HostFolder, HostSpec, host_address, read_json};

pub use engine::NEWEST_PROGRAMS;
pub use jacod::Jacod;

/// Deadline of commands without one of their own.
const COMMAND: Duration = Duration::from_secs(120);

/// A host, running or off. Its disks are kept while it is off.
///
/// All methods take `&self`, so that threads of a test can use a host at the same time.
#[derive(Debug)]
pub struct Host {
    name: String,
    spec: HostSpec,
    folder: HostFolder,
    /// The launcher, if it is a child of this process.
    launcher: Mutex<Option<Child>>,
    /// Helper processes of programs that end with the host. They are kept so that they can be reaped.
    helpers: Mutex<Vec<Process>>,
    /// Numbers the log files of spawned programs.
    spawned: AtomicUsize,
}

impl Host {
    /// The host with these files, running or not.
    pub(crate) fn open(folder: HostFolder) -> anyhow::Result<Host> {
        let spec: HostSpec = read_json(&folder.spec())?;
        Ok(Host {
            name: spec.name(),
            spec,
            folder,
            launcher: Mutex::new(None),
            helpers: Mutex::new(Vec::new()),
            spawned: AtomicUsize::new(0),
        })
    }

    /// Its name, which is its host name as well.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its number, from 1 on.
    pub fn number(&self) -> usize {
        self.spec.number
    }

    /// Its address.
    pub fn address(&self) -> Ipv4Addr {
        host_address(self.spec.subnet, self.spec.number)
    }

    /// Process 1 of the running host.
    fn init(&self) -> anyhow::Result<PidRecord> {
        let init = read_json::<PidRecord>(&self.folder.init()).ok().filter(|init| init.is_alive());
        init.with_context(|| format!("{} is not running", self.name))
    }

    /// Whether it runs.
    pub fn is_running(&self) -> bool {
        self.init().is_ok()
    }

    /// The path of a file of the running host, as the machine sees it. Links with absolute targets lead out of the host.
    pub fn path(&self, inside: &str) -> anyhow::Result<PathBuf> {
        Ok(PathBuf::from(format!("/proc/{}/root", self.init()?.pid)).join(inside.trim_start_matches('/')))
    }

    /// Folder of the host's files.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Folder of the logs: `jacod.log`, `dockerd.log`, `init.log`, and those of spawned programs.
    pub fn log_folder(&self) -> PathBuf {
        self.folder.path().join("log")
    }

    /// Boots the host with its present disks, and returns when its network and file systems are ready. Its engine, if
    /// it has one, may still be starting.
    pub fn boot(&self) -> anyhow::Result<()> {
        ensure!(!self.is_running(), "{} is running", self.name);
        self.start_launcher().with_context(|| format!("{} did not boot", self.name))
    }

    fn start_launcher(&self) -> anyhow::Result<()> {
        // Removes what is left of a host that was not killed by this process. Usually that is nothing.
        end_host(&self.folder, &self.spec.group())?;
        let path = self.folder.log("init.log");
        let log = std::fs::File::options().create(true).append(true).open(&path)?;
        let mut launcher = Command::new(program("jaco-lab"))
            .arg("launch")
            .arg(self.folder.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()
            .context("jaco-lab could not be started")?;
        let stdout = launcher.stdout.take().context("no standard output")?;
        hold(&self.launcher).replace(launcher);
        match read_answer(stdout).with_context(|| read_lossy(&path))? {
            Answer::Host => Ok(()),
            Answer::Failed(reason) => bail!(reason),
            Answer::Switch(_) | Answer::Taken(_) => bail!("jaco-lab launch gave the answer of another program"),
        }
    }

    /// Kills the whole host at once, like a power cut. Its network is cut first, so that no closing socket sends
    /// anything. Disks are kept, and so is the machine's page cache: data that was not synced is not lost.
    pub fn kill(&self) -> anyhow::Result<()> {
        self.init()?;
        Network::unplug(self.spec.keeper, &self.name)?;
        end_host(&self.folder, &self.spec.group())?;
        if let Some(mut launcher) = hold(&self.launcher).take() {
            launcher.wait()?;
        }
        hold(&self.helpers).retain_mut(Process::is_running);
        for file in [self.folder.init(), self.folder.launcher(), self.folder.jacod()] {
            let _ = std::fs::remove_file(file);
        }
        Network::remove_port(self.spec.keeper, &self.name)
    }

    /// Stops every process of the host without killing it, like a machine that hangs. Its kernel still answers pings
    /// and accepts connections.
    pub fn freeze(&self) -> anyhow::Result<()> {
        self.init()?;
        cgroup::set_frozen(&self.spec.group(), true)
    }

    /// Undoes [`Host::freeze`].
    pub fn thaw(&self) -> anyhow::Result<()> {
        self.init()?;
        cgroup::set_frozen(&self.spec.group(), false)
    }

    /// Leaves the host this many bytes for its page cache and for growth. `None` lifts the limit.
    pub fn squeeze_memory(&self, spare: Option<u64>) -> anyhow::Result<()> {
        cgroup::squeeze_memory(&self.spec.group(), spare)
    }

    /// Fails when the host is frozen: a program that is started in it would be frozen, too, and could not even be killed.
    fn ensure_awake(&self) -> anyhow::Result<()> {
        self.init()?;
        ensure!(!cgroup::is_frozen(&self.spec.group()), "{} is frozen: nothing can be started in it", self.name);
        Ok(())
    }

    /// Runs a command in the host and returns its result, also after a failure. After two minutes it is killed, which gives status 137.
    ///
    /// # Errors
    /// When the host does not run, or is frozen.
    pub fn run(&self, command: &[&str]) -> anyhow::Result<Output> {
        self.run_within(COMMAND, command)
    }

    /// The same with another deadline.
    pub fn run_within(&self, deadline: Duration, command: &[&str]) -> anyhow::Result<Output> {
        self.ensure_awake()?;
        run(self.enter(command), &command.join(" "), deadline)
    }

    /// Starts a program in the host. It ends when the returned process is dropped, or when the host ends.
    pub fn spawn(&self, command: &[&str]) -> anyhow::Result<Process> {
        self.ensure_awake()?;
        let number = self.spawned.fetch_add(1, Ordering::Relaxed);
        let program = Path::new(command.first().unwrap_or(&"")).file_name().unwrap_or_default().to_string_lossy();
        let log = self.folder.log(&format!("{program}-{}-{number}.log", std::process::id()));
        Process::start(self.enter(command), &command.join(" "), log)
    }

    /// Runs `work` on a thread whose sockets are in the host's network, for a server or client without a program of its own.
    pub fn inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> anyhow::Result<T> {
        inside_network(self.init()?, work)
    }

    /// The helper that runs a command in the host as root, not started yet.
    fn enter(&self, command: &[&str]) -> Command {
        self.helper("enter", command)
    }

    /// The helper that does this task with a command in the host, not started yet.
    fn helper(&self, task: &str, command: &[&str]) -> Command {
        let mut enter = Command::new(program("jaco-lab"));
        enter.arg(task).arg(self.folder.path()).arg("--").args(command);
        for variable in FOREIGN {
            enter.env_remove(variable);
        }
        enter
    }

    /// Runs the real `jaco` on the default socket and returns its result, also after a failure. After two minutes it is killed, which gives
    /// status 137.
    ///
    /// # Errors
    /// When the host does not run.
    pub fn jaco(&self, arguments: &[&str]) -> anyhow::Result<Output> {
        self.jaco_within(COMMAND, arguments)
    }

    /// The same with another deadline.
    pub fn jaco_within(&self, deadline: Duration, arguments: &[&str]) -> anyhow::Result<Output> {
        let client = program("jaco").display().to_string();
        let mut command = vec![client.as_str()];
        command.extend(arguments);
        self.run_within(deadline, &command)
    }

    /// A `jaco` command for this host's daemon. The client runs outside the host as a direct child process, so the caller can kill it,
    /// or attach pipes or a terminal.
    pub fn jaco_command(&self, arguments: &[&str]) -> anyhow::Result<Command> {
        let mut command = Command::new(program("jaco"));
        command.arg("--socket").arg(self.path("/run/jaco/jaco.sock")?).args(arguments).stdin(Stdio::null());
        for variable in FOREIGN {
            command.env_remove(variable);
        }
        Ok(command)
    }

    /// Runs `jaco -o json` and parses the answer.
    ///
    /// # Errors
    /// When it ends with anything but exit code 0, or prints no JSON.
    pub fn jaco_json(&self, arguments: &[&str]) -> anyhow::Result<Value> {
        let mut all = vec!["-o", "json"];
        all.extend(arguments);
        let what = || format!("jaco {} on {}", all.join(" "), self.name);
        let text = self.jaco(&all)?.ok().with_context(what)?;
        serde_json::from_str(&text).with_context(|| format!("{}: no JSON: {text}", what()))
    }
}

/// Reads the answer of a process that was started. It is an error when the process ends without one.
pub(crate) fn read_answer(stdout: impl std::io::Read) -> anyhow::Result<Answer> {
    let mut line = String::new();
    BufReader::new(stdout).read_line(&mut line).context("no answer")?;
    serde_json::from_str(&line).with_context(|| format!("it ended without an answer ({line:?})"))
}

/// Takes a lock, also after a panic of another holder, as no change under these locks can be half done.
fn hold<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
