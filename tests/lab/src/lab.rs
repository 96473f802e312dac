//! Starts a lab, attaches to a running one, and removes it.

use std::io::Write;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};

use crate::agent::{Request, StartResult, lock_and_clean_up};
use crate::binary::binary_path;
use crate::host::{Host, read_start_result};
use crate::namespace::call;
use crate::network::Network;
use crate::options::{LabOptions, lab_name};
use crate::process::{PidRecord, wait_child};
use crate::state::{HostDir, Record, current};
use crate::{WEB_IMAGE, WEB_IMAGE_CHANGES, announce, pack_web_image};

/// How long to wait for the keeper to clean up.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(90);

/// The duration of each startup phase.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Timings {
    /// Acquiring the lock, cleaning up after an earlier lab, and creating the switch.
    pub switch: Duration,
    /// Booting all hosts in parallel.
    pub hosts: Duration,
}

/// A set of hosts and the network between them. Only one lab with a given name can run on a machine.
///
/// Dropping the lab removes everything that it created. If this process exits in any other way, the keeper does the
/// same.
#[derive(Debug)]
pub struct Lab {
    record: Record,
    hosts: Vec<Host>,
    network: Network,
    timings: Timings,
    /// `None` if the lab was attached to, or has been detached.
    keeper: Option<(Child, ChildStdin)>,
}

impl Lab {
    /// Boots a lab and returns when its hosts are ready. Docker may still be starting; its first use on a host waits
    /// for it.
    ///
    /// # Errors
    /// Returns [`crate::LockError`] if another lab with this name is running. Nothing is left behind after any error.
    pub fn start(options: LabOptions) -> anyhow::Result<Lab> {
        ensure!((1..=64).contains(&options.hosts), "a lab has 1 to 64 hosts, not {}", options.hosts);
        let begin = Instant::now();
        let mut keeper = start_keeper(options)?;
        let stdin = keeper.stdin.take().context("the keeper's standard input")?;
        let stdout = keeper.stdout.take().context("the keeper's standard output")?;
        let record = match read_start_result(stdout).context("the keeper")? {
            StartResult::Switch(record) => *record,
            StartResult::Taken(taken) => {
                keeper.wait()?;
                return Err(taken.into());
            }
            StartResult::Failed(reason) => {
                keeper.wait()?;
                bail!("cannot create the lab: {reason}");
            }
            StartResult::Host => bail!("jaco-lab keep sent an unexpected response"),
        };
        let mut lab = Lab::open(record)?;
        lab.keeper = Some((keeper, stdin));
        lab.timings.switch = begin.elapsed();
        lab.each(Host::boot)?;
        lab.timings.hosts = begin.elapsed() - lab.timings.switch;
        announce(&format!(
            "lab: {} hosts in {:.2} s (switch {:.2} s)",
            lab.hosts.len(),
            begin.elapsed().as_secs_f64(),
            lab.timings.switch.as_secs_f64()
        ));
        Ok(lab)
    }

    fn open(record: Record) -> anyhow::Result<Lab> {
        let numbers = 1..=record.options.hosts;
        let hosts = numbers.map(|number| Host::open(HostDir::new(&record.folder, number))).collect::<Result<_, _>>()?;
        let network = Network::new(record.keeper, record.subnet, record.options.hosts, record.folder.clone());
        Ok(Lab { record, hosts, network, timings: Timings::default(), keeper: None })
    }

    /// Attaches to the lab named by [`lab_name`], if it is running. The lab keeps running when the returned value is
    /// dropped.
    pub fn attach() -> anyhow::Result<Option<Lab>> {
        current(&lab_name())?.map(Lab::open).transpose()
    }

    /// Keeps the lab running after this process exits, until [`Lab::down`].
    pub fn detach(mut self) -> anyhow::Result<()> {
        match self.keeper.take() {
            Some((_, mut stdin)) => stdin.write_all(b"detach\n").context("the keeper"),
            None => Ok(()),
        }
    }

    /// Stops the lab, even if another process started it, and returns when the cleanup is complete.
    pub fn down(mut self) -> anyhow::Result<()> {
        match self.keeper.take() {
            Some(keeper) => stop_keeper(keeper),
            None => {
                let keeper = self.record.keeper;
                keeper.signal(rustix::process::Signal::TERM)?;
                ensure!(keeper.wait(CLEANUP_TIMEOUT)?, "the lab was not removed within {CLEANUP_TIMEOUT:?}");
                Ok(())
            }
        }
    }

    /// Removes the leftovers of a stopped lab named by [`lab_name`]. Every start does this first.
    ///
    /// # Errors
    /// Returns [`crate::LockError`] if that lab is running.
    pub fn remove_stale() -> anyhow::Result<()> {
        lock_and_clean_up(&lab_name()).map(|_| ())
    }

