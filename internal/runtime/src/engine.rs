//! Defines the calls that the runtime makes to the container engine, and their types.
//!
//! [`DockerEngine`] talks to a real engine; `FakeEngine` replaces it in tests.
//!
//! Requests and answers have types of our own. Only the driver in `docker` knows the engine's client library, so another version
//! of that changes nothing outside of it.
//!
//! Invariants: every call ends within its own time limit; no answer of an engine causes a panic; an error tells whether the engine was
//! not reached, refused the call, or did not know the object, because the reconciler treats the three differently.

mod counters;
mod data;
mod docker;
mod error;
mod exec;
#[cfg(any(test, feature = "fake"))]
pub mod fake;
mod images;
mod mount;
mod network;
mod new_container;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;

pub use counters::Counters;
pub use data::{EngineData, Login};
pub use docker::DockerEngine;
pub use error::EngineError;
pub use exec::{ExecCommand, ExecInput, StartedExec, TerminalSize};
pub use images::{EngineImages, Image, ProgressSink, PullProgress, Registries};
pub use mount::{MountSource, NewMount, Propagation};
pub use network::{Network, NewNetwork};
pub use new_container::{CgroupNamespace, Endpoint, HealthCheck, HostSettings, LogSettings, NewContainer};

/// A version of the engine API, compared by number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ApiVersion(
    /// Major number.
    pub u32,
    /// Minor number.
    pub u32,
);

impl fmt::Display for ApiVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

/// The versions of the engine and of its API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EngineVersion {
    /// Version of the engine, such as `20.10.24`.
    pub engine: String,
    /// The API version in use: the newest that both sides support.
    pub api: ApiVersion,
}

/// The state of a container's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProcessState {
    /// Never started.
    Created,
    /// Up.
    Running,
    /// Paused by a user, or for a backup.
    Paused,
    /// Restarting, stopping or being removed.
    Changing,
    /// Ended.
    Exited,
    /// The engine could not remove it.
    Dead,
}

/// The result of a container's health check or probe, the best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// Last check passed.
    Healthy,
    /// No result yet.
    Starting,
    /// It was ready and is not now, but needs no restart. Only a probe finds this.
    Unready,
    /// Too many checks in a row failed.
    Unhealthy,
}

/// A container as the engine describes it. Times are the engine's clock, milliseconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Container {
    /// Engine id.
    pub id: String,
    /// Name without the leading slash.
    pub name: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Image reference it was made from.
    pub image: String,
    /// When it was made.
    pub created_at_ms: u64,
    /// State of its process.
    pub state: ProcessState,
    /// Result of its health check; `None` without one.
    pub health: Option<Health>,
    /// When the last health check ended.
    pub last_health_at_ms: Option<u64>,
    /// Exit code of the last run that ended.
    pub exit_code: i64,
    /// Whether memory has run out in the last run.
    pub oom_killed: bool,
    /// The engine's error of the last start.
    pub error: String,
    /// Start of the last run; `None` before the first.
    pub started_at_ms: Option<u64>,
    /// End of the last run.
    pub finished_at_ms: Option<u64>,
    /// Time between its stop signal and SIGKILL; `None`: the engine's default.
    pub stop_grace: Option<Duration>,
    /// Addresses by engine network name; `None` while it has none there. A container that is down keeps its fixed addresses.
    pub networks: BTreeMap<String, Option<IpAddr>>,
    /// Path of its network namespace on the node; empty when it has none of its own.
    pub network_namespace: String,
    /// Path of the daemon's file that it has as `/etc/resolv.conf`.
    pub resolv_conf: Option<String>,
    /// Ids of containers whose namespaces it shares.
    pub shares: Vec<String>,
    /// Sources of its mounts that outlive it: paths of the node, and names of named volumes.
    pub sources: BTreeSet<String>,
    /// Its anonymous volumes, by their path in the container.
    pub anonymous: BTreeMap<String, String>,
    /// Anonymous volumes of earlier containers of its replica that it does not mount, by their path there.
    pub left_volumes: BTreeMap<String, String>,
    /// Whether it has the volumes of other containers, so that some of `anonymous` may not be its own.
    pub borrows_volumes: bool,
    /// False with the logging driver `none`.
    pub has_log: bool,
    /// Whether its output goes through a terminal.
    pub tty: bool,
    /// What its last health check printed, shortened.
    pub health_output: String,
    /// The last lines of its output, shortened. [`Engine::inspect`] leaves this empty; it is read only when the container has ended or is
    /// unhealthy.
    pub last_log: String,
    /// Its project files and secrets. [`Engine::inspect`] leaves this empty, too.
    pub files: ContainerFiles,
}

/// The files that the daemon has provided to a container.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ContainerFiles {
    /// The daemon's directories that it mounts. They are not among [`Container::sources`].
    pub directories: BTreeSet<std::path::PathBuf>,
    /// Those of them that hold its own copy of a project file.
    pub copies: BTreeSet<std::path::PathBuf>,
    /// The names under which such copies are recorded as data.
    pub copy_names: BTreeSet<String>,
    /// Whether it has changed its copy of a project file, which makes the copy data.
    pub has_changed_copy: bool,
    /// Project files that were not updated, because a container had changed them.
    pub kept: Vec<String>,
}

