use jaco_types::NodeId;

use super::*;

type Sent = Vec<(SocketAddr, Vec<u8>)>;

impl Wire for Sent {
    fn send(&mut self, to: SocketAddr, datagram: &[u8]) {
        self.push((to, datagram.to_vec()));
    }
}

fn endpoint(number: u8) -> SocketAddr {
    ([192, 0, 2, number], 51820).into()
}

/// Node `n` has the ranges 10.244.n.0/24 and fd0n::/64.
fn peer(number: u8) -> Peer {
    let key = PrivateKey([number; 32].into()).public();
    let ranges = [format!("10.244.{number}.0/24"), format!("fd0{number}::/64")].map(|own| own.parse().unwrap()).into();
    Peer {
        node: NodeId(number.into()),
        key,
        endpoint: endpoint(number),
        address: [10, 243, 0, number].into(),
        ranges,
        mtu: 1420,
    }
}

fn node(own: u8, peers: &[u8]) -> Tunnels {
    let mut tunnels = Tunnels::new(PrivateKey([own; 32].into()));
    tunnels.set_peers(peers.iter().copied().map(peer).collect());
    tunnels
}

fn packet(from: u8, to: u8) -> Vec<u8> {
    vec![0x45, 0, 0, 21, 0, 0, 0, 0, 64, 17, 0, 0, 10, 244, from, 2, 10, 244, to, 2, 42]
}

fn encrypt(sender: &mut Tunnels, packet: &[u8]) -> Sent {
    let mut sent = Sent::new();
    sender.encrypt(packet, &mut sent);
    sent
}

/// Returns the accepted packets and the responses.
fn deliver(receiver: &mut Tunnels, from: u8, sent: &Sent) -> (Vec<Vec<u8>>, Sent) {
    let mut responses = Sent::new();
    let passed = sent.iter().filter_map(|(_, datagram)| receiver.decrypt(endpoint(from), datagram, &mut responses));
    (passed.map(|packet| packet.to_vec()).collect(), responses)
}

/// Returns nodes 1 and 2 after their handshake, and the handshake initiation message.
fn connected() -> (Tunnels, Tunnels, Sent) {
    let (mut one, mut two) = (node(1, &[2]), node(2, &[1, 3]));
    let initiation = encrypt(&mut one, &packet(1, 2));
    let (_, queued) = deliver(&mut one, 2, &deliver(&mut two, 1, &initiation).1);
    assert_eq!(deliver(&mut two, 1, &queued).0, [packet(1, 2)]);
    (one, two, initiation)
}

#[test]
fn replayed_corrupt_and_forged_packets_are_ignored_and_change_no_endpoint() {
    let (mut one, mut two, initiation) = connected();
    let data = encrypt(&mut one, &packet(1, 2));
    assert_eq!(deliver(&mut two, 1, &data).0.len(), 1);
    assert_eq!(
        deliver(&mut two, 1, &encrypt(&mut one, &packet(3, 2))),
        Default::default(),
        "the source of another node"
    );
    let fresh = encrypt(&mut one, &packet(1, 2)).remove(0).1;
    let truncated = (0..fresh.len()).map(|length| (endpoint(2), fresh[..length].to_vec())).collect();
    let wrong_key = encrypt(&mut node(9, &[2]), &packet(1, 2));
    for attack in [data, initiation, truncated, wrong_key] {
        assert_eq!(deliver(&mut two, 66, &attack), Default::default());
    }
    assert_eq!(encrypt(&mut two, &packet(2, 1))[0].0, endpoint(1));
}

#[test]
fn an_ipv6_packet_passes_without_padding_and_only_from_its_owner() {
    let address = |node: u16| std::net::Ipv6Addr::new(0xfd00 + node, 0, 0, 0, 0, 0, 0, 2).octets();
    let packet = |from, to| [&[0x60, 0, 0, 0, 0, 1, 17, 64], &address(from)[..], &address(to), &[42]].concat();
    let (mut one, mut two, _) = connected();
    assert_eq!(deliver(&mut two, 1, &encrypt(&mut one, &packet(1, 2))).0, [packet(1, 2)]);
    assert_eq!(deliver(&mut two, 1, &encrypt(&mut one, &packet(3, 2))), Default::default());
    assert_eq!(encrypt(&mut one, &packet(1, 3)), []);
}

#[test]
fn a_peer_is_followed_through_a_nat_until_its_record_changes() {
    let (mut one, mut two, _) = connected();
    deliver(&mut two, 77, &encrypt(&mut one, &packet(1, 2)));
    for (recorded, used) in [(1, 77), (5, 5)] {
        two.set_peers(vec![Peer { endpoint: endpoint(recorded), ..peer(1) }]);
        let sent = encrypt(&mut two, &packet(2, 1));
        assert_eq!((sent[0].0, deliver(&mut one, 2, &sent).0), (endpoint(used), vec![packet(2, 1)]));
    }
    two.set_peers(Vec::new());
    assert_eq!(deliver(&mut two, 1, &encrypt(&mut one, &packet(1, 2))), Default::default());
}

#[test]
fn only_the_handshake_initiator_needs_ticks_until_the_retry_is_due() {
    let before = Instant::now();
    let (one, two, _) = connected();
    assert!(one.may_retry_handshake(before + *HANDSHAKE_RETRY_DELAY.end()));
    assert!(!one.may_retry_handshake(Instant::now() + *HANDSHAKE_RETRY_DELAY.end()));
    assert!(!two.may_retry_handshake(before));
}
