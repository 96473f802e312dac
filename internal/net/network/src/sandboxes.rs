//! Creates and removes the sandbox bridges, one for each egress policy.
//!
//! No cluster traffic is routed to them, so this node chooses their subnets by itself. The subnets are not recorded in
//! the cluster state, and are outside the address pools.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};

use ipnet::Ipv4Net;
use jaco_runtime::engine::{Network, NewNetwork};
use jaco_state::View;
use jaco_types::{ClusterMeta, DeploymentRevision, Egress, Node, PublicName, label, ranges};

use crate::error::SandboxError;
use crate::firewall::SandboxPolicy;
use crate::interfaces::{host_routes, sandbox_bridge};
use crate::shared::Shared;

/// A Linux bridge has at most 1,023 ports.
const PREFIX: u8 = 22;
/// Without this setting, packets between two ports of a bridge bypass the firewall.
const BRIDGE_FILTER: &str = "/proc/sys/net/bridge/bridge-nf-call-iptables";

/// The Docker network for the sandboxes with one egress policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SandboxNetwork {
    /// The Docker network name.
    pub name: String,
    /// The gateway address, where the DNS resolver listens.
    pub gateway: Ipv4Addr,
}

pub(crate) fn policy(view: &View) -> SandboxPolicy {
    let templates = view.list::<DeploymentRevision>().flat_map(|revision| revision.spec.sandbox_templates());
    let egresses = without_key_collisions(templates.map(|(.., template)| template.egress.clone()).collect());
    // Without sandboxes, adding a node should not change any rule.
    let nodes = if egresses.is_empty() { BTreeSet::new() } else { node_addresses(view) };
    SandboxPolicy { limits_connections: !egresses.is_empty(), egresses, nodes }
}

/// Drops the egress policies whose keys (the four-byte hashes in the bridge names) collide, so that their bridge gets
/// no rules at all. A key is short enough for a deployer to brute-force a collision.
fn without_key_collisions(mut egresses: BTreeSet<Egress>) -> BTreeSet<Egress> {
    let mut key_counts = BTreeMap::<[u8; 4], usize>::new();
    // Include the default policy, because any sandbox can be requested without network access.
    for egress in egresses.union(&BTreeSet::from([Egress::default()])) {
        *key_counts.entry(egress.key()).or_default() += 1;
    }
    egresses.retain(|egress| key_counts.get(&egress.key()) == Some(&1));
    egresses
}

fn node_addresses(view: &View) -> BTreeSet<Ipv4Addr> {
    let mut addresses = BTreeSet::new();
    for node in view.list::<Node>() {
        let endpoints = [&node.address, &node.grpc_address, &node.cluster_address].map(String::as_str);
        let texts = endpoints.into_iter().chain(node.public_names.iter().map(PublicName::as_str));
        addresses.extend(
            texts.filter_map(|text| text.parse().ok().or_else(|| Some(*text.parse::<SocketAddrV4>().ok()?.ip()))),
        );
        addresses.extend(&node.public_addresses);
    }
    addresses.extend(view.list::<jaco_types::FloatingIp>().filter_map(|ip| crate::local::ipv4(ip.address)));
    addresses
}

/// Lists the sandbox networks, and registers them with the resolver.
pub(crate) async fn list(shared: &Shared, cluster: &ClusterMeta) -> Result<Vec<Network>, SandboxError> {
    let networks = shared.options.engine.networks(label::SANDBOX_CLUSTER_ID, &cluster.cluster_id).await?;
    shared
        .set_local(|local| &mut local.sandbox_subnets, networks.iter().filter_map(|network| network.subnet).collect());
    Ok(networks)
}

/// Creates the network if it is missing. Must not run concurrently.
pub(crate) async fn ensure(shared: &Shared, view: &View, egress: &Egress) -> Result<SandboxNetwork, SandboxError> {
    let cluster = view.cluster().ok_or(SandboxError::NoCluster)?;
    let name = sandbox_bridge(egress.key());
    let found = list(shared, cluster).await?.into_iter().find(|network| network.name == name);
    let gateway = match found.and_then(|network| network.subnet) {
        Some(subnet) => ranges::first_host(subnet),
        None => create(shared, view, cluster, &name).await?,
    };
    let are_bridges_filtered = std::fs::read_to_string(BRIDGE_FILTER).is_ok_and(|value| value.trim() == "1");
    if !are_bridges_filtered {
        return Err(SandboxError::NoBridgeFilter);
    }
    Ok(SandboxNetwork { name, gateway })
}

