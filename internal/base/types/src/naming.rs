//! Defines the names of JACO's labels and volumes on a node.
//!
//! Users and other tools rely on these names and labels, so they never change.
//!
//! The `…_DETAIL` constants are keys in a `details` map: that of a replica, a node status, a problem or an error.

use sha2::{Digest, Sha256};

use crate::name::{DeploymentName, VolumeName};
use crate::spec::VolumeSpec;

/// The `tracing` target for spans that are exported as traces. They cost nothing unless a trace endpoint is configured.
pub const TRACE_TARGET: &str = "jaco_trace";

/// Labels on containers and networks.
pub mod label {
    /// The ID of the cluster that owns the object. The daemon never touches an object that lacks its own cluster's ID.
    pub const CLUSTER_ID: &str = "jaco.cluster_id";
    /// Deployment.
    pub const DEPLOYMENT: &str = "jaco.deployment";
    /// Service.
    pub const SERVICE: &str = "jaco.service";
    /// The replica ID, which is kept even if the container is renamed.
    pub const REPLICA_ID: &str = "jaco.replica_id";
    /// The replica index, or the hostname for a global service.
    pub const REPLICA_INDEX: &str = "jaco.replica_index";
    /// The Raft log index of the desired-state record that the container was created from.
    pub const RAFT_INDEX: &str = "jaco.raft_index";
    /// Hash of the container's settings.
    pub const SPEC_HASH: &str = "jaco.spec_hash";
    /// The fencing token ([`crate::ExclusiveSlot::epoch`]) when the container was created. Set only for a service with
    /// `exclusive: true`.
    pub const EPOCH: &str = "jaco.epoch";
    /// On a mount: the volume is anonymous, and was created for an earlier container of the replica.
    pub const ANONYMOUS: &str = "jaco.anonymous";
    /// On a container: anonymous volumes that the replica's earlier containers used and this container does not mount.
    /// Each line has the Docker volume name and its former mount path.
    pub const LEFTOVER_VOLUMES: &str = "jaco.left-volumes";
    /// On a container: its `pre_stop` hooks as JSON. They must run even when the deployment is deleted.
    pub const PRE_STOP: &str = "jaco.pre-stop";
    /// On a container: its probe as JSON, with the network in which the node runs it.
    pub const PROBE: &str = "jaco.probe";
    /// On a volume: the project directory that it represents.
    pub const PROJECT_PATH: &str = "jaco.project-path";
    /// On a `jaco run` container. Its output goes only to the operator, and is not stored.
    pub const ONE_OFF: &str = "jaco.one-off";
    /// On a helper container: the node that created it.
    pub const HELPER: &str = "jaco.helper";
    /// On sandbox containers and networks: the cluster ID.
    pub const SANDBOX_CLUSTER_ID: &str = "jaco.sandboxes-of";
    /// On a container: its sandbox ID.
    pub const SANDBOX: &str = "jaco.sandbox";
    /// The random string that a sandbox's agent sends as its handshake.
    pub const SANDBOX_HANDSHAKE: &str = "jaco.sandbox-greeting";
    /// The UID of a sandbox's user.
    pub const SANDBOX_USER: &str = "jaco.sandbox-user";
    /// On a sandbox container: `true` if it has a main process, whose output is stored.
    pub const SANDBOX_LOG: &str = "jaco.sandbox-log";
    /// Network key, on networks.
    pub const NETWORK: &str = "jaco.network";
    /// Subnet in CIDR form, on networks.
    pub const SUBNET: &str = "jaco.subnet";
    /// Set by the manifest author: `true` confirms that the service is meant to be privileged.
    pub const ALLOW_PRIVILEGED: &str = "jaco.io/allow-privileged";
    /// Set by the manifest author: the container port on which the service exposes metrics.
    pub const METRICS_PORT: &str = "jaco.io/metrics-port";
    /// Set by the manifest author: the metrics path, if it is not `/metrics`.
    pub const METRICS_PATH: &str = "jaco.io/metrics-path";
}

/// The TCP port on a node's WireGuard address through which other nodes reach its sandboxes.
pub const SANDBOX_RELAY_PORT: u16 = 654;

/// Replica detail: the project files that were not updated, because a container modified them.
pub const KEPT_FILES_DETAIL: &str = "kept_files";

/// Replica detail of a job run or a migration: the run was interrupted by a signal from Docker, so its exit code is
/// meaningless.
pub const INTERRUPTED_DETAIL: &str = "cut_off";

/// Replica detail: the container has started but has not passed its health check yet.
pub const AWAITS_HEALTH_DETAIL: &str = "awaits_health";

/// Replica detail: the new container is running, but the node still has the previous one.
pub const OLD_CONTAINER_DETAIL: &str = "old_container";

/// Replica detail: the node is shutting down.
pub const SHUTDOWN_DETAIL: &str = "shutdown";

/// Problem detail: the problem will not resolve until a user changes something.
pub const PERMANENT_DETAIL: &str = "permanent";

/// Problem detail: the problem recurred in several consecutive attempts.
pub const REPEATED_DETAIL: &str = "repeated";

/// Replica detail: the replica failed and has no restart attempts left.
pub const FINAL_DETAIL: &str = "final";
/// Error detail: a node is still working on the request.
pub const PENDING_DETAIL: &str = "is_pending";
/// Node status detail: the clock skew relative to the leader.
pub const CLOCK_SKEW_DETAIL: &str = "clock_skew";
/// Node status detail: why the WireGuard interface is failing.
pub const MESH_DETAIL: &str = "mesh";
/// Node status detail: the nodes that do not respond over the WireGuard mesh.
pub const MESH_PEERS_DETAIL: &str = "mesh_peers";
/// Node status detail: the node was restored from a snapshot and has not caught up with the Raft log yet.
pub const SNAPSHOT_RESTORED_DETAIL: &str = "put_back";
/// Node status detail: the node was restored from a snapshot, and no operator has run `jaco node accept-data` yet.
pub const DATA_WAITS_DETAIL: &str = "data_waits";

/// Comments on the firewall rules that accept or drop traffic between two containers. `jaco explain connection` prints
/// them.
pub mod rule {
    /// Accepts traffic within one bridge.
    pub const SAME_NODE: &str = "same network, same node";
    /// Accepts traffic to another node, through the WireGuard mesh.
    pub const OTHER_NODE: &str = "same network, other node";
    /// Drops traffic between different networks.
    pub const OTHER_NETWORK: &str = "no common network";
}

/// Returns the Docker name of a named volume: its literal name, or `jaco_<deployment>_<key>`.
pub fn volume_name(deployment: &DeploymentName, key: &VolumeName, spec: &VolumeSpec) -> String {
    spec.literal_name.clone().unwrap_or_else(|| format!("jaco_{deployment}_{key}"))
}

/// Prefixed to a volume's `name:` if Docker Compose already has a volume with that name. The original Compose volume is
/// kept for rollback.
pub const COMPOSE_CONFLICT_PREFIX: &str = "jaco-own-";

/// Returns a volume's `name:`, given its Docker name.
pub fn declared_volume_name(engine_name: &str) -> &str {
    engine_name.strip_prefix(COMPOSE_CONFLICT_PREFIX).unwrap_or(engine_name)
}

/// Derives a deterministic volume name from `text`, in the format that Docker uses for anonymous volumes.
pub fn derived_volume_name(text: &str) -> String {
    hex::encode(Sha256::digest(text))
}

/// Returns a short key for a volume or host path: 48 bits of SHA-256, so that long names take no extra space in the
/// store.
pub fn store_key(name: &str) -> String {
    hex::encode(&Sha256::digest(name)[..6])
}
