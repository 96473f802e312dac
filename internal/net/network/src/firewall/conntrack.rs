//! Reads conntrack entries, and deletes those that forward a flow to the wrong container.
//!
//! A flow keeps its first NAT mapping as long as its client keeps sending. Only UDP flows are deleted: a TCP handshake
//! could complete between the listing and the deletion, and the connection would then hang or be reset.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;

use jaco_types::Protocol;

use super::encode::HEADER;
use super::expressions::protocol_number;
use super::table::{KernelPort, Policy};
use crate::netlink::{Attribute, DUMP, Message, Received, Socket, bytes, if_present, nested};

/// Requests and attributes from `linux/netfilter/nfnetlink_conntrack.h`.
const GET: u16 = 0x101;
const DELETE: u16 = 0x102;
const GET_TOTALS: u16 = 0x105;
const TOTAL_FLOWS: u16 = 1;
const ALL_FAMILIES: u8 = 0;
const ORIGINAL: u16 = 1;
const REPLY: u16 = 2;
const ADDRESSES: u16 = 1;
const TRANSPORT: u16 = 2;
const SOURCE: u16 = 1;
const DESTINATION: u16 = 2;
/// Added to `SOURCE` and `DESTINATION` for IPv6.
const IPV6_OFFSET: u16 = 2;
const PROTOCOL: u16 = 1;
const SOURCE_PORT: u16 = 2;
const DESTINATION_PORT: u16 = 3;
const PROTOCOL_INFO: u16 = 4;
const TCP_INFO: u16 = 1;
const TCP_STATE: u16 = 1;
/// From `TCP_CONNTRACK_SYN_SENT` to `TCP_CONNTRACK_CLOSE_WAIT`, in which at most one side has closed the connection.
const OPEN_TCP_STATES: RangeInclusive<u8> = 1..=5;

/// A flow that the kernel tracks.
pub(super) struct Flow {
    /// Its destination before and after NAT.
    pub(super) original_dst: SocketAddr,
    pub(super) translated_dst: SocketAddr,
}

impl Flow {
    fn read(flow: Received<'_>, protocol: Protocol) -> Option<Self> {
        let endpoint = |direction, address, port| {
            let port = u16::from_be_bytes(flow.get(direction).get(TRANSPORT).get(port).array()?);
            let addresses = flow.get(direction).get(ADDRESSES);
            Some(SocketAddr::new(addresses.get(address).ip().or(addresses.get(address + IPV6_OFFSET).ip())?, port))
        };
        let [number] = flow.get(ORIGINAL).get(TRANSPORT).get(PROTOCOL).array()?;
        if number != protocol_number(protocol) {
            return None;
        }
        Some(Flow {
            original_dst: endpoint(ORIGINAL, DESTINATION, DESTINATION_PORT)?,
            translated_dst: endpoint(REPLY, SOURCE, SOURCE_PORT)?,
        })
    }
}

fn request(kind: u16, flags: u16, family: u8, attributes: Vec<Attribute>) -> [Message; 1] {
    [Message { kind, flags, header: vec![family, 0, 0, 0], attributes }]
}

/// Returns the number of flows in the socket's network namespace, if the kernel reports it.
pub(super) fn count(socket: &Socket) -> Option<u32> {
    let responses = socket.call(&request(GET_TOTALS, 0, ALL_FAMILIES, Vec::new())).ok()?;
    Received(responses.first()?).after(HEADER).get(TOTAL_FLOWS).array().map(u32::from_be_bytes)
}

/// Returns whether the kernel forwards an open TCP connection from this address to another one.
pub(crate) fn has_forwarded_connections(address: IpAddr) -> io::Result<bool> {
    has_translated_connections(|flow| address == flow.original_dst.ip())
}

/// Returns whether the kernel forwards an open TCP connection to one of these containers.
pub(crate) fn has_connections_to(containers: &[IpAddr]) -> io::Result<bool> {
    has_translated_connections(|flow| containers.contains(&flow.translated_dst.ip()))
}

fn has_translated_connections(matches: impl Fn(&Flow) -> bool) -> io::Result<bool> {
    let is_forwarded = |flow: Flow| flow.original_dst.ip() != flow.translated_dst.ip() && matches(&flow);
    let is_open = |[state]: [u8; 1]| OPEN_TCP_STATES.contains(&state);
    let flows = Socket::netfilter()?.call(&request(GET, DUMP, ALL_FAMILIES, Vec::new()))?;
    Ok(flows.iter().map(|body| Received(body).after(HEADER)).any(|flow| {
        Flow::read(flow, Protocol::Tcp).is_some_and(is_forwarded)
            && flow.get(PROTOCOL_INFO).get(TCP_INFO).get(TCP_STATE).array().is_some_and(is_open)
    }))
}

/// Makes the conntrack entry of an unanswered SYN expire after one second, in the calling thread's namespace. TCP waits
/// at least that long before it retransmits a SYN (RFC 6298), so each retransmission is translated by the current
/// rules.
pub(super) fn expire_unanswered_syns() -> io::Result<()> {
    let timeout = "/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_syn_sent";
    // Change only the default. Any other value was set by JACO or by the service's `sysctls`.
    let is_kernel_default = std::fs::read_to_string(timeout)?.trim() == "120";
    if is_kernel_default { std::fs::write(timeout, "1") } else { Ok(()) }
}

