//! Defines the records for the desired and observed state of replicas.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{HealthVerification, VerificationState};
use crate::error::ErrorCode;
use crate::name::{DeploymentName, Hostname, NetworkName, NodeId, OLD_COPY_SUFFIX, ReplicaId, ServiceName};
use crate::spec::SpecHash;
use crate::spec::serde_help::is_default;
use crate::status::ReplicaState;

/// Identifies a replica within its service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaIndex {
    /// An index in `0..n`.
    Index(u32),
    /// The host, for a global service.
    Host(Hostname),
}

impl ReplicaIndex {
    /// Returns the numeric index, or `None` for a replica of a global service.
    pub fn number(&self) -> Option<u32> {
        match self {
            ReplicaIndex::Index(number) => Some(*number),
            ReplicaIndex::Host(_) => None,
        }
    }
}

impl std::fmt::Display for ReplicaIndex {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            ReplicaIndex::Index(index) => write!(f, "{index}"),
            ReplicaIndex::Host(host) => write!(f, "{host}"),
        }
    }
}

/// Whether a new container starts before or after the old one stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplaceOrder {
    /// The new container runs before the old one stops.
    StartFirst,
    /// The old container is gone before the new one starts. Required if both would write to the same volume, or have
    /// the same fixed name or address.
    StopFirst,
}

/// The purpose of a desired-state record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaRole {
    /// The replica on its assigned node.
    #[default]
    Current,
    /// The container that keeps serving on the old node until the replica runs on its new node. It is never recreated.
    OldCopy,
    /// A standby replica: an extra container that serves traffic while the replica's node is unresponsive. Names and
    /// audit events call it a spare.
    Spare,
    /// A job run.
    Run,
    /// A finished job run. Its container is stopped, and kept for its logs.
    EndedRun,
}

/// The desired state of a replica. Only the scheduler writes this record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")] // Derives inherent functions, which the two trait impls below call.
pub struct ReplicaDesired {
    /// The replica ID, which is also the container name.
    pub id: ReplicaId,
    /// Deployment.
    pub deployment: DeploymentName,
    /// Service.
    pub service: ServiceName,
    /// Index or host.
    pub index: ReplicaIndex,
    /// The purpose of the record.
    #[serde(default, skip_serializing_if = "is_default")]
    pub role: ReplicaRole,
    /// The assigned node.
    pub node: NodeId,
    /// That node's name.
    pub hostname: Hostname,
    /// The revision whose spec the replica runs. A new revision with an unchanged spec keeps the container.
    pub revision: u64,
    /// Hash of that spec's container settings.
    pub spec_hash: SpecHash,
    /// Increases when the replica needs a new container, because its spec or node changed. Each observation refers to a
    /// generation.
    pub generation: u64,
    /// The [`crate::Deployment::attempt`] that this record belongs to. Each apply or rollback starts a new attempt,
    /// which resets the failure counters.
    pub attempt: u64,
    /// Order in which the old container stops and the new one starts.
    pub order: ReplaceOrder,
    /// The dependencies that are not ready yet. The replica must not start until they are ready, but keeps running if
    /// it has already started.
    #[serde(default, skip_serializing_if = "is_default")]
    pub waiting_on: Vec<ServiceName>,
    /// The check that the new container must pass. Present during a rollout, and for a job run.
    #[serde(default, skip_serializing_if = "is_default")]
    pub trial: Option<HealthVerification>,
    /// The revision of the old container, which serves traffic until this generation's container takes over. That
    /// container may listen on different ports.
    #[serde(default, skip_serializing_if = "is_default")]
    pub outgoing_revision: Option<u64>,
}

impl ReplicaDesired {
    /// Whether the replica is a job run.
    pub fn is_run(&self) -> bool {
        matches!(self.role, ReplicaRole::Run | ReplicaRole::EndedRun)
    }

    /// Whether the role is [`ReplicaRole::OldCopy`].
    pub fn is_old_copy(&self) -> bool {
        self.role == ReplicaRole::OldCopy
    }

