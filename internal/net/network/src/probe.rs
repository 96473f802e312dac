//! Measures the path to an address with ICMP pings: reachability, MTU and throughput.
//!
//! The remote kernel responds, so no port needs to be open, except for `responds_to_connect`. Every function takes at most
//! about two seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use jaco_types::SANDBOX_RELAY_PORT;
use rustix::net::sockopt::{self, Ipv4PathMtuDiscovery};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::TcpStream;

use crate::mesh::config::{MTU, OVERHEAD, Peer};

/// The packet sizes to try if the largest gets no response: the MTUs of common tunnels and clouds.
const SMALLER_SIZES: [u16; 9] = [1412, 1400, 1380, 1370, 1340, 1320, 1280, 1200, MIN_MTU];
const MIN_MTU: u16 = 576;
/// The number of attempts per size, and the timeout of each. A single lost packet must not lower the MTU.
const ATTEMPTS: usize = 4;
const PING_TIMEOUT: Duration = Duration::from_millis(300);
/// The duration of a throughput test, and the number of pings that it keeps in flight.
const SPEED_TEST_PERIOD: Duration = Duration::from_millis(300);
const MAX_IN_FLIGHT: usize = 256;
const IP_HEADER: usize = 20;
const ECHO_REQUEST: u8 = 8;
const ECHO_REPLY: u8 = 0;

/// The measured path to an address that responded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Path {
    /// The size of the largest packet that came back.
    pub mtu: u16,
    /// The round-trip time of that packet.
    pub round_trip: Duration,
}

struct Pinger {
    socket: Socket,
    /// Distinguishes our pings from those of other processes.
    id: [u8; 4],
    started: Instant,
}

impl Pinger {
    fn open() -> io::Result<Self> {
        let socket = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::ICMPV4))?;
        // Ignore the route's MTU, so that an increased path MTU is detected.
        sockopt::set_ip_mtu_discover(&socket, Ipv4PathMtuDiscovery::PROBE)?;
        let _best_effort = sockopt::set_socket_recv_buffer_size_force(&socket, 1 << 20);
        Ok(Pinger { socket, id: rand::random(), started: Instant::now() })
    }

    /// A ping that cannot be sent counts as lost.
    fn send(&self, to: Ipv4Addr, size: u16) {
        let sent_at = (self.started.elapsed().as_micros() as u64).to_be_bytes();
        let mut packet = [&[ECHO_REQUEST, 0, 0, 0], &self.id[..], &sent_at].concat();
        // The zero padding does not affect the checksum.
        let sum: u32 = packet.as_chunks().0.iter().map(|pair| u32::from(u16::from_be_bytes(*pair))).sum();
        packet[2..4].copy_from_slice(&(!((sum % 0xffff) as u16)).to_be_bytes());
        packet.resize(usize::from(size) - IP_HEADER, 0);
        let _best_effort =
            self.socket.send_to_with_flags(&packet, &SocketAddr::from((to, 0)).into(), libc::MSG_DONTWAIT);
    }

    /// Returns the next response, or `None` once the deadline has passed.
    fn receive(&self, deadline: Instant) -> Option<(Ipv4Addr, Path)> {
        let mut packet = [0; MTU as usize];
        loop {
            let remaining = deadline.checked_duration_since(Instant::now())?;
            self.socket.set_read_timeout(Some(remaining.max(Duration::from_millis(1)))).ok()?;
            let Ok(size) = (&self.socket).read(&mut packet) else { continue };
            let (header, echo) = packet.split_at(IP_HEADER);
            if size >= MIN_MTU.into() && echo[0] == ECHO_REPLY && echo[4..8] == self.id {
                let sent_at = Duration::from_micros(u64::from_be_bytes(*echo[8..].first_chunk()?));
                let path = Path { mtu: size as u16, round_trip: self.started.elapsed().saturating_sub(sent_at) };
                return Some((Ipv4Addr::from(*header[12..].first_chunk::<4>()?), path));
            }
        }
    }
}

/// Measures the paths to all peers concurrently, keyed by mesh address. Peers that do not respond are omitted.
pub(crate) fn measure(peers: &[Peer]) -> io::Result<BTreeMap<Ipv4Addr, Path>> {
    let searches = search_all(peers.iter().map(|peer| (peer.address, kernel_mtu(peer.endpoint))).collect())?;
    Ok(searches.into_iter().filter_map(|(address, search)| Some((address, search.best?))).collect())
}

/// Returns the peers that respond to a small ping, each with whether its first ping was lost.
pub(crate) fn responding(peers: &[Peer]) -> io::Result<BTreeMap<Ipv4Addr, bool>> {
    let searches = search_all(peers.iter().map(|peer| (peer.address, MIN_MTU)).collect())?;
    let responded = searches.into_iter().filter(|(_, search)| search.best.is_some());
    Ok(responded.map(|(address, search)| (address, search.has_lost_first)).collect())
}

/// Attempts a TCP connection to a mesh address, on `SANDBOX_RELAY_PORT`, the only TCP port that JACO opens in the
/// host's firewall for the mesh. The remote kernel responds even if nothing is listening.
pub(crate) async fn responds_to_connect(address: Ipv4Addr, timeout: Duration) -> bool {
    let attempt = tokio::time::timeout(timeout, TcpStream::connect((address, SANDBOX_RELAY_PORT))).await;
    attempt.is_ok_and(|result| result.err().is_none_or(|error| error.kind() == io::ErrorKind::ConnectionRefused))
}

