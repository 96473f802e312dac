//! Defines the records for the cluster, its nodes, and claims (cluster-wide reservations of names, ports and subnets).

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use crate::name::{DeploymentName, Hostname, NodeId, PublicName};
use crate::spec::serde_help::is_default;
use crate::status::NodeState;

/// The cluster settings. The cluster is initialized if this record exists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterMeta {
    /// UUID of the cluster.
    pub cluster_id: String,
    /// The cluster name. Defaults to the UUID.
    pub name: String,
    /// A random number that is regenerated on each restore or recovery.
    pub incarnation: u64,
    /// The feature level that every node supports. Record kinds, fields and checks from higher levels are not written.
    pub feature_level: u32,
    /// Cluster time of the initialization, in milliseconds since the Unix epoch.
    pub created_at_ms: u64,
    /// The address pool from which container subnets are allocated.
    pub ipam_pool: Ipv4Net,
    /// The address range of the mesh.
    pub mesh_cidr: Ipv4Net,
    /// How long a node may be unresponsive before it is marked down, in milliseconds.
    pub node_down_after_ms: u64,
    /// Whether routes and published ports also listen on IPv6, unless a node overrides it. Off in clusters that an
    /// earlier version created, because their host firewalls may cover only IPv4.
    #[serde(default, skip_serializing_if = "is_default")]
    pub serves_ipv6: bool,
}

impl ClusterMeta {
    /// First feature level at which a new cluster [serves IPv6](Self::serves_ipv6).
    pub const IPV6_LEVEL: u32 = 7;
    /// First feature level with the mesh. A lower-level node cannot reach containers on other nodes.
    pub const MESH_LEVEL: u32 = 3;

    /// First feature level with HTTPS and route options. A lower-level node would serve a route without its
    /// protections.
    pub const HTTPS_LEVEL: u32 = 4;

    /// First feature level with project files, secrets, services that run to completion, and node rules.
    pub const PROJECTS_LEVEL: u32 = 5;
    /// First feature level with rollout records, jobs, standby replicas, autoscaling, placeholders, cordons, and node
    /// resources.
    pub const ROLLOUTS_LEVEL: u32 = 6;
    /// First feature level at which nodes upgrade one at a time.
    pub const UPGRADES_LEVEL: u32 = 6;
    /// First feature level at which a deployment records its one-shot services. A lower-level leader would drop that
    /// list.
    pub const ONE_SHOTS_LEVEL: u32 = 7;
    /// First feature level at which every node serves the volume RPCs.
    pub const VOLUME_CALLS_LEVEL: u32 = 7;
    /// First feature level at which nodes build images.
    pub const BUILDS_LEVEL: u32 = 7;
    /// First feature level with records of volume copies.
    pub const VOLUME_COPIES_LEVEL: u32 = 7;
    /// First feature level at which nodes write sequence numbers to their disks, and query each other to detect clones
    /// and nodes restored from a snapshot.
    pub const SEQUENCE_NUMBERS_LEVEL: u32 = 7;
    /// First feature level at which revisions pin image digests, and nodes report their architecture. A lower-level
    /// node would pull by tag.
    pub const PINS_LEVEL: u32 = 7;
    /// First feature level with scoped tokens. A lower-level node would treat them as unscoped.
    pub const SCOPED_TOKENS_LEVEL: u32 = 7;

    /// The allowed range for `node_down_after`.
    pub const NODE_DOWN_AFTER: std::ops::RangeInclusive<Duration> = Duration::from_secs(5)..=Duration::from_secs(600);

    /// First feature level with `depends_on.restart`. A lower-level leader would drop the setting, and would not
    /// restart services in order.
    pub const DEPENDENT_RESTARTS_LEVEL: u32 = 7;
    /// First feature level with probes, `max_5xx`, replica failure history, and IPv6 by default.
    pub const PROBES_LEVEL: u32 = 7;
    /// First feature level with [`crate::BackupSettings`].
    pub const BACKUPS_LEVEL: u32 = 7;
    /// First feature level with alert records.
    pub const ALERTS_LEVEL: u32 = 7;
    /// First feature level at which the ingress serves the dashboard. A lower-level node would let a route take the
    /// dashboard's domain.
    pub const DASHBOARD_LEVEL: u32 = 7;
    /// First feature level with previews.
    pub const PREVIEWS_LEVEL: u32 = 7;
    /// First feature level with sandboxes and their role.
    pub const SANDBOXES_LEVEL: u32 = 7;
    /// First feature level with diverged copies. A lower-level node would treat them as outdated copies.
    pub const DIVERGENCE_LEVEL: u32 = 8;
    /// First feature level with additional contexts and built base images. A lower-level node would build without them.
    pub const NAMED_CONTEXTS_LEVEL: u32 = 8;
    /// First feature level with [`Node::public_addresses`]. A lower-level node would drop them when it writes the
    /// record.
    pub const PUBLIC_ADDRESSES_LEVEL: u32 = 8;
    /// First feature level with evictions and the newer status details that [`crate::NodeConditions`] reads. A
    /// lower-level node would never clear those details.
    pub const CONDITIONS_LEVEL: u32 = 8;

