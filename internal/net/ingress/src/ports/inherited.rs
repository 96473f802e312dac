//! Hands the sockets of published ports to a keeper, such as systemd, and adopts them again after a restart.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, TcpListener, UdpSocket};
use std::os::fd::{AsFd, BorrowedFd};

use jaco_types::{Forwarding, Protocol};
use socket2::{SockRef, Type};

use super::port::PortKey;
use crate::listen;

/// Keeps duplicates of the published port sockets for the next process, as a service manager can. While a socket is
/// kept, connections and datagrams that arrive after [`Ingress::stop`](crate::Ingress::stop) wait in its queue.
///
/// The methods are called on the thread that serves all ports, in the order in which ports open and close. They must
/// return quickly.
pub trait PortKeeper: std::fmt::Debug + Send + Sync {
    /// Keeps the sockets of a newly opened port. Also called for inherited sockets, which the keeper may already have.
    fn keep(&self, protocol: Protocol, port: u16, sockets: &[BorrowedFd<'_>]);

    /// Drops the socket of a permanently closed port. Not called when the ingress shuts down. The port remains in use
    /// until the duplicate is closed.
    fn forget(&self, protocol: Protocol, port: u16);
}

/// Keeps nothing, so ports are closed during a restart.
#[derive(Debug)]
pub(crate) struct NoKeeper;

impl PortKeeper for NoKeeper {
    fn keep(&self, _protocol: Protocol, _port: u16, _sockets: &[BorrowedFd<'_>]) {}

    fn forget(&self, _protocol: Protocol, _port: u16) {}
}

/// An open socket of a published port.
#[derive(Debug)]
pub enum PortSocket {
    /// A listening TCP socket.
    Tcp(TcpListener),
    /// A bound UDP socket.
    Udp(UdpSocket),
}

impl PortSocket {
    /// Binds `address`. If it is the dual-stack wildcard and cannot be bound, falls back to IPv4 only. Another process
    /// may keep the port on IPv6, unless the kernel forwards the port and would take that process's traffic.
    pub(super) fn bind_with_fallback(key: PortKey, address: IpAddr, forwarding: Forwarding) -> io::Result<PortSocket> {
        match PortSocket::bind(key, address) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && forwarding != Forwarding::Proxy => Err(error),
            Err(_) if address == Ipv6Addr::UNSPECIFIED => PortSocket::bind(key, Ipv4Addr::UNSPECIFIED.into()),
            result => result,
        }
    }

    fn bind(key: PortKey, address: IpAddr) -> io::Result<PortSocket> {
        let address = SocketAddr::new(address, key.1);
        match key.0 {
            Protocol::Tcp => Ok(PortSocket::Tcp(listen::bind_port(address, true)?.into())),
            Protocol::Udp => Ok(PortSocket::Udp(listen::bind_port(address, false)?.into())),
        }
    }

    /// Returns the socket's transport protocol.
    pub fn protocol(&self) -> Protocol {
        match self {
            PortSocket::Tcp(_) => Protocol::Tcp,
            PortSocket::Udp(_) => Protocol::Udp,
        }
    }

    /// Returns the address that the socket is bound to.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            PortSocket::Tcp(listener) => listener.local_addr(),
            PortSocket::Udp(socket) => socket.local_addr(),
        }
    }

    /// Prepares an inherited socket for use. Returns false if it cannot accept connections or receive datagrams.
    fn prepare(&self) -> io::Result<bool> {
        let (socket, kind) = match self {
            PortSocket::Tcp(listener) => (SockRef::from(listener), Type::STREAM),
            PortSocket::Udp(socket) => (SockRef::from(socket), Type::DGRAM),
        };
        socket.set_nonblocking(true)?;
        Ok(socket.r#type()? == kind && (kind == Type::DGRAM || socket.is_listener()?))
    }

    /// Closes the socket. For TCP, this also stops all its duplicates from listening.
    fn close(self) {
        match self {
            PortSocket::Tcp(listener) => stop_listening(&listener),
            PortSocket::Udp(_) => {}
        }
    }
}

/// Stops a socket and all its duplicates from listening. Otherwise a duplicate that a keeper still holds would queue
/// connections that no process accepts, and would prevent the next listener from opening.
pub(super) fn stop_listening(listener: &impl AsFd) {
    if let Err(error) = SockRef::from(listener).shutdown(Shutdown::Both) {
        tracing::debug!(%error, "listener was already closed");
    }
}

/// Inherited sockets whose ports have not appeared in the routing table yet.
#[derive(Debug, Default)]
pub(super) struct Unclaimed(BTreeMap<PortKey, Vec<PortSocket>>);

impl Unclaimed {
    /// Adopts the inherited sockets. Unusable ones are closed immediately, both here and in the keeper, so that their
    /// ports can be bound again.
    pub(super) fn new(inherited: Vec<PortSocket>, keeper: &dyn PortKeeper) -> Unclaimed {
        let mut unclaimed = Unclaimed::default();
        for socket in inherited {
            let bound = match socket.local_addr() {
                Ok(bound) => bound,
                Err(error) => {
                    tracing::warn!(%error, "inherited file descriptor is not a published port socket");
                    continue;
                }
            };
            let key = (socket.protocol(), bound.port());
            if matches!(socket.prepare(), Ok(true)) {
                unclaimed.0.entry(key).or_default().push(socket);
            } else {
                tracing::info!(protocol = key.0.as_str(), address = %bound, "closing an inherited socket that cannot be used");
                socket.close();
                keeper.forget(key.0, key.1);
            }
        }
        unclaimed
    }

    /// Removes and returns the inherited sockets for a port that is to be published. Closes them instead if they are on
    /// other addresses.
    pub(super) fn take(
        &mut self,
        key: PortKey,
        addresses: &[IpAddr],
        keeper: &dyn PortKeeper,
    ) -> Option<Vec<PortSocket>> {
        let sockets = self.0.remove(&key)?;
        let is_wanted = |socket: &PortSocket| socket.local_addr().is_ok_and(|bound| addresses.contains(&bound.ip()));
        if sockets.len() == addresses.len() && sockets.iter().all(is_wanted) {
            return Some(sockets);
        }
        sockets.into_iter().for_each(PortSocket::close);
        keeper.forget(key.0, key.1);
        None
    }

    /// Closes the remaining sockets permanently.
    pub(super) fn close(&mut self, keeper: &dyn PortKeeper) {
        for (key, sockets) in std::mem::take(&mut self.0) {
            tracing::info!(
                protocol = key.0.as_str(),
                port = key.1,
                "closing an inherited port that is no longer published"
            );
            sockets.into_iter().for_each(PortSocket::close);
            keeper.forget(key.0, key.1);
        }
    }
}
