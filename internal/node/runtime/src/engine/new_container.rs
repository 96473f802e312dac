//! Describes a container to create.
//!
//! The Docker request omits `None` as well as empty lists and maps. Where an empty list must be sent, the field is an
//! `Option` of a list: Docker distinguishes empty from absent, and older versions do so in more places.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use jaco_types::{DeviceMapping, DeviceRequest, HealthTest, Resources, Ulimit};

use super::mount::NewMount;

/// A container to create.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewContainer {
    /// The image reference or ID.
    pub image: String,
    /// The host name, or `None` for the short container ID.
    pub hostname: Option<String>,
    /// The domain name.
    pub domainname: Option<String>,
    /// The user name or UID, optionally followed by `:group`, or `None` for the image's user.
    pub user: Option<String>,
    /// The working directory, or `None` for the image's.
    pub working_dir: Option<String>,
    /// Environment variables as `NAME=value`, added to the image's.
    pub environment: Option<Vec<String>>,
    /// The executable and its first arguments. An empty list means the image's entrypoint, and a single empty string
    /// means none.
    pub entrypoint: Option<Vec<String>>,
    /// The arguments after the entrypoint. Without an entrypoint here, an empty list means the image's command.
    pub command: Option<Vec<String>>,
    /// Labels, added to the image's.
    pub labels: BTreeMap<String, String>,
    /// Ports as `port/protocol`.
    pub exposed_ports: Vec<String>,
    /// Whether to allocate a TTY.
    pub tty: Option<bool>,
    /// Whether to keep standard input open.
    pub open_stdin: Option<bool>,
    /// Whether to close standard input when the first attached client disconnects.
    pub stdin_once: bool,
    /// The health check, or `None` for the image's.
    pub healthcheck: Option<HealthCheck>,
    /// The stop signal, or `None` for the image's.
    pub stop_signal: Option<String>,
    /// The time between the stop signal and SIGKILL, rounded up to whole seconds, or `None` for Docker's default.
    pub stop_grace: Option<Duration>,
    /// Whether to disable networking entirely.
    pub network_disabled: Option<bool>,
    /// The networks to join at creation, by Docker network name.
    pub networks: Option<BTreeMap<String, Endpoint>>,
    /// The host configuration.
    pub host: HostSettings,
}

/// A Docker health check. A setting that is `None` falls back to the image's, and then to Docker's default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HealthCheck {
    /// The command to run.
    pub test: HealthTest,
    /// Time between two checks.
    pub interval: Option<Duration>,
    /// The timeout of one check.
    pub timeout: Option<Duration>,
    /// The number of consecutive failures that makes the container unhealthy.
    pub retries: Option<u32>,
    /// Time after the start in which failures do not count.
    pub start_period: Option<Duration>,
    /// Time between two checks during the start period.
    pub start_interval: Option<Duration>,
}

/// A container's settings in one network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Endpoint {
    /// Additional names that Docker's embedded DNS resolves to the container.
    pub aliases: Vec<String>,
    /// The static IP address, or `None` to let Docker assign one at each start.
    pub address: Option<Ipv4Addr>,
    /// The static IPv6 address, if the network has IPv6.
    pub ipv6_address: Option<std::net::Ipv6Addr>,
}

/// A container's host resources and runtime settings: Docker's `HostConfig`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostSettings {
    /// The mounts and file system settings.
    pub file_systems: FileSystems,
    /// The network mode and DNS settings.
    pub network: NetworkSettings,
    /// The namespaces shared with the host or another container.
    pub namespaces: Namespaces,
    /// What the container's processes may do on the host.
    pub privileges: Privileges,
    /// The resource limits. CPU reservations only concern the scheduler and are not sent.
    pub resources: Resources,
    /// The ulimits with their names, in the order in which they are sent.
    pub ulimits: Vec<(String, Ulimit)>,
    /// The OCI runtime, such as `runsc`, or `None` for Docker's default.
    pub runtime: Option<String>,
    /// Annotations for the OCI runtime.
    pub annotations: BTreeMap<String, String>,
    /// Whether Docker's init runs as PID 1, or `None` for Docker's configured default.
    pub init: Option<bool>,
    /// The logging configuration, or `None` for Docker's default.
    pub log: Option<LogSettings>,
    /// Whether to explicitly set the restart policy `no`.
    pub forbids_restart: bool,
    /// Whether Docker removes the container when it exits.
    pub auto_remove: bool,
}

/// The file systems of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileSystems {
    /// The mounts.
    pub mounts: Option<Vec<NewMount>>,
    /// Bind mounts in the `-v` syntax `source:target[:options]`. Only this syntax creates a missing source or relabels
    /// it for SELinux.
    pub binds: Option<Vec<String>>,
    /// The options of tmpfs mounts, by mount path.
    pub tmpfs: BTreeMap<String, String>,
    /// Containers whose volumes to mount, as `id:ro` or `id:rw`.
    pub volumes_from: Vec<String>,
    /// Whether the root file system is read-only.
    pub read_only: Option<bool>,
    /// The size of `/dev/shm` in bytes.
    pub shm_size: Option<u64>,
}

/// A container's network mode and DNS settings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NetworkSettings {
    /// `none`, `host`, `container:<id>`, or the name of the first network.
    pub mode: Option<String>,
    /// DNS servers.
    pub dns: Vec<String>,
    /// DNS search domains.
    pub dns_search: Vec<String>,
    /// Resolver options.
    pub dns_options: Vec<String>,
    /// Additional `/etc/hosts` entries, as `name:address`.
    pub extra_hosts: Vec<String>,
}

/// A container's other namespaces and its cgroup settings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Namespaces {
    /// The IPC namespace, such as `private` or `container:<id>`.
    pub ipc_mode: Option<String>,
    /// The PID namespace: `host` or `container:<id>`.
    pub pid_mode: Option<String>,
    /// `host` to share the host's UTS namespace, and so its host name.
    pub uts_mode: Option<String>,
    /// `host` to share the host's user namespace.
    pub userns_mode: Option<String>,
    /// The cgroup namespace.
    pub cgroup_namespace: Option<CgroupNamespace>,
    /// The parent cgroup.
    pub cgroup_parent: Option<String>,
    /// Namespaced kernel parameters.
    pub sysctls: BTreeMap<String, String>,
}

/// A container's capabilities, security options and devices. The default value is Docker's default confinement.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Privileges {
    /// Whether the container runs in privileged mode.
    pub privileged: Option<bool>,
    /// Capabilities to add to the default set.
    pub cap_add: Vec<String>,
    /// Capabilities to drop.
    pub cap_drop: Vec<String>,
    /// Supplementary groups of the user.
    pub group_add: Vec<String>,
    /// Options for seccomp, AppArmor and SELinux, and `no-new-privileges`.
    pub security_opt: Vec<String>,
    /// Whether to disable the masked and read-only paths in `/proc` and `/sys`.
    pub unmasks_system_paths: bool,
    /// Host devices to add.
    pub devices: Vec<DeviceMapping>,
    /// Device cgroup rules that allow additional devices.
    pub device_cgroup_rules: Vec<String>,
    /// Devices that a driver chooses, such as GPUs.
    pub device_requests: Vec<DeviceRequest>,
}

/// A container's cgroup namespace mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CgroupNamespace {
    /// The container sees all cgroups of the host.
    Host,
    /// The container sees only its own cgroup.
    Private,
}

/// A container's logging configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogSettings {
    /// The logging driver. If empty, Docker's default.
    pub driver: String,
    /// The driver options.
    pub options: Option<BTreeMap<String, String>>,
}
