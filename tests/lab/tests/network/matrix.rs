//! Probes every pair of sender and address with TCP, UDP and ICMP, over IPv4 and IPv6.
//!
//! The senders are the cluster's containers, the containers on docker0, the hosts, and a LAN neighbor with static
//! routes. UDP and ICMP packets are counted at the receiver, so that a one-way leak is detected too.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::ensure;
use jaco_lab::{announce, pause};
use socket2::{Domain, Protocol, Socket, Type};

use super::fixture::{Container, Fixture};
use super::{dns, lan};
use crate::support::hosts::{shell, within};

const PORT: u16 = 7777;
const TRANSPORTS: [&str; 3] = ["TCP", "UDP", "ICMP"];
/// The minimum time to wait for forbidden packets, and the maximum time to wait for allowed ones.
const WAIT_BOUNDS: (Duration, Duration) = (Duration::from_millis(200), Duration::from_millis(1500));

#[derive(Clone, Copy)]
enum Endpoint<'a> {
    Container(&'a Container<'a>),
    Host(usize),
    Neighbor,
}

struct Target<'a> {
    endpoint: Endpoint<'a>,
    network: &'a str,
    address: IpAddr,
}

impl Endpoint<'_> {
    fn inside<T: Send>(self, fixture: &Fixture, work: impl FnOnce() -> io::Result<T> + Send) -> anyhow::Result<T> {
        match self {
            Endpoint::Container(container) => container.inside(work),
            Endpoint::Host(number) => Ok(fixture.host(number).inside(work)??),
            Endpoint::Neighbor => Ok(fixture.lab.network().inside(work)??),
        }
    }

    fn host(self) -> Option<usize> {
        match self {
            Endpoint::Container(container) => Some(container.host.number()),
            Endpoint::Host(number) => Some(number),
            Endpoint::Neighbor => None,
        }
    }

    fn name(self) -> String {
        match self {
            Endpoint::Container(container) => format!("{} on {}", container.name, container.host.name()),
            Endpoint::Host(number) => format!("host{number}"),
            Endpoint::Neighbor => "the neighbour".to_owned(),
        }
    }
}

/// Returns whether a packet must arrive, or `None` if there is no guarantee either way. `partitioned` is a host whose
/// mesh is down.
fn expected(from: Endpoint<'_>, to: &Target<'_>, partitioned: Option<usize>) -> Option<bool> {
    let is_same_host = from.host() == to.endpoint.host();
    let has_route = is_same_host || ![from.host(), to.endpoint.host()].contains(&partitioned);
    match (from, to.endpoint) {
        (Endpoint::Container(from), _) => Some(has_route && from.addresses.contains_key(to.network)),
        (Endpoint::Host(_), Endpoint::Container(target)) => {
            (is_same_host || target.address() == to.address).then_some(has_route)
        }
        (Endpoint::Host(_), Endpoint::Host(_) | Endpoint::Neighbor) => None,
        (Endpoint::Neighbor, _) => Some(false),
    }
}

/// Returns whether a container's own rules redirect an address. The container may still hold the address of a removed
/// replica whose subnet now belongs to another network. Its packets then reach the replacement, which the matrix probes
/// under its own address.
fn is_redirected(from: Endpoint<'_>, address: IpAddr) -> bool {
    let Endpoint::Container(container) = from else { return false };
    let listed = container.inside(|| Command::new("nft").args(["list", "chain", "inet", "jaco", "output"]).output());
    listed.is_ok_and(|listed| String::from_utf8_lossy(&listed.stdout).contains(&format!("daddr {address} dnat ")))
}

/// The sockets of one endpoint.
struct Sockets {
    _listener: TcpListener,
    /// The UDP and ICMP sockets.
    datagrams: [UdpSocket; 2],
    /// Sends UDP from a different port, so that no packet counts as the reply to an allowed one.
    sender: UdpSocket,
    /// One socket per target.
    connections: Vec<Socket>,
}

