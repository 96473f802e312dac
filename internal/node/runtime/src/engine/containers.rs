//! Defines the Docker calls that manage containers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use super::{Call, Counters, NewContainer};

/// The state of a container's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProcessState {
    /// Never started.
    Created,
    /// Running.
    Running,
    /// Paused by a user, or for a backup.
    Paused,
    /// Restarting, stopping or being removed.
    Transitioning,
    /// Exited.
    Exited,
    /// Docker could not remove it.
    Dead,
}

/// The result of a container's health check or probe, ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// Last check passed.
    Healthy,
    /// No result yet.
    Starting,
    /// The container is no longer ready, but needs no restart. Only a probe reports this.
    Unready,
    /// Too many consecutive checks failed.
    Unhealthy,
}

/// An inspected container. Times are in milliseconds since the Unix epoch, on Docker's clock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Container {
    /// The container ID.
    pub id: String,
    /// Name without the leading slash.
    pub name: String,
    /// The container labels.
    pub labels: BTreeMap<String, String>,
    /// The image reference that the container was created from.
    pub image: String,
    /// The ID of that image. The reference may since have moved to another image.
    pub image_id: String,
    /// The creation time.
    pub created_at_ms: u64,
    /// The process state.
    pub state: ProcessState,
    /// The health status, or `None` without a health check.
    pub health: Option<Health>,
    /// When the last health check finished.
    pub last_health_at_ms: Option<u64>,
    /// The exit code of the last finished run.
    pub exit_code: i64,
    /// Whether the last run was OOM-killed.
    pub oom_killed: bool,
    /// The error that Docker reported for the last start.
    pub error: String,
    /// When the last run started, or `None` if the container never started.
    pub started_at_ms: Option<u64>,
    /// When the last run finished.
    pub finished_at_ms: Option<u64>,
    /// The time between the stop signal and SIGKILL, or `None` for Docker's default.
    pub stop_grace: Option<Duration>,
    /// IP addresses by Docker network name, `None` where unassigned. A stopped container keeps its static addresses.
    pub networks: BTreeMap<String, Option<IpAddr>>,
    /// The host path of the network namespace. Empty if the container has none of its own.
    pub network_namespace: String,
    /// The host path of the file from `jacod` that is mounted as `/etc/resolv.conf`.
    pub resolv_conf: Option<String>,
    /// IDs of the containers whose namespaces this one shares.
    pub namespace_peers: Vec<String>,
    /// The mount sources that outlive the container: host paths and named volumes.
    pub sources: BTreeSet<String>,
    /// Anonymous volumes, by mount path.
    pub anonymous_volumes: BTreeMap<String, String>,
    /// Anonymous volumes of the replica's earlier containers that this one does not mount, by their former mount path.
    pub unmounted_volumes: BTreeMap<String, String>,
    /// Whether the container uses `volumes_from`, so some volumes in `anonymous_volumes` may belong to another container.
    pub has_volumes_from: bool,
    /// False with the logging driver `none`.
    pub has_log: bool,
    /// Whether the container has a TTY.
    pub tty: bool,
    /// The output of the last health check, truncated.
    pub health_output: String,
    /// The last log lines, truncated. [`EngineContainers::inspect`] leaves this empty. It is read only for a container
    /// that has exited or is unhealthy.
    pub last_log: String,
    /// The project files and secrets. [`EngineContainers::inspect`] also leaves this empty.
    pub files: ContainerFiles,
}

/// The files that `jacod` has provided to a container.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ContainerFiles {
    /// The `jacod`-managed directories that the container mounts. They are excluded from [`Container::sources`].
    pub directories: BTreeSet<std::path::PathBuf>,
    /// The subset of `directories` that contains the container's private copies of project files.
    pub copies: BTreeSet<std::path::PathBuf>,
    /// The names under which those private copies are recorded as data in the cluster state.
    pub copy_names: BTreeSet<String>,
    /// Whether the container has modified its copy of a project file, so that the copy must be preserved like a volume.
    pub has_changed_copy: bool,
    /// Project files that were not updated, because a container had modified them.
    pub preserved_files: Vec<String>,
}

