//! Decides whether a replica's new container starts before or after its old one stops.

use jaco_types::{NetworkMode, ReplaceOrder, ServiceSpec};

/// Start-first, unless the two containers cannot run side by side: they would write the same data, or need a name, an
/// address, a port or a device that only one of them can have.
pub(crate) fn replace_order(service: &ServiceSpec) -> ReplaceOrder {
    let container = &service.container;
    let fixed_address =
        || container.networks.values().any(|network| network.ipv4_address.is_some() || network.ipv6_address.is_some());
    // Both containers would bind the same ports in one network namespace.
    let borrowed_network = match container.network_mode {
        NetworkMode::Host | NetworkMode::Service(_) => true,
        NetworkMode::Networks | NetworkMode::None => false,
    };
    let stop_first = service.exclusive
        || service.is_stateful()
// Two runs of a migration must not overlap.
|| service.restart == jaco_types::RestartMode::No
        // `volumes_from` mounts the data of another service, writable by default.
        || container.volumes_from.iter().any(|volumes| !volumes.read_only)
        || container.container_name.is_some()
        || borrowed_network
        || fixed_address()
        || !container.devices.is_empty()
        || !container.device_requests.is_empty();
    if stop_first { ReplaceOrder::StopFirst } else { ReplaceOrder::StartFirst }
}
