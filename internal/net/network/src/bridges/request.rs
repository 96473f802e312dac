//! Builds the Docker network request for a subnet, and compares existing networks with it. Does no I/O.

use std::collections::BTreeMap;

use jaco_runtime::engine::{Network, NewNetwork};
use jaco_types::{ClusterMeta, NetworkScope, NetworkSpec, Subnet, label};

use crate::mesh::config::MIN_IPV6_MTU;

const BRIDGE_NAME: &str = "com.docker.network.bridge.name";
const MTU: &str = "com.docker.network.driver.mtu";
const GATEWAY_MODE: &str = "com.docker.network.bridge.gateway_mode_ipv4";
const IPV6_GATEWAY_MODE: &str = "com.docker.network.bridge.gateway_mode_ipv6";

pub(super) fn new_network(
    cluster: &ClusterMeta,
    subnet: &Subnet,
    spec: &NetworkSpec,
    mtu: u16,
    nftables: bool,
) -> NewNetwork {
    let mut labels = spec.labels.clone();
    labels.extend(owner_labels(cluster, &subnet.scope).map(|(name, value)| (name.to_owned(), value.to_owned())));
    labels.insert(label::SUBNET.to_owned(), subnet.cidr.to_string());
    let mtu = if subnet.ipv6.is_some() { mtu.max(MIN_IPV6_MTU) } else { mtu };
    let mut options =
        BTreeMap::from([(BRIDGE_NAME.to_owned(), subnet.scope.bridge_name()), (MTU.to_owned(), mtu.to_string())]);
    // With its nftables backend, Docker drops packets from other nodes in its own table, so its filter is disabled for
    // this bridge. With other backends, Docker's protection stays in place alongside ours.
    if nftables {
        options.insert(GATEWAY_MODE.to_owned(), "nat-unprotected".to_owned());
        options.extend(subnet.ipv6.map(|_| (IPV6_GATEWAY_MODE.to_owned(), "nat-unprotected".to_owned())));
    }
    let gateway = subnet.gateway();
    let ipv6 = subnet.ipv6_cidr().zip(subnet.ipv6.map(|range| range.address(gateway)));
    NewNetwork { name: subnet.scope.engine_name(), labels, options, subnet: subnet.cidr, gateway, ipv6 }
}

fn owner_labels<'a>(cluster: &'a ClusterMeta, scope: &'a NetworkScope) -> [(&'static str, &'a str); 3] {
    [
        (label::CLUSTER_ID, &cluster.cluster_id),
        (label::DEPLOYMENT, scope.owner()),
        (label::NETWORK, scope.network.as_str()),
    ]
}

pub(super) fn belongs_to(network: &Network, cluster: &ClusterMeta, scope: &NetworkScope) -> bool {
    owner_labels(cluster, scope)
        .iter()
        .all(|(name, value)| network.labels.get(*name).is_some_and(|found| found == value))
}

/// Whether a Docker network matches its subnet. An older JACO version set Docker's `internal` flag, which also blocks
/// traffic to other nodes, so such a network does not match.
pub(super) fn matches(network: &Network, subnet: &Subnet) -> bool {
    let has_subnets = network.subnet == Some(subnet.cidr) && network.ipv6_subnet == subnet.ipv6_cidr();
    has_subnets && network.gateway == Some(subnet.gateway()) && !network.internal
}

pub(super) fn has_bridge(network: &Network, bridge: &str) -> bool {
    network.options.get(BRIDGE_NAME).is_some_and(|name| name == bridge)
}

pub(super) fn matches_firewall_backend(network: &Network, nftables: bool) -> bool {
    network.options.contains_key(GATEWAY_MODE) == nftables
}
