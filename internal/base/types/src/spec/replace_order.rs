//! Decides whether a replica's new container may start before the old one stops.

use super::{NetworkMode, RestartMode, ServiceSpec};
use crate::ReplaceOrder;

impl ServiceSpec {
    /// Returns the reason why the old and new containers of a replica cannot run at the same time, or `None` if they
    /// can.
    pub fn start_first_blocker(&self) -> Option<&'static str> {
        let container = &self.container;
        let has_fixed_address =
            container.networks.values().any(|network| network.ipv4_address.is_some() || network.ipv6_address.is_some());
        [
            (self.exclusive, "it sets `exclusive: true`"),
            // Two runs of a migration must not overlap.
            (self.restart == RestartMode::No, "it runs only once"),
            (
                matches!(container.network_mode, NetworkMode::Host | NetworkMode::Service(_)),
                "both containers would bind the same ports",
            ),
            (has_fixed_address, "it has a static IP address"),
            (!container.devices.is_empty() || !container.device_requests.is_empty(), "it uses a device"),
        ]
        .into_iter()
        .find_map(|(applies, reason)| applies.then_some(reason))
    }

    /// Returns the order in which a container is replaced on its node. A service with writable data defaults to
    /// stop-first, so the old and new containers share data only if the manifest requests start-first.
    pub fn replace_order(&self, requested: Option<ReplaceOrder>) -> ReplaceOrder {
        let has_data = self.is_stateful() || self.container.volumes_from.iter().any(|volumes| !volumes.read_only);
        match requested {
            _ if self.start_first_blocker().is_some() => ReplaceOrder::StopFirst,
            Some(order) => order,
            None if has_data => ReplaceOrder::StopFirst,
            None => ReplaceOrder::StartFirst,
        }
    }

    /// Returns the order in which a replica is rescheduled to another node. An explicit `order: start-first` is
    /// ignored, because the replica's data does not move with it.
    pub fn reschedule_order(&self) -> ReplaceOrder {
        self.replace_order(self.update_config.order.filter(|order| *order == ReplaceOrder::StopFirst))
    }
}
