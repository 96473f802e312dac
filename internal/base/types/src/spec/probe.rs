//! Defines the readiness and liveness probes that a node runs against a container.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::serde_help::is_default;

/// The `probe` of a service in `jaco.yaml`. Since feature level 7.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// The readiness probe. The container receives traffic only while this probe passes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ready: Option<Check>,
    /// The liveness probe. The container is restarted if this probe fails.
    #[serde(default, skip_serializing_if = "is_default")]
    pub alive: Option<Check>,
    /// The startup grace period. During it, failures of `alive` are ignored until `alive` has succeeded once. A rollout
    /// also keeps waiting for `ready` to succeed during this period.
    pub start_period_ms: u64,
}

/// A periodic TCP or HTTP check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// The container's port.
    pub port: u16,
    /// The path for a GET request, which must return a status from 200 to 399; `None` for a TCP connection check.
    #[serde(default, skip_serializing_if = "is_default")]
    pub path: Option<String>,
    /// The request's `Host` header; `None` for `localhost` with the port.
    #[serde(default, skip_serializing_if = "is_default")]
    pub host: Option<String>,
    /// The delay between two attempts.
    pub interval_ms: u64,
    /// The timeout of one attempt.
    pub timeout_ms: u64,
    /// The number of consecutive failures after which the check fails.
    pub retries: u32,
}

impl Probe {
    /// Returns the start period.
    pub fn start_period(&self) -> Duration {
        Duration::from_millis(self.start_period_ms)
    }
}