impl Container {
    /// The anonymous volumes that it mounts or remembers, by their path.
    pub fn kept_volumes(&self) -> BTreeMap<&String, &String> {
        self.left_volumes.iter().chain(&self.anonymous).collect()
    }

    /// The names of the anonymous volumes and recorded files that it mounts.
    pub fn unnamed_data(&self) -> impl Iterator<Item = &String> {
        self.anonymous.values().chain(&self.files.copy_names)
    }

    /// Whether it mounts one of these volumes. A file is given by its directory.
    pub fn mounts_any(&self, volumes: &BTreeSet<String>) -> bool {
        let files = self.files.copies.iter().filter_map(|directory| directory.to_str());
        let mut mounted = self.sources.iter().chain(self.anonymous.values()).map(String::as_str).chain(files);
        mounted.any(|source| volumes.contains(source))
    }

    /// A label's value, or the empty text.
    pub fn label(&self, key: &str) -> &str {
        self.labels.get(key).map(String::as_str).unwrap_or_default()
    }

    /// Whether its process exists, paused or not.
    pub fn is_up(&self) -> bool {
        match self.state {
            ProcessState::Running | ProcessState::Paused => true,
            ProcessState::Created | ProcessState::Changing | ProcessState::Exited | ProcessState::Dead => false,
        }
    }
}

/// A volume of the engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Volume {
    /// Options of its driver.
    pub options: BTreeMap<String, jaco_types::secret::SecretText>,
    /// Its directory on the node.
    pub mountpoint: String,
    /// Name.
    pub name: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
}

/// A volume that is to be made.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewVolume {
    /// Name.
    pub name: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Options of its driver. `None` is not sent.
    pub options: Option<BTreeMap<String, jaco_types::secret::SecretText>>,
}

/// Something happened to one of our containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerEvent {
    /// Engine id.
    pub container: String,
    /// The engine's name of the event: `start`, `die`, `health_status: healthy`, …
    pub action: String,
    /// The signal that the engine has sent to the container, if that is the event.
    pub signal: Option<SentSignal>,
    /// The time at which the kernel has killed one of its processes for memory, if that is the event.
    pub memory_kill_ms: Option<u64>,
}

/// A signal that the engine has sent to a container: for `docker stop` or `docker kill`, or at its own shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SentSignal {
    /// Its number; 0 when the engine names none.
    pub number: i32,
    /// The engine's clock, milliseconds since the Unix epoch.
    pub at_ms: u64,
}

/// What an engine still knows of the time before a connection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EnginePast {
    /// Its start, milliseconds since the Unix epoch, if that can be told.
    pub started_at_ms: Option<u64>,
    /// Its recent events with a signal. An engine keeps its last 256 events of all kinds, in memory.
    pub signals: Vec<ContainerEvent>,
}

/// One of a container's two output streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum OutputStream {
    /// Standard output; with a terminal, all output.
    Stdout,
    /// Standard error.
    Stderr,
}

impl OutputStream {
    /// `stdout` or `stderr`.
    pub fn as_str(self) -> &'static str {
        match self {
            OutputStream::Stdout => "stdout",
            OutputStream::Stderr => "stderr",
        }
    }
}

/// The engine stores a longer line as several messages.
pub(crate) const LOG_MESSAGE_BYTES: usize = 16 << 10;

/// One message of a log as the engine has stored it: it begins with an RFC 3339 time and a space.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutputChunk {
    /// The stream that it was printed to.
    pub stream: OutputStream,
    /// Time and text.
    pub bytes: Bytes,
}

/// Selects a part of a container's output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogOptions {
    /// Go on with new output until the container ends.
    pub follow: bool,
    /// Only output from this moment on, seconds since the Unix epoch.
    pub since: Option<u64>,
    /// Only this many of the last lines.
    pub tail: Option<u64>,
}

