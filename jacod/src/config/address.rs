//! Selects the address that a node binds and advertises if its configuration file does not set one.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use jaco_fs::{Durability, write_atomic};

/// An IPv4 address of an interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Interface {
    /// The interface name, such as `eth0`.
    pub(crate) name: String,
    /// The IPv4 address.
    pub(crate) address: Ipv4Addr,
}

/// The preference rank of an address; lower is better.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    PrivateLan,
    Overlay,
}

/// The node's previous address, according to its data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PreviousAddress {
    /// The host is not in a cluster yet.
    Nothing,
    /// The node was created by a version that selected the lowest address at each start.
    Lowest,
    Address(Ipv4Addr),
}

fn address_file(data_dir: &Path) -> PathBuf {
    data_dir.join("node/address")
}

impl PreviousAddress {
    pub(crate) fn read(data_dir: &Path) -> PreviousAddress {
        match saved_addresses(data_dir).first().copied() {
            Some(address) => PreviousAddress::Address(address),
            None if data_dir.join("node/join.json").exists() => PreviousAddress::Lowest,
            None => PreviousAddress::Nothing,
        }
    }

    /// Saves the address for the next start, along with the host's other addresses. A [fallback address](is_fallback) is
    /// not saved.
    pub(crate) fn save(data_dir: &Path, address: Ipv4Addr, interfaces: &[Interface]) -> std::io::Result<()> {
        let other_addresses = usable(interfaces).map(|other| other.address).filter(|other| *other != address);
        let all = Vec::from_iter([address].into_iter().chain(other_addresses));
        let is_saved = all == saved_addresses(data_dir);
        if is_saved || interfaces.iter().any(|own| own.address == address && is_fallback(data_dir, own)) {
            return Ok(());
        }
        let text = String::from_iter(all.iter().map(|address| format!("{address}\n")));
        write_atomic(&address_file(data_dir), text.as_bytes(), 0o666, Durability::File)
    }
}

/// Returns the saved addresses: the node's own, followed by the others that its host had.
fn saved_addresses(data_dir: &Path) -> Vec<Ipv4Addr> {
    std::fs::read_to_string(address_file(data_dir))
        .unwrap_or_default()
        .lines()
        .filter_map(|line| line.parse().ok())
        .collect()
}

/// Whether an address is only a temporary fallback while the node's own address is missing, such as during a late DHCP
/// lease. A fallback does not replace the saved address.
pub(crate) fn is_fallback(data_dir: &Path, interface: &Interface) -> bool {
    let saved_addresses = saved_addresses(data_dir);
    let Some((own, other_addresses)) = saved_addresses.split_first() else { return false };
    let is_different = *own != interface.address;
    let is_known_secondary = other_addresses.contains(&interface.address);
    is_different && (is_known_secondary || is_host_bridge(&interface.name))
}

fn is_host_bridge(name: &str) -> bool {
    ["lxdbr", "lxcbr", "incusbr", "podman"].iter().any(|prefix| name.starts_with(prefix))
}

/// Returns the addresses that the node could bind and advertise, best first. Loopback, link-local and public addresses
/// are excluded, as are container, VM and JACO interfaces.
///
/// A private LAN (RFC 1918) is preferred over an overlay network. An interface without a public address is preferred
/// over one that has one: a private address next to a public one often belongs to the provider, and other servers
/// cannot reach it. Within an interface, the first address is the primary one, and later ones may be floating IPs.
pub(crate) fn candidates(interfaces: &[Interface]) -> Vec<&Interface> {
    let is_uplink = |name: &str| {
        interfaces.iter().any(|other| other.name == name && jaco_types::is_public_address(other.address.into()))
    };
    let mut found: Vec<_> = usable(interfaces).collect();
    found.sort_by_key(|&interface| {
        (is_host_bridge(&interface.name), rank(interface), is_uplink(&interface.name), &interface.name)
    });
    found
}

fn usable(interfaces: &[Interface]) -> impl Iterator<Item = &Interface> {
    interfaces.iter().filter(|interface| !is_virtual(&interface.name) && rank(interface).is_some())
}

/// Returns the address to bind and advertise: the node's previous address, as long as the host has it. Returns `None`
/// if no interface qualifies.
pub(crate) fn choose_address(interfaces: &[Interface], previous: PreviousAddress) -> Option<Ipv4Addr> {
    let retained = match previous {
        PreviousAddress::Nothing => None,
        PreviousAddress::Lowest => {
            usable(interfaces).min_by_key(|&interface| (rank(interface), &interface.name, interface.address))
        }
        PreviousAddress::Address(address) => usable(interfaces).find(|interface| interface.address == address),
    };
    retained.or_else(|| candidates(interfaces).first().copied()).map(|interface| interface.address)
}