    /// Whether every node supports [`Self::CONDITIONS_LEVEL`].
    pub fn has_conditions(&self) -> bool {
        self.feature_level >= Self::CONDITIONS_LEVEL
    }

    /// Whether every node supports [`Self::NAMED_CONTEXTS_LEVEL`].
    pub fn has_named_contexts(&self) -> bool {
        self.feature_level >= Self::NAMED_CONTEXTS_LEVEL
    }

    /// Whether every node supports [`Self::DIVERGENCE_LEVEL`].
    pub fn records_divergence(&self) -> bool {
        self.feature_level >= Self::DIVERGENCE_LEVEL
    }

    /// Whether every node supports [`Self::DASHBOARD_LEVEL`].
    pub fn has_dashboard_site(&self) -> bool {
        self.feature_level >= Self::DASHBOARD_LEVEL
    }

    /// Whether every node supports [`Self::PREVIEWS_LEVEL`].
    pub fn has_previews(&self) -> bool {
        self.feature_level >= Self::PREVIEWS_LEVEL
    }

    /// Whether every node supports [`Self::SANDBOXES_LEVEL`].
    pub fn has_sandboxes(&self) -> bool {
        self.feature_level >= Self::SANDBOXES_LEVEL
    }

    /// Whether every node supports [`Self::PROBES_LEVEL`].
    pub fn has_probes(&self) -> bool {
        self.feature_level >= Self::PROBES_LEVEL
    }

    /// Whether every node supports [`Self::PROJECTS_LEVEL`].
    pub fn has_projects(&self) -> bool {
        self.feature_level >= Self::PROJECTS_LEVEL
    }

    /// Whether every node supports [`Self::ROLLOUTS_LEVEL`].
    pub fn has_rollouts(&self) -> bool {
        self.feature_level >= Self::ROLLOUTS_LEVEL
    }

    /// Whether every node supports [`Self::ONE_SHOTS_LEVEL`].
    pub fn records_one_shots(&self) -> bool {
        self.feature_level >= Self::ONE_SHOTS_LEVEL
    }

    /// Whether every node supports [`Self::VOLUME_CALLS_LEVEL`].
    pub fn has_volume_calls(&self) -> bool {
        self.feature_level >= Self::VOLUME_CALLS_LEVEL
    }

    /// Whether every node supports [`Self::VOLUME_COPIES_LEVEL`].
    pub fn records_volumes(&self) -> bool {
        self.feature_level >= Self::VOLUME_COPIES_LEVEL
    }

    /// Whether every node supports [`Self::BUILDS_LEVEL`].
    pub fn builds_images(&self) -> bool {
        self.feature_level >= Self::BUILDS_LEVEL
    }

    /// Whether every node supports [`Self::SEQUENCE_NUMBERS_LEVEL`].
    pub fn has_sequence_numbers(&self) -> bool {
        self.feature_level >= Self::SEQUENCE_NUMBERS_LEVEL
    }

    /// Whether every node supports [`Self::PINS_LEVEL`].
    pub fn pins_images(&self) -> bool {
        self.feature_level >= Self::PINS_LEVEL
    }

    /// Whether every node serves HTTPS.
    pub fn has_https(&self) -> bool {
        self.feature_level >= Self::HTTPS_LEVEL
    }

    /// Whether container networks span nodes.
    pub fn has_mesh(&self) -> bool {
        self.feature_level >= Self::MESH_LEVEL
    }

    /// Returns how long a node may be unresponsive before it is marked down.
    pub fn node_down_after(&self) -> Duration {
        Duration::from_millis(self.node_down_after_ms)
    }
}

