//! Defines a container's settings in Docker's terms, independent of the node that runs it.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::serde_help::{is_default, nanos};
use super::{Hooks, Mount, SecretMount, SeedChoice, VolumesFrom};
use crate::name::{BlobId, NetworkName, ServiceName, VolumeName};

/// Maximum number of `expose` ports that are passed to Docker; if there are more, none are passed. Exposed ports are
/// only metadata, which other software on the node, such as a proxy, reads from Docker to choose a port.
pub const MAX_EXPOSED_PORTS: usize = 256;

/// All settings that require a new container when they change. [`crate::SpecHash`] is the hash of this struct.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerSpec {
    /// Image reference as written.
    pub image: String,
    /// The pinned digest: what the tag last resolved to. Since feature level 7.
    #[serde(skip_serializing_if = "is_default")]
    pub digest: Option<String>,
    /// `container_name`: the name to use instead of the replica ID.
    #[serde(skip_serializing_if = "is_default")]
    pub container_name: Option<String>,
    /// Replaces the image's command; `Some` and empty clears it.
    #[serde(skip_serializing_if = "is_default")]
    pub command: Option<Vec<String>>,
    /// Replaces the image's entrypoint; `Some` and empty clears it.
    #[serde(skip_serializing_if = "is_default")]
    pub entrypoint: Option<Vec<String>>,
    /// Environment variables.
    #[serde(skip_serializing_if = "is_default")]
    pub environment: BTreeMap<String, String>,
    /// User and group, `user[:group]`.
    #[serde(skip_serializing_if = "is_default")]
    pub user: Option<String>,
    /// Working directory.
    #[serde(skip_serializing_if = "is_default")]
    pub working_dir: Option<String>,
    /// Hostname inside the container.
    #[serde(skip_serializing_if = "is_default")]
    pub hostname: Option<String>,
    /// Domain name inside the container.
    #[serde(skip_serializing_if = "is_default")]
    pub domainname: Option<String>,
    /// The user's labels. jacod adds its own labels, which take precedence.
    #[serde(skip_serializing_if = "is_default")]
    pub labels: BTreeMap<String, String>,
    /// OCI annotations.
    #[serde(skip_serializing_if = "is_default")]
    pub annotations: BTreeMap<String, String>,
    /// Health check; `None` keeps the image's own.
    #[serde(skip_serializing_if = "is_default")]
    pub healthcheck: Option<Healthcheck>,
    /// The volumes, bind mounts and tmpfs mounts from the `volumes` key.
    #[serde(skip_serializing_if = "is_default")]
    pub mounts: Vec<Mount>,
    /// The `tmpfs` key: mount options by target (such as `size=64m,mode=1777`; may be empty).
    #[serde(skip_serializing_if = "is_default")]
    pub tmpfs: BTreeMap<String, String>,
    /// Services in the same deployment whose mounts this container inherits.
    #[serde(skip_serializing_if = "is_default")]
    pub volumes_from: Vec<VolumesFrom>,
    /// The network mode.
    #[serde(skip_serializing_if = "is_default")]
    pub network_mode: NetworkMode,
    /// The networks that the container joins in [`NetworkMode::Networks`].
    #[serde(skip_serializing_if = "is_default")]
    pub networks: BTreeMap<NetworkName, NetworkAttachment>,
    /// `links`: (service, alias).
    #[serde(skip_serializing_if = "is_default")]
    pub links: Vec<(ServiceName, String)>,
    /// `expose`: container ports, `port[-port][/protocol]`; see [`MAX_EXPOSED_PORTS`].
    #[serde(skip_serializing_if = "is_default")]
    pub expose: Vec<String>,
    /// Capabilities added.
    #[serde(skip_serializing_if = "is_default")]
    pub cap_add: Vec<String>,
    /// Capabilities dropped.
    #[serde(skip_serializing_if = "is_default")]
    pub cap_drop: Vec<String>,
    /// Host devices.
    #[serde(skip_serializing_if = "is_default")]
    pub devices: Vec<DeviceMapping>,
    /// Device cgroup rules, `type major:minor access`.
    #[serde(skip_serializing_if = "is_default")]
    pub device_cgroup_rules: Vec<String>,
    /// GPUs and other requested devices.
    #[serde(skip_serializing_if = "is_default")]
    pub device_requests: Vec<DeviceRequest>,
    /// Upstream DNS servers for this container, instead of the node's.
    #[serde(skip_serializing_if = "is_default")]
    pub dns: Vec<String>,
    /// DNS search domains.
    #[serde(skip_serializing_if = "is_default")]
    pub dns_search: Vec<String>,
    /// DNS resolver options.
    #[serde(skip_serializing_if = "is_default")]
    pub dns_options: Vec<String>,
    /// `host:address` lines of `/etc/hosts`; the address may be `host-gateway`.
    #[serde(skip_serializing_if = "is_default")]
    pub extra_hosts: Vec<String>,
    /// Additional groups.
    #[serde(skip_serializing_if = "is_default")]
    pub group_add: Vec<String>,
    /// Whether an init process runs as PID 1; `None` uses Docker's default.
    #[serde(skip_serializing_if = "is_default")]
    pub init: Option<bool>,
    /// IPC namespace: `host`, `private`, `shareable`, `none` or `service:<name>`.
    #[serde(skip_serializing_if = "is_default")]
    pub ipc: Option<String>,
    /// PID namespace: `host` or `service:<name>`.
    #[serde(skip_serializing_if = "is_default")]
    pub pid: Option<String>,
    /// UTS namespace: `host`.
    #[serde(skip_serializing_if = "is_default")]
    pub uts: Option<String>,
    /// User namespace: `host`.
    #[serde(skip_serializing_if = "is_default")]
    pub userns_mode: Option<String>,
    /// Cgroup namespace: `host` or `private`.
    #[serde(skip_serializing_if = "is_default")]
    pub cgroup: Option<String>,
    /// Parent cgroup.
    #[serde(skip_serializing_if = "is_default")]
    pub cgroup_parent: Option<String>,
    /// Whether the container is privileged.
    #[serde(skip_serializing_if = "is_default")]
    pub privileged: bool,
    /// Security options, `name=value`.
    #[serde(skip_serializing_if = "is_default")]
    pub security_opt: Vec<String>,
    /// Read-only root file system.
    #[serde(skip_serializing_if = "is_default")]
    pub read_only: bool,
    /// The OCI runtime, as named in Docker.
    #[serde(skip_serializing_if = "is_default")]
    pub runtime: Option<String>,
    /// Size of `/dev/shm` in bytes.
    #[serde(skip_serializing_if = "is_default")]
    pub shm_size: Option<u64>,
    /// Stop signal by name or number; `None` is the image's.
    #[serde(skip_serializing_if = "is_default")]
    pub stop_signal: Option<String>,
    /// Time between the stop signal and SIGKILL; `None` is 10 s.
    #[serde(skip_serializing_if = "is_default", with = "nanos")]
    pub stop_grace_period: Option<Duration>,
    /// Kernel parameters of the container's namespaces.
    #[serde(skip_serializing_if = "is_default")]
    pub sysctls: BTreeMap<String, String>,
    /// Process resource limits, by name without `RLIMIT_`.
    #[serde(skip_serializing_if = "is_default")]
    pub ulimits: BTreeMap<String, Ulimit>,
    /// Whether to allocate a TTY.
    #[serde(skip_serializing_if = "is_default")]
    pub tty: bool,
    /// Whether stdin stays open.
    #[serde(skip_serializing_if = "is_default")]
    pub stdin_open: bool,
    /// Log driver; `None` is `json-file` with rotation.
    #[serde(skip_serializing_if = "is_default")]
    pub logging: Option<Logging>,
    /// Platform, `os/arch[/variant]`.
    #[serde(skip_serializing_if = "is_default")]
    pub platform: Option<String>,
    /// Cgroup limits.
    #[serde(skip_serializing_if = "is_default")]
    pub resources: Resources,
    /// The seed of each volume that has one: the archive of project files that the volume is populated from. It is part
    /// of this struct so that a changed file triggers a rollout.
    #[serde(skip_serializing_if = "is_default")]
    pub seeds: BTreeMap<VolumeName, BlobId>,
    /// For each seed, whether the apply chose to merge it into the existing volume.
    ///
    /// A seed without an entry populates a new volume. It is merged into an existing volume only if that volume had the
    /// same seed before, as in a rollback.
    ///
    /// Below feature level 7, this map is empty and every seed is merged.
    #[serde(skip_serializing_if = "is_default")]
    pub seed_choices: BTreeMap<VolumeName, SeedChoice>,
    /// Secrets and configs.
    #[serde(skip_serializing_if = "is_default")]
    pub secrets: Vec<SecretMount>,
    /// Lifecycle hooks.
    #[serde(skip_serializing_if = "is_default")]
    pub hooks: Hooks,
    /// The probes that the node runs.
    #[serde(skip_serializing_if = "is_default")]
    pub probe: Option<Box<super::Probe>>,
}

