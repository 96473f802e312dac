//! Keeps sockets open across daemon restarts, using systemd.
//!
//! systemd binds the control socket (`jaco.socket`) and keeps the ingress sockets, both HTTP listeners and published
//! ports, in its file descriptor store. An upgrade of `jacod` therefore refuses no connections: they wait in the
//! kernel's queue until the next process accepts them.
//!
//! A descriptor is identified only by its name: `ingress-http`, `ingress-https`, `dns-udp` and `dns-tcp`, or names such
//! as `port-tcp-8080` and `port-udp-53` for published ports.

use std::collections::BTreeMap;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::{AsFd, BorrowedFd, FromRawFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use jaco_ingress::{PortKeeper, PortSocket, Scheme};
use jaco_network::DnsSockets;
use jaco_types::Protocol;
use sd_notify::NotifyState;

/// The names of the control socket among inherited descriptors: the unit's `FileDescriptorName=`, or its default.
const CONTROL: &[&str] = &["jaco.socket", "control"];
/// The names of the resolver's sockets and of the network helper's socket.
const DNS: [&str; 2] = ["dns-udp", "dns-tcp"];
const HELPER: &str = "network-helper";
/// The control socket's mode: only its owner and group may use it.
const CONTROL_MODE: u32 = 0o660;
/// The group that may use the control socket.
const GROUP: &str = "jaco";

/// The file descriptors that systemd passed to this process.
#[derive(Debug, Default)]
pub(crate) struct Inherited {
    by_name: BTreeMap<String, Vec<OwnedFd>>,
}

/// Why a socket is not available.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SocketError {
    /// The control socket's directory cannot be created.
    #[error("cannot create the directory for the control socket {path}")]
    Directory {
        /// The socket.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// Another daemon is listening on the socket.
    #[error("{path} is in use by another jacod")]
    InUse {
        /// The socket.
        path: PathBuf,
    },
    /// The control socket cannot be bound.
    #[error("cannot bind the control socket {path}")]
    Control {
        /// The socket.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
}

impl Inherited {
    /// Takes ownership of the file descriptors that systemd passed, if any.
    #[allow(unsafe_code)]
    pub(crate) fn take() -> std::io::Result<Inherited> {
        let mut inherited = Inherited::default();
        for (descriptor, name) in sd_notify::listen_fds_with_names()? {
            // Safety: systemd passed these descriptors to this process, the call above checked that they are meant for
            // this process ID, and each is taken exactly once, here.
            let owned = unsafe { OwnedFd::from_raw_fd(descriptor) };
            inherited.by_name.entry(name).or_default().push(owned);
        }
        Ok(inherited)
    }

    fn take_named(&mut self, names: &[&str]) -> Vec<OwnedFd> {
        names.iter().filter_map(|name| self.by_name.remove(*name)).flatten().collect()
    }

    /// Returns the inherited control socket, or binds it with mode 0660 and the group `jaco`, if that group exists.
    pub(crate) fn control(&mut self, path: &Path) -> Result<std::os::unix::net::UnixListener, SocketError> {
        if let Some(inherited) = self.take_named(CONTROL).pop() {
            return Ok(inherited.into());
        }
        bind_control(path)
    }

    /// Returns the ingress listeners retained by systemd that are bound to one of these addresses.
    pub(crate) fn http(&mut self, scheme: Scheme, addresses: &[SocketAddr]) -> Vec<TcpListener> {
        let retained = self.take_named(&[&listener_name(scheme)]).into_iter().map(TcpListener::from).collect();
        close_stale_listeners(scheme, retained, addresses)
    }

    pub(crate) fn helper(&mut self) -> Option<std::os::unix::net::UnixListener> {
        self.take_named(&[HELPER]).pop().map(Into::into)
    }

    /// Returns the resolver's sockets, if systemd retained them on this port.
    pub(crate) fn dns(&mut self, port: u16) -> RetainedDns {
        let [udp, tcp] = DNS.map(|name| self.take_named(&[name]).pop());
        let has_any = udp.is_some() || tcp.is_some();
        let retained = udp.zip(tcp).map(|(udp, tcp)| DnsSockets { udp: udp.into(), tcp: tcp.into() });
        let retained =
            retained.filter(|retained| retained.udp.local_addr().is_ok_and(|address| address.port() == port));
        if has_any && retained.is_none() {
            DNS.into_iter().for_each(remove_from_fd_store);
        }
        RetainedDns { port, sockets: Mutex::new(retained) }
    }

    /// Returns the published port sockets retained by systemd.
    pub(crate) fn ports(&mut self) -> Vec<PortSocket> {
        let mut ports = Vec::new();
        for (name, descriptors) in std::mem::take(&mut self.by_name) {
            match protocol_of(&name) {
                Some(Protocol::Tcp) => ports.extend(descriptors.into_iter().map(|owned| PortSocket::Tcp(owned.into()))),
                Some(Protocol::Udp) => ports.extend(descriptors.into_iter().map(|owned| PortSocket::Udp(owned.into()))),
                None => {
                    self.by_name.insert(name, descriptors);
                }
            }
        }
        ports
    }
}

/// Returns the descriptor name of the ingress listeners.
fn listener_name(scheme: Scheme) -> String {
    format!("ingress-{}", scheme.as_str())
}

/// Returns the descriptor name of a published port's socket.
fn port_name(protocol: Protocol, port: u16) -> String {
    format!("port-{}-{port}", protocol.as_str())
}

/// Returns the protocol of the published port with this descriptor name, or `None` for any other name.
fn protocol_of(name: &str) -> Option<Protocol> {
    let (_, port) = name.rsplit_once('-')?;
    let port = port.parse().ok()?;
    [Protocol::Tcp, Protocol::Udp].into_iter().find(|protocol| port_name(*protocol, port) == name)
}

/// Closes the retained listeners that are not bound to one of these addresses, and returns the rest.
pub(crate) fn close_stale_listeners(
    scheme: Scheme,
    retained: Vec<TcpListener>,
    addresses: &[SocketAddr],
) -> Vec<TcpListener> {
    let (matching, stale): (Vec<TcpListener>, Vec<TcpListener>) =
        retained.into_iter().partition(|listener| listener.local_addr().is_ok_and(|bound| addresses.contains(&bound)));
    if !stale.is_empty() {
        tracing::info!(
            listeners = stale.len(),
            "closing the listeners for the previous address, because {}_addr or ipv6 changed",
            scheme.as_str()
        );
        for listener in stale {
            // Shut down instead of just closing: systemd still holds a duplicate, and the new listener could not bind
            // until that is closed too.
            if let Err(error) = TcpStream::from(OwnedFd::from(listener)).shutdown(Shutdown::Both) {
                tracing::debug!(%error, "a retained listener was already closed");
            }
        }
        // This closes every descriptor with this name. Those in use are stored again.
        remove_from_fd_store(&listener_name(scheme));
    }
    matching
}

pub(crate) fn bind_control(path: &Path) -> Result<std::os::unix::net::UnixListener, SocketError> {
    if let Some(dir) = path.parent() {
        std::fs::create_dir_all(dir).map_err(|source| SocketError::Directory { path: path.to_owned(), source })?;
    }
    if std::os::unix::net::UnixStream::connect(path).is_ok() {
        return Err(SocketError::InUse { path: path.to_owned() });
    }
    let control = |source| SocketError::Control { path: path.to_owned(), source };
    jaco_fs::if_present(std::fs::remove_file(path)).map_err(control)?;
    let listener = std::os::unix::net::UnixListener::bind(path).map_err(control)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(CONTROL_MODE)).map_err(control)?;
    match nix::unistd::Group::from_name(GROUP) {
        Ok(Some(group)) => {
            nix::unistd::chown(path, None, Some(group.gid)).map_err(|error| control(error.into()))?;
        }
        Ok(None) | Err(_) => {
            tracing::warn!(socket = %path.display(), "group {GROUP} does not exist, so only root can use the control socket");
        }
    }
    Ok(listener)
}

/// Stores the ingress's HTTP listeners in systemd's file descriptor store. Does nothing if there is no such store.
pub(crate) fn retain_http(scheme: Scheme, listeners: &[impl AsFd]) {
    for listener in listeners {
        add_to_fd_store(&listener_name(scheme), listener.as_fd());
    }
}

/// Retains the resolver's sockets, so that queries queue up in them while the daemon restarts.
pub(crate) struct RetainedDns {
    port: u16,
    sockets: Mutex<Option<DnsSockets>>,
}

impl RetainedDns {
    /// Returns duplicates of the sockets, binding them on the first call.
    pub(crate) fn sockets(&self) -> std::io::Result<DnsSockets> {
        let mut retained = self.sockets.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(sockets) = &*retained {
            return sockets.try_clone();
        }
        let sockets = retained.insert(DnsSockets::bind(self.port)?);
        DNS.into_iter()
            .zip([sockets.udp.as_fd(), sockets.tcp.as_fd()])
            .for_each(|(name, socket)| add_to_fd_store(name, socket));
        sockets.try_clone()
    }

    pub(crate) fn close(&self) {
        *self.sockets.lock().unwrap_or_else(PoisonError::into_inner) = None;
        DNS.into_iter().for_each(remove_from_fd_store);
    }
}

/// Retains the sockets of published ports: in this process for the next cycle (run of the daemon's components), and in
/// systemd for the next process.
#[derive(Debug, Default)]
pub(crate) struct RetainedPorts(Mutex<BTreeMap<(Protocol, u16), OwnedFd>>);

impl RetainedPorts {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<(Protocol, u16), OwnedFd>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the sockets that the previous cycle's ingress had open.
    pub(crate) fn take(&self) -> Vec<PortSocket> {
        let open = std::mem::take(&mut *self.lock());
        open.into_iter()
            .map(|((protocol, _), socket)| match protocol {
                Protocol::Tcp => PortSocket::Tcp(socket.into()),
                Protocol::Udp => PortSocket::Udp(socket.into()),
            })
            .collect()
    }

    /// Closes every port permanently, because a node without a cluster has no containers behind them.
    pub(crate) fn close(&self) {
        for ((protocol, port), socket) in std::mem::take(&mut *self.lock()) {
            if protocol == Protocol::Tcp {
                // systemd holds a duplicate, which would keep accepting connections.
                if let Err(error) = TcpStream::from(socket).shutdown(Shutdown::Both) {
                    tracing::debug!(port, %error, "a published port was already closed");
                }
            }
            remove_from_fd_store(&port_name(protocol, port));
        }
    }
}

impl PortKeeper for RetainedPorts {
    fn keep(&self, protocol: Protocol, port: u16, socket: BorrowedFd<'_>) {
        match socket.try_clone_to_owned() {
            Ok(duplicate) => {
                self.lock().insert((protocol, port), duplicate);
            }
            Err(error) => {
                tracing::warn!(port, %error, "cannot retain the socket of a published port; it will close when the \
                                              node joins or leaves a cluster")
            }
        }
        add_to_fd_store(&port_name(protocol, port), socket);
    }

    fn forget(&self, protocol: Protocol, port: u16) {
        self.lock().remove(&(protocol, port));
        remove_from_fd_store(&port_name(protocol, port));
    }
}

/// Stores a socket in systemd's file descriptor store. Idempotent, because systemd drops duplicates.
fn add_to_fd_store(name: &str, socket: BorrowedFd<'_>) {
    let state = [NotifyState::FdStore, NotifyState::FdName(name)];
    if let Err(error) = sd_notify::notify_with_fds(&state, &[socket]) {
        tracing::warn!(%error, name, "cannot pass a socket to systemd");
    }
}

/// Closes every descriptor that systemd stores under this name.
fn remove_from_fd_store(name: &str) {
    notify(&[NotifyState::FdStoreRemove, NotifyState::FdName(name)]);
}

/// Sends state notifications to systemd. Does nothing without systemd.
pub(crate) fn notify(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::warn!(%error, "cannot notify systemd");
    }
}

#[cfg(test)]
mod tests;
