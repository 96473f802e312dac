//! Manages the mesh: the WireGuard tunnels between all nodes, which terminate in the `jaco0` interface, and the routes
//! into it.
//!
//! The mesh carries traffic between containers on different nodes, from an ingress to another node's replicas, and to
//! another node's sandboxes. Raft and the API do not use it, so a broken mesh never prevents the cluster from making
//! decisions or reporting its status. Each node has a tunnel to each peer; no node relays traffic for another.
//!
//! ```text
//!   container -> bridge -> firewall -> jaco0 ====== UDP ======> jaco0 -> firewall -> bridge -> container
//!                                      encrypts for the peer    drops sources that
//!                                      owning the destination   the sender does not own
//! ```
//!
//! WireGuard authenticates the *node* that a packet comes from. The firewalls on both nodes decide which *networks* may
//! communicate.
//!
//! # How a node joins the mesh
//!
//! Nodes exchange their mesh configuration only as records in the cluster state. Each node writes its own, and derives
//! its entire configuration from its copy of the cluster state.
//!
//! 1. *Outside.* The node generates a key and stores it in a file. It allocates the lowest free address in `mesh_cidr`,
//!    and writes the address and the public key to its `MeshPeer` record. This requires a leader.
//! 2. *Alone.* While no other node has such a record, there is no device and no open port.
//! 3. *Connected.* Every other member with a record is a peer. A peer's *ranges* (WireGuard's allowed IPs) are its mesh
//!    address, its blocks (the parts of `ipam_pool` that it owns), and the static subnets from compose files that it
//!    serves, and its IPv6 subnets in the networks that this node has too. Each range is routed into the device, and is
//!    accepted as a source only from this peer. A new IPv4 network in a block that the peer owns changes nothing here.
//! 4. *Measured.* Pings find the largest packet that reaches each peer, which becomes the MTU of its routes. A peer
//!    that is in contact with the leader but responds to no ping for 6 s is reported as a problem. It remains a peer,
//!    because the path may recover at any time.
//! 5. *Removed.* A removed node's records are deleted with it, so every other node drops its key and its routes.
//!
//! The device is a kernel WireGuard interface if the kernel supports it, and otherwise a tun device served by a thread
//! in this process. Both speak the same protocol, so a cluster can mix them. Both support roaming: they follow a peer
//! whose packets come from an address other than the recorded one, such as behind NAT.
//!
//! # Invariants
//!
//! - A packet for another node leaves encrypted or not at all. The routes into the device are backed by `unreachable`
//!   routes for all cluster ranges, which are installed even if the device fails. Without them, the packet would follow
//!   the default route in plaintext. The exception is a range that the host routes elsewhere; see below.
//! - The device is set up only while the firewall is applied, and is deleted if the table cannot be written. Otherwise,
//!   containers in any network on another node could reach this node's containers.
//! - A range belongs to one peer: a block is allocated by a transaction that fails if another node was faster. With two
//!   owners, a node could spoof another node's containers.
//! - The host's own networks take precedence. If the host routes part of the pool, or the range of a static subnet,
//!   elsewhere, the ranges within that part are not routed into the device. Otherwise, the node would lose access to
//!   part of its LAN.
//! - The private key stays in its file on the node. The cluster state and its backups contain only the public key.
//! - Setup waits for neither the leader nor Docker, so a node that starts without a quorum still reaches its peers.
//!   However, jacod first checks whether the host is a clone of a node or was restored from a disk snapshot. A restored
//!   node must catch up with the cluster state, and a node with a new address must wait for a response from another
//!   node.
//! - Existing peers keep their tunnels when the configuration changes. Otherwise, every join would interrupt all
//!   traffic for a handshake. The exception is a tun device, which is restarted when the first peer with an IPv6
//!   address is added or the last one is removed.
//!
//! # Failure handling
//!
//! No progress is stored: each pass compares the device and the routes with the desired state, and writes the
//! difference. A failed pass is retried within a second.
//!
//! | Event | Result |
//! |---|---|
//! | The daemon stops or crashes (kernel device) | Traffic continues; the next daemon adopts the device |
//! | The daemon stops or crashes (tun device) | The interface and routes remain, and drop packets until the next daemon completes new handshakes |
//! | A crash between generating and recording the key | The next daemon reads the key from its file and records it |
//! | The key file is missing or corrupt at startup | The node generates and records a new key, which its peers then accept |
//! | A reboot | The device and routes are gone; the first pass recreates them from the node's copy of the cluster state |
//! | Another process deletes the device or a route | The kernel sends a notification, and the next pass repairs it, within 30 s at most |
//!
//! # Files
//!
//! | File | Purpose |
//! |---|---|
//! | `addresses`, `loops/records` | Allocate the node's address and blocks; write its `MeshPeer` record |
//! | `render`, `mesh/config` | Derive the peers and their ranges from the cluster state; pure |
//! | `host` | Applies the firewall, and then the mesh |
//! | This file, `mesh/key` | Select and set up the device, and set the routes; store the key |
//! | `mesh/kernel` | Configures the kernel device |
//! | `mesh/userspace`, `mesh/tunnels`, `mesh/udp` | The tun device's thread; its encryption, without I/O; its socket |
//! | `probe`, `loops/paths` | Measure the path to each peer, and report unresponsive peers |

