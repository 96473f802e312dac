//! Reads the proxy settings from the daemon's environment, and exempts the cluster's own hosts.

use std::net::Ipv4Addr;
use std::sync::Arc;

use jaco_http_client::Proxies;
use jaco_state::{Store, View};
use jaco_types::Node;

pub(crate) fn from_environment(store: Arc<dyn Store>) -> Proxies {
    Proxies::new(|name| std::env::var(name).ok(), move |host| is_in_cluster(&store.view(), host))
}

/// Whether `host` is a container or mesh address, or a name or address of a node.
fn is_in_cluster(view: &View, host: &str) -> bool {
    let address = host.parse::<Ipv4Addr>().ok();
    let is_internal = view
        .cluster()
        .zip(address)
        .is_some_and(|(cluster, address)| cluster.ranges().any(|range| range.contains(&address)));
    let is_node = |node: &Node| {
        [node.address.as_str(), node.hostname.as_str()].iter().any(|name| name.eq_ignore_ascii_case(host))
            || address.is_some_and(|address| node.public_addresses.contains(&address))
    };
    is_internal || view.list::<Node>().any(is_node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_the_mesh_and_nodes_are_in_the_cluster() {
        let cluster = jaco_testkit::cluster_store(&["node1"]);
        let joined = jaco_testkit::ready_node(2, "node2").node;
        let joined = Node { public_addresses: [Ipv4Addr::new(203, 0, 113, 7)].into(), ..joined };
        assert!(!is_in_cluster(&cluster.store.view(), "node2"));
        cluster.write(|transaction| _ = transaction.put(joined.clone())).unwrap();
        let view = cluster.store.view();
        for host in ["10.244.3.4", "10.245.0.1", "node1", "192.0.2.1", "node2", "203.0.113.7"] {
            assert!(is_in_cluster(&view, host), "{host}");
        }
        for host in ["10.246.0.1", "192.0.2.3", "node1.test", "registry.test"] {
            assert!(!is_in_cluster(&view, host), "{host}");
        }
    }
}
