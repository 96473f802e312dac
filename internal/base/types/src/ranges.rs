//! Compares address ranges, such as the cluster's ranges with a host's routes.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use crate::{ClusterMeta, ErrorCode, UserError};

/// Whether two ranges have an address in common.
pub fn overlap(a: Ipv4Net, b: Ipv4Net) -> bool {
    a.contains(&b) || b.contains(&a)
}

/// Whether `subnet` is a strict subnet of `supernet`.
pub fn is_strict_subnet(subnet: Ipv4Net, supernet: Ipv4Net) -> bool {
    supernet.contains(&subnet) && subnet.prefix_len() > supernet.prefix_len()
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
