//! Keeps the WireGuard device `jaco0` and the routes into it as they are wanted.
//!
//! The device is the kernel's where the kernel has WireGuard, and a tun device served by this process elsewhere. Both stay when the daemon
//! stops, so that the routes stay too.

pub(crate) mod config;
mod kernel;
pub(crate) mod key;
mod sessions;
mod udp;
mod userspace;

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use ipnet::Ipv4Net;

use crate::interfaces::MESH;
use crate::netlink::Socket;
use crate::netlink::links::Link;
use crate::netlink::routes::{NextHop, Route};
use config::{MTU, MeshConfig};
use kernel::KernelDevice;
use key::PrivateKey;
use userspace::UserspaceDevice;

/// Metrics of our routes. A bridge of this node wins over a route into the mesh, and that wins over `unreachable`.
const MESH_METRIC: u32 = 3000;
const UNREACHABLE_METRIC: u32 = 4000;

/// The implementation of WireGuard that a node uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeviceKind {
    /// The kernel's. Traffic goes on while the daemon is stopped.
    Kernel,
    /// The daemon's.
    Userspace,
}

enum Device {
    Kernel(KernelDevice),
    Userspace(UserspaceDevice),
}

pub(crate) struct Mesh {
    key_file: PathBuf,
    port: u16,
    offload: bool,
    /// The device, and the index of its interface.
    device: Option<(Device, u32)>,
}

impl Mesh {
    pub(crate) fn new(key_file: PathBuf, port: u16, offload: bool) -> Self {
        Mesh { key_file, port, offload, device: None }
    }

    pub(crate) fn kind(&self) -> Option<DeviceKind> {
        self.device.as_ref().map(|(device, _)| match device {
            Device::Kernel(_) => DeviceKind::Kernel,
            Device::Userspace(_) => DeviceKind::Userspace,
        })
    }

    /// Sets up the device and the routes. Without a configuration there is no device. Packets for `unreachable` ranges that no peer takes
    /// are refused, also when the device fails, so that they do not follow the default route.
    pub(crate) fn apply(&mut self, config: Option<&MeshConfig>, unreachable: &[Ipv4Net]) -> io::Result<()> {
        let socket = Socket::routing()?;
        let refuse = |to: &Ipv4Net| Route { to: *to, metric: UNREACHABLE_METRIC, next: NextHop::Unreachable };
        let mut routes: BTreeSet<Route> = unreachable.iter().map(refuse).collect();
        let device = match config {
            Some(config) => self.set_up(&socket, config).map(|link| routes.extend(routes_to_peers(config, &link))),
            None => {
                self.device = None;
                socket.delete_link(MESH)
            }
        };
        device.and(socket.set_routes(&routes))
    }

    /// Ends the traffic of a userspace device.
    pub(crate) fn close(&mut self) {
        self.device = None;
    }

    fn set_up(&mut self, socket: &Socket, config: &MeshConfig) -> io::Result<Link> {
        let found = socket.link(MESH)?;
        let known = self.device.take().filter(|(_, index)| found.as_ref().is_some_and(|link| link.index == *index));
        // The first peer with an IPv6 address needs a socket of that family.
        let known = known
            .filter(|(device, _)| !matches!(device, Device::Userspace(device) if device.listen.ip() != config.listen));
        let mut device = match known {
            Some((device, _)) => device,
            None => self.open(socket, found.as_ref(), config)?,
        };
        let link = socket.link(MESH)?.ok_or(io::ErrorKind::NotFound)?;
        socket.set_address(&link, config.address)?;
        match &mut device {
            Device::Kernel(device) => device.set_peers(&config.peers)?,
            Device::Userspace(device) => device.set_peers(&config.peers)?,
        }
        socket.set_up(&link, MTU)?;
        self.device = Some((device, link.index));
        Ok(link)
    }

    fn open(&self, socket: &Socket, found: Option<&Link>, config: &MeshConfig) -> io::Result<Device> {
        let key = PrivateKey::load(&self.key_file)?;
        let is_kernel = match found {
            Some(link) => link.kind == "wireguard",
            None => match socket.create_link(MESH, "wireguard") {
                Ok(()) => true,
                Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => false,
                Err(error) => return Err(error),
            },
        };
        if is_kernel {
            return KernelDevice::open(key, self.port).map(Device::Kernel);
        }
        UserspaceDevice::open(key, (config.listen, self.port).into(), self.offload).map(Device::Userspace)
    }
}

fn routes_to_peers(config: &MeshConfig, link: &Link) -> impl Iterator<Item = Route> {
    config.peers.iter().flat_map(|peer| {
        let next = NextHop::Link { index: link.index, source: Some(config.address), mtu: Some(peer.mtu.into()) };
        peer.ranges.iter().map(move |to| Route { to: *to, metric: MESH_METRIC, next })
    })
}
