//! Defines the floating IP service of a node, and its interface to the host's network.

mod agent;
mod commands;
#[cfg(test)]
mod tests;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use jaco_state::{BoxFuture, Store};
use jaco_types::{FloatingIp, NodeId};

/// Whether a host can have a floating IP, and whether it has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Link {
    /// The host has no interface for the address, or that interface has no carrier.
    Missing,
    /// The ingress would not accept connections to the address.
    NotServed,
    /// The host's own network configuration has the address, so the daemon cannot release it.
    Static,
    /// The address is the network or broadcast address of a subnet.
    Reserved,
    /// The address can be assigned.
    Available,
    /// [`Host::assign`] has added the address.
    Assigned,
}

impl Link {
    /// Returns why the host cannot hold the address, or `None` if it can.
    fn obstacle(self, ip: &FloatingIp) -> Option<String> {
        let reason = match self {
            Link::Available | Link::Assigned => return None,
            // The provider delivers the traffic to only one of the nodes.
            Link::Static if !ip.hook.is_empty() => return None,
            Link::Static => "the node's own network configuration has this address",
            Link::Reserved => "it is the network or broadcast address of the node's subnet",
            Link::NotServed => {
                "the node's ingress does not listen on this address; check `http_addr`, `https_addr` and `ipv6` in \
                 jacod.yaml"
            }
            Link::Missing if ip.interface.is_empty() => {
                "the node has no running interface whose subnet contains this address; specify --interface, or \
                 --hook if a provider routes the address"
            }
            Link::Missing => return Some(format!("the node has no running interface named {}", ip.interface)),
        };
        Some(reason.to_owned())
    }
}

/// The network interfaces of a node. An address with a hook belongs on the loopback interface.
pub trait Host: Send + Sync + 'static {
    /// Looks up the address's interface.
    fn inspect(&self, ip: &FloatingIp) -> BoxFuture<'_, io::Result<Link>>;
    /// Adds the address or renews it. The kernel removes it at the end of its lifetime.
    fn assign(&self, ip: &FloatingIp, lifetime: Duration) -> BoxFuture<'_, io::Result<()>>;
    /// Removes the address.
    fn release(&self, ip: &FloatingIp) -> BoxFuture<'_, io::Result<()>>;
    /// Delays new connections to the address, waits up to `timeout` for the open ones to close, and removes it.
    fn drain(&self, ip: &FloatingIp, timeout: Duration) -> BoxFuture<'_, io::Result<()>>;
    /// Tells the other machines on the network that the address is here.
    fn announce(&self, ip: &FloatingIp) -> BoxFuture<'_, io::Result<()>>;
    /// Returns the MAC address of another machine that responds for the address within `timeout`.
    fn find_other_owner(&self, ip: &FloatingIp, timeout: Duration) -> BoxFuture<'_, io::Result<Option<String>>>;
}

/// The floating IP service of one node. Cheap to clone.
#[derive(Clone)]
pub struct FloatingIps {
    pub(crate) node: NodeId,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) host: Arc<dyn Host>,
    pub(crate) hooks: PathBuf,
}