/// A node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The node ID.
    pub id: NodeId,
    /// The node name.
    pub hostname: Hostname,
    /// The address that other nodes use to reach this node.
    pub address: String,
    /// `host:port` of the node's API.
    pub grpc_address: String,
    /// `host:port` for Raft and session traffic from other nodes; empty if there is none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cluster_address: String,
    /// SHA-256 of the public key in the node's certificates, lower-case hex. Renewal keeps the key. A node has several
    /// keys only if it renewed its certificate with a version below feature level 2.
    #[serde(default, skip_serializing_if = "is_default")]
    pub public_keys: Vec<String>,
    /// The X25519 public key that encrypts the node's copies of the data keys, lower-case hex.
    #[serde(default, skip_serializing_if = "is_default")]
    pub seal_key: String,
    /// The daemon version.
    pub version: String,
    /// Cluster time when the node joined, in milliseconds since the Unix epoch.
    pub joined_at_ms: u64,
    /// User-defined labels; `zone` is reserved.
    #[serde(default, skip_serializing_if = "is_default")]
    pub labels: BTreeMap<String, String>,
    /// Additional names and addresses that clients use to reach the node. Its certificate includes them. Since feature
    /// level 2.
    #[serde(default, skip_serializing_if = "is_default")]
    pub public_names: Vec<PublicName>,
    /// The public addresses of the node's interfaces, such as a floating IP. Since feature level 8.
    #[serde(default, skip_serializing_if = "is_default")]
    pub public_addresses: BTreeSet<Ipv4Addr>,
    /// Host paths that any deployment may bind-mount on this node, normalized by [`crate::node_path`]. Since feature
    /// level 2.
    #[serde(default, skip_serializing_if = "is_default")]
    pub allowed_binds: BTreeSet<String>,
    /// The resources that replicas can reserve on the node.
    #[serde(default, skip_serializing_if = "is_default")]
    pub resources: Amounts,
    /// The OCI name of the CPU architecture; empty until the node reports it. Since feature level 7.
    #[serde(default, skip_serializing_if = "is_default")]
    pub architecture: String,
    /// Whether the node is cordoned: it keeps its replicas, but no new ones are scheduled on it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cordoned: bool,
}

/// Resource amounts by name: [`CPUS`], [`MEMORY`], and the generic resources from `jacod.yaml`.
pub type Amounts = BTreeMap<String, u64>;
/// CPU, in billionths of a core.
pub const CPUS: &str = "cpus";
/// Memory, in bytes.
pub const MEMORY: &str = "memory";

impl Node {
    /// Maximum number of [`Self::public_addresses`].
    pub const MAX_PUBLIC_ADDRESSES: usize = 256;
    /// Maximum number of generic resources of a node or a service.
    pub const MAX_GENERIC_RESOURCES: usize = 16;

    /// Maximum number of public names of a node.
    pub const MAX_PUBLIC_NAMES: usize = 16;

    /// Whether `name` is a valid name for a generic resource.
    pub fn is_resource_name(name: &str) -> bool {
        ![CPUS, MEMORY].contains(&name) && DeploymentName::new(name).is_ok()
    }
}

/// The state of a node. Written by the node itself, by the leader while the node is unresponsive, and by joins and
/// drains.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The node.
    pub id: NodeId,
    /// State.
    pub state: NodeState,
    /// Human-readable problem descriptions, such as an unreachable Docker daemon or a port conflict.
    #[serde(default, skip_serializing_if = "is_default")]
    pub details: BTreeMap<String, String>,
    /// How often the node has been unreachable recently.
    #[serde(default, skip_serializing_if = "is_default")]
    pub short_silences: ShortOutages,
}

/// Counts how often a node became unreachable and recovered before it was marked down, as happens on a lossy link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ShortOutages {
    count: u32,
    last_ms: u64,
}

impl ShortOutages {
    /// The number of outages at which a node is unstable. Fewer may just be daemon restarts.
    const UNSTABLE_THRESHOLD: u32 = 3;
    /// The count resets after this long without an outage.
    const RESET_AFTER_MS: u64 = 1_800_000;

    /// Whether the last outage is recent enough to count.
    pub fn has_recent(self, now_ms: u64) -> bool {
        self.count > 0 && now_ms.abs_diff(self.last_ms) < Self::RESET_AFTER_MS
    }