/// `listen_addr` and `cluster_addr`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Addresses {
    pub(super) listen: SocketAddr,
    pub(super) cluster: SocketAddr,
}

impl Addresses {
    /// Whether the configuration file leaves the host part of both addresses unspecified.
    pub(super) fn are_unspecified(self) -> bool {
        self.listen.ip().is_unspecified() && self.cluster.ip().is_unspecified()
    }
}

/// Replaces an unspecified host with the selected address. The node also advertises these two addresses to the other
/// nodes.
pub(super) fn resolve(
    Addresses { listen, cluster }: Addresses,
    interfaces: &[Interface],
    previous: PreviousAddress,
) -> Result<Addresses, String> {
    let explicit = [listen, cluster].into_iter().map(|address| address.ip()).find(|ip| !ip.is_unspecified());
    let chosen = match explicit {
        Some(address) => address,
        None => choose_address(interfaces, previous)
            .map(IpAddr::V4)
            .ok_or_else(|| no_private_address(interfaces, listen.port(), cluster.port()))?,
    };
    let fill =
        |address: SocketAddr| if address.ip().is_unspecified() { (chosen, address.port()).into() } else { address };
    Ok(Addresses { listen: fill(listen), cluster: fill(cluster) })
}

/// Returns the error for a host without a private address. If it has a public address, the error includes the lines
/// that select it.
fn no_private_address(interfaces: &[Interface], listen: u16, cluster: u16) -> String {
    let Some(Interface { name, address }) = public_address(interfaces) else {
        return "this host has no private address to bind and advertise; set listen_addr and cluster_addr to an \
                address of this host"
            .to_owned();
    };
    format!(
        "this host has no private address for other nodes to use, only the public address {address} ({name}); to \
         use it, add these two lines to the file:\nlisten_addr: {address}:{listen}\ncluster_addr: \
         {address}:{cluster}"
    )
}

/// Returns one of the host's public addresses. It is never selected automatically, because that could accidentally
/// expose the cluster's ports to the internet.
fn public_address(interfaces: &[Interface]) -> Option<&Interface> {
    public_interfaces(interfaces).min_by(|left, right| (&left.name, left.address).cmp(&(&right.name, right.address)))
}

/// Returns the interfaces that have a public address.
pub(crate) fn public_interfaces(interfaces: &[Interface]) -> impl Iterator<Item = &Interface> {
    interfaces
        .iter()
        .filter(|interface| !is_virtual(&interface.name) && jaco_types::is_public_address(interface.address.into()))
}

/// 100.64.0.0/10, RFC 6598: carrier-grade NAT, used by overlay networks.
fn is_cgnat(address: Ipv4Addr) -> bool {
    address.octets()[0] == 100 && (64..128).contains(&address.octets()[1])
}

/// Decides by name and not by link type, because in a lab a server's real uplink may be a bridge or a veth.
/// The label of a floating IP counts too, because that address is not the node's own.
fn is_virtual(name: &str) -> bool {
    ["veth", "br-", "docker", "virbr", "cni", "jaco"].iter().any(|prefix| name.starts_with(prefix))
        || name.ends_with(jaco_network::FLOATING_IP_LABEL)
}

fn rank(interface: &Interface) -> Option<Rank> {
    let address = interface.address;
    if address.is_loopback() || address.is_link_local() || address.is_unspecified() {
        return None;
    }
    let overlay_name = ["tailscale", "tun", "tap", "wg"].iter().any(|prefix| interface.name.starts_with(prefix));
    let shared = is_cgnat(address);
    match (overlay_name || shared, address.is_private() || shared) {
        (false, true) => Some(Rank::PrivateLan),
        (true, true) => Some(Rank::Overlay),
        (_, false) => None,
    }
}

/// Returns the host's interfaces that are up and have an IPv4 address.
pub(crate) fn interfaces() -> std::io::Result<Vec<Interface>> {
    let list = nix::ifaddrs::getifaddrs().map_err(std::io::Error::from)?;
    Ok(list
        .filter(|entry| entry.flags.contains(nix::net::if_::InterfaceFlags::IFF_UP))
        .filter_map(|entry| {
            let address = entry.address?.as_sockaddr_in()?.ip();
            Some(Interface { name: entry.interface_name, address })
        })
        .collect())
}
