//! Prepares the host for networks with IPv6.
//!
//! Docker enables IPv6 forwarding for such a network. The kernel then ignores router advertisements and deletes the
//! default routes that it has learned from them, except on interfaces with `accept_ra=2`.

use std::collections::BTreeSet;
use std::net::{Ipv6Addr, SocketAddrV6};
use std::path::{Path, PathBuf};
use std::{fs, io};

use ipnet::{IpNet, Ipv6Net};
use jaco_fs::{Durability, write_atomic};
use socket2::{Domain, Protocol, Type};

use crate::interfaces::{INTERFACE_PREFIX, is_via_bridge};
use crate::netlink::Socket;
use crate::redirects::file;

const SETTINGS: &str = "/proc/sys/net/ipv6/conf";
/// The interfaces that accepted router advertisements before forwarding was enabled. After a boot, Docker enables it
/// before jacod starts, and the host then looks like a router that ignores them on purpose.
const INTERFACES_FILE: &str = "network/accept-ra.json";
const ALL_ROUTERS: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 2);
/// The kernel fills in the checksum.
const ROUTER_SOLICITATION: [u8; 8] = [133, 0, 0, 0, 0, 0, 0, 0];

fn setting(interface: &str, name: &str) -> PathBuf {
    Path::new(SETTINGS).join(interface).join(name)
}

fn is_set_to(interface: &str, name: &str, value: &str) -> bool {
    fs::read_to_string(setting(interface, name)).is_ok_and(|found| found.trim() == value)
}

/// Checks that the host can route `range` to containers, and protects its default route.
pub(crate) fn prepare_host(data_dir: &Path, range: Ipv6Net) -> io::Result<()> {
    if !Path::new(SETTINGS).exists() {
        return Err(io::Error::other("the kernel has no IPv6; boot without `ipv6.disable=1`, or remove `enable_ipv6`"));
    }
    // A part of the host's own /64 is a common choice, and works because its route is more specific.
    let socket = Socket::routing()?;
    let mut routes = socket.routes()?.foreign.into_iter();
    if let Some(route) = routes.find(|route| IpNet::V6(range).contains(&route.to) && !is_via_bridge(&socket, route)) {
        let text = format!("{range} covers the host's route to {}; choose another subnet", route.to);
        return Err(io::Error::other(text));
    }
    keep_accepting_advertisements(data_dir)
}

/// Sets `accept_ra=2` on the interfaces that accept router advertisements, or did so before forwarding was enabled.
pub(crate) fn keep_accepting_advertisements(data_dir: &Path) -> io::Result<()> {
    let path = data_dir.join(INTERFACES_FILE);
    let mut known: BTreeSet<String> = file::read(&path).unwrap_or_default();
    for entry in fs::read_dir(SETTINGS)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let is_uplink = !["all", "default", "lo"].contains(&name.as_str())
            && !["veth", INTERFACE_PREFIX].iter().any(|prefix| name.starts_with(prefix));
        if !is_uplink || !is_set_to(&name, "accept_ra", "1") {
            continue;
        }
        if is_set_to(&name, "forwarding", "0") {
            known.insert(name.clone());
            fs::create_dir_all(path.parent().unwrap_or(data_dir))?;
            write_atomic(&path, &serde_json::to_vec(&known)?, 0o666, Durability::Full)?;
            fs::write(setting(&name, "accept_ra"), "2")?;
        } else if known.contains(&name) {
            fs::write(setting(&name, "accept_ra"), "2")?;
            // The default route is gone, and the next periodic advertisement may take ten minutes.
            if let Err(error) = solicit_routers(&name) {
                tracing::warn!(%error, interface = name, "cannot send an IPv6 router solicitation");
            }
        }
    }
    Ok(())
}

fn solicit_routers(interface: &str) -> io::Result<()> {
    let socket = socket2::Socket::new(Domain::IPV6, Type::RAW, Some(Protocol::ICMPV6))?;
    // Routers ignore a solicitation with any other hop limit.
    socket.set_multicast_hops_v6(255)?;
    let index = rustix::net::netdevice::name_to_index(&socket, interface)?;
    socket.send_to(&ROUTER_SOLICITATION, &SocketAddrV6::new(ALL_ROUTERS, 0, 0, index).into()).map(drop)
}

/// Enables IPv6 on one of JACO's interfaces. The host may disable it by default.
pub(crate) fn enable_on(interface: &str) -> io::Result<()> {
    if is_set_to(interface, "disable_ipv6", "0") { Ok(()) } else { fs::write(setting(interface, "disable_ipv6"), "0") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Namespace;

    #[test]
    fn only_interfaces_that_accepted_advertisements_keep_doing_so_also_after_a_boot() {
        let data_dir = tempfile::tempdir().unwrap();
        let boot = |script: &str| {
            let host = Namespace::new("only_interfaces_that_accepted_advertisements_keep_doing_so_also_after_a_boot")?;
            host.shell(&format!("ip link add eth0 type veth peer eth1; cd {SETTINGS}; {script}"));
            host.inside(|| prepare_host(data_dir.path(), "fd00::/64".parse().unwrap())).unwrap();
            Some(host.shell(&format!("cd {SETTINGS}; echo $(cat eth0/accept_ra eth1/accept_ra)")))
        };
        let Some(on_a_router) = boot("echo 1 >all/forwarding") else { return };
        assert_eq!(on_a_router, "1 1\n");
        assert_eq!(boot("echo 0 >eth1/accept_ra").unwrap(), "2 0\n");
        assert_eq!(boot("echo 1 >all/forwarding").unwrap(), "2 1\n");
    }

    #[test]
    fn a_subnet_must_not_cover_a_route_of_the_host() {
        let Some(host) = Namespace::new("a_subnet_must_not_cover_a_route_of_the_host") else { return };
        host.shell("ip route add 2001:db8:1::/64 dev lo; ip -6 route add default dev lo");
        let data_dir = tempfile::tempdir().unwrap();
        let prepare = |range: &str| host.inside(|| prepare_host(data_dir.path(), range.parse().unwrap()));
        prepare("2001:db8:1:0:1::/80").unwrap();
        assert!(prepare("2001:db8::/32").unwrap_err().to_string().contains("route to 2001:db8:1::/64"));
    }
}
