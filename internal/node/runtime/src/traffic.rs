//! Lets the reconciler drain the requests to a container before stopping it.

use std::time::Duration;

use jaco_state::BoxFuture;

/// The component of the daemon that sends requests to this node's containers.
pub trait Traffic: Send + Sync + 'static {
    /// Stops sending new requests to this container, and completes when the in-flight requests have finished or
    /// `timeout` has elapsed. Called after the container's removal from routing is committed, and before its stop
    /// signal.
    fn withdraw(&self, container_id: String, timeout: Duration) -> BoxFuture<'_, ()>;
}

/// For a node that sends no requests to containers, and so has nothing to drain.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoTraffic;

impl Traffic for NoTraffic {
    fn withdraw(&self, _container_id: String, _timeout: Duration) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }
}