/// A health check. A field that is `None` falls back to the image's value, and then to Docker's default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Healthcheck {
    /// The command.
    #[serde(skip_serializing_if = "is_default")]
    pub test: HealthTest,
    /// Time between two checks.
    #[serde(skip_serializing_if = "is_default", with = "nanos")]
    pub interval: Option<Duration>,
    /// Timeout of one check.
    #[serde(skip_serializing_if = "is_default", with = "nanos")]
    pub timeout: Option<Duration>,
    /// Time after startup during which failures do not count.
    #[serde(skip_serializing_if = "is_default", with = "nanos")]
    pub start_period: Option<Duration>,
    /// Time between two checks during the start period; ignored by Docker below API version 1.44.
    #[serde(skip_serializing_if = "is_default", with = "nanos")]
    pub start_interval: Option<Duration>,
    /// The number of consecutive failures that make the container unhealthy.
    #[serde(skip_serializing_if = "is_default")]
    pub retries: Option<u32>,
}

/// What a health check runs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HealthTest {
    /// The image's own check, with the timings given here.
    #[default]
    Image,
    /// No check, not even the image's.
    None,
    /// An executable with its arguments.
    Command(Vec<String>),
    /// A command line for the container's shell.
    Shell(String),
}

/// A container's network mode.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NetworkMode {
    /// Joins the networks in the spec.
    #[default]
    Networks,
    /// Loopback only.
    None,
    /// The node's host network.
    Host,
    /// The network namespace of another service's replica on the same node.
    Service(ServiceName),
}