/// The calls that the runtime makes to a container engine. Dropping a future abandons the call; the engine may still carry it out.
pub trait Engine: EngineData + EngineImages + Send + Sync + 'static {
    /// Connects again, and negotiates the API version.
    fn version(&self) -> BoxFuture<'_, Result<EngineVersion, EngineError>>;
    /// Checks that the engine answers.
    fn ping(&self) -> BoxFuture<'_, Result<(), EngineError>>;

    /// Whether the engine confines its containers with SELinux.
    fn has_selinux(&self) -> BoxFuture<'_, Result<bool, EngineError>> {
        Box::pin(std::future::ready(Ok(false)))
    }
    /// The names of the runtimes that it has, such as `runc` and `runsc`.
    fn runtimes(&self) -> BoxFuture<'_, Result<BTreeSet<String>, EngineError>> {
        Box::pin(std::future::ready(Ok(BTreeSet::new())))
    }
    /// Makes a container and returns its id.
    fn create_container<'a>(
        &'a self,
        name: &'a str,
        platform: Option<&'a str>,
        body: NewContainer,
    ) -> BoxFuture<'a, Result<String, EngineError>>;
    /// Starts a container. No error when it already runs.
    fn start<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), EngineError>>;
    /// Sends a container its stop signal, and SIGKILL after the grace (whole seconds, rounded up). No error when it does not run or does
    /// not exist.
    fn stop<'a>(&'a self, container: &'a str, grace: Duration) -> BoxFuture<'a, Result<(), EngineError>>;
    /// Sends a container a signal.
    fn kill<'a>(&'a self, container: &'a str, signal: &'a str) -> BoxFuture<'a, Result<(), EngineError>>;
    /// Lets a paused container go on. Fails if it is not paused.
    fn unpause<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), EngineError>>;
    /// Removes a container by force, with its anonymous volumes except `kept_volumes` and those that another container uses. No error when
    /// it does not exist.
    fn remove<'a>(
        &'a self,
        container: &'a str,
        kept_volumes: &'a BTreeSet<String>,
    ) -> BoxFuture<'a, Result<(), EngineError>>;
    /// Renames a container.
    fn rename<'a>(&'a self, container: &'a str, name: &'a str) -> BoxFuture<'a, Result<(), EngineError>>;
    /// The container with this id or name.
    fn inspect<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<Option<Container>, EngineError>>;
    /// Whether the main process of a container lives. This may be false before [`Engine::inspect`] shows the container's end.
    fn has_process<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<bool, EngineError>>;
    /// Ids of all containers with this label value, running or not.
    fn list<'a>(&'a self, label: &'a str, value: &'a str) -> BoxFuture<'a, Result<Vec<String>, EngineError>>;
    /// Makes a network.
    fn create_network(&self, network: NewNetwork) -> BoxFuture<'_, Result<(), EngineError>>;
    /// Removes a network. No error when it does not exist.
    fn remove_network<'a>(&'a self, network: &'a str) -> BoxFuture<'a, Result<(), EngineError>>;
    /// The network with exactly this name.
    fn network<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Network>, EngineError>>;
    /// All networks with this label value.
    fn networks<'a>(&'a self, label: &'a str, value: &'a str) -> BoxFuture<'a, Result<Vec<Network>, EngineError>>;
    /// All networks of the engine, also foreign ones.
    fn all_networks(&self) -> BoxFuture<'_, Result<Vec<Network>, EngineError>>;
    /// Connects a container to a network.
    fn connect<'a>(
        &'a self,
        network: &'a str,
        container: &'a str,
        endpoint: Endpoint,
    ) -> BoxFuture<'a, Result<(), EngineError>>;
    /// Disconnects a container from a network, whether it runs or not.
    fn disconnect<'a>(&'a self, network: &'a str, container: &'a str) -> BoxFuture<'a, Result<(), EngineError>>;
    /// Whether the engine writes its rules with nftables, as version 29 can, and not with `iptables`.
    fn uses_nftables(&self) -> BoxFuture<'_, Result<bool, EngineError>>;
    /// The volume with this name.
    fn volume<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Volume>, EngineError>>;
    /// Makes a volume; an existing volume of that name stays as it is.
    fn create_volume(&self, volume: NewVolume) -> BoxFuture<'_, Result<(), EngineError>>;
    /// Events of containers with this label value from `since` (seconds since the Unix epoch) on; events of health check
    /// processes are left out. The stream ends, or gives an error and ends, when the connection breaks.
    fn events<'a>(
        &'a self,
        label: &'a str,
        value: &'a str,
        since: u64,
    ) -> BoxStream<'a, Result<ContainerEvent, EngineError>>;
    /// What the engine still knows of the past of the containers with this label value.
    fn past<'a>(&'a self, label: &'a str, value: &'a str) -> BoxFuture<'a, Result<EnginePast, EngineError>>;
    /// A container's output.
    fn logs<'a>(
        &'a self,
        container: &'a str,
        options: LogOptions,
    ) -> BoxStream<'static, Result<OutputChunk, EngineError>>;
    /// What a container has used so far; `None` when it does not run.
    fn counters<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<Option<Counters>, EngineError>>;
    /// Starts a command in a running container. No error when its program does not exist: the engine reports that in the command's output.
    fn exec<'a>(&'a self, container: &'a str, command: ExecCommand) -> BoxFuture<'a, Result<StartedExec, EngineError>>;
    /// Gives the terminal of a command another size.
    fn resize_exec<'a>(&'a self, exec: &'a str, size: TerminalSize) -> BoxFuture<'a, Result<(), EngineError>>;
    /// Waits until a command has a process, and returns its id on this machine; `None` when the command has ended, or
    /// when the engine reports no process ids. A start that hangs fails with [`EngineError::Timeout`].
    fn exec_process<'a>(&'a self, exec: &'a str) -> BoxFuture<'a, Result<Option<i32>, EngineError>>;
    /// Waits until a command ends.
    fn exec_exit_code<'a>(&'a self, exec: &'a str) -> BoxFuture<'a, Result<i64, EngineError>>;
}
