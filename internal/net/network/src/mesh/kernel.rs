//! Configures the kernel WireGuard device. Only differences are written, so that tunnels survive a daemon restart.
//!
//! The numbers come from `linux/wireguard.h`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;

use ipnet::IpNet;

use super::config::{KEEPALIVE_SECONDS, Peer, PublicKey};
use super::key::PrivateKey;
use crate::interfaces::MESH;
use crate::netlink::{Attribute, DUMP, Message, Received, Socket, bytes, family, nested, octets, text};

/// Size of `struct genlmsghdr`.
const HEADER: usize = 4;
const GET_DEVICE: u8 = 0;
const SET_DEVICE: u8 = 1;
const DEVICE_NAME: u16 = 2;
const DEVICE_PRIVATE_KEY: u16 = 3;
const DEVICE_PORT: u16 = 6;
const DEVICE_PEERS: u16 = 8;
const PEER_KEY: u16 = 1;
const PEER_FLAGS: u16 = 3;
const PEER_ENDPOINT: u16 = 4;
const PEER_KEEPALIVE: u16 = 5;
const PEER_RANGES: u16 = 9;
const RANGE_FAMILY: u16 = 1;
const RANGE_ADDRESS: u16 = 2;
const RANGE_PREFIX: u16 = 3;
const REMOVE_PEER: u32 = 1;
const REPLACE_RANGES: u32 = 2;

pub(super) struct KernelDevice {
    socket: Socket,
    /// The generic netlink family ID that the kernel assigned to WireGuard.
    family: u16,
    key: PrivateKey,
    port: u16,
    /// The endpoints that were last written. For a peer behind NAT, the kernel's endpoint differs and must not be
    /// overwritten.
    endpoints: BTreeMap<PublicKey, SocketAddr>,
}

impl KernelDevice {
    pub(super) fn open(key: PrivateKey, port: u16) -> io::Result<Self> {
        let socket = Socket::generic()?;
        let responses = socket.call(&[Message {
            kind: libc::GENL_ID_CTRL as u16,
            flags: 0,
            header: vec![libc::CTRL_CMD_GETFAMILY as u8, 1, 0, 0],
            attributes: vec![text(libc::CTRL_ATTR_FAMILY_NAME as u16, "wireguard")],
        }])?;
        let family = responses
            .first()
            .and_then(|body| Received(body).after(HEADER).get(libc::CTRL_ATTR_FAMILY_ID as u16).array());
        let family = u16::from_ne_bytes(family.ok_or(io::ErrorKind::Unsupported)?);
        Ok(KernelDevice { socket, family, key, port, endpoints: BTreeMap::new() })
    }

    pub(super) fn set_peers(&mut self, peers: &[Peer]) -> io::Result<()> {
        // The kernel ignores the key and the port if they are unchanged.
        self.call(
            SET_DEVICE,
            0,
            vec![bytes(DEVICE_PRIVATE_KEY, self.key.0.as_bytes()), bytes(DEVICE_PORT, self.port.to_ne_bytes())],
        )?;
        let mut found = self.ranges_by_peer()?;
        for peer in peers {
            let ranges = found.remove(&peer.key);
            let mut changes = Vec::new();
            if ranges.is_none() || self.endpoints.get(&peer.key) != Some(&peer.endpoint) {
                changes.extend([
                    bytes(PEER_ENDPOINT, socket_address(peer.endpoint)),
                    bytes(PEER_KEEPALIVE, KEEPALIVE_SECONDS.to_ne_bytes()),
                ]);
            }
            let ranges = ranges.unwrap_or_default();
            if ranges != peer.ranges {
                let flags = if ranges.is_subset(&peer.ranges) { 0 } else { REPLACE_RANGES };
                changes.extend([
                    bytes(PEER_FLAGS, flags.to_ne_bytes()),
                    nested(PEER_RANGES, peer.ranges.iter().map(range)),
                ]);
            }
            if !changes.is_empty() {
                self.change_peer(&peer.key, changes)?;
            }
        }
        for key in found.keys() {
            self.change_peer(key, vec![bytes(PEER_FLAGS, REMOVE_PEER.to_ne_bytes())])?;
        }
        self.endpoints = peers.iter().map(|peer| (peer.key, peer.endpoint)).collect();
        Ok(())
    }

    fn ranges_by_peer(&self) -> io::Result<BTreeMap<PublicKey, BTreeSet<IpNet>>> {
        let mut found: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for body in self.call(GET_DEVICE, DUMP, Vec::new())? {
            for (_, peer) in Received(&body).after(HEADER).get(DEVICE_PEERS).attributes() {
                let ranges = peer.get(PEER_RANGES).attributes().filter_map(|(_, range)| {
                    IpNet::new(range.get(RANGE_ADDRESS).ip()?, *range.get(RANGE_PREFIX).0.first()?).ok()
                });
                found.entry(peer.get(PEER_KEY).array().unwrap_or_default()).or_default().extend(ranges);
            }
        }
        Ok(found)
    }

    fn change_peer(&self, key: &PublicKey, mut changes: Vec<Attribute>) -> io::Result<()> {
        changes.push(bytes(PEER_KEY, key));
        self.call(SET_DEVICE, 0, vec![nested(DEVICE_PEERS, [nested(0, changes)])]).map(drop)
    }

    fn call(&self, command: u8, flags: u16, mut attributes: Vec<Attribute>) -> io::Result<Vec<Vec<u8>>> {
        attributes.push(text(DEVICE_NAME, MESH));
        self.socket.call(&[Message { kind: self.family, flags, header: vec![command, 1, 0, 0], attributes }])
    }
}

fn range(range: &IpNet) -> Attribute {
    let family = bytes(RANGE_FAMILY, u16::from(family(range.addr())).to_ne_bytes());
    nested(0, [family, bytes(RANGE_ADDRESS, octets(range.network())), bytes(RANGE_PREFIX, [range.prefix_len()])])
}

/// Encodes a `struct sockaddr_in` or `struct sockaddr_in6`.
fn socket_address(address: SocketAddr) -> Vec<u8> {
    let port = address.port().to_be_bytes();
    match address {
        SocketAddr::V4(v4) => [&(libc::AF_INET as u16).to_ne_bytes()[..], &port, &v4.ip().octets(), &[0; 8]].concat(),
        SocketAddr::V6(v6) => {
            [&(libc::AF_INET6 as u16).to_ne_bytes()[..], &port, &[0; 4], &v6.ip().octets(), &[0; 4]].concat()
        }
    }
}
