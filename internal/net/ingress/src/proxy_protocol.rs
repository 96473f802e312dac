//! Parses and writes the PROXY protocol header, with which a proxy identifies the client of a TCP connection.
//! Does no I/O.

use std::net::{IpAddr, SocketAddr};

const V1: &[u8] = b"PROXY ";
const V1_MAX_BYTES: usize = 107;
const V2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// The version 2 commands for a connection with and without a client.
const PROXY: u8 = 0x21;
const LOCAL: u8 = 0x20;
const TCP4: u8 = 0x11;
const TCP6: u8 = 0x21;

/// The addresses of both ends of a client connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Addresses {
    pub(crate) client: SocketAddr,
    pub(crate) server: SocketAddr,
}

/// The result of parsing the first bytes of a connection.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Parsed {
    Incomplete,
    NoHeader,
    Malformed,
    /// A header of this length. A proxy's health checks carry no addresses.
    Header(usize, Option<Addresses>),
}

pub(crate) fn parse(bytes: &[u8]) -> Parsed {
    if V1.starts_with(bytes) || V2.starts_with(bytes) {
        Parsed::Incomplete
    } else if let Some(rest) = bytes.strip_prefix(V2) {
        parse_v2(rest).unwrap_or(Parsed::Malformed)
    } else if bytes.starts_with(V1) {
        parse_v1(bytes).unwrap_or(Parsed::Malformed)
    } else {
        Parsed::NoHeader
    }
}

fn parse_v1(bytes: &[u8]) -> Option<Parsed> {
    let Some(end) = bytes.iter().take(V1_MAX_BYTES).position(|byte| *byte == b'\n') else {
        return if bytes.len() < V1_MAX_BYTES { Some(Parsed::Incomplete) } else { None };
    };
    let line = str::from_utf8(bytes.get(V1.len()..end)?).ok()?.strip_suffix('\r')?;
    let address = |ip: &str, port: &str| Some(SocketAddr::new(ip.parse().ok()?, port.parse().ok()?));
    let addresses = match line.split(' ').collect::<Vec<_>>()[..] {
        ["UNKNOWN", ..] => None,
        ["TCP4" | "TCP6", client, server, client_port, server_port] => {
            Some(Addresses { client: address(client, client_port)?, server: address(server, server_port)? })
        }
        _ => return None,
    };
    Some(Parsed::Header(end + 1, addresses))
}

fn parse_v2(bytes: &[u8]) -> Option<Parsed> {
    let [command, family, high, low, rest @ ..] = bytes else { return Some(Parsed::Incomplete) };
    let Some(body) = rest.get(..usize::from(u16::from_be_bytes([*high, *low]))) else {
        return Some(Parsed::Incomplete);
    };
    let addresses = match (*command, *family) {
        (PROXY, TCP4) => Some(read_addresses::<4>(body)?),
        (PROXY, TCP6) => Some(read_addresses::<16>(body)?),
        (PROXY | LOCAL, _) => None,
        _ => return None,
    };
    Some(Parsed::Header(V2.len() + 4 + body.len(), addresses))
}

fn read_addresses<const N: usize>(body: &[u8]) -> Option<Addresses>
where
    IpAddr: From<[u8; N]>,
{
    let (client, rest) = body.split_first_chunk::<N>()?;
    let (server, rest) = rest.split_first_chunk::<N>()?;
    let (client_port, rest) = rest.split_first_chunk()?;
    let address = |ip: &[u8; N], port: &[u8; 2]| SocketAddr::new((*ip).into(), u16::from_be_bytes(*port));
    Some(Addresses { client: address(client, client_port), server: address(server, rest.first_chunk()?) })
}

impl Addresses {
    /// Returns the version 2 header.
    pub(crate) fn header(self) -> Vec<u8> {
        let as_v6 = |ip| match ip {
            IpAddr::V4(ip) => ip.to_ipv6_mapped().octets(),
            IpAddr::V6(ip) => ip.octets(),
        };
        let (family, ips) = match (self.client.ip().to_canonical(), self.server.ip().to_canonical()) {
            (IpAddr::V4(client), IpAddr::V4(server)) => (TCP4, [client.octets(), server.octets()].concat()),
            (client, server) => (TCP6, [as_v6(client), as_v6(server)].concat()),
        };
        [
            V2,
            &[PROXY, family, 0, ips.len() as u8 + 4],
            &ips,
            &self.client.port().to_be_bytes(),
            &self.server.port().to_be_bytes(),
        ]
        .concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_parsed_however_they_are_split() {
        let [v4, v6] = [["192.0.2.1:5", "10.0.0.1:443"], ["[2001:db8::1]:5", "[::1]:80"]]
            .map(|[client, server]| Addresses { client: client.parse().unwrap(), server: server.parse().unwrap() });
        assert_eq!(v4.header(), b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x01\x0a\0\0\x01\0\x05\x01\xbb");
        for (header, expected) in [
            (v4.header(), Some(v4)),
            (v6.header(), Some(v6)),
            ([V2, &[LOCAL, 0, 0, 0]].concat(), None),
            (b"PROXY TCP4 192.0.2.1 10.0.0.1 5 443\r\n".to_vec(), Some(v4)),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
        ] {
            assert!((0..header.len()).all(|cut| parse(&header[..cut]) == Parsed::Incomplete));
            assert_eq!(parse(&[&header, &b"GET"[..]].concat()), Parsed::Header(header.len(), expected));
        }
        assert_eq!(parse(b"PROPFIND /"), Parsed::NoHeader);
        for bad in [b"PROXY TCP4 a b 1 2\r\n".to_vec(), V1.repeat(30), [V2, &[PROXY, TCP4, 0, 1, 0]].concat()] {
            assert_eq!(parse(&bad), Parsed::Malformed);
        }
    }

    /// A header ends at the length that the parser reports, regardless of what follows it.
    #[test]
    fn fuzz_proxy_protocol() {
        let v2 = Addresses { client: "[::2]:5".parse().unwrap(), server: "[::1]:80".parse().unwrap() }.header();
        jaco_fuzz::fuzz([&v2[..], b"PROXY TCP4 192.0.2.1 10.0.0.1 5 443\r\nGET"], |data| {
            if let header @ Parsed::Header(length, _) = parse(data) {
                assert_eq!(parse(&data[..length]), header);
                assert_eq!(parse(&data[..length - 1]), Parsed::Incomplete);
            }
        });
    }
}