impl Sockets {
    fn open(any: IpAddr, targets: usize) -> io::Result<Self> {
        let domain = Domain::for_address((any, 0).into());
        let icmp = if any.is_ipv4() { Protocol::ICMPV4 } else { Protocol::ICMPV6 };
        let datagrams = [UdpSocket::bind((any, PORT))?, Socket::new(domain, Type::RAW, Some(icmp))?.into()];
        datagrams.iter().try_for_each(|socket| socket.set_nonblocking(true))?;
        let connections =
            (0..targets).map(|_| Socket::new(domain, Type::STREAM.nonblocking(), None)).collect::<io::Result<_>>()?;
        Ok(Sockets {
            _listener: TcpListener::bind((any, PORT))?,
            datagrams,
            sender: UdpSocket::bind((any, 7776))?,
            connections,
        })
    }

    /// Sends one probe per transport. An error, such as a missing route, just means that nothing arrives.
    fn send(&self, from: usize, to: usize, address: IpAddr) {
        let address = SocketAddr::from((address, PORT));
        let _ = self.connections[to].connect(&address.into());
        // An ICMP echo request whose identifier encodes the pair. For IPv6, the kernel replaces the checksum.
        let kind = if address.is_ipv4() { 8 } else { 128 };
        let packet = [kind, 0, !(8 + from as u8), !(to as u8), from as u8, to as u8, 0, 0];
        drop(self.sender.send_to(&packet, address));
        drop(self.datagrams[1].send_to(&packet, (address.ip(), 0)));
    }

    /// Records the sender, target and transport of every packet that has arrived.
    fn collect(&self, own: usize, arrived: &mut BTreeSet<(usize, usize, usize)>) {
        let connected = self.connections.iter().enumerate().filter(|(_, socket)| socket.peer_addr().is_ok());
        arrived.extend(connected.map(|(to, _)| (own, to, 0)));
        let mut buffer = [0; 64];
        for (socket, transport) in self.datagrams.iter().zip([1, 2]) {
            while let Ok(length) = socket.recv(&mut buffer) {
                // A raw IPv4 socket also returns the IP header.
                if let Some(&[8 | 128, 0, _, _, from, to, 0, 0]) = buffer[..length].last_chunk() {
                    arrived.insert((from.into(), to.into(), transport));
                }
            }
        }
    }
}

fn targets<'a>(fixture: &Fixture, containers: &'a [Container<'a>]) -> anyhow::Result<Vec<Target<'a>>> {
    let mut targets = Vec::new();
    for container in containers.iter().filter(|container| container.service.is_some()) {
        let ipv4 = container.addresses.iter().map(|(network, address)| (network, IpAddr::from(*address)));
        let all = ipv4.chain(container.ipv6_addresses.iter().map(|(network, address)| (network, (*address).into())));
        targets.extend(all.map(|(network, address)| Target {
            endpoint: Endpoint::Container(container),
            network,
            address,
        }));
    }
    for host in fixture.lab.hosts() {
        let address = shell(host, "ip -4 -brief address show jaco0 | grep -o '10[.0-9]*'")?.trim().parse()?;
        targets.push(Target { endpoint: Endpoint::Host(host.number()), network: "the mesh", address });
    }
    let route = |target: &Target<'_>| {
        let host = target.endpoint.host()?;
        let via: IpAddr =
            if target.address.is_ipv4() { fixture.host(host).address().into() } else { lan::address(host).into() };
        Some(format!("ip route replace {} via {via}\n", target.address))
    };
    lan::add_addresses(&fixture.lab)?;
    let routes: String = targets.iter().filter_map(route).collect();
    ensure!(Endpoint::Neighbor.inside(fixture, || Command::new("sh").args(["-ec", &routes]).status())?.success());
    Ok(targets)
}

