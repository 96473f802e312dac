//! Defines the alert records: targets, silences, and the notification state of each target. All require feature level 7.
//!
//! An alert fires for a problem that `jaco status` lists, if it persists. A *problem key* identifies that problem, as
//! `<kind>:<subject>`. Times are milliseconds since the Unix epoch.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::EncryptedValue;
use crate::spec::serde_help::is_default;
use crate::{DeploymentName, Hostname};

/// A destination for alert notifications.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertTarget {
    /// The name, chosen by an admin.
    pub name: String,
    /// The service type, such as `slack`. A string, so that a node can read types that only newer nodes support.
    pub service: String,
    /// The host part of the URL.
    pub host: String,
    /// The URL and all other settings, as JSON.
    pub settings: EncryptedValue,
    /// When the target was added.
    pub added_at_ms: u64,
    /// The result of the last `jaco alert test`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub last_test: Option<TargetTest>,
}

/// The result of a test message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetTest {
    /// The sequence number of the test for this target.
    pub number: u64,
    /// Same as [`DeliveryFailure::reason`]; `None` if the message was delivered.
    #[serde(default, skip_serializing_if = "is_default")]
    pub failure: Option<String>,
}

impl AlertTarget {
    /// Returns an ID that distinguishes this target from earlier targets with the same name.
    pub fn id(&self) -> String {
        format!("{}@{}", self.name, self.added_at_ms)
    }
}

/// Temporarily suppresses alert notifications.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertSilence {
    /// What to silence: an affected object (see [`Alert::subject`]), a deployment, a problem kind, or
    /// [`AlertSilence::ALL`].
    pub subject: String,
    /// When the silence expires.
    pub until_ms: u64,
    /// The identity that created the silence.
    pub identity: String,
}

impl AlertSilence {
    /// The value of `subject` that silences all alerts.
    pub const ALL: &str = "*";
}

/// The alerting state that the next leader needs to take over. Only the leader writes this record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AlertState {
    /// Firing alerts, and resolved alerts that some target has not been notified of yet, by problem key.
    pub alerts: BTreeMap<String, Alert>,
    /// The targets whose last delivery failed, by [`AlertTarget::id`].
    pub failures: BTreeMap<String, DeliveryFailure>,
    /// For each target, the sequence number of the last `jaco alert test` whose result has been applied to `failures`.
    pub tests: BTreeMap<String, u64>,
}

/// An alert for a root cause, grouped with the problems that it caused (its symptoms).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Alert {
    /// The problem's kind.
    pub kind: String,
    /// The affected object, such as a node, service or job.
    pub subject: String,
    /// The affected deployment.
    #[serde(skip_serializing_if = "is_default")]
    pub deployment: Option<DeploymentName>,
    /// The node that reports the problem. The alert does not resolve while that node is unresponsive.
    #[serde(skip_serializing_if = "is_default")]
    pub reporter: Option<Hostname>,
    /// Whether the problem or one of its symptoms has been critical.
    pub is_critical: bool,
    /// A one-line description.
    pub what: String,
    /// A one-line remedy.
    pub advice: String,
    /// When the problem started.
    pub since_ms: u64,
    /// The descriptions of the first few symptoms, by problem key.
    #[serde(skip_serializing_if = "is_default")]
    pub effects: BTreeMap<String, String>,
    /// The number of symptoms that `effects` omits.
    #[serde(skip_serializing_if = "is_default")]
    pub more_effects: usize,
    /// When each target was last notified that the alert is firing, by [`AlertTarget::id`].
    #[serde(skip_serializing_if = "is_default")]
    pub told: BTreeMap<String, u64>,
    /// When the alert resolved; `None` while it is firing.
    #[serde(skip_serializing_if = "is_default")]
    pub ended_at_ms: Option<u64>,
    /// The targets that have not been notified of the resolution yet.
    #[serde(skip_serializing_if = "is_default")]
    pub owed: BTreeSet<String>,
}

/// Why the last delivery to a target failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryFailure {
    /// The reason. It never contains any part of the target's response or URL.
    pub reason: String,
    /// When the first of the consecutive failures occurred.
    pub since_ms: u64,
    /// Whether the target's service forbids retries, as Discord does for a deleted webhook.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_final: bool,
}
