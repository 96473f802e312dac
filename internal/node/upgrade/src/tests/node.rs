//! Fakes a node: its systemd, its daemon and its package manager.
//!
//! The `jacod` file is a text file with a version and a behavior. A restart reads that file, so the running daemon is
//! the one that the upgrade actually installed.
//!
//! | Behavior | The daemon |
//! |---|---|
//! | `works` | is ready immediately |
//! | `slow` | is ready after 20 s |
//! | `unready` | responds, but has no quorum |
//! | `mute` | starts, but does not respond |
//! | `hangs` | never finishes starting |
//! | `fails` | fails to start, and reports a reason |
//! | `crashes` | exits every 3 s, and is restarted |
//! | `exits` | exits after 3 s |
//! | `misconfigured` | rejects the configuration |

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

use jaco_client::FAILED_STATUS;
use jaco_proto::v1::{ClusterStatusResponse, NodeState, NodeStatusResponse, UpgradeOutcome};
use jaco_types::{ErrorCode, UserError};
use tempfile::TempDir;
use tokio::time::Instant;

use super::server::{Key, Server};
use super::{LEVEL, OLD};
use crate::package::PackageManager;
use crate::{CommandRunner, Console, Daemon, Layout, Outcome, Request, Systemd};

pub(super) struct Node {
    root: TempDir,
    pub(super) layout: Layout,
    /// `None` while the unit is stopped.
    process: RefCell<Option<Process>>,
    /// The content of a `jacod` elsewhere, which the unit starts instead of the installed one.
    pub(super) unit_starts: Option<String>,
    /// Which restarts fail, counted from 1.
    pub(super) failing_restarts: Vec<usize>,
    /// `None` if the node is not in a cluster.
    pub(super) feature_level: Option<u32>,
    /// The errors for the next upgrade lock requests. Later requests succeed.
    pub(super) lock_errors: RefCell<VecDeque<ErrorCode>>,
    pub(super) loses_report: bool,
    pub(super) owner: Option<PackageManager>,
    pub(super) package_fault: Option<PackageFault>,
    /// A file that disappears while the new daemon checks the configuration.
    pub(super) vanishes: Option<&'static str>,
    /// The calls with side effects, in order.
    pub(super) calls: RefCell<Vec<&'static str>>,
    pub(super) lock_ids: RefCell<Vec<u64>>,
    pub(super) reports: RefCell<Vec<UpgradeOutcome>>,
    pub(super) notes: RefCell<Vec<String>>,
    pub(super) warnings: RefCell<Vec<String>>,
    pub(super) package_commands: RefCell<Vec<String>>,
    ignores_signals: Cell<bool>,
}

/// The moment at which the package manager fails.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum PackageFault {
    BeforeUnpacking,
    AfterUnpacking,
}

#[derive(Clone)]
struct Process {
    version: String,
    behavior: String,
    started: Instant,
}

impl Process {
    fn start(program: &str) -> Option<Process> {
        let (version, behavior) = program.split_once(' ')?;
        Some(Process { version: version.into(), behavior: behavior.into(), started: Instant::now() })
    }
}

impl Node {
    /// Creates a ready cluster member that was installed from a tarball.
    pub(super) fn new() -> Node {
        Node::with_daemon("works")
    }

    pub(super) fn with_daemon(behavior: &str) -> Node {
        let root = tempfile::tempdir().unwrap();
        let layout = Layout {
            bin_dir: root.path().join("usr/bin"),
            unit_dir: root.path().join("usr/units"),
            lock: root.path().join("lock"),
            key_file: root.path().join("release.pub"),
            temp_dir: root.path().join("usr"),
            unverified_marker: root.path().join("unverified-upgrade"),
        };
        fs::write(&layout.key_file, Key::RELEASE.file()).unwrap();
        let daemon = format!("{OLD} {behavior}");
        let node = Node {
            root,
            layout,
            process: RefCell::new(Process::start(&daemon)),
            unit_starts: None,
            failing_restarts: Vec::new(),
            feature_level: Some(LEVEL),
            lock_errors: RefCell::default(),
            loses_report: false,
            owner: None,
            package_fault: None,
            vanishes: None,
            calls: RefCell::default(),
            lock_ids: RefCell::default(),
            reports: RefCell::default(),
            notes: RefCell::default(),
            warnings: RefCell::default(),
            package_commands: RefCell::default(),
            ignores_signals: Cell::new(false),
        };
        node.write("bin/jacod", &daemon);
        for file in ["bin/jaco", "units/jaco.service", "share/man/jaco.1"] {
            node.write(file, OLD);
        }
        node
    }

