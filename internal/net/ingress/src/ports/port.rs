//! Defines a published port, and the connection and flow counts that all ports of a node share.

use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use jaco_types::Protocol;
use tokio::net::UdpSocket;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::flows::FlowTable;
use crate::client::admission::ClientLimiter;
use crate::limits::Limits;
use crate::shared::Shared;
use crate::upstream::Upstream;

/// Protocol and port number.
pub(super) type PortKey = (Protocol, u16);

/// A published port, as used by its listener and connections.
#[derive(Clone)]
pub(super) struct Port {
    pub(super) shared: Arc<Shared>,
    pub(super) usage: Arc<PortUsage>,
    pub(super) key: PortKey,
    /// Canceled when the port is removed from the table or the ingress shuts down.
    pub(super) closed: CancellationToken,
}

/// Per-client usage across all published ports of the node.
pub(super) struct PortUsage {
    /// Counts TCP connections.
    pub(super) clients: Arc<ClientLimiter>,
    flows: Mutex<FlowTable<Arc<Flow>>>,
}

impl PortUsage {
    pub(super) fn new(limits: &Limits) -> Self {
        PortUsage {
            clients: Arc::new(ClientLimiter::new(limits.port_connections, limits.port_connections_per_client)),
            flows: Mutex::new(FlowTable::new(limits.udp_flows, limits.udp_flows_per_client)),
        }
    }

    pub(super) fn flows(&self) -> MutexGuard<'_, FlowTable<Arc<Flow>>> {
        self.flows.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The path between one UDP client and its replica.
pub(super) struct Flow {
    pub(super) socket: UdpSocket,
    pub(super) upstream: Arc<Upstream>,
    pub(super) used_ms: AtomicU64,
    /// Whether the replica has responded.
    pub(super) responded: AtomicBool,
    /// Notified when the flow must end, because it was evicted or its replica is no longer usable.
    pub(super) ended: Notify,
}
