//! Defines the records for floating IPs and managed DNS records, which keep client traffic on healthy nodes. All require
//! feature level 8.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::EncryptedValue;
use crate::spec::serde_help::is_default;
use crate::{Domain, NodeId};

/// An address that the cluster keeps on one healthy node, its *holder*.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FloatingIp {
    /// The address.
    pub address: IpAddr,
    /// The network interface; empty for the one whose subnet contains the address.
    #[serde(default, skip_serializing_if = "is_default")]
    pub interface: String,
    /// The hook that assigns the address through a provider's API; empty if the holder announces it with ARP or NDP.
    #[serde(default, skip_serializing_if = "is_default")]
    pub hook: String,
    /// The nodes that can hold the address. Each node adds and removes only itself.
    #[serde(default, skip_serializing_if = "is_default")]
    pub candidates: BTreeSet<NodeId>,
    /// `None` until there is a candidate.
    #[serde(default, skip_serializing_if = "is_default")]
    pub holder: Option<NodeId>,
    /// During a planned move: the previous holder, until it has finished its requests and released the address.
    #[serde(default, skip_serializing_if = "is_default")]
    pub previous: Option<NodeId>,
    /// Whether the holder has announced the address, or its hook has succeeded.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_active: bool,
    /// Why the holder's last attempt failed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub failure: Option<String>,
    /// Set by a restore from a backup, because the original cluster may still be using the address.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_paused: bool,
}

impl FloatingIp {
    /// Creates the record for an address that no node holds yet.
    pub fn new(address: IpAddr, interface: String, hook: String) -> FloatingIp {
        let (candidates, holder, previous, is_active, failure, is_paused) = Default::default();
        FloatingIp { address, interface, hook, candidates, holder, previous, is_active, failure, is_paused }
    }

    /// Returns the record after a failover to `node`, which takes the address immediately.
    #[must_use]
    pub fn failed_over_to(&self, node: NodeId) -> FloatingIp {
        FloatingIp { holder: Some(node), previous: None, is_active: false, failure: None, ..self.clone() }
    }

    /// Returns the record after a planned move to `node`. With a hook, the provider decides when traffic switches, so
    /// there is nothing to wait for.
    #[must_use]
    pub fn moved_to(&self, node: NodeId) -> FloatingIp {
        // If an earlier move is still under way, its previous holder has the address.
        let previous = self.previous.or(self.holder).filter(|previous| *previous != node && self.hook.is_empty());
        FloatingIp { previous, ..self.failed_over_to(node) }
    }
}

/// The credentials for changing the records of a DNS zone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsZone {
    /// The zone, such as `example.org`.
    pub name: Domain,
    /// `rfc2136`, `cloudflare` or `hook`. A string, so that a node can list a provider that only newer nodes support.
    pub provider: String,
    /// The server and the credentials, as JSON.
    pub settings: EncryptedValue,
}

/// A DNS name whose A and AAAA records the leader keeps pointed at the healthy nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsName {
    /// The name.
    pub name: Domain,
    /// The TTL of the records, in seconds.
    pub ttl: u32,
    /// The node addresses that are published. They stay the cluster's to remove, even after their node is gone.
    #[serde(default, skip_serializing_if = "is_default")]
    pub addresses: BTreeSet<IpAddr>,
    /// The other addresses that the name has, which are never changed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub foreign_addresses: BTreeSet<IpAddr>,
    /// Why the last update failed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub failure: Option<String>,
    /// Set by a restore from a backup, because the original cluster may still be serving the name.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_paused: bool,
}

/// Whether clients on the internet could reach this address.
pub fn is_public_address(address: IpAddr) -> bool {
    let is_private = match address {
        // 100.64.0.0/10 is for carrier-grade NAT, and is used by VPNs such as Tailscale.
        IpAddr::V4(v4) => v4.is_private() || v4.is_link_local() || matches!(v4.octets(), [100, 64..128, ..]),
        IpAddr::V6(v6) => v6.is_unique_local() || v6.is_unicast_link_local(),
    };
    !is_private && !address.is_loopback() && !address.is_unspecified()
}
