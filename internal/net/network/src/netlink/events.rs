//! Receives the kernel's netlink notifications about changed routes and firewall rules.

use std::io;

use rustix::net::netlink::SocketAddrNetlink;
use tokio::net::UdpSocket;

use super::{MAX_DATAGRAM_BYTES, Received, Socket};

/// A subscription to netlink notifications.
pub(crate) struct Events {
    /// A netlink socket, wrapped as a `UdpSocket`: receiving works the same on every datagram socket, and the wrapper
    /// avoids unsafe code.
    socket: UdpSocket,
    buffer: Vec<u8>,
}

impl Events {
    /// Subscribes to changes of links, IPv4 addresses and IPv4 routes.
    pub(crate) fn routing() -> io::Result<Self> {
        Events::subscribe(Socket::routing()?, libc::RTMGRP_LINK | libc::RTMGRP_IPV4_IFADDR | libc::RTMGRP_IPV4_ROUTE)
    }

    /// Subscribes to changes of IPv4 settings such as `ip_forward`.
    pub(crate) fn ipv4_settings() -> io::Result<Self> {
        Events::subscribe(Socket::routing()?, 1 << (libc::RTNLGRP_IPV4_NETCONF - 1))
    }

    /// Subscribes to changes of any nftables table.
    pub(crate) fn nftables() -> io::Result<Self> {
        Events::subscribe(Socket::netfilter()?, 1 << (libc::NFNLGRP_NFTABLES - 1))
    }

    fn subscribe(socket: Socket, groups: i32) -> io::Result<Self> {
        rustix::net::bind(&socket.0, &SocketAddrNetlink::new(0, groups.cast_unsigned()))?;
        Ok(Events { socket: UdpSocket::from_std(socket.0.into())?, buffer: vec![0; MAX_DATAGRAM_BYTES] })
    }

    /// Waits for a notification whose type and body match the filter. Also returns if notifications were lost.
    pub(crate) async fn next(&mut self, is_relevant: impl Fn(u16, Received<'_>) -> bool) -> io::Result<()> {
        loop {
            let length = match self.socket.recv(&mut self.buffer).await {
                Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => return Ok(()),
                read => read?,
            };
            if Received(&self.buffer[..length]).messages().any(|(kind, body)| is_relevant(kind, body)) {
                return Ok(());
            }
        }
    }
}
