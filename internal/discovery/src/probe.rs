//! Measures the way to an address with ICMP echoes: whether it answers, how large a packet may be, and how fast the way is.
//!
//! The kernel of the other side answers, so no port must be open for this. Every function blocks for at most about a second.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use rustix::net::sockopt::{self, Ipv4PathMtuDiscovery};
use socket2::{Domain, Protocol, Socket, Type};

use crate::mesh::config::{MTU, OVERHEAD, Peer};

/// Packet sizes that are tried when the largest one gets no answer: those that usual tunnels and clouds leave.
const SMALLER_SIZES: [u16; 9] = [1412, 1400, 1380, 1370, 1340, 1320, 1280, 1200, SMALLEST_MTU];
const SMALLEST_MTU: u16 = 576;
/// Attempts for each size, and the wait after each. One lost packet must not lower the MTU.
const ATTEMPTS: usize = 4;
const PATIENCE: Duration = Duration::from_millis(300);
/// Duration of a speed test, and the echoes that it keeps under way.
const SPEED_TEST: Duration = Duration::from_millis(300);
const WINDOW: usize = 256;
const IP_HEADER: usize = 20;
const ECHO_REQUEST: u8 = 8;
const ECHO_REPLY: u8 = 0;

/// The way to an address that has answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Path {
    /// The largest packet that came back.
    pub mtu: u16,
    /// The time that it took.
    pub round_trip: Duration,
}

struct Pinger {
    socket: Socket,
    /// Tells our echoes from those of other programs.
    id: [u8; 4],
    began: Instant,
}

impl Pinger {
    fn open() -> io::Result<Self> {
        let socket = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::ICMPV4))?;
        // The MTU of the route is ignored, so that a path which has become wider is noticed.
        sockopt::set_ip_mtu_discover(&socket, Ipv4PathMtuDiscovery::PROBE)?;
        let _optional = sockopt::set_socket_recv_buffer_size_force(&socket, 1 << 20);
        Ok(Pinger { socket, id: rand::random(), began: Instant::now() })
    }

    /// An echo that cannot be sent counts as lost.
    fn send(&self, to: Ipv4Addr, size: u16) {
        let sent_at = (self.began.elapsed().as_micros() as u64).to_be_bytes();
        let mut packet = [&[ECHO_REQUEST, 0, 0, 0], &self.id[..], &sent_at].concat();
        // The zeros that fill the packet add nothing to the checksum.
        let sum: u32 = packet.as_chunks().0.iter().map(|pair| u32::from(u16::from_be_bytes(*pair))).sum();
        packet[2..4].copy_from_slice(&(!((sum % 0xffff) as u16)).to_be_bytes());
        packet.resize(usize::from(size) - IP_HEADER, 0);
        let _lost = self.socket.send_to_with_flags(&packet, &SocketAddr::from((to, 0)).into(), libc::MSG_DONTWAIT);
    }

    /// The next answer; `None` when the time is over.
    fn receive(&self, until: Instant) -> Option<(Ipv4Addr, Path)> {
        let mut packet = [0; MTU as usize];
        loop {
            let left = until.checked_duration_since(Instant::now())?;
            self.socket.set_read_timeout(Some(left.max(Duration::from_millis(1)))).ok()?;
            let Ok(size) = (&self.socket).read(&mut packet) else { continue };
            let (header, echo) = packet.split_at(IP_HEADER);
            if size >= SMALLEST_MTU.into() && echo[0] == ECHO_REPLY && echo[4..8] == self.id {
                let sent_at = Duration::from_micros(u64::from_be_bytes(*echo[8..].first_chunk()?));
                let path = Path { mtu: size as u16, round_trip: self.began.elapsed().saturating_sub(sent_at) };
                return Some((Ipv4Addr::from(*header[12..].first_chunk::<4>()?), path));
            }
        }
    }
}

/// Measures the ways to all peers at once, by their mesh addresses. Peers that do not answer are left out.
pub(crate) fn measure(peers: &[Peer]) -> io::Result<BTreeMap<Ipv4Addr, Path>> {
    find_paths(peers.iter().map(|peer| (peer.address, known_mtu(peer.endpoint))).collect())
}

/// The time that an echo takes; `None` without an answer.
pub(crate) fn ping(address: Ipv4Addr) -> io::Result<Option<Duration>> {
    Ok(find_paths([(address, SMALLEST_MTU)].into())?.get(&address).map(|path| path.round_trip))
}

/// `open` has the largest size to try for each address.
fn find_paths(mut open: BTreeMap<Ipv4Addr, u16>) -> io::Result<BTreeMap<Ipv4Addr, Path>> {
    let pinger = Pinger::open()?;
    let mut paths: BTreeMap<Ipv4Addr, Path> = BTreeMap::new();
    for attempt in 0..ATTEMPTS {
        for (address, largest) in &open {
            // Rising sizes: the userspace device then sends each datagram by itself.
            let smaller = SMALLER_SIZES.iter().rev().filter(|size| attempt > 0 && *size < largest);
            smaller.chain([largest]).for_each(|size| pinger.send(*address, *size));
        }
        let until = Instant::now() + PATIENCE;
        while !open.is_empty() {
            let Some((address, path)) = pinger.receive(until) else { break };
            if open.contains_key(&address) && paths.get(&address).is_none_or(|known| known.mtu < path.mtu) {
                paths.insert(address, path);
            }
            if open.get(&address) == Some(&path.mtu) {
                open.remove(&address);
            }
        }
    }
    Ok(paths)
}

/// The MTU that the kernel's knowledge of the way to an endpoint leaves for the tunnel.
fn known_mtu(endpoint: SocketAddr) -> u16 {
    let path_mtu = || -> io::Result<u32> {
        let socket = UdpSocket::from(Socket::new(Domain::for_address(endpoint), Type::DGRAM, None)?);
        socket.connect(endpoint)?;
        Ok(if endpoint.is_ipv4() { sockopt::ip_mtu(&socket)? } else { sockopt::ipv6_mtu(&socket)? })
    };
    let known = path_mtu().ok().and_then(|mtu| u16::try_from(mtu).ok());
    known.map_or(MTU, |mtu| mtu.saturating_sub(OVERHEAD).clamp(SMALLEST_MTU, MTU))
}

/// Bits in a second that went there and back. A lower bound: echoes get none of the offloads that TCP gets.
pub(crate) fn speed(address: Ipv4Addr, mtu: u16) -> io::Result<u64> {
    let pinger = Pinger::open()?;
    (0..WINDOW).for_each(|_| pinger.send(address, mtu));
    let mut bits = 0;
    while pinger.receive(pinger.began + SPEED_TEST).is_some() {
        bits += u64::from(mtu) * 8;
        pinger.send(address, mtu);
    }
    Ok(bits * 1000 / SPEED_TEST.as_millis() as u64)
}
