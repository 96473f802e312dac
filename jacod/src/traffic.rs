//! Stops the traffic to a container before `jaco_runtime` stops it: removes it from the ingress and DNS, on this node
//! and the others.

use std::sync::Arc;
use std::time::Duration;

use jaco_controlplane::PeerRouting;
use jaco_data_plane::DataPlane;
use jaco_network::Discovery;
use jaco_runtime::Traffic;
use jaco_state::BoxFuture;

pub(crate) struct ClusterTraffic {
    pub(crate) data_plane: Arc<DataPlane>,
    pub(crate) discovery: Arc<Discovery>,
    pub(crate) peers: PeerRouting,
}

impl Traffic for ClusterTraffic {
    fn withdraw(&self, container_id: String, timeout: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let local = self.data_plane.withdraw_local(&container_id, timeout);
            let remote = self.peers.withdraw(&container_id, timeout);
            let direct = async {
                self.discovery.withdraw(&container_id).await;
                self.discovery.await_direct_clients(&container_id, timeout).await;
            };
            let (left, (), ()) = tokio::join!(local, remote, direct);
            self.discovery.await_callers(&container_id).await;
            if left > 0 {
                tracing::info!(container = %container_id, left, "drain timed out; stopping the container with requests in flight");
            }
        })
    }
}
