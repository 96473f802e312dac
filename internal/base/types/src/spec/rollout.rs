//! Defines how the replicas of a service are replaced: `deploy.update_config` and `deploy.rollback_config`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::serde_help::{is_default, nanos};
use crate::ReplaceOrder;

/// The settings of a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RolloutPolicy {
    /// The number of replicas that are replaced at once; 0 means all. The default is 1.
    #[serde(skip_serializing_if = "is_default")]
    pub parallelism: Option<u32>,
    /// The delay between two batches.
    #[serde(skip_serializing_if = "is_default", with = "nanos")]
    pub delay: Option<Duration>,
    /// The default is start-first for a stateless service.
    #[serde(skip_serializing_if = "is_default")]
    pub order: Option<ReplaceOrder>,
    /// What to do if too many replicas fail.
    #[serde(skip_serializing_if = "is_default")]
    pub failure_action: FailureAction,
    /// How long a new container must run without failing; see [`crate::HealthVerification::monitor`].
    #[serde(skip_serializing_if = "is_default", with = "nanos")]
    pub monitor: Option<Duration>,
    /// `max_failure_ratio`, in thousandths.
    #[serde(skip_serializing_if = "is_default")]
    pub max_failure_permille: u32,
}

/// What to do if a rollout step fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureAction {
    /// The deployment rolls back to its last stable revision: the newest one whose rollouts all completed.
    #[default]
    Rollback,
    /// The rollout waits for an operator.
    Pause,
    /// The remaining replicas are replaced anyway.
    Continue,
}
