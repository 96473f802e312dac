//! Defines the records for deployments, revisions, routes and published ports.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{EncryptedValue, RevisionOutcomes};
use crate::name::{DeploymentName, Domain, NodeId, ServiceName};
use crate::spec::serde_help::is_default;
use crate::spec::{DeploymentSpec, Protocol, RouteOptions, RouteTls, ServiceSpec};
use crate::status::DeploymentStatus;

/// The current state of a deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deployment {
    /// Name.
    pub name: DeploymentName,
    /// The revision that should be running.
    pub active_revision: u64,
    /// The previously active revision, if any.
    #[serde(default, skip_serializing_if = "is_default")]
    pub previous_revision: Option<u64>,
    /// Incremented by each apply and rollback, so that reapplying the same revision counts as a new attempt.
    pub attempt: u64,
    /// Whether all replicas run as desired; written by the scheduler.
    pub status: DeploymentStatus,
    /// Why the deployment is pending: `reason`, and further details.
    #[serde(default, skip_serializing_if = "is_default")]
    pub status_details: BTreeMap<String, String>,
    /// Which of the deployment's revisions worked, and which were aborted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub outcomes: RevisionOutcomes,
    /// The replica counts that the autoscaler chose.
    #[serde(default, skip_serializing_if = "is_default")]
    pub autoscaled: BTreeMap<ServiceName, u32>,
}

impl Deployment {
    /// Returns what became of a revision, as `jaco history` shows it.
    pub fn result_of(&self, revision: u64) -> &'static str {
        if revision == self.active_revision {
            self.status.as_str()
        } else if self.outcomes.aborted.contains(&revision) {
            "aborted"
        } else if self.outcomes.ran.contains(&revision) {
            "ran"
        } else {
            "superseded"
        }
    }

    /// Returns the desired replica count for a service of the active revision.
    pub fn replicas_of(&self, name: &ServiceName, service: &ServiceSpec) -> u32 {
        let autoscaled_count = self.autoscaled.get(name).copied().unwrap_or(1);
        service.autoscaling().map_or(service.replicas, |limits| autoscaled_count.max(limits.min).min(limits.max))
    }

    /// Returns the latest revision in which every replica ran, excluding the active revision.
    pub fn previous_working_revision(&self) -> Option<u64> {
        self.outcomes.ran.iter().copied().rfind(|revision| *revision != self.active_revision)
    }
}

/// The command that made a revision active.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RevisionKind {
    /// `apply`.
    Apply,
    /// `rollback` to this revision.
    Rollback,
    /// `scale`: the previous revision with different replica counts. This kind and the following ones require feature
    /// level 2.
    Scale,
    /// `restart`.
    Restart,
    /// `stop`.
    Stop,
    /// `start`.
    Start,
}

impl RevisionKind {
    /// Returns the name used in output.
    pub fn as_str(self) -> &'static str {
        match self {
            RevisionKind::Apply => "apply",
            RevisionKind::Rollback => "rollback",
            RevisionKind::Scale => "scale",
            RevisionKind::Restart => "restart",
            RevisionKind::Stop => "stop",
            RevisionKind::Start => "start",
        }
    }
}

/// A revision of a deployment. At least the latest ten are kept, plus every revision that a replica still references.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeploymentRevision {
    /// Deployment.
    pub deployment: DeploymentName,
    /// The revision number. It keeps increasing even if the deployment is recreated within a month of its deletion.
    pub revision: u64,
    /// The resolved spec.
    pub spec: Arc<DeploymentSpec>,
    /// `jaco.yaml` as submitted.
    pub jaco_yaml: String,
    /// The compose file as submitted: one document, already merged and interpolated.
    pub compose_yaml: String,
    /// The identity that last activated the revision.
    pub identity: String,
    /// When the revision was last activated, in milliseconds since the Unix epoch.
    pub applied_at_ms: u64,
    /// The command that last activated the revision.
    pub kind: RevisionKind,
    /// Whether the identity that activated the revision may bind-mount only the host paths in a node's `allowed_binds`.
    /// If so, each node checks its own `allowed_binds` before it creates a container.
    #[serde(default, skip_serializing_if = "is_default")]
    pub limited_binds: bool,
    /// Both manifests (`jaco.yaml` and the compose file) and the settings that may contain secrets (see
    /// [`super::RevisionTexts`]), encrypted with the cluster's data key. If present, the fields above omit them. `None`
    /// in revisions from before feature level 2, until the leader encrypts them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sealed: Option<EncryptedValue>,
}

/// A deployment's highest revision number, and the nodes that hold its data. Kept for a month after the deployment is
/// deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevisionCounter {
    /// Deployment.
    pub deployment: DeploymentName,
    /// Highest revision number so far.
    pub highest: u64,
    /// Cluster time of the deletion, in milliseconds since the Unix epoch. `None` while the deployment exists, and
    /// briefly afterwards.
    #[serde(default, skip_serializing_if = "is_default")]
    pub deleted_at_ms: Option<u64>,
    /// The node that holds each replica's data, keyed by volume or host path ([`crate::store_key`]) and then by replica
    /// index.
    #[serde(default, skip_serializing_if = "is_default")]
    pub data_nodes: BTreeMap<String, BTreeMap<u32, NodeId>>,
}

/// An active route.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// Domain.
    pub domain: Domain,
    /// The normalized path prefix; empty for the catch-all route.
    #[serde(default, skip_serializing_if = "is_default")]
    pub path: String,
    /// The owning deployment.
    pub deployment: DeploymentName,
    /// The backend service.
    pub service: ServiceName,
    /// The service's container port.
    pub port: u16,
    /// TLS mode.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tls: RouteTls,
    /// Whether the prefix is removed before proxying.
    #[serde(default, skip_serializing_if = "is_default")]
    pub strip_path: bool,
    /// The remaining route options, without their secrets, which are encrypted in the active revision.
    #[serde(default, skip_serializing_if = "is_default")]
    pub options: RouteOptions,
}

/// An active published port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortRoute {
    /// Protocol.
    pub protocol: Protocol,
    /// Port on every node.
    pub host_port: u16,
    /// The owning deployment.
    pub deployment: DeploymentName,
    /// The backend service.
    pub service: ServiceName,
    /// The service's container port.
    pub target: u16,
    /// Where and how the port is opened. Since feature level 8.
    #[serde(default, skip_serializing_if = "crate::spec::serde_help::is_default")]
    pub binding: crate::PortBinding,
}
