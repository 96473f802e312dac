//! Responds to WireGuard handshakes and to the pings inside the tunnels. A manager whose peers do not respond would
//! report that it is isolated.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use gotatun::noise::handshake::parse_handshake_anon;
use gotatun::noise::index_table::IndexTable;
use gotatun::noise::rate_limiter::RateLimiter;
use gotatun::noise::{Tunn, TunnResult};
use gotatun::packet::{Packet, WgKind};
use gotatun::x25519::{PublicKey, StaticSecret};
use tokio::net::UdpSocket;

const MAX_HANDSHAKES_PER_SECOND: u64 = 100;
const ICMP: u8 = 1;
const ECHO_REQUEST: u8 = 8;
const IP_HEADER: usize = 20;

/// One worker's end of its tunnels.
pub(super) struct Responder {
    key: StaticSecret,
    public_key: PublicKey,
    limiter: Arc<RateLimiter>,
    tunnels: HashMap<SocketAddr, Tunn>,
}

impl Responder {
    pub(super) fn new() -> Responder {
        let key = StaticSecret::from(rand::random::<[u8; 32]>());
        let public_key = PublicKey::from(&key);
        let limiter = Arc::new(RateLimiter::new(&public_key, MAX_HANDSHAKES_PER_SECOND));
        Responder { key, public_key, limiter, tunnels: HashMap::new() }
    }

    pub(super) fn public_key(&self) -> String {
        BASE64_STANDARD.encode(self.public_key.as_bytes())
    }

    pub(super) async fn serve(mut self, socket: UdpSocket) {
        let mut datagram = vec![0; 2048];
        while let Ok((length, from)) = socket.recv_from(&mut datagram).await {
            if let Some(response) = self.respond(from, &datagram[..length]) {
                let _may_be_lost = socket.send_to(&Packet::<[u8]>::from(response), from).await;
            }
        }
    }

    fn respond(&mut self, from: SocketAddr, datagram: &[u8]) -> Option<WgKind> {
        let message = self.limiter.verify_packet(from, Packet::from_bytes(datagram.into())).ok()?;
        if let WgKind::HandshakeInit(initiation) = &message {
            let peer = parse_handshake_anon(&self.key, &self.public_key, initiation).ok()?.peer_static_public;
            let (indexes, limiter) = (IndexTable::from_os_rng(), Arc::clone(&self.limiter));
            self.tunnels.insert(from, Tunn::new(self.key.clone(), peer.into(), None, None, indexes, limiter));
        }
        let tunnel = self.tunnels.get_mut(&from)?;
        match tunnel.handle_incoming_packet(message) {
            TunnResult::Done | TunnResult::Err(_) => None,
            TunnResult::WriteToNetwork(response) => Some(response),
            TunnResult::WriteToTunnel(packet) => {
                tunnel.handle_outgoing_packet(Packet::from_bytes(echo_reply(&packet)?.as_slice().into()), None)
            }
        }
    }
}

fn echo_reply(request: &[u8]) -> Option<Vec<u8>> {
    if request.len() < IP_HEADER + 8 || request[9] != ICMP || request[IP_HEADER] != ECHO_REQUEST {
        return None;
    }
    let mut reply = request.to_vec();
    // Swapping the addresses keeps the header's checksum valid.
    reply[12..IP_HEADER].rotate_left(4);
    let (checksum, has_carry) =
        u16::from_be_bytes([reply[22], reply[23]]).overflowing_add(u16::from(ECHO_REQUEST) << 8);
    reply[IP_HEADER] = 0;
    reply[22..24].copy_from_slice(&(checksum + u16::from(has_carry)).to_be_bytes());
    Some(reply)
}
