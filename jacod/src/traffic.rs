//! Takes a container out of routing on every node before it is stopped.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use jaco_client::NodeClient;
use jaco_discovery::Discovery;
use jaco_ingress::{Ingress, WithdrawalResult};
use jaco_runtime::Traffic;
use jaco_state::{BoxFuture, Store, WatchFrom};
use jaco_types::{Node, NodeId, NodeStatus};

pub(crate) struct ClusterTraffic {
    pub(crate) ingress: Arc<Ingress>,
    pub(crate) discovery: Arc<Discovery>,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) node: NodeId,
    /// Absent until this node belongs to a cluster.
    pub(crate) client: Option<NodeClient>,
}

impl Traffic for ClusterTraffic {
    fn withdraw(&self, container_id: String, limit: Duration) -> BoxFuture<'_, ()> {
        let here = self.ingress.withdraw(&container_id, limit);
        Box::pin(async move {
            let view = self.store.view();
            let has_mesh = view.cluster().is_some_and(|cluster| cluster.has_mesh());
            let others = view.list::<Node>().filter(|node| has_mesh && node.id != self.node);
            let others = join_all(others.map(|node| self.withdraw_on(node, &container_id, limit)));
            let (here, _, ()) = tokio::join!(here, others, self.discovery.withdraw(&container_id));
            self.discovery.await_callers(&container_id).await;
            if let WithdrawalResult::InFlight(left) = here {
                tracing::info!(container = %container_id, left, "stopped with requests in flight: their time was over");
            }
        })
    }
}

impl ClusterTraffic {
    /// Waits for the ingress and the names of another node, as long as the leader hears that node.
    async fn withdraw_on(&self, node: &Node, container_id: &str, limit: Duration) {
        let Some(client) = &self.client else { return };
        let mut watcher = self.store.watch(WatchFrom::Now);
        let is_heard = || !self.store.view().get::<NodeStatus>(&node.id.to_string()).is_none_or(NodeStatus::is_silent);
        let limit_ms = u32::try_from(limit.as_millis()).unwrap_or(u32::MAX);
        let question = jaco_proto::v1::WithdrawRequest { container_id: container_id.to_owned(), limit_ms };
        tokio::select! {
            biased;
            () = async { while is_heard() && watcher.next().await.is_some() {} } => {}
            answer = client.ask(node.id, &node.cluster_address, question, limit) => if let Err(error) = answer {
                tracing::debug!(node = %node.hostname, %error, "a node has not confirmed the withdrawal of a container");
            }
        }
    }
}
