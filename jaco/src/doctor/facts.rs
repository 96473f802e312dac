//! Defines the facts that `doctor` collects about a machine.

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
    /// Those of `memory` and `cpu` that the kernel lacks.
    pub missing_controllers: Vec<&'static str>,
    pub ports: Vec<Port>,
    pub addresses: Addresses,
    pub sync: Result<Sync, String>,
    pub clock: Clock,
    pub space: Result<Space, String>,
    /// Whether `/dev/net/tun` is there.
    pub tun: bool,
    /// Whether `nft` is there.
    pub nft: bool,
    /// Whether there is a `docker` that builds with BuildKit.
    pub can_build: bool,
    pub installation: Installation,
}

/// Which of the parts that a package installs are there.
#[derive(Debug, Clone)]
pub struct Installation {
    /// Whether `jacod` is beside this program or in the search path.
    pub has_daemon: bool,
    /// Whether systemd runs this machine.
    pub has_systemd: bool,
    pub missing_units: Vec<&'static str>,
    /// Whether the user exists as whom the units run the daemon.
    pub has_user: bool,
    /// Whether systemd starts the daemon at boot.
    pub is_enabled: bool,
    /// Whether the data directory is that of a cluster's node.
    pub is_member: bool,
}

/// The state of the container engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Engine {
    /// No socket at this path.
    NoSocket(PathBuf),
    /// This user may not open the socket.
    Denied(PathBuf),
    /// The socket exists, but there is no valid answer; with the reason.
    NoAnswer(PathBuf, String),
    /// Podman imitates Docker.
    Podman,
    /// Docker from the snap, which sees few paths of the host.
    Snap,
    /// The engine answers.
    Answers { version: String, api: String, live_restore: LiveRestore },
}

/// Whether containers keep running while the engine restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LiveRestore {
    On,
    Off,
    /// The engine is part of a Docker Swarm, which does not work with live restore.
    Swarm,
    /// The engine did not report the setting.
    Unknown,
}

/// The pool from which the subnets of containers are taken, and the other networks of this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Addresses {
    /// `None` when the configuration's value is no network.
    pub pool: Option<Ipv4Net>,
    /// Docker networks that are not JACO's, and the host's routes.
    pub taken: Vec<Taken>,
}

/// A network that is already in use on this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Taken {
    pub network: Ipv4Net,
    pub by: User,
}

/// The user of a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum User {
    /// A Docker network of this name.
    Docker(String),
    /// A route through this interface.
    Route(String),
}

/// The state of AppArmor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppArmor {
    /// The kernel enforces it.
    pub in_kernel: bool,
    /// `apparmor_parser` is there.
    pub has_parser: bool,
}

/// How control groups are mounted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cgroup {
    /// Version 1 alone.
    V1,
    /// Version 2 alone.
    V2,
    /// Version 1 with a version 2 hierarchy beside it.
    Hybrid,
    /// Not at all.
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
    /// The defaults are in force.
    Absent,
    /// The daemon does not start with it, for this reason.
    Refused(String),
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
    /// Its key in the daemon's configuration.
    pub fn key(self) -> &'static str {
        match self {
            Listener::Http => "http_addr",
            Listener::Https => "https_addr",
            Listener::Api => "listen_addr",
            Listener::Cluster => "cluster_addr",
            Listener::Metrics => "metrics_addr",
        }
    }

    /// Its purpose, for messages.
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
    pub holder: Holder,
}

/// The processes that listen on a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Holder {
    /// The port is free.
    Nobody,
    /// Processes of these names: one socket may be open in several.
    Processes(Vec<String>),
    /// An unknown process. Only root can see its name.
    Somebody,
}

/// The time that the disk needs to sync a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sync {
    pub directory: PathBuf,
    pub median: Duration,
    pub worst: Duration,
}

/// The system's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Clock {
    /// Whether a time service keeps the clock correct. `None` when that is unknown.
    pub synchronized: Option<bool>,
    /// Whether the clock shows a time before this program was built.
    pub before_build: bool,
}

/// Space on the file system of the data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Space {
    pub directory: PathBuf,
    pub available: u64,
    pub total: u64,
}
