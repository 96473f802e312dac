//! Derives IPv6 addresses from IPv4 addresses, so that a dual-stack network needs no second allocation.

use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::{Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};

/// The IPv6 range of a network. A container's address is the range's first 96 bits, followed by its IPv4 address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ipv6Range(pub Ipv6Net);

impl Ipv6Range {
    /// The longest prefix that leaves space for an IPv4 address.
    pub const MAX_PREFIX_LEN: u8 = 96;
    /// The unique local range of networks that have none in the compose file.
    pub const DEFAULT: Self =
        Ipv6Range(Ipv6Net::new_assert(Ipv6Addr::new(0xfd6a, 0x6163, 0x6f00, 0, 0, 0, 0, 0), Self::MAX_PREFIX_LEN));

    /// Returns the address that corresponds to an IPv4 address.
    pub fn address(self, ipv4: Ipv4Addr) -> Ipv6Addr {
        Ipv6Addr::from_bits(self.0.network().to_bits() | u128::from(ipv4.to_bits()))
    }

    /// Returns a container's address. Its static address is ignored if the network's range has changed since.
    pub fn container_address(self, fixed: Option<Ipv6Addr>, ipv4: Ipv4Addr) -> Ipv6Addr {
        fixed.filter(|fixed| self.0.contains(fixed)).unwrap_or_else(|| self.address(ipv4))
    }

    /// Returns the subnet that corresponds to an IPv4 subnet.
    pub fn subnet(self, ipv4: Ipv4Net) -> Ipv6Net {
        Ipv6Net::new_assert(self.address(ipv4.network()), Self::MAX_PREFIX_LEN + ipv4.prefix_len())
    }

    /// Reverses [`Self::address`].
    pub fn ipv4_of(self, address: Ipv6Addr) -> Option<Ipv4Addr> {
        let ipv4 = Ipv4Addr::from(*address.octets().last_chunk::<4>()?);
        (self.address(ipv4) == address).then_some(ipv4)
    }
}