    /// Returns the record that keeps this replica's container serving while it is rescheduled, or `None` if the ID
    /// would be too long.
    pub fn to_old_copy(&self) -> Option<Self> {
        Some(ReplicaDesired { id: self.id.old_copy().ok()?, role: ReplicaRole::OldCopy, ..self.clone() })
    }
}

impl Serialize for ReplicaDesired {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        ReplicaDesired::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for ReplicaDesired {
    /// Older versions write no role, and identify an old copy only by its ID suffix. A global replica's ID may end in
    /// the same suffix, because it ends in a hostname. It is never an old copy, since global replicas are not
    /// rescheduled.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut record = ReplicaDesired::deserialize(deserializer)?;
        if matches!(record.index, ReplicaIndex::Index(_)) && record.id.as_str().ends_with(OLD_COPY_SUFFIX) {
            record.role = ReplicaRole::OldCopy;
        }
        Ok(record)
    }
}

/// The address of a container in one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// Network key.
    pub network: NetworkName,
    /// The container's address in that network.
    pub address: IpAddr,
}

/// The container of the previous generation, while it still serves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutgoingContainer {
    /// The container's generation; 0 if unknown.
    pub generation: u64,
    /// The Docker container ID.
    pub container_id: String,
    /// The container's addresses.
    pub endpoints: Vec<Endpoint>,
}

/// A state transition in a replica's history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateChange {
    /// The new state.
    pub state: ReplicaState,
    /// The error code, if any.
    #[serde(default, skip_serializing_if = "is_default")]
    pub code: Option<ErrorCode>,
    /// The node's clock, milliseconds since the Unix epoch.
    pub at_ms: u64,
}

/// The most recent failure of a replica's container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastEnding {
    /// The node's clock, milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// `None` if the health check failed and the process did not exit on its own.
    #[serde(default, skip_serializing_if = "is_default")]
    pub exit_code: Option<i64>,
    /// Whether the container ran out of memory.
    #[serde(default, skip_serializing_if = "is_default")]
    pub out_of_memory: bool,
}

/// A replica's past failures, which are kept even after it recovers. Since feature level 7.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailureHistory {
    /// The last failure in the current generation.
    #[serde(skip_serializing_if = "is_default")]
    pub last_ending: Option<LastEnding>,
    /// The times at which the kernel OOM-killed any of the replica's processes, newest last.
    #[serde(skip_serializing_if = "is_default")]
    pub memory_kills_ms: Vec<u64>,
}

impl FailureHistory {
    const MAX_OOM_KILLS: usize = 10;
    /// Kills within this window count as one, because Docker may report a kill twice, in two different ways.
    const DEDUP_WINDOW_MS: u64 = 1_000;

    /// Records an OOM kill, unless it is a duplicate.
    pub fn record_oom_kill(&mut self, at_ms: u64) {
        if self.memory_kills_ms.iter().all(|recorded_ms| recorded_ms.abs_diff(at_ms) >= Self::DEDUP_WINDOW_MS) {
            self.memory_kills_ms.push(at_ms);
            self.memory_kills_ms.drain(..self.memory_kills_ms.len().saturating_sub(Self::MAX_OOM_KILLS));
        }
    }
}