/// How a container joins one network.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkAttachment {
    /// Additional names of the container in this network.
    #[serde(skip_serializing_if = "is_default")]
    pub aliases: Vec<String>,
    /// Static IPv4 address.
    #[serde(skip_serializing_if = "is_default")]
    pub ipv4_address: Option<Ipv4Addr>,
    /// Static IPv6 address.
    #[serde(skip_serializing_if = "is_default")]
    pub ipv6_address: Option<Ipv6Addr>,
    /// The order in which networks are connected, highest first.
    #[serde(skip_serializing_if = "is_default")]
    pub priority: i64,
    /// The network with the highest value provides the default route.
    #[serde(skip_serializing_if = "is_default")]
    pub gw_priority: i64,
    /// A copy of [`super::NetworkSpec::external`], so that changing it recreates the container.
    #[serde(skip_serializing_if = "is_default")]
    pub external: Option<NetworkName>,
    /// A copy of [`super::NetworkSpec::ipv6`], so that changing it is a rollout, which can fail and roll back.
    #[serde(skip_serializing_if = "is_default")]
    pub ipv6: Option<super::Ipv6Range>,
}

/// A host device in the container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceMapping {
    /// Path on the node.
    pub host: String,
    /// Path in the container.
    pub container: String,
    /// Cgroup permissions: a combination of `r`, `w` and `m`.
    pub permissions: String,
}

/// A request for devices by capability, such as GPUs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DeviceRequest {
    /// Device driver, such as `nvidia`.
    #[serde(skip_serializing_if = "is_default")]
    pub driver: String,
    /// The number of devices; -1 means all.
    #[serde(skip_serializing_if = "is_default")]
    pub count: i64,
    /// Specific device IDs, instead of a count.
    #[serde(skip_serializing_if = "is_default")]
    pub device_ids: Vec<String>,
    /// Lists of capabilities. A device matches if it has all capabilities in at least one list.
    #[serde(skip_serializing_if = "is_default")]
    pub capabilities: Vec<Vec<String>>,
    /// Driver options.
    #[serde(skip_serializing_if = "is_default")]
    pub options: BTreeMap<String, String>,
}

/// A process limit; -1 is unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ulimit {
    /// Soft limit.
    pub soft: i64,
    /// Hard limit.
    pub hard: i64,
}

/// The log driver of a container.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Logging {
    /// The driver; `None` with options means Docker's default driver.
    #[serde(skip_serializing_if = "is_default")]
    pub driver: Option<String>,
    /// Driver options.
    #[serde(skip_serializing_if = "is_default")]
    pub options: BTreeMap<String, String>,
}

/// Cgroup limits and reservations.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Resources {
    /// CPU limit in billionths of a core.
    #[serde(skip_serializing_if = "is_default")]
    pub nano_cpus: Option<u64>,
    /// CPU that the scheduler reserves on the node, in billionths of a core. It sets no cgroup limit.
    #[serde(skip_serializing_if = "is_default")]
    pub reserved_nano_cpus: Option<u64>,
    /// Memory limit in bytes.
    #[serde(skip_serializing_if = "is_default")]
    pub memory: Option<u64>,
    /// Memory reservation in bytes.
    #[serde(skip_serializing_if = "is_default")]
    pub memory_reservation: Option<u64>,
    /// Memory plus swap in bytes; -1 is unlimited.
    #[serde(skip_serializing_if = "is_default")]
    pub memory_swap: Option<i64>,
    /// Swappiness, 0 to 100.
    #[serde(skip_serializing_if = "is_default")]
    pub memory_swappiness: Option<u64>,
    /// Process limit; -1 is unlimited.
    #[serde(skip_serializing_if = "is_default")]
    pub pids: Option<i64>,
    /// Relative CPU weight.
    #[serde(skip_serializing_if = "is_default")]
    pub cpu_shares: Option<u64>,
    /// The CPUs that the container may run on, such as `0-2,4`.
    #[serde(skip_serializing_if = "is_default")]
    pub cpuset: Option<String>,
    /// CFS period in microseconds.
    #[serde(skip_serializing_if = "is_default")]
    pub cpu_period: Option<u64>,
    /// CFS quota in microseconds.
    #[serde(skip_serializing_if = "is_default")]
    pub cpu_quota: Option<i64>,
    /// OOM score adjustment, -1000 to 1000.
    #[serde(skip_serializing_if = "is_default")]
    pub oom_score_adj: Option<i64>,
}
