//! Provides container networking on this node: IP addresses, bridges, the WireGuard mesh to other nodes, isolation
//! between networks, and DNS.
//!
//! A `NetworkScope` identifies a network: either one network of one deployment, or an external network. A network has a bridge
//! and a subnet on each node that needs it.
//!
//! `addresses` decides which ranges the node allocates, and `render` derives the node's desired configuration from the
//! cluster state. Both are pure. `host` applies the result through the `firewall`, `mesh` and `dns` drivers; `bridges`
//! applies it through Docker, and `redirector` applies it inside the containers, as DNAT rules for stale addresses.
//! `loops` has the control loops that run them. The header of `mesh.rs` gives an overview of the mesh.
//!
//! Invariants:
//! - a subnet is recorded in the cluster state before its bridge is created, and freed after the bridge is removed;
//! - a container starts only after the firewall is applied and includes the container's subnet;
//! - a packet for another node leaves encrypted or not at all;
//! - the firewall, routes and bridges remain when the daemon stops;
//! - the firewall, the mesh and DNS never wait for Docker or for a leader.

mod addresses;
mod allocator;
mod bridges;
mod callers;
mod discovery;
mod dns;
mod error;
mod firewall;
mod floating_ip;
mod helper;
mod host;
mod interface_watch;
mod interfaces;
mod ipv6;
mod local;
mod loops;
mod mesh;
mod netlink;
mod packet_loss;
mod probe;
mod redirector;
mod redirects;
mod render;
mod replace;
mod sandboxes;
mod shared;
mod tcp_sockets;
#[cfg(test)]
mod testing;
mod workers;

pub use allocator::AddressAllocator;
pub use discovery::{Discovery, MeshCheck, PeerCheck};
pub use dns::link::{DnsService, DnsUpdate, DnsUpdates, ResolverLink};
pub use dns::server::DnsSockets;
pub use firewall::{Bridge, Firewall, FirewallError, KernelPort, Policy, SandboxPolicy};
pub use floating_ip::{FLOATING_IP_LABEL, FloatingAddress, Presence};
pub use helper::{Outcome, serve as serve_helper};
pub use host::remove_from_host;
pub use interface_watch::InterfaceWatch;
pub use interfaces::host_routes;
pub use loops::NETWORK_LOOPS;
pub use mesh::DeviceKind;
pub use probe::Path;
pub use redirects::ResolvedAddresses;
pub use sandboxes::SandboxNetwork;
pub use shared::Options;
pub use workers::change_addresses;