pub(super) fn delete_flows(socket: &Socket, is_stale: impl Fn(&Flow) -> bool) -> io::Result<()> {
    // Skip the dump if there are no flows. All namespaces share one hash table, and a dump locks each bucket. That
    // takes milliseconds, even for a new container without flows.
    if count(socket) == Some(0) {
        return Ok(());
    }
    for body in socket.call(&request(GET, DUMP, ALL_FAMILIES, Vec::new()))? {
        let flow = Received(&body).after(HEADER);
        if Flow::read(flow, Protocol::Udp).is_some_and(|flow| is_stale(&flow)) {
            let copy = |(kind, part): (u16, Received<'_>)| {
                nested(kind, part.attributes().map(|(kind, value)| bytes(kind, value.0)))
            };
            let original = nested(ORIGINAL, flow.get(ORIGINAL).attributes().map(copy));
            let family = body.first().copied().unwrap_or_default();
            if_present(socket.call(&request(DELETE, 0, family, vec![original])))?;
        }
    }
    Ok(())
}

/// Deletes the UDP flows to replicas that no longer serve their published port, and those that began while no replica
/// served it. `previous` is `None` if the previous policy is unknown.
pub(super) fn delete_stale_udp_flows(socket: &Socket, previous: Option<&Policy>, policy: &Policy) -> io::Result<()> {
    let is_udp = |port: &&KernelPort| port.protocol == Protocol::Udp;
    let is_new = |port: &&KernelPort| previous.is_none_or(|previous| !previous.ports.contains(port));
    let added = Vec::from_iter(policy.ports.iter().filter(is_udp).filter(is_new));
    if added.is_empty() && previous.is_some_and(|previous| !previous.ports.iter().any(|port| is_udp(&port))) {
        return Ok(());
    }
    // A socket can be bound only to an address of this host.
    let is_local = |address: IpAddr| std::net::UdpSocket::bind((address, 0)).is_ok();
    delete_flows(socket, |flow| is_stale_udp_flow(flow, policy) || bypasses(flow, &added, is_local))
}

/// Whether a flow to one of these ports is not translated. It would stay so for as long as its client keeps sending.
fn bypasses(flow: &Flow, ports: &[&KernelPort], is_local: impl Fn(IpAddr) -> bool) -> bool {
    let (address, number) = (flow.original_dst.ip(), flow.original_dst.port());
    let covers = |port: &&KernelPort| {
        let has_family = port.targets.iter().all(|target| target.is_ipv6() == address.is_ipv6());
        has_family && port.ports.contains(&number) && port.address.is_none_or(|own| own == address)
    };
    flow.original_dst == flow.translated_dst && ports.iter().any(covers) && is_local(address)
}

fn is_stale_udp_flow(flow: &Flow, policy: &Policy) -> bool {
    let Flow { original_dst, translated_dst } = flow;
    let is_translated = original_dst.ip() != translated_dst.ip();
    let is_to_container = match translated_dst.ip() {
        IpAddr::V4(address) => policy.cluster_ranges.iter().any(|range| range.contains(&address)),
        IpAddr::V6(address) => policy.ipv6_ranges.iter().any(|range| range.contains(&address)),
    };
    let serves = |port: &KernelPort| {
        let is_range = port.ports.len() > 1;
        let is_target =
            |target: &SocketAddr| target == translated_dst || (is_range && target.ip() == translated_dst.ip());
        port.protocol == Protocol::Udp
            && port.ports.contains(&original_dst.port())
            && port.targets.iter().any(is_target)
    };
    let is_still_served = policy.ports.iter().any(serves);
    is_translated && is_to_container && !is_still_served
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn udp_flow_is_stale_only_if_its_replica_no_longer_serves_the_port() {
        let port = KernelPort {
            protocol: Protocol::Udp,
            address: None,
            ports: 9000..=9000,
            targets: vec!["10.244.0.2:80".parse().unwrap()],
        };
        let policy =
            Policy { cluster_ranges: vec!["10.244.0.0/16".parse().unwrap()], ports: vec![port], ..Policy::default() };
        for (original_dst, translated_dst, is_stale) in [
            ("192.0.2.1:9000", "10.244.0.2:80", false),
            ("192.0.2.1:9000", "10.244.0.3:80", true),
            ("192.0.2.1:9001", "10.244.0.2:80", true),
            // A container outside the cluster, and a DNS query to the resolver.
            ("192.0.2.1:9001", "172.17.0.2:80", false),
            ("10.244.0.1:53", "10.244.0.1:653", false),
        ] {
            let flow =
                Flow { original_dst: original_dst.parse().unwrap(), translated_dst: translated_dst.parse().unwrap() };
            assert_eq!(is_stale_udp_flow(&flow, &policy), is_stale, "{original_dst} {translated_dst}");
        }
    }

    #[test]
    fn udp_flow_that_began_without_a_replica_is_deleted() {
        let port = KernelPort { protocol: Protocol::Udp, address: None, ports: 9000..=9999, targets: Vec::new() };
        for (original_dst, translated_dst, is_deleted) in [
            ("192.0.2.1:9500", "192.0.2.1:9500", true),
            ("192.0.2.1:9500", "10.244.0.2:9500", false),
            ("192.0.2.1:53", "192.0.2.1:53", false),
            ("198.51.100.1:9500", "198.51.100.1:9500", false),
        ] {
            let flow =
                Flow { original_dst: original_dst.parse().unwrap(), translated_dst: translated_dst.parse().unwrap() };
            let is_local = |address| address == IpAddr::from([192, 0, 2, 1]);
            assert_eq!(bypasses(&flow, &[&port], is_local), is_deleted, "{original_dst} {translated_dst}");
        }
    }
}
