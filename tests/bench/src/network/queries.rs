//! Sends DNS queries from a container's network namespace.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

use anyhow::Context;

use super::Container;

/// The port at which a container reaches the cluster's resolver.
pub(super) const RESOLVER_PORT: u16 = 53;
/// The header of a query with one question, and the end of a question for A records (RFC 1035, 4.1).
const HEADER: [u8; 12] = [0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
const ROOT_TYPE_AND_CLASS: [u8; 5] = [0, 0, 1, 0, 1];

/// Resolves a single-label name with the server on the container's gateway. Returns an empty set if there is no
/// response within 20 ms.
pub(super) fn addresses(client: &Container<'_>, port: u16, name: &str) -> anyhow::Result<BTreeSet<Ipv4Addr>> {
    let socket = client.inside(|| UdpSocket::bind("0.0.0.0:0"))?;
    socket.set_read_timeout(Some(Duration::from_millis(20)))?;
    let query = [&HEADER[..], &[u8::try_from(name.len())?], name.as_bytes(), &ROOT_TYPE_AND_CLASS].concat();
    socket.send_to(&query, (client.gateway, port))?;
    let mut response = [0; 512];
    let Ok(length) = socket.recv(&mut response) else { return Ok(BTreeSet::new()) };
    parse_addresses(&response[..length], query.len()).context("the DNS response is truncated")
}

/// Parses the A records of a response, which follow a copy of the query.
fn parse_addresses(response: &[u8], query_length: usize) -> Option<BTreeSet<Ipv4Addr>> {
    let number = |at: usize| Some(usize::from(u16::from_be_bytes([*response.get(at)?, *response.get(at + 1)?])));
    let (mut at, mut found) = (query_length, BTreeSet::new());
    for _ in 0..number(6)? {
        // The record name is followed by the type, class, TTL and data length.
        at = end_of_name(response, at)?;
        let data = response.get(at + 10..at + 10 + number(at + 8)?)?;
        if let (1, &[a, b, c, d]) = (number(at)?, data) {
            found.insert(Ipv4Addr::new(a, b, c, d));
        }
        at += 10 + data.len();
    }
    Some(found)
}

/// Returns the offset after a name, which ends with an empty label or a two-byte pointer.
fn end_of_name(response: &[u8], mut at: usize) -> Option<usize> {
    loop {
        match *response.get(at)? {
            0 => return Some(at + 1),
            0xc0.. => return Some(at + 2),
            length => at += 1 + usize::from(length),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_read_with_names_in_full_and_as_pointers() {
        let query = [&HEADER[..], b"\x03web", &ROOT_TYPE_AND_CLASS].concat();
        let fields: [u8; 10] = [0, 1, 0, 1, 0, 0, 0, 5, 0, 4];
        let mut response =
            [&query[..], b"\xc0\x0c", &fields, &[10, 0, 0, 1], b"\x03web\0", &fields, &[10, 0, 0, 2]].concat();
        response[7] = 2;
        let expected = BTreeSet::from([Ipv4Addr::new(10, 0, 0, 1), Ipv4Addr::new(10, 0, 0, 2)]);
        assert_eq!(parse_addresses(&response, query.len()), Some(expected));
        assert_eq!(parse_addresses(&response[..response.len() - 1], query.len()), None);
        assert_eq!(parse_addresses(&query, query.len()), Some(BTreeSet::new()));
    }
}