    pub(super) fn stopped() -> Node {
        let node = Node::new();
        node.process.replace(None);
        node
    }

    pub(super) async fn install(&self, request: &Request<'_>, server: &Server) -> Result<Outcome, UserError> {
        crate::install(request, &self.layout, self, server).await
    }

    /// Expects an error that leaves the files, the daemon and signal handling unchanged.
    pub(super) async fn expect_rejection(&self, request: &Request<'_>, server: &Server) -> UserError {
        let before = self.files();
        let error = self.install(request, server).await.unwrap_err();
        assert_eq!(self.files(), before, "{error}");
        assert_eq!(self.count("restart"), 0, "{error}");
        assert!(!self.ignores_signals.get(), "{error}");
        error
    }

    /// Simulates a package installation: keeps the previous files, and replaces `jacod`.
    pub(super) fn unpack(&self, daemon: &str) {
        for file in ["bin/jacod", "bin/jaco", "units/jaco.service"] {
            self.write(&format!("{file}.prev"), &self.read(file));
        }
        self.write("bin/jacod", daemon);
    }

    pub(super) fn path(&self, file: &str) -> PathBuf {
        self.root.path().join("usr").join(file)
    }

    pub(super) fn write(&self, file: &str, text: &str) {
        fs::create_dir_all(self.path(file).parent().unwrap()).unwrap();
        fs::write(self.path(file), text).unwrap();
    }

    pub(super) fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).unwrap()
    }

    /// Returns all installed files with their contents.
    pub(super) fn files(&self) -> BTreeMap<String, String> {
        let mut files = BTreeMap::new();
        let mut dirs = vec![self.path("")];
        while let Some(dir) = dirs.pop() {
            for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
                if path.is_dir() {
                    dirs.push(path);
                } else {
                    let name = path.strip_prefix(self.path("")).unwrap().display().to_string();
                    files.insert(name, fs::read_to_string(path).unwrap());
                }
            }
        }
        files
    }

    /// Returns the installed files, excluding the `.prev` files.
    pub(super) fn files_in_use(&self) -> BTreeMap<String, String> {
        self.files().into_iter().filter(|(name, _)| !name.ends_with(".prev")).collect()
    }

    pub(super) fn running_version(&self) -> Option<String> {
        self.process.borrow().as_ref().map(|process| process.version.clone())
    }

    pub(super) fn count(&self, call: &str) -> usize {
        self.calls.borrow().iter().filter(|made| **made == call).count()
    }

    fn called(&self, call: &'static str) {
        self.calls.borrow_mut().push(call);
    }

    fn run_daemon(&self, program: &Path, argument: &str) -> io::Result<String> {
        let process = Process::start(&fs::read_to_string(program)?).ok_or(io::Error::other("bad format"))?;
        if argument == "--version" {
            return Ok(process.version);
        }
        assert_eq!((program, argument), (self.path("bin/jacod.new").as_path(), "config"));
        assert!(self.ignores_signals.get(), "Ctrl-C would leave staged files");
        if let Some(file) = self.vanishes {
            fs::remove_file(self.path(file)).unwrap();
        }
        if process.behavior == "misconfigured" { Err(io::Error::other("unknown key")) } else { Ok(String::new()) }
    }
}

impl Systemd for Node {
    async fn unit_property(&self, name: &str) -> String {
        let Some(Process { behavior, started, .. }) = self.process.borrow().clone() else { return String::new() };
        let crashes = started.elapsed().as_secs() / 3;
        match (name, behavior.as_str()) {
            ("ActiveState", "fails" | "hangs") => "activating".into(),
            ("ActiveState", "exits") if crashes > 0 => "failed".into(),
            ("ActiveState", _) => "active".into(),
            ("InvocationID", "crashes") => crashes.to_string(),
            ("InvocationID", _) => "0".into(),
            ("StatusText", "fails") => format!("{FAILED_STATUS}the store cannot be read"),
            ("StatusText", _) => "ready".into(),
            _ => panic!("{name} is no property"),
        }
    }

    async fn reload_units(&self) -> io::Result<()> {
        self.called("reload");
        Ok(())
    }

