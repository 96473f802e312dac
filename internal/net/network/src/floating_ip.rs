//! Assigns a floating IP to one of the host's interfaces, announces it, and drains its connections. All calls block.
//!
//! The address always has a lifetime, so the kernel removes it if the daemon hangs or is killed.

mod neighbors;
#[cfg(test)]
mod tests;

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::{LinkAddr, SockaddrStorage};

use self::neighbors::{Mac, Neighbors};
use crate::firewall::{SynFilter, conntrack};
use crate::interfaces::INTERFACE_PREFIX;
use crate::netlink::Socket;
pub use crate::netlink::links::FLOATING_IP_LABEL;
use crate::tcp_sockets::{self, State};

/// Whether the host has a floating IP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// No interface has the address.
    Absent,
    /// [`FloatingAddress::assign`] has added it.
    Assigned,
    /// The host's own network configuration has it.
    Static,
    /// It is the network or broadcast address of one of the host's subnets.
    Reserved,
}

/// A floating IP on the interface that it belongs to, as of the time that the interface was looked up.
#[derive(Debug, Clone)]
pub struct FloatingAddress {
    address: IpAddr,
    interface: String,
    link: LinkAddr,
    /// A host with two interfaces on one network responds to its own probes.
    own_macs: Vec<Mac>,
    /// Whether the host has the address.
    pub presence: Presence,
}

/// An IP address of an interface.
struct Configured<'a> {
    interface: &'a str,
    is_floating: bool,
    network: IpNet,
}

impl<'a> Configured<'a> {
    fn read(entry: &'a InterfaceAddress) -> Option<Self> {
        let ip = |address: &Option<SockaddrStorage>| {
            let address = address.as_ref()?;
            let ipv6 = || address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip()));
            address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip())).or_else(ipv6)
        };
        let network = IpNet::with_netmask(ip(&entry.address)?, ip(&entry.netmask)?).ok()?;
        // For IPv4, the name is the address's label, such as `eth0:1`. IPv6 has no labels.
        let name = entry.interface_name.as_str();
        let is_floating = name.ends_with(FLOATING_IP_LABEL) || network.prefix_len() == 128;
        Some(Configured { interface: name.split(':').next()?, is_floating, network })
    }

    /// Whether another host on this interface's network may have the address.
    fn is_on_link(&self, address: IpAddr) -> bool {
        let is_bridge = [INTERFACE_PREFIX, "docker"].iter().any(|prefix| self.interface.starts_with(prefix));
        self.network.contains(&address) && !is_bridge
    }

    /// A point-to-point subnet reserves no address (RFC 3021).
    fn reserves(&self, address: IpAddr) -> bool {
        let network = self.network;
        network.prefix_len() + 1 < network.max_prefix_len()
            && [network.network(), network.broadcast()].contains(&address)
    }
}

impl FloatingAddress {
    /// Looks up the interface with this name or, if that is empty, the one whose subnet contains the address. Returns
    /// `None` if there is no such interface, or if it has no carrier.
    pub fn find(address: IpAddr, interface: &str) -> io::Result<Option<FloatingAddress>> {
        let entries = Vec::from_iter(getifaddrs()?);
        let configured = Vec::from_iter(entries.iter().filter_map(Configured::read));
        let link_of = |entry: &InterfaceAddress| entry.address.as_ref()?.as_link_addr().copied();
        let is_match = |name: &str| match interface {
            "" => configured.iter().any(|other| other.interface == name && other.is_on_link(address)),
            wanted => wanted == name,
        };
        let running = entries.iter().filter(|entry| entry.flags.contains(InterfaceFlags::IFF_RUNNING));
        let mut links = running.filter_map(|entry| Some((entry.interface_name.as_str(), link_of(entry)?)));
        let Some((name, link)) = links.find(|(name, _)| is_match(name)) else { return Ok(None) };
        let copies = || configured.iter().filter(|other| other.network.addr() == address);
        // A label may have a truncated interface name, so only an IPv6 address is compared by its interface.
        let is_assigned = |copy: &Configured<'_>| copy.is_floating && (address.is_ipv4() || copy.interface == name);
        let presence = match (copies().any(is_assigned), copies().next()) {
            (true, _) => Presence::Assigned,
            (false, Some(_)) => Presence::Static,
            (false, None) if configured.iter().any(|other| other.reserves(address)) => Presence::Reserved,
            (false, None) => Presence::Absent,
        };
        let own_macs = entries.iter().filter_map(|entry| link_of(entry)?.addr()).collect();
        Ok(Some(FloatingAddress { address, interface: name.to_owned(), link, own_macs, presence }))
    }

    /// Adds the address, or renews its lifetime.
    pub fn assign(&self, lifetime: Duration) -> io::Result<()> {
        Socket::routing()?.add_floating_ip(self.index(), &self.interface, self.address, lifetime)
    }

    /// Removes the address, if [`FloatingAddress::assign`] has added it.
    pub fn release(&self) -> io::Result<()> {
        Socket::routing()?.delete_floating_ip(self.index(), &self.interface, self.address)
    }

    /// Tells the other hosts on the network that the address is here, with a gratuitous ARP request or an unsolicited
    /// neighbor advertisement.
    pub fn announce(&self) -> io::Result<()> {
        Neighbors::open(self.address, self.link)?.announce()
    }

    /// Returns the MAC address of another host that responds for the address within `timeout`.
    pub fn find_other_owner(&self, timeout: Duration) -> io::Result<Option<String>> {
        let owner = Neighbors::open(self.address, self.link)?.probe(timeout, |mac| !self.own_macs.contains(mac))?;
        Ok(owner.map(|mac| mac.map(|byte| format!("{byte:02x}")).join(":")))
    }

    /// Drops new TCP connections to the address until the result is dropped. Clients send their SYN again after a
    /// second, by which time another host may have the address. Requires Linux 5.12.
    pub fn hold_new_connections(&self) -> io::Result<impl Send + use<>> {
        SynFilter::install(self.address)
    }

    /// Returns whether the address has a TCP connection that this host has not closed. Connections to a port with
    /// `keep_client_address` count too, although they have no socket here.
    pub fn has_connections(&self) -> io::Result<bool> {
        let mut sockets = tcp_sockets::list()?.into_iter().filter(|socket| socket.local_ip == self.address);
        let is_open = |state| matches!(state, State::Established | State::SynReceived | State::Closing);
        Ok(sockets.any(|socket| is_open(socket.state)) || conntrack::has_forwarded_connections(self.address)?)
    }

    fn index(&self) -> u32 {
        self.link.ifindex() as u32
    }
}
