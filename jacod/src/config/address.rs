//! Chooses the address that a node binds and advertises, when its file does not name one.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use jaco_fs::{Durability, write_atomic};

/// An IPv4 address of an interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Interface {
    /// Name, such as `eth0`.
    pub(crate) name: String,
    /// Address.
    pub(crate) address: Ipv4Addr,
}

/// How good an address is; the smaller the better.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    PrivateLan,
    Overlay,
}

/// What a data directory tells about the address that its node had.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Earlier {
    /// The machine is no node.
    Nothing,
    /// It is the node of a version that took the lowest address at each start.
    Lowest,
    Address(Ipv4Addr),
}

fn address_file(data_dir: &Path) -> PathBuf {
    data_dir.join("node/address")
}

impl Earlier {
    pub(crate) fn read(data_dir: &Path) -> Earlier {
        match noted(data_dir).first().copied() {
            Some(address) => Earlier::Address(address),
            None if data_dir.join("node/join.json").exists() => Earlier::Lowest,
            None => Earlier::Nothing,
        }
    }

    /// Notes the address for the next start, with the others that the machine has beside it. A [stopgap](is_stopgap) is not noted.
    pub(crate) fn keep(data_dir: &Path, address: Ipv4Addr, interfaces: &[Interface]) -> std::io::Result<()> {
        let others = usable(interfaces).map(|other| other.address).filter(|other| *other != address);
        let all = Vec::from_iter([address].into_iter().chain(others));
        let is_noted = all == noted(data_dir);
        if is_noted || interfaces.iter().any(|own| own.address == address && is_stopgap(data_dir, own)) {
            return Ok(());
        }
        let text = String::from_iter(all.iter().map(|address| format!("{address}\n")));
        write_atomic(&address_file(data_dir), text.as_bytes(), 0o666, Durability::File)
    }
}

/// The node's address, and then the others that its machine had.
fn noted(data_dir: &Path) -> Vec<Ipv4Addr> {
    std::fs::read_to_string(address_file(data_dir))
        .unwrap_or_default()
        .lines()
        .filter_map(|line| line.parse().ok())
        .collect()
}

/// Whether an address is no successor of the node's own, but only what is left while that is away, as during a late lease.
pub(crate) fn is_stopgap(data_dir: &Path, interface: &Interface) -> bool {
    let noted = noted(data_dir);
    let Some((own, beside)) = noted.split_first() else { return false };
    let is_another = *own != interface.address;
    let was_there_before = beside.contains(&interface.address);
    is_another && (was_there_before || is_host_bridge(&interface.name))
}

fn is_host_bridge(name: &str) -> bool {
    ["lxdbr", "lxcbr", "incusbr", "podman"].iter().any(|prefix| name.starts_with(prefix))
}

/// The addresses that the node could bind and advertise, the best one first; never loopback, link-local, public, nor an interface of
/// containers, virtual machines or our own.
///
/// A private LAN (RFC 1918) comes before an overlay. An interface without a public address comes before one with: a private address
/// beside a public one is often the provider's, and other servers do not reach it. Of one interface the first address is its own, and
/// later ones may float.
pub(crate) fn candidates(interfaces: &[Interface]) -> Vec<&Interface> {
    let is_uplink = |name: &str| interfaces.iter().any(|other| other.name == name && is_public(other.address));
    let mut found: Vec<_> = usable(interfaces).collect();
    found.sort_by_key(|&interface| {
        (is_host_bridge(&interface.name), rank(interface), is_uplink(&interface.name), &interface.name)
    });
    found
}

fn usable(interfaces: &[Interface]) -> impl Iterator<Item = &Interface> {
    interfaces.iter().filter(|interface| !is_virtual(&interface.name) && rank(interface).is_some())
}

/// The address to bind and advertise: the one that the node had, while the machine has it. `None` when no interface qualifies.
pub(crate) fn choose_address(interfaces: &[Interface], earlier: Earlier) -> Option<Ipv4Addr> {
    let kept = match earlier {
        Earlier::Nothing => None,
        Earlier::Lowest => {
            usable(interfaces).min_by_key(|&interface| (rank(interface), &interface.name, interface.address))
        }
        Earlier::Address(address) => usable(interfaces).find(|interface| interface.address == address),
    };
    kept.or_else(|| candidates(interfaces).first().copied()).map(|interface| interface.address)
}

