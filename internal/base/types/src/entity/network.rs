//! Defines the network records: WireGuard mesh peers, address blocks, subnets and external networks.

use std::net::Ipv4Addr;

use ipnet::{Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};

use crate::name::{NetworkName, NodeId};
use crate::scope::NetworkScope;
use crate::spec::Ipv6Range;
use crate::spec::serde_help::is_default;

/// A node's WireGuard peer in the mesh. The address is the record key, so it is unique among nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshPeer {
    /// The node's address in the mesh.
    pub address: Ipv4Addr,
    /// The node.
    pub node: NodeId,
    /// The WireGuard public key, base64.
    pub public_key: String,
    /// The UDP port, on the address in the [`super::Node`] record.
    pub port: u16,
    /// The ranges that the host routes to other networks. No node uses them for containers.
    #[serde(default, skip_serializing_if = "is_default")]
    pub host_routes: Vec<Ipv4Net>,
}

impl MeshPeer {
    /// Length of a public key.
    pub const KEY_LENGTH: usize = 44;
    /// Maximum number of host routes in one record.
    pub const MAX_HOST_ROUTES: usize = 256;
}

/// A part of the address pool (`ipam_pool`) that belongs to one node. The range is the record key, and all blocks have
/// the same size, so blocks never overlap.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressBlock {
    /// Range.
    pub cidr: Ipv4Net,
    /// The node that allocates its subnets from the block.
    pub node: NodeId,
}

impl AddressBlock {
    /// Prefix length of a block. The default pool has 256 blocks of four subnets each.
    pub const PREFIX: u8 = 24;

    /// Returns the range of the block that contains this subnet.
    pub fn containing(subnet: Ipv4Net) -> Ipv4Net {
        Ipv4Net::new_assert(subnet.network(), Self::PREFIX).trunc()
    }
}

/// The subnet of one network on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subnet {
    /// The network.
    #[serde(flatten)]
    pub scope: NetworkScope,
    /// Node.
    pub node: NodeId,
    /// The range: allocated from one of the node's blocks, or set in the compose file.
    pub cidr: Ipv4Net,
    /// The bridge address, if the compose file sets it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub fixed_gateway: Option<Ipv4Addr>,
    /// Whether the network is internal. Copied from the spec, because containers keep running for a while after their
    /// spec is deleted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub internal: bool,
    /// The network's IPv6 range, if it has one. Since feature level 8.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ipv6: Option<Ipv6Range>,
}

impl Subnet {
    /// Prefix length of a subnet from the pool. A subnet holds up to 61 containers.
    pub const PREFIX: u8 = 26;

    /// Creates the subnet for a network that is not internal and has no static gateway.
    pub fn new(scope: NetworkScope, node: NodeId, cidr: Ipv4Net) -> Self {
        Subnet { scope, node, cidr, fixed_gateway: None, internal: false, ipv6: None }
    }

    /// Returns the bridge address: the first host address in the range, unless the compose file sets it.
    pub fn gateway(&self) -> Ipv4Addr {
        self.fixed_gateway.unwrap_or_else(|| crate::ranges::first_host(self.cidr))
    }

    /// Returns the bridge's IPv6 subnet. A network with static subnets is on one node, which gets its whole range.
    pub fn ipv6_cidr(&self) -> Option<Ipv6Net> {
        let is_whole = |range| self.fixed_gateway.is_some() && range != Ipv6Range::DEFAULT;
        self.ipv6.map(|range| if is_whole(range) { range.0 } else { range.subnet(self.cidr) })
    }
}

/// A network that an admin created, and that any deployment may join.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalNetwork {
    /// Name.
    pub name: NetworkName,
    /// Whether it has IPv6. Since feature level 8.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ipv6: bool,
}