pub(crate) mod config;
mod kernel;
pub(crate) mod key;
#[cfg(test)]
mod tests;
mod tunnels;
mod udp;
mod userspace;

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use ipnet::IpNet;

use crate::interfaces::MESH;
use crate::netlink::Socket;
use crate::netlink::links::Link;
use crate::netlink::routes::{NextHop, Route};
use config::{MIN_IPV6_MTU, MTU, MeshConfig};
use kernel::KernelDevice;
use key::PrivateKey;
use userspace::UserspaceDevice;

/// Metrics of JACO's routes. A local bridge takes precedence over a route into the mesh, which takes precedence over
/// `unreachable`.
const MESH_METRIC: u32 = 3000;
const UNREACHABLE_METRIC: u32 = 4000;

/// The WireGuard implementation that a node uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeviceKind {
    /// In the kernel. Traffic continues while the daemon is stopped.
    Kernel,
    /// In the daemon, using a tun device.
    Userspace,
}

enum Device {
    Kernel(KernelDevice),
    Userspace(UserspaceDevice),
}

struct OpenDevice {
    device: Device,
    /// The interface index, which changes if the interface is deleted and recreated.
    index: u32,
}

impl OpenDevice {
    fn is_usable(&self, found: Option<&Link>, config: &MeshConfig) -> bool {
        let is_same_interface = found.is_some_and(|link| link.index == self.index);
        // The first peer with an IPv6 address needs a socket of that family.
        let has_right_family = match &self.device {
            Device::Kernel(_) => true,
            Device::Userspace(device) => device.listen.ip() == config.listen,
        };
        is_same_interface && has_right_family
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

    /// Sets up the device and the routes, or removes the device if `config` is `None`. Packets for `unreachable` ranges
    /// that no peer owns are rejected, even if the device fails, so that they do not follow the default route.
    pub(crate) fn apply(&mut self, config: Option<&MeshConfig>, unreachable: &[IpNet]) -> io::Result<()> {
        let socket = Socket::routing()?;
        let range_routes = |to: &IpNet| {
            [NextHop::Unreachable, NextHop::BypassTailscale].map(|next| Route {
                to: *to,
                metric: UNREACHABLE_METRIC,
                next,
            })
        };
        let mut routes: BTreeSet<Route> = unreachable.iter().flat_map(range_routes).collect();
        let device = match config {
            Some(config) => self.set_up(&socket, config).map(|link| routes.extend(routes_to_peers(config, link.index))),
            None => {
                self.open = None;
                socket.delete_link(MESH)
            }
        };
        device.and(socket.set_routes(&routes))
    }

    /// Closes the device, which stops traffic through a userspace device.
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
        if config.peers.iter().flat_map(|peer| &peer.ranges).any(|range| range.addr().is_ipv6()) {
            crate::ipv6::enable_on(MESH)?;
        }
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
        peer.ranges.iter().map(move |to| {
            let (source, mtu) = match to {
                IpNet::V4(_) => (Some(config.address), peer.mtu),
                IpNet::V6(_) => (None, peer.mtu.max(MIN_IPV6_MTU)),
            };
            Route { to: *to, metric: MESH_METRIC, next: NextHop::Link { index, source, mtu: Some(mtu.into()) } }
        })
    })
}
