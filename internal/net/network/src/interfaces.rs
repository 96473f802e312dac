//! Defines the names of JACO's network interfaces, and finds the host's routes to other networks.

use std::io;

use ipnet::{IpNet, Ipv4Net};
use jaco_types::{ClusterMeta, MeshPeer, ranges};

use crate::netlink::Socket;
use crate::netlink::routes::{NextHop, Route};

/// The WireGuard interface of the mesh between the nodes.
pub(crate) const MESH: &str = "jaco0";
/// The name prefix of every bridge.
pub(crate) const BRIDGE_PREFIX: &str = "jaco-";
/// The name prefix of sandbox bridges. The names of other bridges continue with hexadecimal digits.
pub(crate) const SANDBOX_PREFIX: &str = "jaco-s";
/// The prefix that the mesh device and the bridges have in common.
pub(crate) const INTERFACE_PREFIX: &str = "jaco";

/// Returns the name of the bridge for sandboxes whose egress policy has this [key](jaco_types::Egress::key).
pub(crate) fn sandbox_bridge(key: [u8; 4]) -> String {
    format!("{SANDBOX_PREFIX}{:08x}", u32::from_be_bytes(key))
}

/// Returns the ranges that this host routes to non-JACO networks and that a cluster could conflict with: private
/// ranges, and ranges that overlap the cluster's. The latter come first, because the list is truncated.
pub fn host_routes(cluster: &ClusterMeta) -> io::Result<Vec<Ipv4Net>> {
    let socket = Socket::routing()?;
    let ipv4 = |range| match range {
        IpNet::V4(range) => Some(range),
        IpNet::V6(_) => None,
    };
    let collides = |range: &Ipv4Net| cluster.ranges().any(|own| ranges::overlap(*range, own));
    let routes = socket.routes()?;
    let main_table = routes.foreign.iter().filter(|route| route.to.addr().is_ipv4() && !is_via_bridge(&socket, route));
    let main_table = main_table.filter_map(|route| ipv4(route.to));
    // Ignore a Tailscale route that is wider than a cluster range, because JACO's own routes in Tailscale's table take
    // precedence over it.
    let is_wider = |range: &Ipv4Net| cluster.ranges().any(|own| ranges::is_strict_subnet(own, *range));
    let all = main_table.chain(routes.tailscale.iter().copied().filter_map(ipv4).filter(|range| !is_wider(range)));
    // Ignore /0 and /1 routes: many VPNs install their default route as two /1 routes.
    let is_relevant = |range: &Ipv4Net| range.prefix_len() > 1 && (range.network().is_private() || collides(range));
    let mut found = Vec::from_iter(all.filter(is_relevant));
    found.sort_by_key(|range| (!collides(range), range.prefix_len(), *range));
    found.dedup();
    found.truncate(MeshPeer::MAX_HOST_ROUTES);
    Ok(found)
}

pub(crate) fn is_via_bridge(socket: &Socket, route: &Route) -> bool {
    matches!(route.next, NextHop::Link { index, .. } if socket.link_name(index).starts_with(INTERFACE_PREFIX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Namespace, TestCluster};

    #[test]
    fn host_routes_lists_overlapping_ranges_before_other_private_ranges() {
        let Some(host) = Namespace::new("host_routes_lists_overlapping_ranges") else { return };
        host.shell("ip link add eth0 up type veth peer name jaco-0123456789; ip link set jaco-0123456789 up");
        host.shell("ip route add 100.64.0.0/26 dev jaco-0123456789");
        for range in ["default", "0.0.0.0/1", "203.0.113.0/24", "192.168.0.0/16", "100.64.7.0/24"] {
            host.shell(&format!("ip route add {range} dev eth0"));
        }
        for range in ["default", "100.0.0.0/8", "100.64.9.0/24", "throw 100.64.10.0/24"] {
            let device = if range.starts_with("throw") { "" } else { "dev eth0" };
            host.shell(&format!("ip route add {range} {device} table 52"));
        }
        let cluster = TestCluster::new(1, "100.64.0.0/16").view().cluster().unwrap().clone();
        assert_eq!(
            format!("{:?}", host.inside(|| host_routes(&cluster)).unwrap()),
            "[100.64.7.0/24, 100.64.9.0/24, 192.168.0.0/16]"
        );
    }
}
