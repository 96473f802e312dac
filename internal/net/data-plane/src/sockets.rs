//! Holds duplicates of the data plane's listening sockets, by name.
//!
//! The daemon and the data plane each have such a set. The daemon's is mirrored in systemd's file descriptor store, so
//! connections wait in the kernel's queue even if both processes are gone.

use std::collections::BTreeMap;
use std::net::{Shutdown, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::{fmt, io};

use jaco_ingress::PortKeeper;
use jaco_network::DnsSockets;
use jaco_types::Protocol;
use sd_notify::NotifyState;
use serde::{Deserialize, Serialize};
use socket2::{SockRef, Type};
use tokio::sync::watch;

/// The purpose of a socket. Its text form is the name in the file descriptor store, which other releases also read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum SocketName {
    /// The HTTP listeners, one for each worker thread.
    Http,
    /// The HTTPS listeners, one for each worker thread.
    Https,
    /// The loopback listener on which the daemon accepts sandbox requests. The data plane only holds it, so that no
    /// other process can bind its port while the daemon is down.
    Gateway,
    /// A socket of the DNS resolver.
    Dns(Protocol),
    /// A published port.
    Port(Protocol, u16),
}

impl SocketName {
    pub(crate) fn is_port(self) -> bool {
        matches!(self, SocketName::Port(..))
    }
}

impl fmt::Display for SocketName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SocketName::Http => f.write_str("ingress-http"),
            SocketName::Https => f.write_str("ingress-https"),
            SocketName::Gateway => f.write_str("sandbox-gateway"),
            SocketName::Dns(protocol) => write!(f, "dns-{}", protocol.as_str()),
            SocketName::Port(protocol, port) => write!(f, "port-{}-{port}", protocol.as_str()),
        }
    }
}

impl From<SocketName> for String {
    fn from(name: SocketName) -> String {
        name.to_string()
    }
}

impl TryFrom<String> for SocketName {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let port = text.rsplit_once('-').and_then(|(_, port)| port.parse().ok()).unwrap_or_default();
        let with_protocol = |protocol| [SocketName::Dns(protocol), SocketName::Port(protocol, port)];
        let candidates = [Protocol::Tcp, Protocol::Udp].into_iter().flat_map(with_protocol);
        let mut candidates = candidates.chain([SocketName::Http, SocketName::Https, SocketName::Gateway]);
        candidates.find(|name| name.to_string() == text).ok_or("unknown socket name")
    }
}

pub(crate) type SocketMap = BTreeMap<SocketName, Arc<[OwnedFd]>>;

/// A set of listening sockets.
#[derive(Debug, Default)]
pub struct Sockets(watch::Sender<SocketMap>);

impl Sockets {
    /// Wraps the sockets that systemd passed to this process, and ignores those with unknown names.
    pub fn inherited(by_name: BTreeMap<String, Vec<OwnedFd>>) -> Self {
        let known = by_name.into_iter().filter_map(|(name, sockets)| Some((name.try_into().ok()?, sockets.into())));
        Sockets(watch::Sender::new(known.collect()))
    }

    /// Replaces the sockets with this name. An empty list removes them.
    pub fn set(&self, name: SocketName, sockets: impl Into<Arc<[OwnedFd]>>) {
        let sockets = sockets.into();
        self.0.send_if_modified(|all| {
            if all.get(&name).map(|old| inodes(old)).unwrap_or_default() == inodes(&sockets) {
                return false;
            }
            let stored_name = name.to_string();
            if all.remove(&name).is_some() {
                notify(NotifyState::FdStoreRemove, &stored_name, &[]);
            }
            for socket in sockets.iter() {
                notify(NotifyState::FdStore, &stored_name, &[socket.as_fd()]);
            }
            if !sockets.is_empty() {
                all.insert(name, sockets);
            }
            true
        });
    }

    /// Returns duplicates of the sockets with this name.
    pub fn get(&self, name: SocketName) -> io::Result<Vec<OwnedFd>> {
        self.0.borrow().get(&name).into_iter().flat_map(|sockets| sockets.iter()).map(OwnedFd::try_clone).collect()
    }

    /// Returns the address of the sockets with this name, or `None` if there are none or they no longer listen.
    pub fn address(&self, name: SocketName) -> Option<SocketAddr> {
        let all = self.0.borrow();
        let socket = SockRef::from(all.get(&name)?.first()?);
        let is_open = socket.r#type().ok()? == Type::DGRAM || socket.is_listener().ok()?;
        socket.local_addr().ok()?.as_socket().filter(|_| is_open)
    }

    /// Closes the sockets with this name. A TCP listener is also shut down, which frees its port even while another
    /// process holds a duplicate.
    pub fn close(&self, name: SocketName) {
        for socket in self.0.borrow().get(&name).into_iter().flat_map(|sockets| sockets.iter()).map(SockRef::from) {
            if socket.is_listener().unwrap_or_default() {
                let _already_closed = socket.shutdown(Shutdown::Both);
            }
        }
        self.set(name, []);
    }

