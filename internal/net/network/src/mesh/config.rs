//! Defines the configuration shared by the kernel and userspace mesh devices.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ipnet::IpNet;
use jaco_types::NodeId;

/// WireGuard's per-packet overhead over IPv6, in bytes.
pub(crate) const OVERHEAD: u16 = 80;
/// The MTU of the device, and of the route to a peer whose path MTU is 1,500 bytes.
pub(crate) const MTU: u16 = 1500 - OVERHEAD;
/// IPv6 does not work on a link with a smaller MTU (RFC 8200).
pub(crate) const MIN_IPV6_MTU: u16 = 1280;
/// The interval between keep-alive packets to an idle peer, which keep NAT mappings and stateful firewalls open.
pub(super) const KEEPALIVE_SECONDS: u16 = 25;

pub(crate) type PublicKey = [u8; 32];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MeshConfig {
    /// This node's mesh address.
    pub(crate) address: Ipv4Addr,
    /// The wildcard address of the IP family over which the nodes reach each other.
    pub(crate) listen: IpAddr,
    pub(crate) peers: Vec<Peer>,
}

/// Another node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Peer {
    pub(crate) node: NodeId,
    pub(crate) key: PublicKey,
    /// Its recorded UDP endpoint. The device follows a peer whose packets come from a different one.
    pub(crate) endpoint: SocketAddr,
    /// Its mesh address.
    pub(crate) address: Ipv4Addr,
    /// Its allowed IPs: the addresses that are routed to it, and the only sources accepted from it.
    pub(crate) ranges: BTreeSet<IpNet>,
    pub(crate) mtu: u16,
}