    /// Returns the count after one more outage.
    #[must_use]
    pub fn incremented(self, now_ms: u64) -> Self {
        let recent = if self.has_recent(now_ms) { self.count } else { 0 };
        ShortOutages { count: recent.saturating_add(1), last_ms: now_ms }
    }

    /// Returns the record for a recovery that does not count as an outage.
    pub fn uncounted(now_ms: u64) -> Self {
        ShortOutages { count: 0, last_ms: now_ms }
    }

    /// Whether the node recovered within the last `window_ms`.
    pub fn has_recovered_within(self, window_ms: u64, now_ms: u64) -> bool {
        self.last_ms > 0 && now_ms.abs_diff(self.last_ms) < window_ms
    }

    /// Returns when the node will be stable again, or `None` if it is stable.
    pub fn unstable_until_ms(self, now_ms: u64) -> Option<u64> {
        (self.count >= Self::UNSTABLE_THRESHOLD && self.has_recent(now_ms)).then(|| self.last_ms + Self::RESET_AFTER_MS)
    }
}

impl NodeStatus {
    /// Whether the leader has lost contact with the node.
    pub fn is_unresponsive(&self) -> bool {
        matches!(self.state, NodeState::Unreachable | NodeState::Down)
    }
}

/// Whether a node accepts new replicas. A placement transaction checks the version of this record instead of
/// [`NodeStatus`], so that unrelated status changes do not cause conflicts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSchedulability {
    /// The node.
    pub id: NodeId,
    /// Whether new replicas may be scheduled on the node.
    pub schedulable: bool,
}

/// Which bind mount sources exist on a node, and which Docker Compose projects have data there. The node writes this
/// record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostPaths {
    /// The node.
    pub node: NodeId,
    /// Whether each path exists, keyed by [`crate::store_key`].
    pub exists: BTreeMap<String, bool>,
    /// The Compose projects that have volumes on the node, keyed by [`crate::store_key`]. The first apply of a
    /// deployment falls back to this list if the node is unresponsive.
    #[serde(default, skip_serializing_if = "is_default")]
    pub compose_projects: BTreeSet<String>,
}

impl HostPaths {
    /// Maximum number of paths that a node checks, and of projects that it reports. Any further paths are assumed to
    /// exist.
    pub const MAX_PATHS: usize = 1024;

    /// Whether the path exists; `None` until the node has checked.
    pub fn has(&self, path: &str) -> Option<bool> {
        self.exists.get(&crate::store_key(path)).copied().or((self.exists.len() >= Self::MAX_PATHS).then_some(true))
    }
}

/// The kind of resource that a claim reserves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClaimKind {
    /// The domain and path of a route: `domain/path`.
    Route,
    /// A domain, so that all deployments with routes on it use the same TLS mode: `domain`.
    Domain,
    /// A published host port: `tcp/8080`.
    Port,
    /// A container name or a replica ID prefix.
    ContainerName,
    /// A Docker network name.
    NetworkName,
    /// A Docker volume name.
    VolumeName,
    /// A subnet from the address pool, below feature level 3.
    Subnet,
    /// A static subnet from a compose file.
    FixedSubnet,
}

impl ClaimKind {
    /// Returns the name used in keys and messages.
    pub fn as_str(self) -> &'static str {
        match self {
            ClaimKind::Route => "route",
            ClaimKind::Domain => "domain",
            ClaimKind::Port => "port",
            ClaimKind::ContainerName => "container_name",
            ClaimKind::NetworkName => "network_name",
            ClaimKind::VolumeName => "volume_name",
            ClaimKind::Subnet => "subnet",
            ClaimKind::FixedSubnet => "fixed_subnet",
        }
    }

    /// Returns a claim's key as messages show it. The port `tcp/8080` is shown in Docker's notation, `8080/tcp`.
    pub fn display_key(self, key: &str) -> String {
        match key.split_once('/') {
            Some((protocol, port)) if self == ClaimKind::Port => format!("{port}/{protocol}"),
            Some(_) | None => key.to_owned(),
        }
    }
}

/// Reserves a resource cluster-wide: the transaction that creates a claim checks that it does not exist yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The kind of resource.
    pub kind: ClaimKind,
    /// The resource's name.
    pub key: String,
    /// The owning deployment. For a domain that several deployments use, any one of them.
    pub owner: DeploymentName,
    /// For a domain: its TLS mode. Empty otherwise.
    #[serde(default, skip_serializing_if = "is_default")]
    pub detail: String,
}