/// `listen_addr` and `cluster_addr`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Addresses {
    pub(super) listen: SocketAddr,
    pub(super) cluster: SocketAddr,
}

impl Addresses {
    /// Whether the file leaves the choice of the host to the node.
    pub(super) fn name_no_host(self) -> bool {
        self.listen.ip().is_unspecified() && self.cluster.ip().is_unspecified()
    }
}

/// Replaces an unspecified host by the address that was found. The node also reports these two addresses to the other nodes.
pub(super) fn resolve(
    Addresses { listen, cluster }: Addresses,
    interfaces: &[Interface],
    earlier: Earlier,
) -> Result<Addresses, String> {
    let explicit = [listen, cluster].into_iter().map(|address| address.ip()).find(|ip| !ip.is_unspecified());
    let chosen = match explicit {
        Some(address) => address,
        None => choose_address(interfaces, earlier)
            .map(IpAddr::V4)
            .ok_or_else(|| no_private_address(interfaces, listen.port(), cluster.port()))?,
    };
    let fill =
        |address: SocketAddr| if address.ip().is_unspecified() { (chosen, address.port()).into() } else { address };
    Ok(Addresses { listen: fill(listen), cluster: fill(cluster) })
}

/// The advice for a machine without a private address. If there is a public one, it has the lines that use it.
fn no_private_address(interfaces: &[Interface], listen: u16, cluster: u16) -> String {
    let Some(Interface { name, address }) = public_address(interfaces) else {
        return "no private address found on this machine to bind and advertise; \
                set listen_addr and cluster_addr to one"
            .to_owned();
    };
    format!(
        "this machine has no private address for the other nodes, only the public one {address} ({name}). To use it, \
         write these two lines into the file:\nlisten_addr: {address}:{listen}\ncluster_addr: {address}:{cluster}"
    )
}

fn is_public(address: Ipv4Addr) -> bool {
    !(address.is_loopback()
        || address.is_link_local()
        || address.is_unspecified()
        || address.is_private()
        || is_shared(address))
}

/// A public address of the machine. It is never chosen without the operator, as that could open the cluster's ports to
/// the internet by accident.
fn public_address(interfaces: &[Interface]) -> Option<&Interface> {
    public_interfaces(interfaces).min_by(|left, right| (&left.name, left.address).cmp(&(&right.name, right.address)))
}

/// The interfaces whose addresses are part of the internet.
pub(crate) fn public_interfaces(interfaces: &[Interface]) -> impl Iterator<Item = &Interface> {
    interfaces.iter().filter(|interface| !is_virtual(&interface.name) && is_public(interface.address))
}

/// 100.64.0.0/10, RFC 6598: carrier-grade NAT, used by overlay networks.
fn is_shared(address: Ipv4Addr) -> bool {
    address.octets()[0] == 100 && (64..128).contains(&address.octets()[1])
}

/// Judged by name and not by the kind of link: a server's real uplink may be a bridge or a veth in a lab.
fn is_virtual(name: &str) -> bool {
    ["veth", "br-", "docker", "virbr", "cni", "jaco"].iter().any(|prefix| name.starts_with(prefix))
}

fn rank(interface: &Interface) -> Option<Rank> {
    let address = interface.address;
    if address.is_loopback() || address.is_link_local() || address.is_unspecified() {
        return None;
    }
    let overlay_name = ["tailscale", "tun", "tap", "wg"].iter().any(|prefix| interface.name.starts_with(prefix));
    let shared = is_shared(address);
    match (overlay_name || shared, address.is_private() || shared) {
        (false, true) => Some(Rank::PrivateLan),
        (true, true) => Some(Rank::Overlay),
        (_, false) => None,
    }
}

/// The machine's interfaces that are up and have an IPv4 address.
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