/// The state of a replica as its node reports it. Only that node writes this record, and only when something changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaObserved {
    /// The replica ID.
    pub id: ReplicaId,
    /// Deployment.
    pub deployment: DeploymentName,
    /// Service.
    pub service: ServiceName,
    /// The reporting node.
    pub node: NodeId,
    /// Generation that this observation describes.
    pub generation: u64,
    /// Attempt that this observation describes.
    pub attempt: u64,
    /// State.
    pub state: ReplicaState,
    /// The reason for the state; `None` if the replica is running or starting normally.
    #[serde(default, skip_serializing_if = "is_default")]
    pub code: Option<ErrorCode>,
    /// A one-line message that accompanies the code.
    #[serde(default, skip_serializing_if = "is_default")]
    pub message: Option<String>,
    /// Details such as `exit_code`, `waiting_on` and `image`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub details: BTreeMap<String, String>,
    /// The Docker container ID.
    #[serde(default, skip_serializing_if = "is_default")]
    pub container_id: Option<String>,
    /// The image reference that the container was created from.
    #[serde(default, skip_serializing_if = "is_default")]
    pub image: String,
    /// The container's addresses, starting with the one in the network of its default route. Empty while it must not
    /// receive traffic.
    #[serde(default, skip_serializing_if = "is_default")]
    pub endpoints: Vec<Endpoint>,
    /// The container that is being replaced, while it still serves.
    #[serde(default, skip_serializing_if = "is_default")]
    pub outgoing: Option<OutgoingContainer>,
    /// The state of the [`HealthVerification`]; `None` if it has passed or there is none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub trial: Option<VerificationState>,
    /// The container's addresses while it is running but does not receive traffic yet. Peer replicas may need to find
    /// each other to become healthy.
    #[serde(default, skip_serializing_if = "is_default")]
    pub starting_endpoints: Vec<Endpoint>,
    /// The container's start time according to Docker, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "is_default")]
    pub started_at_ms: Option<u64>,
    /// The number of restarts in the current generation.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restart_count: u32,
    /// The number of consecutive failures. Running for 10 seconds resets it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub failures: u32,
    /// Whether the container has anonymous volumes, from the manifest or the image, or has modified its copy of a
    /// project file (a bind mount with a relative path). That data is lost when the replica leaves the node.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_anonymous_volumes: bool,
    /// The last failure and the last ten OOM kills.
    #[serde(default, skip_serializing_if = "is_default")]
    pub mishaps: FailureHistory,
    /// The last ten states, newest last.
    #[serde(default, skip_serializing_if = "is_default")]
    pub history: Vec<StateChange>,
}

impl ErrorCode {
    /// Whether a replica with this code cannot run until a user changes something.
    pub fn is_permanent(self) -> bool {
        [
            ErrorCode::RestartExhausted,
            ErrorCode::BindSourceMissing,
            ErrorCode::DataMissing,
            ErrorCode::PortConflict,
            ErrorCode::PrivilegeDenied,
            ErrorCode::ReservedPort,
            ErrorCode::SecretNotFound,
        ]
        .contains(&self)
    }
}

impl ReplicaObserved {
    /// Whether the process has exited and will not be restarted: it completed, or has no restart attempts left.
    pub fn has_ended(&self) -> bool {
        self.state == ReplicaState::Completed
            || (self.code == Some(ErrorCode::RestartExhausted) && self.details.contains_key(crate::FINAL_DETAIL))
    }

    /// Whether the container has started but has not passed its health check yet.
    pub fn awaits_health(&self) -> bool {
        self.details.contains_key(crate::AWAITS_HEALTH_DETAIL)
    }

    /// Whether the replica cannot run until a user changes something.
    pub fn has_permanent_problem(&self) -> bool {
        self.code.is_some_and(|code| code.is_permanent() || self.details.contains_key(crate::PERMANENT_DETAIL))
    }

    /// Returns the ID and addresses of the container that may receive the replica's traffic.
    ///
    /// This is normally the running container of the current generation. During an update, the old container stays in
    /// use until its replacement passes health verification. Otherwise the service would have no container between the
    /// scheduler's write and the node's next report.
    pub fn serving(&self, desired: &ReplicaDesired) -> Option<(Option<&str>, &[Endpoint])> {
        let reported = (self.container_id.as_deref(), self.endpoints.as_slice());
        let is_running = self.state == ReplicaState::Running && !self.endpoints.is_empty();
        if self.generation == desired.generation && is_running && (self.trial.is_none() || self.outgoing.is_none()) {
            return Some(reported);
        }
        if let Some(outgoing) = &self.outgoing {
            return Some((Some(&outgoing.container_id), &outgoing.endpoints));
        }
        // The node has not reported the new generation yet. If the replica was rescheduled, skip its old container:
        // that node may be down.
        (self.generation < desired.generation && self.node == desired.node && is_running).then_some(reported)
    }

    /// Returns the revision that one of the replica's containers runs.
    pub fn revision_of(&self, desired: &ReplicaDesired, container: Option<&str>) -> u64 {
        let is_current = self.generation == desired.generation && container == self.container_id.as_deref();
        desired.outgoing_revision.filter(|_| !is_current).unwrap_or(desired.revision)
    }
}
