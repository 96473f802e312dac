//! Defines how the replicas of a service are replaced: `deploy.update_config` and `deploy.rollback_config`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::serde_help::{is_default, nanos};
use super::{DeploymentSpec, NetworkMode, RestartMode, ServiceSpec};
use crate::ReplaceOrder;

/// The settings of a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RolloutPolicy {
    /// Replicas that are replaced together; 0 means all. The default is 1.
    #[serde(skip_serializing_if = "is_default")]
    pub parallelism: Option<u32>,
    /// Pause between two batches.
    #[serde(skip_serializing_if = "is_default", with = "nanos")]
    pub delay: Option<Duration>,
    /// The default is start-first for a service without data.
    #[serde(skip_serializing_if = "is_default")]
    pub order: Option<ReplaceOrder>,
    /// The consequence of too many failed replicas.
    #[serde(skip_serializing_if = "is_default")]
    pub failure_action: FailureAction,
    /// See [`crate::Trial::monitor`].
    #[serde(skip_serializing_if = "is_default", with = "nanos")]
    pub monitor: Option<Duration>,
    /// `max_failure_ratio`, in thousandths.
    #[serde(skip_serializing_if = "is_default")]
    pub max_failure_permille: u32,
}

/// The consequence of a failed step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureAction {
    /// The deployment returns to its baseline.
    #[default]
    Rollback,
    /// The rollout waits for an operator.
    Pause,
    /// The next replicas are replaced all the same.
    Continue,
}

impl ServiceSpec {
    /// Why two containers of one replica can never run side by side.
    pub fn overlap_obstacle(&self) -> Option<&'static str> {
        let container = &self.container;
        let has_fixed_address =
            container.networks.values().any(|network| network.ipv4_address.is_some() || network.ipv6_address.is_some());
        [
            (self.exclusive, "it is exclusive"),
            // Two runs of a migration must not overlap.
            (self.restart == RestartMode::No, "it runs only once"),
            (
                matches!(container.network_mode, NetworkMode::Host | NetworkMode::Service(_)),
                "both containers would bind the same ports",
            ),
            (has_fixed_address, "it has a fixed address"),
            (!container.devices.is_empty() || !container.device_requests.is_empty(), "it uses a device"),
        ]
        .into_iter()
        .find_map(|(applies, reason)| applies.then_some(reason))
    }

    /// The order in which a container is replaced on its node. Two containers share data only if the manifest asks for that.
    pub fn replace_order(&self, requested: Option<ReplaceOrder>) -> ReplaceOrder {
        let has_data = self.is_stateful() || self.container.volumes_from.iter().any(|volumes| !volumes.read_only);
        match requested {
            _ if self.overlap_obstacle().is_some() => ReplaceOrder::StopFirst,
            Some(order) => order,
            None if has_data => ReplaceOrder::StopFirst,
            None => ReplaceOrder::StartFirst,
        }
    }

    /// The order in which a replica moves to another node. Data does not move along, so `order: start-first` has no say here.
    pub fn move_order(&self) -> ReplaceOrder {
        self.replace_order(self.update_config.order.filter(|order| *order == ReplaceOrder::StopFirst))
    }
}

impl DeploymentSpec {
    /// Whether it uses anything that came with [`crate::ClusterMeta::ROLLOUTS_LEVEL`].
    pub fn needs_rollouts_level(&self) -> bool {
        self.services.values().any(|service| {
            !is_default(&(service.update_config, service.rollback_config, service.autoscale, service.templates))
                || service.job.is_some()
                || !service.generic_resources.is_empty()
        })
    }
}
