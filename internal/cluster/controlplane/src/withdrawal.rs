//! Removes a local container from the other nodes' routing before it is stopped.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use jaco_client::NodeClient;
use jaco_state::{Store, View, WatchFrom};
use jaco_types::{Node, NodeId, NodeStatus, ReplicaObserved, Subnet};

/// The other nodes' routing to this node's containers.
pub struct PeerRouting {
    /// Provides the node list, and which nodes are responsive.
    pub store: Arc<dyn Store>,
    /// This node.
    pub node: NodeId,
    /// `None` until this node belongs to a cluster.
    pub client: Option<NodeClient>,
}

impl PeerRouting {
    /// Sends a withdrawal request, concurrently, to every node that can route to the container. Returns when each has
    /// responded or is unresponsive, or when `timeout` expires.
    pub async fn withdraw(&self, container_id: &str, timeout: Duration) {
        let view = self.store.view();
        let peers = routing_nodes(&view, self.node, container_id).into_iter();
        let withdrawals = join_all(peers.map(|node| self.withdraw_on(node, container_id, timeout)));
        withdrawals.await;
    }

    /// Waits for another node to update its ingress and DNS, as long as the leader considers that node responsive.
    async fn withdraw_on(&self, node: &Node, container_id: &str, timeout: Duration) {
        let Some(client) = &self.client else { return };
        let mut watcher = self.store.watch(WatchFrom::Now);
        let until_unresponsive =
            async { while is_responsive(&self.store.view(), node.id) && watcher.next().await.is_some() {} };
        let limit_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        let request = jaco_proto::v1::WithdrawRequest { container_id: container_id.to_owned(), limit_ms };
        tokio::select! {
            biased;
            () = until_unresponsive => {}
            response = client.request(node.id, &node.cluster_address, request, timeout) => if let Err(error) = response {
                tracing::debug!(node = %node.hostname, %error, "a node did not confirm that it stopped routing to a container");
            }
        }
    }
}

/// Returns the other nodes that may send requests to a container: those with the ingress, and the workers in its
/// networks. Without a WireGuard mesh, there are none.
fn routing_nodes<'a>(view: &'a View, local_node: NodeId, container_id: &str) -> Vec<&'a Node> {
    if !view.cluster().is_some_and(|cluster| cluster.has_mesh()) {
        return Vec::new();
    }
    let runs_container = |replica: &&ReplicaObserved| {
        let outgoing = replica.outgoing.iter().map(|outgoing| &outgoing.container_id);
        replica.container_id.iter().chain(outgoing).any(|id| id == container_id)
    };
    let deployment =
        view.on_node::<ReplicaObserved>(local_node).find(runs_container).map(|replica| &replica.deployment);
    let may_be_joined = |subnet: &&Subnet| subnet.scope.deployment.as_ref().zip(deployment).is_none_or(|(a, b)| a == b);
    let networks = view.on_node::<Subnet>(local_node).filter(may_be_joined);
    let neighbors = BTreeSet::from_iter(networks.flat_map(|own| view.subnets_of(&own.scope)).map(|subnet| subnet.node));
    let is_routing = |node: &&Node| node.id != local_node && (node.serves_ingress() || neighbors.contains(&node.id));
    view.list::<Node>().filter(is_routing).collect()
}

fn is_responsive(view: &View, node: NodeId) -> bool {
    view.get::<NodeStatus>(&node.to_string()).is_some_and(|status| !status.is_unresponsive())
}

#[cfg(test)]
mod tests {
    use jaco_testkit::{cluster_meta, cluster_store, ready_node};
    use jaco_types::{ClusterMeta, NodeState};

    use super::*;

    #[test]
    fn every_other_node_is_asked_once_the_cluster_has_a_mesh() {
        let cluster = cluster_store(&["a", "b", "c"]);
        let asked =
            || Vec::from_iter(routing_nodes(&cluster.store.view(), NodeId(2), "c").iter().map(|node| node.id.0));
        assert_eq!(asked(), [0; 0]);
        let written = cluster.write(|transaction| {
            transaction.put(ClusterMeta { feature_level: ClusterMeta::MESH_LEVEL, ..cluster_meta() });
        });
        written.unwrap();
        assert_eq!(asked(), [1, 3]);
    }

    #[test]
    fn a_node_is_waited_for_until_it_is_unresponsive_or_gone() {
        let cluster = cluster_store(&["a"]);
        let is_responsive_in = |state| {
            let written = cluster.write(|transaction| {
                transaction.put(NodeStatus { state, ..ready_node(1, "a").status });
            });
            written.unwrap();
            is_responsive(&cluster.store.view(), NodeId(1))
        };
        let states = [NodeState::Ready, NodeState::Draining, NodeState::Unreachable, NodeState::Down];
        assert_eq!(states.map(is_responsive_in), [true, true, false, false]);
        assert!(!is_responsive(&cluster.store.view(), NodeId(2)));
    }
}