impl Container {
    /// Returns the anonymous volumes that the container mounts or lists in `unmounted_volumes`, by mount path.
    pub fn kept_volumes(&self) -> BTreeMap<&String, &String> {
        self.unmounted_volumes.iter().chain(&self.anonymous_volumes).collect()
    }

    /// Returns the names of the anonymous volumes and modified project files that the container mounts.
    pub fn anonymous_data(&self) -> impl Iterator<Item = &String> {
        self.anonymous_volumes.values().chain(&self.files.copy_names)
    }

    /// Whether the container mounts any of these volumes. A file is identified by its directory.
    pub fn mounts_any(&self, volumes: &BTreeSet<String>) -> bool {
        let files = self.files.copies.iter().filter_map(|directory| directory.to_str());
        let mut mounted = self.sources.iter().chain(self.anonymous_volumes.values()).map(String::as_str).chain(files);
        mounted.any(|source| volumes.contains(source))
    }

    /// Returns a label's value, or an empty string.
    pub fn label(&self, key: &str) -> &str {
        self.labels.get(key).map(String::as_str).unwrap_or_default()
    }

    /// Whether the container is running or paused.
    pub fn is_up(&self) -> bool {
        match self.state {
            ProcessState::Running | ProcessState::Paused => true,
            ProcessState::Created | ProcessState::Transitioning | ProcessState::Exited | ProcessState::Dead => false,
        }
    }
}

/// The part of [`super::Engine`] that manages the container lifecycle.
pub trait EngineContainers {
    /// Creates a container and returns its ID.
    fn create_container<'a>(&'a self, name: &'a str, platform: Option<&'a str>, body: NewContainer)
    -> Call<'a, String>;
    /// Starts a container. Succeeds if it is already running.
    fn start<'a>(&'a self, container: &'a str) -> Call<'a, ()>;
    /// Sends the stop signal, and SIGKILL after the grace period (rounded up to whole seconds). Succeeds if the
    /// container is stopped or does not exist.
    fn stop<'a>(&'a self, container: &'a str, grace: Duration) -> Call<'a, ()>;
    /// Sends a container a signal.
    fn kill<'a>(&'a self, container: &'a str, signal: &'a str) -> Call<'a, ()>;
    /// Unpauses a container. Fails if it is not paused.
    fn unpause<'a>(&'a self, container: &'a str) -> Call<'a, ()>;
    /// Waits for a container to exit, and returns its exit code.
    fn wait<'a>(&'a self, container: &'a str) -> Call<'a, i64>;
    /// Force-removes a container and its anonymous volumes, except `kept_volumes` and those that another container
    /// uses. Keeps all volumes of a container that Docker cannot inspect. Succeeds if the container does not exist.
    fn remove<'a>(&'a self, container: &'a str, kept_volumes: &'a BTreeSet<String>) -> Call<'a, ()>;
    /// Renames a container.
    fn rename<'a>(&'a self, container: &'a str, name: &'a str) -> Call<'a, ()>;
    /// Inspects the container with this ID or name.
    fn inspect<'a>(&'a self, container: &'a str) -> Call<'a, Option<Container>>;
    /// Whether a container's main process is alive. This may be false before [`EngineContainers::inspect`] reports the
    /// exit.
    fn has_process<'a>(&'a self, container: &'a str) -> Call<'a, bool>;
    /// Returns the IDs of all containers with this label value, including stopped ones.
    fn list<'a>(&'a self, label: &'a str, value: &'a str) -> Call<'a, Vec<String>>;
    /// Returns a container's cumulative resource usage, or `None` if it is not running.
    fn counters<'a>(&'a self, container: &'a str) -> Call<'a, Option<Counters>>;
}
