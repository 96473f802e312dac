//! Defines the facts that `doctor` collects about a host.

use std::path::PathBuf;
use std::time::Duration;

use ipnet::Ipv4Net;

/// All facts that the checks need.
#[derive(Debug, Clone)]
pub struct Facts {
    pub config: Config,
    pub engine: Engine,
    pub apparmor: AppArmor,
    pub cgroup: Cgroup,
    /// Which of the `memory` and `cpu` cgroup controllers the kernel lacks.
    pub missing_controllers: Vec<&'static str>,
    pub ports: Vec<Port>,
    pub addresses: Addresses,
    pub sync: Result<SyncLatency, String>,
    pub clock: Clock,
    pub space: Result<DiskSpace, String>,
    /// Whether `/dev/net/tun` exists.
    pub tun: bool,
    /// Whether `nft` is installed.
    pub nft: bool,
    /// Whether a `docker` CLI with BuildKit support is installed.
    pub can_build: bool,
    pub installation: Installation,
}

/// Which parts of the JACO package are installed.
#[derive(Debug, Clone)]
pub struct Installation {
    /// Whether `jacod` is next to this binary or in `PATH`.
    pub has_daemon: bool,
    /// Whether the host runs systemd.
    pub has_systemd: bool,
    pub missing_units: Vec<&'static str>,
    /// Whether the `jaco` user, which runs the daemon, exists.
    pub has_user: bool,
    /// Whether systemd starts the daemon at boot.
    pub is_enabled: bool,
    /// Whether the data directory belongs to a cluster node.
    pub is_member: bool,
}

/// The state of the container engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Engine {
    /// No socket at this path.
    NoSocket(PathBuf),
    /// The current user lacks permission to open the socket.
    Denied(PathBuf),
    /// The socket exists but returned no valid response, for this reason.
    Unresponsive(PathBuf, String),
    /// Podman is emulating Docker.
    Podman,
    /// Docker from the snap package, which can access only a few host paths.
    Snap,
    /// Docker is responding.
    Responding { version: String, api: String, live_restore: LiveRestore },
}

/// Whether containers keep running while Docker restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LiveRestore {
    On,
    Off,
    /// Docker is in Swarm mode, which is incompatible with live restore.
    Swarm,
    /// Docker did not report the setting.
    Unknown,
}

/// The address pool for container subnets, and the other networks on this host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Addresses {
    /// `None` if the configured value is not a valid network.
    pub pool: Option<Ipv4Net>,
    /// Docker networks that JACO does not own, and the host's routes.
    pub used_networks: Vec<UsedNetwork>,
}

/// A network that is already in use on this host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsedNetwork {
    pub network: Ipv4Net,
    pub user: NetworkUser,
}

/// What uses a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NetworkUser {
    /// A Docker network with this name.
    Docker(String),
    /// A route through this interface.
    Route(String),
}

/// The state of AppArmor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppArmor {
    /// Whether AppArmor is enabled in the kernel.
    pub in_kernel: bool,
    /// Whether `apparmor_parser` is installed.
    pub has_parser: bool,
}

/// How cgroups are mounted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cgroup {
    /// Only version 1.
    V1,
    /// Only version 2.
    V2,
    /// Version 1 alongside a version 2 hierarchy.
    Hybrid,
    /// Not mounted.
    Absent,
}

/// The daemon's configuration file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    pub path: PathBuf,
    pub file: FileState,
}

/// The state of the daemon's configuration file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileState {
    Present,
    /// The file does not exist, so the defaults apply.
    Absent,
    /// The daemon rejects the file, for this reason.
    Rejected(String),
}

/// The purposes of the daemon's TCP ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listener {
    Http,
    Https,
    Api,
    Cluster,
    Metrics,
}

impl Listener {
    /// Returns the listener's key in the daemon configuration.
    pub fn key(self) -> &'static str {
        match self {
            Listener::Http => "http_addr",
            Listener::Https => "https_addr",
            Listener::Api => "listen_addr",
            Listener::Cluster => "cluster_addr",
            Listener::Metrics => "metrics_addr",
        }
    }

    /// Returns the listener's purpose, for messages.
    pub fn purpose(self) -> &'static str {
        match self {
            Listener::Http => "HTTP ingress",
            Listener::Https => "HTTPS ingress",
            Listener::Api => "API between nodes",
            Listener::Cluster => "consensus between nodes",
            Listener::Metrics => "metrics and readiness",
        }
    }
}

/// A TCP port that the daemon uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Port {
    pub listener: Listener,
    pub number: u16,
    pub user: PortUser,
}

/// The processes that listen on a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PortUser {
    /// The port is free.
    Free,
    /// Processes with these names. Several can share one socket.
    Processes(Vec<String>),
    /// An unknown process. Only root can see its name.
    Unknown,
}

/// The disk's fsync latency.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncLatency {
    pub directory: PathBuf,
    pub median: Duration,
    pub worst: Duration,
}

/// The system clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Clock {
    /// Whether a time service synchronizes the clock, or `None` if unknown.
    pub synchronized: Option<bool>,
    /// Whether the clock is earlier than this binary's build time.
    pub before_build: bool,
}

/// Disk space on the data directory's file system.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskSpace {
    pub directory: PathBuf,
    pub available: u64,
    pub total: u64,
}
