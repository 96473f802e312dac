//! Accepts and monitors client HTTP connections, and enforces the per-client limits.
//!
//! This is the client-facing side of the ingress. [`proxy`](crate::proxy) handles the individual requests.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

use http::HeaderValue;

use crate::routes::live_route::RouteState;
use crate::worker::Worker;
use activity::Activity;
use opening::Remote;

pub(crate) mod accept;
pub(crate) mod activity;
pub(crate) mod admission;
mod connection;
mod http1;
mod http2;
pub(crate) mod http2_body;
mod opening;
pub(crate) mod rates;
mod read_ahead;
mod read_batch;
mod small_writes;
mod transport;

/// A client connection, shared by its requests and by any tunnel that one of them opens.
pub(crate) struct ClientConnection {
    pub(crate) worker: Arc<Worker>,
    pub(crate) activity: Arc<Activity>,
    /// The client address, formatted for `X-Forwarded-For`.
    pub(crate) address: HeaderValue,
    pub(crate) remote: Remote,
    /// The route whose statistics count this connection.
    pub(crate) first_route: OnceLock<Arc<RouteState>>,
}

impl ClientConnection {
    /// Reserves memory for a request. Returns false if the per-client or total memory limit would be exceeded.
    pub(crate) fn reserve(&self, bytes: usize) -> bool {
        let shared = &self.worker.shared;
        shared.memory.reserve(
            self.remote.guard.memory(),
            bytes,
            (shared.limits.memory, shared.limits.memory_per_client),
        )
    }

    pub(crate) fn release(&self, bytes: usize) {
        self.worker.shared.memory.release(self.remote.guard.memory(), bytes);
    }
}

impl Drop for ClientConnection {
    fn drop(&mut self) {
        self.worker.record_closed();
        if let Some(counters) = self.first_route.get().and_then(|route| route.counters.get(self.worker.index)) {
            counters.connections.fetch_sub(1, Relaxed);
        }
    }
}
