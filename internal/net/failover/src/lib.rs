//! Keeps client traffic on healthy nodes (docs/adr/0041).
//!
//! - [`FloatingIps`]: the leader chooses each address's *holder* (`jaco_scheduler::assign_floating_ips`). An agent on
//!   every node configures or releases the address to match, and announces it or asks a provider to route it.
//! - [`Dns`]: the leader keeps the A and AAAA records of each managed name pointed at the healthy nodes. The same
//!   credentials create the TXT records for DNS-01 challenges.
//!
//! A *hook* is an executable that an operator installs on every node to support a provider's API.

mod dns;
mod error;
mod floating_ip;
mod hook;
mod records;
mod status;

use std::path::PathBuf;
use std::sync::Arc;

use jaco_controlplane::Encryption;
use jaco_http_client::Proxies;
use jaco_state::{RequestId, Store};
use jaco_types::NodeId;

pub use dns::Dns;
pub use floating_ip::{FloatingIps, Host, Link};
pub use hook::Hook;
pub use status::status;

/// The dependencies of [`Failover`].
pub struct Parts {
    /// This node.
    pub node: NodeId,
    /// The cluster state.
    pub store: Arc<dyn Store>,
    /// Encrypts and decrypts the credentials for DNS zones.
    pub encryption: Encryption,
    /// The proxies for requests to a provider's API.
    pub proxies: Proxies,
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
    /// Manages the DNS records.
    pub dns: Dns,
}

impl Failover {
    /// Creates the services. The caller must run [`Failover::run`].
    pub fn new(parts: Parts) -> Failover {
        let Parts { node, store, encryption, proxies, host, hooks } = parts;
        let dns = Dns::new(Arc::clone(&store), encryption, proxies, hooks.clone());
        Failover { floating_ips: FloatingIps { node, store, host, hooks }, dns }
    }

    /// Never returns. Dropping the future changes nothing on the host, so that a daemon restart keeps the addresses.
    pub async fn run(&self) {
        tokio::join!(self.floating_ips.run(), self.dns.run());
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
