//! Makes the kernel forget UDP flows that it passes to a replica which no longer serves their port.
//!
//! A flow keeps its first translation while its client goes on sending. TCP connections are left alone, so that they can end in order.

use std::io;
use std::net::SocketAddrV4;

use jaco_types::Protocol;

use super::encode::HEADER;
use super::expressions::protocol_number;
use super::table::Policy;
use crate::netlink::{DUMP, IPV4, Message, Received, Socket, bytes, if_present, nested};

/// Requests and attributes of `linux/netfilter/nfnetlink_conntrack.h`.
const GET: u16 = 0x101;
const DELETE: u16 = 0x102;
const ORIGINAL: u16 = 1;
const REPLY: u16 = 2;
const ADDRESSES: u16 = 1;
const TRANSPORT: u16 = 2;
const SOURCE: u16 = 1;
const DESTINATION: u16 = 2;
const PROTOCOL: u16 = 1;
const SOURCE_PORT: u16 = 2;
const DESTINATION_PORT: u16 = 3;

/// `before` is `None` when the earlier policy is not known.
pub(super) fn forget_udp_flows(socket: &Socket, before: Option<&Policy>, policy: &Policy) -> io::Result<()> {
    if before.is_some_and(|before| before.ports.iter().all(|port| port.protocol != Protocol::Udp)) {
        return Ok(());
    }
    let call =
        |kind, flags, attributes| socket.call(&[Message { kind, flags, header: vec![IPV4, 0, 0, 0], attributes }]);
    for body in call(GET, DUMP, Vec::new())? {
        let flow = Received(&body).after(HEADER);
        if is_stale(flow, policy) == Some(true) {
            let copy = |(kind, part): (u16, Received<'_>)| {
                nested(kind, part.attributes().map(|(kind, value)| bytes(kind, value.0)))
            };
            if_present(call(DELETE, 0, vec![nested(ORIGINAL, flow.get(ORIGINAL).attributes().map(copy))]))?;
        }
    }
    Ok(())
}

fn is_stale(flow: Received<'_>, policy: &Policy) -> Option<bool> {
    let end = |direction, address, port| {
        let port = u16::from_be_bytes(flow.get(direction).get(TRANSPORT).get(port).array()?);
        Some(SocketAddrV4::new(flow.get(direction).get(ADDRESSES).get(address).address()?, port))
    };
    let (asked, target) = (end(ORIGINAL, DESTINATION, DESTINATION_PORT)?, end(REPLY, SOURCE, SOURCE_PORT)?);
    let is_udp = flow.get(ORIGINAL).get(TRANSPORT).get(PROTOCOL).array()? == [protocol_number(Protocol::Udp)];
    let is_ours = is_udp && asked.ip() != target.ip() && policy.inside.iter().any(|range| range.contains(target.ip()));
    let mut ports = policy.ports.iter().filter(|port| (port.protocol, port.port) == (Protocol::Udp, asked.port()));
    Some(is_ours && !ports.any(|port| port.targets.contains(&target)))
}
