//! Defines the rollout records, and the health verification that each new container must pass.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::spec::serde_help::{is_default, nanos};
use crate::{DeploymentName, RolloutState, ServiceName, SpecHash};

/// The latest rolling update of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollout {
    /// Deployment.
    pub deployment: DeploymentName,
    /// Service.
    pub service: ServiceName,
    /// The target revision.
    pub target_revision: u64,
    /// The service's spec hash in that revision.
    pub target_hash: SpecHash,
    /// State.
    pub state: RolloutState,
    /// The number of replicas that have passed health verification.
    pub step: u32,
    /// The total number of replicas.
    pub total: u32,
    /// Why the rollout is waiting, paused or aborted; otherwise empty.
    pub reason: String,
    /// Details about the failed replica, whose container is gone after an abort.
    #[serde(default, skip_serializing_if = "is_default")]
    pub details: BTreeMap<String, String>,
    /// Whether the service worked before. If not, a rollback would fix nothing, so a failure does not abort the
    /// rollout.
    pub worked_before: bool,
    /// When the rollout started, in milliseconds since the Unix epoch.
    pub started_at_ms: u64,
    /// When the last batch finished. Set during the `delay` between batches, and while the routes' error rates are
    /// monitored.
    #[serde(default, skip_serializing_if = "is_default")]
    pub batch_ended_at_ms: Option<u64>,
    /// The route whose error rate has increased since the rollout started. Since feature level 7.
    #[serde(default, skip_serializing_if = "is_default")]
    pub more_errors: Option<ErrorRateIncrease>,
    /// The operator who aborted the rollout. Since feature level 8.
    #[serde(default, skip_serializing_if = "is_default")]
    pub aborted_by: Option<String>,
}

/// An increase in a route's 5xx error rate. Rates are in thousandths.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorRateIncrease {
    /// Domain and path.
    pub route: String,
    /// The [`crate::Deployment::attempt`] during which the increase was detected.
    pub attempt: u64,
    /// The rate in the minutes before that attempt.
    pub before_permille: u32,
    /// The rate since then.
    pub permille: u32,
    /// Whether the rate exceeds the route's `max_5xx`.
    pub is_over_limit: bool,
}

impl std::fmt::Display for ErrorRateIncrease {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [before, now] = [self.before_permille, self.permille].map(|rate| f64::from(rate) / 10.0);
        write!(f, "the 5xx error rate of {} rose from {before} % to {now} %", self.route)
    }
}

/// Returns the key of a [`Rollout`] or a [`crate::Job`].
pub fn service_key(deployment: &DeploymentName, service: &ServiceName) -> String {
    format!("{deployment}/{service}")
}

impl Rollout {
    /// The stored reason while the routes' error rates are monitored. Leaders that run other releases compare it, so it
    /// must not be reworded.
    pub const ERROR_RATE_REASON: &'static str = "it watches the answers of the routes";

    /// Returns the reason as it is shown to users.
    pub fn display_reason(&self) -> &str {
        if self.reason == Rollout::ERROR_RATE_REASON {
            "monitoring the error rates of the routes"
        } else {
            &self.reason
        }
    }

    /// Whether an operator aborted the rollout.
    pub fn is_aborted_manually(&self) -> bool {
        /// Releases up to 0.0.3 record a manual abort only in the reason.
        const STORED_PREFIX: &str = "aborted by ";
        self.aborted_by.is_some() || self.reason.starts_with(STORED_PREFIX)
    }

    /// Whether the rollout is in progress or paused.
    pub fn is_open(&self) -> bool {
        matches!(self.state, RolloutState::InProgress | RolloutState::Paused)
    }

    /// Whether a replica failed health verification.
    pub fn has_failure(&self) -> bool {
        !self.details.is_empty()
    }
}

/// The outcomes of a deployment's stored revisions.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RevisionOutcomes {
    /// The last stable revision: all its rollouts completed, and at least one replica worked. An abort rolls back to
    /// it.
    ///
    /// This revision need not be in `ran`. If a revision were stable only once every replica ran, one broken service
    /// would make an abort undo earlier updates of the other services.
    pub baseline: Option<u64>,
    /// The revisions in which every replica ran, most recent last. `jaco rollback` chooses among them.
    pub ran: Vec<u64>,
    /// Whether the deployment is rolling back, after an abort or `jaco rollback`. Commands such as `jaco scale` do not
    /// change this.
    #[serde(skip_serializing_if = "is_default")]
    pub is_returning: bool,
    /// The revisions that were aborted.
    #[serde(skip_serializing_if = "is_default")]
    pub aborted: BTreeSet<u64>,
    /// The aborted rollout that caused the current revision to become active. This is a copy, because the rollback
    /// overwrites the service's rollout record.
    #[serde(skip_serializing_if = "is_default")]
    pub last_abort: Option<Box<Rollout>>,
    /// The one-shot services of each revision: the services that had run to completion when the revision was last
    /// active. Since feature level 7.
    #[serde(skip_serializing_if = "is_default")]
    pub completed: BTreeMap<u64, BTreeSet<ServiceName>>,
    /// The one-shot services that a rollback did not run again, with their spec hashes. Each counts as completed until
    /// its hash changes or it is stopped. Since feature level 7.
    #[serde(skip_serializing_if = "is_default")]
    pub skipped: BTreeMap<ServiceName, SpecHash>,
}

/// The check that a replica's new container must pass to count as working. The replica's node evaluates it. In a
/// start-first update, the node keeps the old container until the verification passes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct HealthVerification {
    /// `monitor` from `update_config` or `rollback_config`: how long the container must run without failing. If unset,
    /// a passing health check is enough; without a health check, the node's `default_monitor` applies.
    #[serde(default, skip_serializing_if = "is_default", with = "nanos")]
    pub monitor: Option<Duration>,
}

/// The state of a [`HealthVerification`] that has not passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VerificationState {
    /// The container is starting, or has not run for `monitor` yet.
    Open,
    /// The container cannot be created, has exited, or did not become healthy in time. The node keeps retrying.
    Failed,
}