async fn create(shared: &Shared, view: &View, cluster: &ClusterMeta, name: &str) -> Result<Ipv4Addr, SandboxError> {
    let engine = &shared.options.engine;
    let mut used = host_routes(cluster).map_err(SandboxError::Routes)?;
    used.extend(engine.all_networks().await?.iter().filter_map(|network| network.subnet));
    used.extend(view.list::<jaco_types::Subnet>().map(|subnet| subnet.cidr));
    used.extend(node_addresses(view).into_iter().map(Ipv4Net::from).chain(cluster.ranges()));
    let subnet = free_subnet(&used).ok_or(SandboxError::NoFreeRange)?;
    let option = |name: &str, value: &str| (format!("com.docker.network.bridge.{name}"), value.to_owned());
    // With `enable_icc` off, Docker enables bridge filtering and isolates the sandboxes from each other even without
    // JACO's table.
    let options = BTreeMap::from([option("name", name), option("enable_icc", "false")]);
    let labels = BTreeMap::from([(label::SANDBOX_CLUSTER_ID.to_owned(), cluster.cluster_id.clone())]);
    let gateway = ranges::first_host(subnet);
    engine.create_network(NewNetwork { name: name.to_owned(), labels, options, subnet, gateway, ipv6: None }).await?;
    list(shared, cluster).await?;
    Ok(gateway)
}

fn free_subnet(used: &[Ipv4Net]) -> Option<Ipv4Net> {
    let mut subnets = ranges::SANDBOX_RANGES.iter().flat_map(|range| range.subnets(PREFIX)).flatten();
    subnets.find(|subnet| !used.iter().any(|other| ranges::overlap(*subnet, *other)))
}

/// Removes the networks that have no containers, except those for the egress policies in `keep`.
pub(crate) async fn remove_unused(shared: &Shared, view: &View, keep: &BTreeSet<Egress>) -> Result<(), SandboxError> {
    let Some(cluster) = view.cluster() else { return Ok(()) };
    let engine = &shared.options.engine;
    for network in list(shared, cluster).await? {
        let is_kept = keep.iter().any(|egress| sandbox_bridge(egress.key()) == network.name);
        if is_kept {
            continue;
        }
        let is_empty = engine.network(&network.name).await?.is_some_and(|found| found.containers.is_empty());
        if is_empty {
            engine.remove_network(&network.id).await?;
            list(shared, cluster).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use jaco_state::Store;

    use super::*;

    #[test]
    fn egress_policies_with_colliding_keys_allow_nothing() {
        let egress = |address: &str| Egress { internet: false, ranges: vec![format!("{address}/32").parse().unwrap()] };
        let (first, second, other) = (egress("10.0.215.209"), egress("10.1.103.106"), egress("10.0.0.1"));
        assert_eq!(first.key(), second.key());
        assert_eq!(without_key_collisions([first, second, other.clone()].into()), [other].into());
    }

    #[test]
    fn public_addresses_of_a_node_are_blocked_too() {
        let store = jaco_testkit::cluster_store(&["a"]);
        let mut node = store.store.view().list::<Node>().next().unwrap().clone();
        node.public_addresses.insert([203, 0, 113, 1].into());
        node.public_names = ["203.0.113.2", "a.example.org"].map(|name| PublicName::new(name).unwrap()).into();
        store.write(|transaction| _ = transaction.put(node)).unwrap();
        let closed = node_addresses(&store.store.view());
        assert!(closed.is_superset(&[1, 2].map(|host| Ipv4Addr::new(203, 0, 113, host)).into()), "{closed:?}");
    }

    #[test]
    fn subnet_avoids_all_host_routes() {
        let free = |used: &[&str]| {
            free_subnet(&Vec::from_iter(used.iter().map(|range| range.parse().unwrap()))).map(|free| free.to_string())
        };
        assert_eq!(free(&["10.242.0.0/22", "10.242.5.9/32"]).unwrap(), "10.242.8.0/22");
        assert_eq!(free(&["10.0.0.0/8"]).unwrap(), "172.31.128.0/22");
        assert_eq!(free(&["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"]), None);
    }
}
