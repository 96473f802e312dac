//! Keeps client traffic on healthy nodes (docs/adr/0041).
//!
//! - [`FloatingIps`]: the leader chooses each address's *holder* (`jaco_scheduler::assign_floating_ips`). An agent on
//!   every node configures or releases the address to match, and announces it or asks a provider to route it.
//!
//! A *hook* is an executable that an operator installs on every node to support a provider's API.

mod error;
mod floating_ip;
mod hook;
mod records;
mod status;

use std::path::PathBuf;
use std::sync::Arc;

use jaco_state::{RequestId, Store};
use jaco_types::NodeId;

pub use floating_ip::{FloatingIps, Host, Link};
pub use hook::Hook;
pub use status::status;

/// The dependencies of [`Failover`].
pub struct Parts {
    /// This node.
    pub node: NodeId,
    /// The cluster state.
    pub store: Arc<dyn Store>,
    /// This node's network interfaces.
    pub host: Arc<dyn Host>,
    /// The directory that contains the hooks.
    pub hooks: PathBuf,
}

/// The failover services of one node. Cheap to clone.
#[derive(Clone)]
pub struct Failover {
    /// Manages the floating IPs.
    pub floating_ips: FloatingIps,
}

impl Failover {
    /// Creates the services. The caller must run [`Failover::run`].
    pub fn new(parts: Parts) -> Failover {
        let Parts { node, store, host, hooks } = parts;
        Failover { floating_ips: FloatingIps { node, store, host, hooks } }
    }

    /// Never returns. Dropping the future changes nothing on the host, so that a daemon restart keeps the addresses.
    pub async fn run(&self) {
        self.floating_ips.run().await;
    }
}

/// The origin of an operator's command.
#[derive(Debug, Clone, Copy)]
pub struct Caller<'a> {
    /// The name for the audit log.
    pub identity: &'a str,
    /// Identifies retries of the same request.
    pub request: Option<RequestId>,
}