/// Returns the round-trip time of a ping, or `None` if there is no response.
pub(crate) fn ping(address: Ipv4Addr) -> io::Result<Option<Duration>> {
    Ok(search_all([(address, MIN_MTU)].into())?.get(&address).and_then(|search| Some(search.best?.round_trip)))
}

/// The path MTU search for one address. Does no I/O.
struct MtuSearch {
    largest: u16,
    best: Option<Path>,
    /// The number of attempts so far. The count restarts at the first response, because the intermediate sizes are only
    /// tried from then on.
    attempts: usize,
    /// Whether the first ping was lost and a later one got a response.
    has_lost_first: bool,
}

impl MtuSearch {
    fn new(largest: u16) -> Self {
        MtuSearch { largest, best: None, attempts: 0, has_lost_first: false }
    }

    fn has_largest(&self) -> bool {
        self.best.is_some_and(|path| path.mtu >= self.largest)
    }

    /// Returns the sizes for the next attempt, or none if the search is finished. They are ascending, so that the
    /// userspace device sends each separately.
    fn next_sizes(&mut self) -> Vec<u16> {
        if self.has_largest() || self.attempts >= ATTEMPTS {
            return Vec::new();
        }
        self.attempts += 1;
        let mut sizes = match self.best {
            None if self.attempts == 1 => Vec::new(),
            // A node that is unresponsive due to overload must not receive ten pings for each one that it missed.
            None => vec![MIN_MTU],
            Some(best) => SMALLER_SIZES.into_iter().rev().filter(|size| *size > best.mtu).collect(),
        };
        sizes.retain(|size| *size < self.largest);
        sizes.push(self.largest);
        sizes
    }

    fn record(&mut self, response: Path) {
        if self.best.is_none() {
            self.has_lost_first = self.attempts > 1 && response.round_trip < PING_TIMEOUT;
            self.attempts = 1;
        }
        if self.best.is_none_or(|best| best.mtu < response.mtu) {
            self.best = Some(response);
        }
    }
}

/// `largest` holds the largest size to try for each address.
fn search_all(largest: BTreeMap<Ipv4Addr, u16>) -> io::Result<BTreeMap<Ipv4Addr, MtuSearch>> {
    let pinger = Pinger::open()?;
    let mut searches = BTreeMap::from_iter(largest.into_iter().map(|(address, size)| (address, MtuSearch::new(size))));
    loop {
        let mut pending = BTreeSet::new();
        for (address, search) in &mut searches {
            for size in search.next_sizes() {
                pinger.send(*address, size);
                pending.insert(*address);
            }
        }
        if pending.is_empty() {
            return Ok(searches);
        }
        let deadline = Instant::now() + PING_TIMEOUT;
        while !pending.is_empty() {
            let Some((address, path)) = pinger.receive(deadline) else { break };
            let Some(search) = searches.get_mut(&address).filter(|_| pending.contains(&address)) else { continue };
            search.record(path);
            if search.has_largest() {
                pending.remove(&address);
            }
        }
    }
}

/// Returns the tunnel MTU, based on the kernel's path MTU for an endpoint.
fn kernel_mtu(endpoint: SocketAddr) -> u16 {
    let path_mtu = || -> io::Result<u32> {
        let socket = UdpSocket::from(Socket::new(Domain::for_address(endpoint), Type::DGRAM, None)?);
        socket.connect(endpoint)?;
        Ok(if endpoint.is_ipv4() { sockopt::ip_mtu(&socket)? } else { sockopt::ipv6_mtu(&socket)? })
    };
    let reported = path_mtu().ok().and_then(|mtu| u16::try_from(mtu).ok());
    reported.map_or(MTU, |mtu| mtu.saturating_sub(OVERHEAD).clamp(MIN_MTU, MTU))
}

/// Returns the round-trip throughput in bits per second. This is a lower bound, because pings benefit from none of
/// TCP's offloads.
pub(crate) fn measure_throughput(address: Ipv4Addr, mtu: u16) -> io::Result<u64> {
    let pinger = Pinger::open()?;
    (0..MAX_IN_FLIGHT).for_each(|_| pinger.send(address, mtu));
    let mut bits = 0;
    while pinger.receive(pinger.started + SPEED_TEST_PERIOD).is_some() {
        bits += u64::from(mtu) * 8;
        pinger.send(address, mtu);
    }
    Ok(bits * 1000 / SPEED_TEST_PERIOD.as_millis() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the discovered MTU and the number of pings, for a path with the MTU `carried` that loses the attempts in
    /// `lost`.
    fn search(carried: u16, lost: &[usize]) -> (Option<u16>, usize) {
        let (mut search, mut pings) = (MtuSearch::new(MTU), 0);
        for attempt in 1..100 {
            for mtu in search.next_sizes() {
                pings += 1;
                if mtu <= carried && !lost.contains(&attempt) {
                    search.record(Path { mtu, round_trip: Duration::ZERO });
                }
            }
        }
        (search.best.map(|path| path.mtu), pings)
    }

    #[test]
    fn full_mtu_path_takes_one_ping_and_an_unresponsive_path_few() {
        assert_eq!(search(MTU, &[]), (Some(MTU), 1));
        assert_eq!(search(MTU, &[1]), (Some(MTU), 3));
        assert_eq!(search(0, &[]), (None, 7));
    }

    #[test]
    fn lost_pings_do_not_lower_the_mtu_of_a_low_mtu_path() {
        for lost in [&[][..], &[3, 4], &[1, 2, 3], &[1, 2, 3, 5, 6]] {
            assert_eq!(search(1300, lost).0, Some(1280), "{lost:?}");
        }
    }
}
