//! Defines the record that tracks a sandbox: a short-lived, isolated container for untrusted code. Since feature level 7.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{EncryptedValue, EncryptedValues};
use crate::spec::serde_help::is_default;
use crate::{DeploymentName, NodeId, SandboxId, ServiceName};

/// A container with an owner and an expiry time. It is never rescheduled or restarted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sandbox {
    /// The sandbox ID, which is part of its URLs.
    pub id: SandboxId,
    /// The deployment that defines the template.
    pub deployment: DeploymentName,
    /// The template.
    pub template: ServiceName,
    /// The revision whose settings the sandbox uses.
    pub revision: u64,
    /// The sandbox's owner: an operator identity, or a name that a caller with the deployer role supplied.
    pub owner: String,
    /// The sandbox's index among the owner's sandboxes of this template. It is part of the record key, so concurrent
    /// requests cannot exceed `max_per_owner`.
    pub slot: u32,
    /// The identity that created the sandbox. The sandbox is terminated when that identity is revoked.
    pub creator: String,
    /// The node that runs the sandbox.
    pub node: NodeId,
    /// Milliseconds since the Unix epoch.
    pub created_at_ms: u64,
    /// The expiry time, in milliseconds since the Unix epoch.
    pub expires_at_ms: u64,
    /// The token that grants access to the sandbox's commands and files.
    pub token: EncryptedValue,
    /// Whether the sandbox's URLs require a token.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_private: bool,
    /// Metadata supplied by the creator.
    #[serde(default, skip_serializing_if = "is_default")]
    pub metadata: BTreeMap<String, String>,
    /// A hash of the creator and the request's idempotency key, if it had one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub request_hash: Option<u64>,
    /// Why the sandbox stopped before it expired. The record is then kept only to locate its logs.
    #[serde(default, skip_serializing_if = "is_default")]
    pub stopped: Option<String>,
}

impl Sandbox {
    /// Returns the key prefix for an owner's sandboxes of one template.
    pub fn prefix_of(deployment: &DeploymentName, template: &ServiceName, owner: &str) -> String {
        format!("{deployment}/{template}/{owner}/")
    }

    /// Whether the sandbox may run at this time.
    pub fn is_live(&self, now_ms: u64) -> bool {
        self.stopped.is_none() && now_ms < self.expires_at_ms
    }
}

impl EncryptedValues for Sandbox {
    fn encrypted_values(&self) -> Vec<&EncryptedValue> {
        vec![&self.token]
    }

    fn encrypted_values_mut(&mut self) -> Vec<&mut EncryptedValue> {
        vec![&mut self.token]
    }
}
