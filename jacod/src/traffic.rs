//! Withdraws a container from the ingress, DNS and the other nodes before the runtime stops it.

use std::sync::Arc;
use std::time::Duration;

use jaco_controlplane::PeerRouting;
use jaco_ingress::{Ingress, WithdrawalResult};
use jaco_network::Discovery;
use jaco_runtime::Traffic;
use jaco_state::BoxFuture;

pub(crate) struct ClusterTraffic {
    pub(crate) ingress: Arc<Ingress>,
    pub(crate) discovery: Arc<Discovery>,
    pub(crate) peers: PeerRouting,
}

impl Traffic for ClusterTraffic {
    fn withdraw(&self, container_id: String, limit: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let here = self.ingress.withdraw_own(&container_id, limit);
            let others = self.peers.withdraw(&container_id, limit);
            let (here, (), ()) = tokio::join!(here, others, self.discovery.withdraw(&container_id));
            self.discovery.await_callers(&container_id).await;
            if let WithdrawalResult::InFlight(left) = here {
                tracing::info!(container = %container_id, left, "drain timed out; stopping the container with requests in flight");
            }
        })
    }
}