    /// Returns the host with this number, starting at 1.
    ///
    /// # Panics
    /// Panics if there is no such host, which is a bug in the test.
    #[allow(clippy::panic)] // Using a host that the lab does not have is a bug in the test.
    pub fn host(&self, number: usize) -> &Host {
        match number.checked_sub(1).and_then(|index| self.hosts.get(index)) {
            Some(host) => host,
            None => panic!("the lab has hosts 1 to {}, not {number}", self.hosts.len()),
        }
    }

    /// Returns the host with this name, such as `host1`.
    pub fn host_named(&self, name: &str) -> anyhow::Result<&Host> {
        let found = self.hosts.iter().find(|host| host.name() == name);
        found.with_context(|| format!("there is no {name}: the lab has host1 to host{}", self.hosts.len()))
    }

    /// Returns all hosts, including stopped ones.
    pub fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    /// Returns the network between the hosts.
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// Returns the startup timings, which are zero for an attached lab.
    pub fn timings(&self) -> Timings {
        self.timings
    }

    /// Returns the lab's directory.
    pub fn dir(&self) -> &std::path::Path {
        &self.record.folder
    }

    /// Returns the PIDs of the keeper and of the process that started the lab, in the machine's PID namespace.
    pub fn processes(&self) -> (i32, i32) {
        (self.record.keeper.pid, self.record.owner.pid)
    }

    /// Runs `work` on all hosts in parallel. Returns the first error, with the host name as context.
    pub fn each(&self, work: impl Fn(&Host) -> anyhow::Result<()> + Sync) -> anyhow::Result<()> {
        let work = &work;
        std::thread::scope(|scope| {
            let workers: Vec<_> = self.hosts.iter().map(|host| (host, scope.spawn(move || work(host)))).collect();
            let mut result = Ok(());
            for (host, worker) in workers {
                let done = worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
                result = result.and(done.with_context(|| host.name().to_owned()));
            }
            result
        })
    }

    /// Builds [`WEB_IMAGE`], the small web server image of the end-to-end tests, on every host.
    pub fn build_web_image(&self) -> anyhow::Result<()> {
        let dir = tempfile::tempdir()?;
        let tar = pack_web_image(dir.path())?;
        self.each(|host| host.import_image(&tar, WEB_IMAGE, WEB_IMAGE_CHANGES))
    }

    /// Loads the Postgres, Redis, nginx and Python images on every host (see `tests/images/README.md`). The first call
    /// on a machine builds them from Debian packages, which takes a minute or two.
    pub fn load_real_images(&self) -> anyhow::Result<()> {
        let archive = call(concat!(env!("CARGO_MANIFEST_DIR"), "/../images/make"), &[])?;
        self.each(|host| host.docker(&["load", "--quiet", "--input", archive.trim()]).map(drop))
    }

    /// Returns diagnostics for a failure: which hosts are running, the tail of each daemon log, and the switch rules.
    pub fn diagnostics(&self) -> String {
        let rules = self.network.rules().unwrap_or_else(|error| format!("{error:#}"));
        let hosts: String = self
            .hosts
            .iter()
            .map(|host| {
                let state = if host.is_running() { "running" } else { "off" };
                format!("{} is {state}; {}\n", host.name(), host.jacod().log_tail(25))
            })
            .collect();
        format!("{hosts}{rules}")
    }
}

fn start_keeper(options: LabOptions) -> anyhow::Result<Child> {
    let command: Vec<String> = std::env::args().collect();
    let request = Request { options, owner: PidRecord::of(std::process::id())?, command: command.join(" ") };
    let path = binary_path("jaco-lab");
    Command::new(&path)
        .arg("keep")
        .arg(serde_json::to_string(&request)?)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .with_context(|| format!("cannot start {}; build it with `cargo build -p jaco-lab`", path.display()))
}

fn stop_keeper((mut keeper, stdin): (Child, ChildStdin)) -> anyhow::Result<()> {
    drop(stdin);
    let status =
        wait_child(&mut keeper, CLEANUP_TIMEOUT)?.with_context(|| format!("not removed within {CLEANUP_TIMEOUT:?}"))?;
    ensure!(status.success(), "cleanup is incomplete: the keeper failed with {status}");
    Ok(())
}

impl Drop for Lab {
    fn drop(&mut self) {
        if let Some(keeper) = self.keeper.take()
            && let Err(error) = stop_keeper(keeper)
        {
            announce(&format!("lab in {}: {error:#}", self.record.folder.display()));
        }
    }
}