/// Probes all pairs once, in the IP family of `any`. Returns the number of checks, the forbidden packets that arrived,
/// and the allowed packets that did not.
fn probe_all(
    fixture: &Fixture,
    any: IpAddr,
    partitioned: Option<usize>,
) -> anyhow::Result<(usize, Vec<String>, Vec<String>)> {
    let containers = fixture.containers()?;
    let mut targets = targets(fixture, &containers)?;
    targets.retain(|target| target.address.is_ipv4() == any.is_ipv4());
    ensure!(targets.len() >= 9, "too few addresses in the family of {any}");
    let endpoints: Vec<Endpoint<'_>> = containers
        .iter()
        .map(Endpoint::Container)
        .chain((1..=3).map(Endpoint::Host))
        .chain([Endpoint::Neighbor])
        .collect();
    let sockets = endpoints
        .iter()
        .map(|endpoint| endpoint.inside(fixture, || Sockets::open(any, targets.len())))
        .collect::<anyhow::Result<Vec<_>>>()?;
    let (mut allowed, mut arrived, mut checks) = (BTreeSet::new(), BTreeSet::new(), 0);
    for (from, endpoint) in endpoints.iter().enumerate() {
        for (to, target) in targets.iter().enumerate() {
            let Some(is_allowed) = expected(*endpoint, target, partitioned) else { continue };
            sockets[from].send(from, to, target.address);
            allowed.extend((0..TRANSPORTS.len()).filter(|_| is_allowed).map(|transport| (from, to, transport)));
            checks += TRANSPORTS.len();
        }
    }
    let sent = Instant::now();
    while sent.elapsed() < if arrived.is_superset(&allowed) { WAIT_BOUNDS.0 } else { WAIT_BOUNDS.1 } {
        pause();
        sockets.iter().enumerate().for_each(|(own, sockets)| sockets.collect(own, &mut arrived));
    }
    let describe = |&(from, to, transport): &(usize, usize, usize)| {
        format!(
            "{} from {} to {} in {} ({})",
            TRANSPORTS[transport],
            endpoints[from].name(),
            targets[to].endpoint.name(),
            targets[to].network,
            targets[to].address
        )
    };
    let leaks =
        arrived.difference(&allowed).filter(|(from, to, _)| !is_redirected(endpoints[*from], targets[*to].address));
    Ok((checks, leaks.take(12).map(describe).collect(), allowed.difference(&arrived).take(12).map(describe).collect()))
}

/// Waits until every allowed packet arrives. A forbidden packet fails the test immediately.
pub(crate) fn check_addresses(fixture: &Fixture, partitioned: Option<usize>) -> anyhow::Result<usize> {
    let mut total = 0;
    for any in [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()] {
        let (checks, leaks) = within(10, "all allowed packets arrive", || {
            let (checks, leaks, missing) = probe_all(fixture, any, partitioned)?;
            ensure!(missing.is_empty() || !leaks.is_empty(), "missing: {missing:#?}");
            Ok((checks, leaks))
        })?;
        ensure!(leaks.is_empty(), "forbidden packets have arrived: {leaks:#?}");
        total += checks;
    }
    Ok(total)
}

/// Checks the whole matrix, by address and by DNS name.
pub(crate) fn check_all(fixture: &Fixture) -> anyhow::Result<()> {
    fixture.wait_ready()?;
    check_addresses(fixture, None)?;
    within(10, "the names are right", || dns::check_records(&fixture.containers()?))
}

pub(crate) fn only_containers_in_the_same_network_reach_each_other(fixture: &mut Fixture) -> anyhow::Result<()> {
    announce(&format!("the matrix has {} checks by address", check_addresses(fixture, None)?));
    check_all(fixture)?;
    for (to, port, allowed, result) in [
        ("shop-api-host3", "8080", true, "answered"),
        ("shop-web-host1", "1", true, "refused"),
        ("shop/db", "8080", false, "no_answer"),
    ] {
        let output =
            fixture.host(1).jaco(&["-o", "json", "explain", "connection", "shop-web-host2", to, "--port", port])?;
        ensure!(output.is_success() == (result == "answered"), "{}", output.stderr);
        let explained: serde_json::Value = serde_json::from_str(&output.stdout)?;
        ensure!(explained["allowed"] == allowed && explained["result"] == result, "{explained}");
    }
    Ok(())
}
