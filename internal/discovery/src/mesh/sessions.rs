//! Encrypts and decrypts the packets of the userspace device, without any I/O.
//!
//! The protocol is gotatun's. This module finds the peer of each packet, and checks that a peer sends only from its own addresses.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use gotatun::noise::handshake::parse_handshake_anon;
use gotatun::noise::index_table::IndexTable;
use gotatun::noise::rate_limiter::RateLimiter;
use gotatun::noise::{TimerParams, Tunn, TunnResult};
use gotatun::packet::{Packet, WgKind};
use gotatun::tun::MtuWatcher;
use gotatun::x25519;
use ipnet::Ipv4Net;

use super::config::{KEEPALIVE_SECONDS, Peer, PublicKey};
use super::key::PrivateKey;

/// Handshakes in a second from one address, above which the sender must prove that the address is its own.
const HANDSHAKES_PER_SECOND: u64 = 100;
/// Pause before an unanswered handshake is repeated. With WireGuard's usual 5 s, a node would be cut off that much longer after an outage.
const HANDSHAKE_RETRY: std::ops::RangeInclusive<Duration> = Duration::from_millis(700)..=Duration::from_millis(1000);
/// Offsets in the header of an IPv4 packet.
const LENGTH: usize = 2;
const SOURCE: usize = 12;
const DESTINATION: usize = 16;

/// Takes the encrypted datagrams.
pub(super) trait Wire {
    fn send(&mut self, to: SocketAddr, datagram: &[u8]);
}

struct Session {
    peer: Peer,
    tunnel: Tunn,
    /// The address from which the peer's last authentic packet came.
    endpoint: SocketAddr,
}

pub(super) struct Sessions {
    key: PrivateKey,
    public_key: x25519::PublicKey,
    limiter: Arc<RateLimiter>,
    sessions: BTreeMap<PublicKey, Session>,
    /// The ranges of all peers, by their first address. They do not overlap.
    ranges: BTreeMap<Ipv4Addr, (Ipv4Net, PublicKey)>,
    /// The numbers by which peers name a session in their packets.
    indexes: IndexTable,
    by_index: HashMap<u32, PublicKey>,
}

impl Sessions {
    pub(super) fn new(key: PrivateKey) -> Self {
        let public_key = key.public().into();
        Sessions {
            key,
            public_key,
            limiter: Arc::new(RateLimiter::new(&public_key, HANDSHAKES_PER_SECOND)),
            sessions: BTreeMap::new(),
            ranges: BTreeMap::new(),
            indexes: IndexTable::from_os_rng(),
            by_index: HashMap::new(),
        }
    }

    /// Known peers keep their sessions. The next [`Sessions::tick`] greets the new ones.
    pub(super) fn set_peers(&mut self, peers: Vec<Peer>) {
        let mut known = std::mem::take(&mut self.sessions);
        self.ranges.clear();
        for peer in peers {
            self.ranges.extend(peer.ranges.iter().map(|range| (range.network(), (*range, peer.key))));
            let session = match known.remove(&peer.key) {
                Some(session) if session.peer.endpoint == peer.endpoint => Session { peer, ..session },
                Some(session) => Session { endpoint: peer.endpoint, peer, ..session },
                None => Session { tunnel: self.new_tunnel(peer.key), endpoint: peer.endpoint, peer },
            };
            self.sessions.insert(session.peer.key, session);
        }
    }

    fn new_tunnel(&self, peer: PublicKey) -> Tunn {
        let (indexes, limiter) = (self.indexes.clone(), Arc::clone(&self.limiter));
        let mut tunnel = Tunn::new(self.key.0.clone(), peer.into(), None, Some(KEEPALIVE_SECONDS), indexes, limiter);
        tunnel.dangerously_set_timer_params(TimerParams { rekey_timeout: HANDSHAKE_RETRY, ..TimerParams::default() });
        tunnel
    }

    /// Sends the handshakes and keepalives that are due.
    pub(super) fn tick(&mut self, wire: &mut impl Wire) {
        self.by_index.retain(|index, _| self.indexes.in_use(*index));
        for session in self.sessions.values_mut() {
            // The protocol gives up on a peer after 90 s. A node is tried for as long as it belongs to the cluster.
            let due = session
                .tunnel
                .update_timers()
                .unwrap_or_else(|_| session.tunnel.format_handshake_initiation(true).map(Into::into));
            session.send(due, &mut self.by_index, wire);
        }
    }

    /// Sends an IP packet to the peer that has its destination.
    pub(super) fn encrypt(&mut self, packet: &[u8], wire: &mut impl Wire) {
        let Some(session) = self.owner(packet, DESTINATION).and_then(|key| self.sessions.get_mut(&key)) else { return };
        let mut mtu = MtuWatcher::new(session.peer.mtu);
        let message = session.tunnel.handle_outgoing_packet(Packet::from_bytes(packet.into()), Some(&mut mtu));
        session.send(message, &mut self.by_index, wire);
    }

    /// Handles a datagram from the network. Returns the IP packet in it, if it has one that may pass.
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
        let session = self.sessions.get_mut(&key)?;
        match session.tunnel.handle_incoming_packet(message) {
            TunnResult::Done | TunnResult::Err(_) => None,
            TunnResult::WriteToNetwork(answer) => {
                session.endpoint = from;
                let queued: Vec<WgKind> =
                    session.tunnel.get_queued_packets(&mut MtuWatcher::new(session.peer.mtu)).collect();
                session.send([answer].into_iter().chain(queued), &mut self.by_index, wire);
                None
            }
            TunnResult::WriteToTunnel(mut packet) => {
                session.endpoint = from;
                // The sender has padded the packet.
                let length = u16::from_be_bytes(*packet.get(LENGTH..)?.first_chunk()?);
                packet.truncate(length.into());
                (self.owner(&packet, SOURCE)? == key).then_some(packet)
            }
        }
    }

    /// The peer that a message claims to come from.
    fn sender(&self, message: &WgKind) -> Option<PublicKey> {
        let index = match message {
            WgKind::HandshakeInit(first) => {
                return Some(parse_handshake_anon(&self.key.0, &self.public_key, first).ok()?.peer_static_public);
            }
            WgKind::HandshakeResp(answer) => answer.receiver_idx,
            WgKind::CookieReply(cookie) => cookie.receiver_idx,
            WgKind::Data(data) => data.header.receiver_idx,
        };
        self.by_index.get(&index.get()).copied()
    }

    /// The peer that has the address at this offset of an IPv4 packet.
    fn owner(&self, packet: &[u8], offset: usize) -> Option<PublicKey> {
        let header: &[u8; 20] = packet.first_chunk().filter(|header| header[0] >> 4 == 4)?;
        let address = Ipv4Addr::from(*header[offset..].first_chunk::<4>()?);
        let (_, (range, key)) = self.ranges.range(..=address).next_back()?;
        range.contains(&address).then_some(*key)
    }
}

impl Session {
    fn send(
        &self,
        messages: impl IntoIterator<Item = WgKind>,
        by_index: &mut HashMap<u32, PublicKey>,
        wire: &mut impl Wire,
    ) {
        for message in messages {
            let new_index = match &message {
                WgKind::HandshakeInit(first) => Some(first.sender_idx),
                WgKind::HandshakeResp(answer) => Some(answer.sender_idx),
                WgKind::CookieReply(_) | WgKind::Data(_) => None,
            };
            by_index.extend(new_index.map(|index| (index.get(), self.peer.key)));
            wire.send(self.endpoint, &Packet::<[u8]>::from(message));
        }
    }
}
