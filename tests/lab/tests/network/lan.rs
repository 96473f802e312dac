//! Gives the lab's LAN IPv6 addresses, and a router that sends advertisements.

use std::net::{Ipv6Addr, SocketAddrV6, UdpSocket};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use anyhow::ensure;
use jaco_lab::Lab;
use socket2::{Domain, Protocol, Socket, Type};

use crate::support::hosts::{shell, within};

pub(crate) const SWITCH: Ipv6Addr = address(0xff);
const SOLICITATION: u8 = 133;
/// Offers a default route for 9,000 seconds.
const ADVERTISEMENT: [u8; 16] = [134, 0, 0, 0, 64, 0, 0x23, 0x28, 0, 0, 0, 0, 0, 0, 0, 0];

pub(crate) const fn address(host: usize) -> Ipv6Addr {
    Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, host as u16)
}

/// A host loses its address when it reboots, so this may be called again.
pub(crate) fn add_addresses(lab: &Lab) -> anyhow::Result<()> {
    let script = format!(
        "sysctl -qw net.ipv6.conf.br0.disable_ipv6=0
         for own in fe80::1 {SWITCH}; do ip address replace $own/64 dev br0 nodad; done"
    );
    ensure!(lab.network().inside(|| Command::new("sh").args(["-ec", &script]).status())??.success());
    lab.each(|host| shell(host, &format!("ip address replace {}/64 dev eth0 nodad", address(host.number()))).map(drop))
}

/// Runs `work` while the switch is a router. It advertises itself once, and then only when it is solicited.
pub(crate) fn with_router(lab: &Lab, work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let (socket, index) = lab.network().inside(|| {
        let socket = Socket::new(Domain::IPV6, Type::RAW, Some(Protocol::ICMPV6))?;
        let index = rustix::net::netdevice::name_to_index(&socket, "br0")?;
        socket.set_multicast_hops_v6(255)?;
        socket.join_multicast_v6(&"ff02::2".parse()?, index)?;
        socket.set_read_timeout(Some(Duration::from_millis(100)))?;
        anyhow::Ok((UdpSocket::from(socket), index))
    })??;
    let all_nodes = SocketAddrV6::new("ff02::1".parse()?, 0, 0, index);
    socket.send_to(&ADVERTISEMENT, all_nodes)?;
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(SeqCst) {
                let mut kind = [0];
                if socket.recv(&mut kind).is_ok() && kind == [SOLICITATION] {
                    drop(socket.send_to(&ADVERTISEMENT, all_nodes));
                }
            }
        });
        let result = work();
        is_over.store(true, SeqCst);
        result
    })
}

pub(crate) fn wait_for_default_routes(lab: &Lab) -> anyhow::Result<()> {
    within(10, "each host has its advertised route", || {
        lab.each(|host| shell(host, "ip -6 route show default | grep 'proto ra'").map(drop))
    })
}
