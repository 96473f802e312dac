//! Encrypts and decrypts the userspace device's packets, without any I/O.
//!
//! gotatun implements the protocol. This module finds the peer for each packet, and checks that a peer sends only from
//! its own addresses.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use gotatun::noise::handshake::parse_handshake_anon;
use gotatun::noise::index_table::IndexTable;
use gotatun::noise::rate_limiter::RateLimiter;
use gotatun::noise::{TimerParams, Tunn, TunnResult};
use gotatun::packet::{Packet, WgKind};
use gotatun::tun::MtuWatcher;
use gotatun::x25519;
use ipnet::IpNet;

use super::config::{KEEPALIVE_SECONDS, Peer, PublicKey};
use super::key::PrivateKey;

/// The handshake rate per source address above which the sender must prove that it owns the address.
const MAX_HANDSHAKES_PER_SECOND: u64 = 100;
/// The delay before an unanswered handshake is retried. With WireGuard's usual 5 s, a node would stay unreachable that
/// much longer after an outage.
const HANDSHAKE_RETRY_DELAY: std::ops::RangeInclusive<Duration> =
    Duration::from_millis(700)..=Duration::from_millis(1000);

/// The fields of an IP packet that the tunnels need.
struct Header {
    source: IpAddr,
    destination: IpAddr,
    /// The length of the packet, including the header.
    length: usize,
}

impl Header {
    fn read(packet: &[u8]) -> Option<Self> {
        fn field<const N: usize>(packet: &[u8], offset: usize) -> Option<[u8; N]> {
            packet.get(offset..)?.first_chunk().copied()
        }
        let length = |offset| field(packet, offset).map(u16::from_be_bytes).map(usize::from);
        let (source, destination, length) = match packet.first()? >> 4 {
            4 => (field::<4>(packet, 12)?.into(), field::<4>(packet, 16)?.into(), length(2)?),
            6 => (field::<16>(packet, 8)?.into(), field::<16>(packet, 24)?.into(), 40 + length(4)?),
            _ => return None,
        };
        Some(Header { source, destination, length })
    }
}

/// A sink for encrypted datagrams.
pub(super) trait Wire {
    fn send(&mut self, to: SocketAddr, datagram: &[u8]);
}

/// The encrypted connection to one peer.
struct Tunnel {
    peer: Peer,
    /// Boxed, because it has several kilobytes, and each change of the peers moves every tunnel.
    protocol: Box<Tunn>,
    /// The source address of the peer's last authenticated packet.
    endpoint: SocketAddr,
    /// When this node last initiated or retried a handshake.
    handshake_sent_at: Option<Instant>,
}

pub(super) struct Tunnels {
    key: PrivateKey,
    public_key: x25519::PublicKey,
    limiter: Arc<RateLimiter>,
    tunnels: BTreeMap<PublicKey, Tunnel>,
    /// The ranges of all peers, by first address. They do not overlap.
    ranges: BTreeMap<IpAddr, (IpNet, PublicKey)>,
    /// The indexes by which peers identify a tunnel in their packets.
    indexes: IndexTable,
    by_index: HashMap<u32, PublicKey>,
}

impl Tunnels {
    pub(super) fn new(key: PrivateKey) -> Self {
        let public_key = key.public().into();
        Tunnels {
            key,
            public_key,
            limiter: Arc::new(RateLimiter::new(&public_key, MAX_HANDSHAKES_PER_SECOND)),
            tunnels: BTreeMap::new(),
            ranges: BTreeMap::new(),
            indexes: IndexTable::from_os_rng(),
            by_index: HashMap::new(),
        }
    }

    /// Replaces the peer list. Existing peers keep their tunnels, and the next [`Tunnels::tick`] initiates handshakes
    /// with new ones.
    pub(super) fn set_peers(&mut self, peers: Vec<Peer>) {
        let mut previous = std::mem::take(&mut self.tunnels);
        self.ranges.clear();
        for peer in peers {
            self.ranges.extend(peer.ranges.iter().map(|range| (range.network(), (*range, peer.key))));
            let tunnel = match previous.remove(&peer.key) {
                Some(tunnel) if tunnel.peer.endpoint == peer.endpoint => Tunnel { peer, ..tunnel },
                Some(tunnel) => Tunnel { endpoint: peer.endpoint, peer, ..tunnel },
                None => Tunnel {
                    protocol: Box::new(self.new_protocol(peer.key)),
                    endpoint: peer.endpoint,
                    peer,
                    handshake_sent_at: None,
                },
            };
            self.tunnels.insert(tunnel.peer.key, tunnel);
        }
    }

    fn new_protocol(&self, peer: PublicKey) -> Tunn {
        let indexes = self.indexes.clone();
        let limiter = Arc::clone(&self.limiter);
        let mut protocol = Tunn::new(self.key.0.clone(), peer.into(), None, Some(KEEPALIVE_SECONDS), indexes, limiter);
        protocol.dangerously_set_timer_params(TimerParams {
            rekey_timeout: HANDSHAKE_RETRY_DELAY,
            ..TimerParams::default()
        });
        protocol
    }

