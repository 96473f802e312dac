//! Defines `autoscale`: the limits and targets that the leader uses to choose a replica count.

use serde::{Deserialize, Serialize};

use super::Resources;

/// The settings of an autoscaled service. Each target is an average per replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Autoscale {
    /// The minimum replica count. With 0, the service scales to zero while its routes receive no requests.
    pub min: u32,
    /// The maximum replica count.
    pub max: u32,
    /// Percent of [`Resources::expected_nano_cpus`].
    pub cpu: Option<u32>,
    /// Percent of [`Resources::expected_memory`].
    pub memory: Option<u32>,
    /// Requests through the service's routes.
    pub requests_per_second: Option<u32>,
    /// How long the load must be too high before replicas are added.
    pub scale_up_after_ms: u64,
    /// How long the load must be too low before replicas are removed.
    pub scale_down_after_ms: u64,
}

impl Default for Autoscale {
    fn default() -> Self {
        Autoscale {
            min: 1,
            max: 1,
            cpu: None,
            memory: None,
            requests_per_second: None,
            scale_up_after_ms: 15_000,
            scale_down_after_ms: 300_000,
        }
    }
}

impl Resources {
    /// Returns the reservation, or else the limit, or else one core.
    pub fn expected_nano_cpus(&self) -> u64 {
        self.reserved_nano_cpus.or(self.nano_cpus).unwrap_or(1_000_000_000)
    }

    /// Returns the reservation, or else the limit.
    pub fn expected_memory(&self) -> Option<u64> {
        self.memory_reservation.or(self.memory)
    }
}
