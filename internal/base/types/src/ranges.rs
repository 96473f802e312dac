//! Compares address ranges, such as the cluster's ranges with a host's routes.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use crate::{ClusterMeta, ErrorCode, UserError};

/// The ranges from which each node allocates the subnets of its sandboxes, in order.
pub const SANDBOX_RANGES: [Ipv4Net; 3] = [
    Ipv4Net::new_assert(Ipv4Addr::new(10, 242, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(172, 31, 128, 0), 17),
    Ipv4Net::new_assert(Ipv4Addr::new(192, 168, 192, 0), 18),
];

/// Whether two ranges have an address in common.
pub fn overlap(a: Ipv4Net, b: Ipv4Net) -> bool {
    a.contains(&b) || b.contains(&a)
}

/// Whether `subnet` is a strict subnet of `supernet`.
pub fn is_strict_subnet(subnet: Ipv4Net, supernet: Ipv4Net) -> bool {
    supernet.contains(&subnet) && subnet.prefix_len() > supernet.prefix_len()
}

/// Separates ranges with commas.
pub fn join(ranges: impl IntoIterator<Item = Ipv4Net>) -> String {
    Vec::from_iter(ranges.into_iter().map(|range| range.to_string())).join(",")
}

/// Returns the first host address in the range.
pub fn first_host(range: Ipv4Net) -> Ipv4Addr {
    Ipv4Addr::from(u32::from(range.network()).saturating_add(1))
}

/// Checks that the cluster's address ranges would not shadow any of the host's routes. A route to only part of the pool
/// is allowed, because the cluster leaves that part unused.
pub fn check_host_routes(cluster: &ClusterMeta, routes: &[Ipv4Net]) -> Result<(), UserError> {
    for route in routes {
        let (field, range) = if route.contains(&cluster.ipam_pool) {
            ("ipam_pool", cluster.ipam_pool)
        } else if let Some(pool) = cluster.extra_ipam_pools.iter().find(|pool| route.contains(*pool)) {
            let text = format!(
                "this host has a route to {route}, which covers the cluster's address pool {pool}; remove the route \
                 (see `ip route show {route}`), or remove the pool from `extra_ipam_pools`"
            );
            let error = UserError::new(ErrorCode::ValidationFailed, text);
            return Err(error.with("field", "extra_ipam_pools").with("route", route));
        } else if overlap(*route, cluster.mesh_cidr) {
            ("mesh_cidr", cluster.mesh_cidr)
        } else {
            continue;
        };
        let text = format!(
            "this host has a route to {route}, which overlaps the cluster's {field} {range}; remove the route (see \
             `ip route show {route}`), or initialize the cluster with a different `{field}` in jacod.yaml"
        );
        return Err(UserError::new(ErrorCode::ValidationFailed, text).with("field", field).with("route", route));
    }
    Ok(())
}
