//! Keeps the WireGuard device `jaco0` and the routes into it as they are wanted.
//!
//! The device is the kernel's where the kernel has WireGuard, and a tun device served by this process elsewhere. Both stay when the daemon
//! stops, so that the routes stay too.

pub(crate) mod config;
mod kernel;
pub(crate) mod key;
mod tunnels;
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

struct OpenDevice {
    device: Device,
    /// The index of its interface. An interface that was deleted and made again has another.
    index: u32,
}

impl OpenDevice {
    fn is_usable(&self, found: Option<&Link>, config: &MeshConfig) -> bool {
        let has_its_interface = found.is_some_and(|link| link.index == self.index);
        // The first peer with an IPv6 address needs a socket of that family.
        let has_right_family = match &self.device {
            Device::Kernel(_) => true,
            Device::Userspace(device) => device.listen.ip() == config.listen,
        };
        has_its_interface && has_right_family
    }
}

pub(crate) struct Mesh {
    key_file: PathBuf,
    port: u16,
    offload: bool,
    open: Option<OpenDevice>,
}

impl Mesh {
    pub(crate) fn new(key_file: PathBuf, port: u16, offload: bool) -> Self {
        Mesh { key_file, port, offload, open: None }
    }

    pub(crate) fn kind(&self) -> Option<DeviceKind> {
        self.open.as_ref().map(|open| match open.device {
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
            Some(config) => self.set_up(&socket, config).map(|link| routes.extend(routes_to_peers(config, link.index))),
            None => {
                self.open = None;
                socket.delete_link(MESH)
            }
        };
        device.and(socket.set_routes(&routes))
    }

    /// Ends the traffic of a userspace device.
    pub(crate) fn close(&mut self) {
        self.open = None;
    }

    fn set_up(&mut self, socket: &Socket, config: &MeshConfig) -> io::Result<Link> {
        let found = socket.link(MESH)?;
        // An unusable device is closed here, so that its port is free for the next one.
        let usable = self.open.take().filter(|open| open.is_usable(found.as_ref(), config));
        let mut device = match usable {
            Some(open) => open.device,
            None => self.open(socket, found.as_ref(), config)?,
        };
        let link = socket.link(MESH)?.ok_or(io::ErrorKind::NotFound)?;
        socket.set_address(&link, config.address)?;
        match &mut device {
            Device::Kernel(device) => device.set_peers(&config.peers)?,
            Device::Userspace(device) => device.set_peers(&config.peers)?,
        }
        socket.set_up(&link, MTU)?;
        self.open = Some(OpenDevice { device, index: link.index });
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

fn routes_to_peers(config: &MeshConfig, index: u32) -> impl Iterator<Item = Route> {
    config.peers.iter().flat_map(move |peer| {
        let next = NextHop::Link { index, source: Some(config.address), mtu: Some(peer.mtu.into()) };
        peer.ranges.iter().map(move |to| Route { to: *to, metric: MESH_METRIC, next })
    })
}