    /// Closes all sockets, like [`Sockets::close`].
    pub fn close_all(&self) {
        self.snapshot().into_keys().for_each(|name| self.close(name));
    }

    /// Binds the DNS sockets on this port, unless they are bound already.
    pub fn bind_dns(&self, port: u16) -> io::Result<()> {
        let [udp, tcp] = [Protocol::Udp, Protocol::Tcp].map(SocketName::Dns);
        if [udp, tcp].iter().all(|name| self.address(*name).is_some_and(|address| address.port() == port)) {
            return Ok(());
        }
        self.close(udp);
        self.close(tcp);
        let sockets = DnsSockets::bind(port)?;
        self.set(udp, [OwnedFd::from(sockets.udp)]);
        self.set(tcp, [OwnedFd::from(sockets.tcp)]);
        Ok(())
    }

    /// Makes the published ports equal to those of a data plane process.
    pub(crate) fn mirror_ports(&self, theirs: &SocketMap) {
        for name in self.snapshot().keys().chain(theirs.keys()).filter(|name| name.is_port()) {
            self.set(*name, theirs.get(name).cloned().unwrap_or_default());
        }
    }

    /// Drops this process's duplicates, without affecting those of other processes.
    pub(crate) fn clear(&self) {
        self.0.send_replace(SocketMap::new());
    }

    pub(crate) fn snapshot(&self) -> SocketMap {
        self.0.borrow().clone()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<SocketMap> {
        self.0.subscribe()
    }

    /// Identifies the sockets with this name across processes.
    pub(crate) fn inodes(&self, name: SocketName) -> Vec<u64> {
        self.0.borrow().get(&name).map(|sockets| inodes(sockets)).unwrap_or_default()
    }
}

impl PortKeeper for Sockets {
    fn keep(&self, protocol: Protocol, port: u16, sockets: &[BorrowedFd<'_>]) {
        match sockets.iter().map(BorrowedFd::try_clone_to_owned).collect::<Result<Vec<_>, _>>() {
            Ok(duplicates) => self.set(SocketName::Port(protocol, port), duplicates),
            Err(error) => tracing::warn!(port, %error, "cannot retain the socket of a published port for an upgrade"),
        }
    }

    fn forget(&self, protocol: Protocol, port: u16) {
        self.set(SocketName::Port(protocol, port), []);
    }
}

/// Sorted, because systemd returns stored descriptors in any order.
fn inodes(sockets: &[OwnedFd]) -> Vec<u64> {
    let mut inodes = Vec::from_iter(sockets.iter().filter_map(|socket| Some(rustix::fs::fstat(socket).ok()?.st_ino)));
    inodes.sort_unstable();
    inodes
}

/// Changes systemd's file descriptor store. Does nothing in a process that has none, such as the data plane.
fn notify(change: NotifyState<'_>, name: &str, sockets: &[BorrowedFd<'_>]) {
    let state = [change, NotifyState::FdName(name)];
    let sent = if sockets.is_empty() { sd_notify::notify(&state) } else { sd_notify::notify_with_fds(&state, sockets) };
    if let Err(error) = sent {
        tracing::warn!(%error, name, "cannot update a socket in systemd's file descriptor store");
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn names_match_those_that_earlier_releases_stored() {
        for (name, text) in [
            (SocketName::Http, "ingress-http"),
            (SocketName::Https, "ingress-https"),
            (SocketName::Dns(Protocol::Udp), "dns-udp"),
            (SocketName::Dns(Protocol::Tcp), "dns-tcp"),
            (SocketName::Port(Protocol::Udp, 53), "port-udp-53"),
            (SocketName::Port(Protocol::Tcp, u16::MAX), "port-tcp-65535"),
        ] {
            assert_eq!((name.to_string(), SocketName::try_from(text.to_owned())), (text.to_owned(), Ok(name)));
        }
        for other in ["control", "", "port-tcp-", "port-tcp-65536", "port-tcp-080", "port-sctp-80", "x-port-tcp-80"] {
            assert!(SocketName::try_from(other.to_owned()).is_err(), "{other}");
        }
    }

    #[test]
    fn closing_frees_the_port_and_other_holders_see_that_it_no_longer_listens() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let ours = Sockets::inherited([("ingress-http".to_owned(), vec![listener.into()])].into());
        let theirs = Sockets::default();
        theirs.set(SocketName::Http, ours.get(SocketName::Http).unwrap());
        assert_eq!(theirs.address(SocketName::Http), Some(address));
        ours.close_all();
        assert!(TcpStream::connect(address).is_err());
        assert_eq!([ours.address(SocketName::Http), theirs.address(SocketName::Http)], [None, None]);
    }
}