    /// Sends the handshakes and keepalives that are due.
    pub(super) fn tick(&mut self, wire: &mut impl Wire) {
        self.by_index.retain(|index, _| self.indexes.in_use(*index));
        for tunnel in self.tunnels.values_mut() {
            // WireGuard stops retrying a handshake after 90 s, but a node must be retried as long as it belongs to the
            // cluster.
            let due = tunnel
                .protocol
                .update_timers()
                .unwrap_or_else(|_| tunnel.protocol.format_handshake_initiation(true).map(Into::into));
            tunnel.send(due, &mut self.by_index, wire);
        }
    }

    /// Whether a handshake retry may still be due after the tick at `last_tick`. All other protocol timers are 10 s or
    /// longer.
    pub(super) fn may_retry_handshake(&self, last_tick: Instant) -> bool {
        let mut handshakes = self.tunnels.values().filter_map(|tunnel| tunnel.handshake_sent_at);
        handshakes.any(|handshake_sent_at| last_tick <= handshake_sent_at + *HANDSHAKE_RETRY_DELAY.end())
    }

    /// Sends an IP packet to the peer that owns its destination address.
    pub(super) fn encrypt(&mut self, packet: &[u8], wire: &mut impl Wire) {
        let owner = Header::read(packet).and_then(|header| self.owner(header.destination));
        let Some(tunnel) = owner.and_then(|key| self.tunnels.get_mut(&key)) else { return };
        let mut mtu = MtuWatcher::new(tunnel.peer.mtu);
        let message = tunnel.protocol.handle_outgoing_packet(Packet::from_bytes(packet.into()), Some(&mut mtu));
        tunnel.send(message, &mut self.by_index, wire);
    }

    /// Handles a datagram from the network. Returns the IP packet that it contains, if there is one and it is allowed.
    pub(super) fn decrypt(&mut self, from: SocketAddr, datagram: &[u8], wire: &mut impl Wire) -> Option<Packet> {
        let message = match self.limiter.verify_packet(from, Packet::from_bytes(datagram.into())) {
            Ok(message) => message,
            Err(TunnResult::WriteToNetwork(cookie)) => {
                wire.send(from, &Packet::<[u8]>::from(cookie));
                return None;
            }
            Err(_) => return None,
        };
        let key = self.sender(&message)?;
        let tunnel = self.tunnels.get_mut(&key)?;
        match tunnel.protocol.handle_incoming_packet(message) {
            TunnResult::Done | TunnResult::Err(_) => None,
            TunnResult::WriteToNetwork(response) => {
                tunnel.endpoint = from;
                let queued: Vec<WgKind> =
                    tunnel.protocol.get_queued_packets(&mut MtuWatcher::new(tunnel.peer.mtu)).collect();
                tunnel.send([response].into_iter().chain(queued), &mut self.by_index, wire);
                None
            }
            TunnResult::WriteToTunnel(mut packet) => {
                tunnel.endpoint = from;
                let Header { source, length, .. } = Header::read(&packet)?;
                // Strip the sender's padding.
                packet.truncate(length);
                let is_allowed_source = self.owner(source) == Some(key);
                if is_allowed_source { Some(packet) } else { None }
            }
        }
    }

    /// Returns the peer that a message claims to come from.
    fn sender(&self, message: &WgKind) -> Option<PublicKey> {
        let index = match message {
            WgKind::HandshakeInit(initiation) => {
                return Some(parse_handshake_anon(&self.key.0, &self.public_key, initiation).ok()?.peer_static_public);
            }
            WgKind::HandshakeResp(response) => response.receiver_idx,
            WgKind::CookieReply(cookie) => cookie.receiver_idx,
            WgKind::Data(data) => data.header.receiver_idx,
        };
        self.by_index.get(&index.get()).copied()
    }

    fn owner(&self, address: IpAddr) -> Option<PublicKey> {
        let (_, (range, key)) = self.ranges.range(..=address).next_back()?;
        range.contains(&address).then_some(*key)
    }
}

impl Tunnel {
    fn send(
        &mut self,
        messages: impl IntoIterator<Item = WgKind>,
        by_index: &mut HashMap<u32, PublicKey>,
        wire: &mut impl Wire,
    ) {
        for message in messages {
            if matches!(message, WgKind::HandshakeInit(_)) {
                self.handshake_sent_at = Some(Instant::now());
            }
            let new_index = match &message {
                WgKind::HandshakeInit(initiation) => Some(initiation.sender_idx),
                WgKind::HandshakeResp(response) => Some(response.sender_idx),
                WgKind::CookieReply(_) | WgKind::Data(_) => None,
            };
            by_index.extend(new_index.map(|index| (index.get(), self.peer.key)));
            wire.send(self.endpoint, &Packet::<[u8]>::from(message));
        }
    }
}