    async fn restart_unit(&self, timeout: Duration) -> io::Result<()> {
        assert!(self.ignores_signals.get(), "Ctrl-C would leave untried programs");
        self.called("restart");
        if self.failing_restarts.contains(&self.count("restart")) {
            return Err(io::Error::other("job canceled"));
        }
        let process = Process::start(&self.unit_starts.clone().unwrap_or_else(|| self.read("bin/jacod"))).unwrap();
        self.process.replace(Some(process.clone()));
        match process.behavior.as_str() {
            "fails" => Err(io::Error::other("job failed")),
            "hangs" => {
                // The real call also needs a moment to start `systemctl`.
                tokio::time::sleep(timeout + Duration::from_millis(10)).await;
                Err(io::ErrorKind::TimedOut.into())
            }
            _ => Ok(()),
        }
    }

    async fn kill_unit(&self) -> io::Result<()> {
        self.called("kill");
        Ok(())
    }
}

impl Daemon for Node {
    async fn status(&self, _timeout: Duration) -> Result<(NodeStatusResponse, ClusterStatusResponse), UserError> {
        let process = self.process.borrow().clone().expect("a question would start the stopped daemon");
        let quorum = match process.behavior.as_str() {
            "mute" | "fails" | "hangs" => return Err(UserError::new(ErrorCode::Unreachable, "no answer")),
            "unready" => false,
            "slow" => process.started.elapsed() >= Duration::from_secs(20),
            _ => true,
        };
        let mut own = NodeStatusResponse { version: process.version, ..Default::default() };
        own.set_status(NodeState::Ready);
        let cluster = ClusterStatusResponse {
            initialized: self.feature_level.is_some(),
            feature_level: self.feature_level.unwrap_or_default(),
            quorum,
            ..Default::default()
        };
        Ok((own, cluster))
    }

    async fn acquire_upgrade_lock(&self, id: u64, _timeout: Duration) -> Result<(), UserError> {
        self.called("take turn");
        self.lock_ids.borrow_mut().push(id);
        self.lock_errors.borrow_mut().pop_front().map_or(Ok(()), |code| Err(UserError::new(code, "not yet")))
    }

    async fn release_upgrade_lock(
        &self,
        id: u64,
        outcome: UpgradeOutcome,
        _timeout: Duration,
    ) -> Result<(), UserError> {
        self.called("end turn");
        assert_eq!(self.lock_ids.borrow().last(), Some(&id));
        if self.loses_report {
            return Err(UserError::new(ErrorCode::NoLeader, "no leader"));
        }
        self.reports.borrow_mut().push(outcome);
        Ok(())
    }
}

fn words(command: &Command) -> Vec<&str> {
    [command.get_program()].into_iter().chain(command.get_args()).map(|word| word.to_str().unwrap()).collect()
}

impl CommandRunner for Node {
    async fn output(&self, command: Command, _timeout: Duration) -> io::Result<String> {
        let (queried, file) = match words(&command)[..] {
            ["dpkg-query", "-S", file] => (PackageManager::Dpkg, file),
            ["rpm", "-qf", file] => (PackageManager::Rpm, file),
            [program, argument] => return self.run_daemon(Path::new(program), argument),
            _ => panic!("{command:?} is not expected"),
        };
        let is_owner = self.owner == Some(queried) && Path::new(file) == self.path("bin/jacod");
        if is_owner { Ok("jaco".into()) } else { Err(io::Error::other("no package has it")) }
    }

    async fn run_package_manager(&self, command: Command, _timeout: Duration) -> io::Result<()> {
        assert!(self.ignores_signals.get(), "Ctrl-C would leave untried programs");
        self.called("install package");
        let mut words = words(&command);
        let package = words.pop().unwrap();
        // apt-get treats an argument as a file only if it has this extension.
        assert!(words[0] != "apt-get" || package.ends_with(".deb"), "{package}");
        self.package_commands.borrow_mut().push(words.join(" "));
        if self.package_fault != Some(PackageFault::BeforeUnpacking) {
            self.unpack(&fs::read_to_string(package).unwrap());
        }
        if self.package_fault.is_some() { Err(io::Error::other("disk full")) } else { Ok(()) }
    }
}

impl Console for Node {
    fn note(&self, text: &str) {
        self.notes.borrow_mut().push(text.to_owned());
    }

    fn warn(&self, text: &str) {
        self.warnings.borrow_mut().push(text.to_owned());
    }

    fn ignore_signals(&self) {
        self.ignores_signals.set(true);
    }
}
