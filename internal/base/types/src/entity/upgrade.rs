//! Defines the record that tracks a node upgrade.

use serde::{Deserialize, Serialize};

use crate::spec::serde_help::is_default;
use crate::{ErrorCode, NodeId, UpgradeState};

/// The latest node upgrade. A cluster has only one such record, which acts as a lock, so nodes upgrade one at a time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upgrade {
    /// A random ID from the process that started the upgrade. It identifies retries of the same request.
    pub id: u64,
    /// The node.
    pub node: NodeId,
    /// State.
    pub state: UpgradeState,
    /// The URL of the release directory, if `jaco cluster upgrade` requested the upgrade.
    #[serde(default, skip_serializing_if = "is_default")]
    pub url: String,
    /// Whether the release may be older than the node's version.
    #[serde(default, skip_serializing_if = "is_default")]
    pub allow_downgrade: bool,
    /// The result of the upgrade.
    #[serde(default, skip_serializing_if = "is_default")]
    pub outcome: UpgradeOutcome,
}

/// The result of an upgrade.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UpgradeOutcome {
    /// The previous version; empty if the upgrade failed before it was known.
    pub from: String,
    /// The target version; empty if the upgrade failed before it was known.
    pub to: String,
    /// The error code, if the upgrade failed.
    pub code: Option<ErrorCode>,
    /// The error message.
    pub message: String,
}

impl Upgrade {
    /// Whether the node holds the upgrade lock.
    pub fn is_open(&self) -> bool {
        matches!(self.state, UpgradeState::Requested | UpgradeState::Running)
    }
}
