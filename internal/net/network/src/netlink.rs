//! Sends netlink messages to the kernel and reads its responses. One codec serves routes, nftables, WireGuard and
//! conntrack.
//!
//! The kernel handles a request inside the system call that sends it. Its responses are therefore queued when that call
//! returns, and reads never block.

pub(crate) mod events;
pub(crate) mod links;
pub(crate) mod routes;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::net::{AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType, sockopt};

/// Request flags from `linux/netlink.h`.
pub(crate) const DUMP: u16 = 0x300;
pub(crate) const REPLACE: u16 = 0x100;
pub(crate) const CREATE: u16 = 0x400;
pub(crate) const APPEND: u16 = 0x800;
const REQUEST: u16 = 1;
/// The response types that complete a request. Both begin with an error number.
const ERROR: u16 = 2;
const DONE: u16 = 3;
/// The flag in an attribute type that marks nested attributes, and the mask for the type itself.
const NESTED: u16 = 0x8000;
const KIND_BITS: u16 = 0x3fff;
const HEADER_BYTES: usize = 16;
/// The largest datagram that the kernel sends.
const MAX_DATAGRAM_BYTES: usize = 32 * 1024;
/// The address families, as they appear in message headers.
pub(crate) const IPV4: u8 = libc::AF_INET as u8;
pub(crate) const IPV6: u8 = libc::AF_INET6 as u8;

/// A message attribute and its type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Attribute {
    Bytes(u16, Vec<u8>),
    Nested(u16, Vec<Attribute>),
}

pub(crate) fn bytes(kind: u16, value: impl AsRef<[u8]>) -> Attribute {
    Attribute::Bytes(kind, value.as_ref().to_vec())
}

pub(crate) fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().into(),
        IpAddr::V6(address) => address.octets().into(),
    }
}

/// Returns the family of an address, as it appears in message headers.
pub(crate) fn family(address: IpAddr) -> u8 {
    if address.is_ipv4() { IPV4 } else { IPV6 }
}

pub(crate) fn text(kind: u16, value: &str) -> Attribute {
    Attribute::Bytes(kind, value.bytes().chain([0]).collect())
}

/// Encodes a number in network byte order, which nftables uses.
pub(crate) fn big_endian(kind: u16, value: i32) -> Attribute {
    bytes(kind, value.to_be_bytes())
}

pub(crate) fn nested(kind: u16, inner: impl IntoIterator<Item = Attribute>) -> Attribute {
    Attribute::Nested(kind, inner.into_iter().collect())
}

impl Attribute {
    fn kind(&self) -> u16 {
        let (Attribute::Bytes(kind, _) | Attribute::Nested(kind, _)) = self;
        *kind
    }

    fn encode(&self, out: &mut Vec<u8>) -> io::Result<()> {
        let start = out.len();
        out.extend([0, 0]);
        match self {
            Attribute::Bytes(kind, value) => out.extend(kind.to_ne_bytes().iter().chain(value)),
            Attribute::Nested(kind, inner) => {
                out.extend((kind | NESTED).to_ne_bytes());
                inner.iter().try_for_each(|attribute| attribute.encode(out))?;
            }
        }
        let length = u16::try_from(out.len() - start).map_err(|_| Errno::MSGSIZE)?;
        out[start..start + 2].copy_from_slice(&length.to_ne_bytes());
        out.resize(out.len().next_multiple_of(4), 0);
        Ok(())
    }
}

/// Bytes received from the kernel: a plain value or a list of attributes. A missing attribute reads as empty.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Received<'a>(pub(crate) &'a [u8]);

impl<'a> Received<'a> {
    /// Returns the bytes from this offset on, such as the attributes after a header.
    pub(crate) fn after(self, offset: usize) -> Self {
        Received(self.0.get(offset..).unwrap_or_default())
    }

    pub(crate) fn attributes(mut self) -> impl Iterator<Item = (u16, Received<'a>)> {
        std::iter::from_fn(move || {
            let length = usize::from(u16::from_ne_bytes(self.array()?));
            let kind = u16::from_ne_bytes(self.after(2).array()?) & KIND_BITS;
            let value = self.0.get(4..length)?;
            self = self.after(length.next_multiple_of(4));
            Some((kind, Received(value)))
        })
    }

    pub(crate) fn get(self, kind: u16) -> Self {
        self.attributes().find(|(found, _)| *found == kind).map(|(_, value)| value).unwrap_or_default()
    }

    pub(crate) fn array<const N: usize>(self) -> Option<[u8; N]> {
        self.0.first_chunk().copied()
    }

    /// Reads a number in native byte order.
    pub(crate) fn number(self) -> Option<u32> {
        self.array().map(u32::from_ne_bytes)
    }

    pub(crate) fn address(self) -> Option<Ipv4Addr> {
        self.array::<4>().map(Ipv4Addr::from)
    }

    /// Reads an address of either family.
    pub(crate) fn ip(self) -> Option<IpAddr> {
        self.array::<16>().map(IpAddr::from).or(self.address().map(IpAddr::from))
    }

    pub(crate) fn text(self) -> &'a str {
        std::str::from_utf8(self.0).unwrap_or_default().trim_end_matches('\0')
    }

    /// Whether these attributes are present, in the same order and number. Other types are ignored, because the kernel
    /// adds handles and counters.
    pub(crate) fn has_all(self, expected: &[Attribute]) -> bool {
        let mut by_kind: BTreeMap<u16, Vec<&Attribute>> = BTreeMap::new();
        for attribute in expected {
            by_kind.entry(attribute.kind()).or_default().push(attribute);
        }
        by_kind.into_iter().all(|(kind, expected)| {
            let mut found = self.attributes().filter(|(found, _)| *found == kind);
            let is_next = |attribute: &Attribute| match (attribute, found.next()) {
                (Attribute::Bytes(_, value), Some((_, found))) => value == found.0,
                (Attribute::Nested(_, inner), Some((_, found))) => found.has_all(inner),
                (_, None) => false,
            };
            expected.into_iter().all(is_next) && found.next().is_none()
        })
    }

    /// Returns the type and body of each message in a datagram.
    fn messages(mut self) -> impl Iterator<Item = (u16, Received<'a>)> {
        std::iter::from_fn(move || {
            let length = self.number()? as usize;
            let kind = u16::from_ne_bytes(self.after(4).array()?);
            let body = self.0.get(HEADER_BYTES..length)?;
            self = self.after(length.next_multiple_of(4));
            Some((kind, Received(body)))
        })
    }
}

/// A request. `header` is the fixed structure that starts every message in its family.
pub(crate) struct Message {
    pub(crate) kind: u16,
    pub(crate) flags: u16,
    pub(crate) header: Vec<u8>,
    pub(crate) attributes: Vec<Attribute>,
}

impl Message {
    fn encode(&self, out: &mut Vec<u8>) -> io::Result<()> {
        let start = out.len();
        out.extend([0; 4]);
        out.extend(self.kind.to_ne_bytes());
        out.extend((self.flags | REQUEST).to_ne_bytes());
        // The sequence number and sender are zero, because a socket has only one request in flight.
        out.extend([0; 8]);
        out.extend(&self.header);
        self.attributes.iter().try_for_each(|attribute| attribute.encode(out))?;
        let length = u32::try_from(out.len() - start).map_err(|_| Errno::MSGSIZE)?;
        out[start..start + 4].copy_from_slice(&length.to_ne_bytes());
        Ok(())
    }
}

/// A netlink socket in the network namespace of the thread that opened it.
#[derive(Debug)]
pub(crate) struct Socket(OwnedFd);

impl Socket {
    /// Opens a socket for links, addresses and routes.
    pub(crate) fn routing() -> io::Result<Self> {
        Socket::open(None)
    }

    pub(crate) fn netfilter() -> io::Result<Self> {
        Socket::open(Some(rustix::net::netlink::NETFILTER))
    }

    pub(crate) fn generic() -> io::Result<Self> {
        Socket::open(Some(rustix::net::netlink::GENERIC))
    }

    fn open(protocol: Option<Protocol>) -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        Ok(Socket(rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, protocol)?))
    }

    /// Sends the messages in one datagram. Returns the response bodies, or the first error.
    pub(crate) fn call(&self, messages: &[Message]) -> io::Result<Vec<Vec<u8>>> {
        let mut buffer = Vec::with_capacity(MAX_DATAGRAM_BYTES);
        messages.iter().try_for_each(|message| message.encode(&mut buffer))?;
        if buffer.len() > MAX_DATAGRAM_BYTES && buffer.len() * 2 > sockopt::socket_send_buffer_size(&self.0)? {
            sockopt::set_socket_send_buffer_size_force(&self.0, buffer.len() * 2)?;
        }
        rustix::net::send(&self.0, &buffer, SendFlags::empty())?;
        buffer.resize(MAX_DATAGRAM_BYTES, 0);
        let mut bodies = Vec::new();
        let mut failure = None;
        // Drain the queue even after an error, so that the next call does not read stale responses.
        loop {
            let length = match rustix::net::recv(&self.0, &mut buffer[..], RecvFlags::empty()) {
                Ok((length, _)) => length,
                Err(Errno::AGAIN) => return failure.map_or(Ok(bodies), Err),
                // The queue overflowed with errors. The first ones are still in it.
                Err(Errno::NOBUFS) => continue,
                Err(error) => return Err(error.into()),
            };
            for (kind, body) in Received(&buffer[..length]).messages() {
                if kind != ERROR && kind != DONE {
                    bodies.push(body.0.to_vec());
                } else if let Some(code) = body.array().map(i32::from_ne_bytes).filter(|code| *code < 0) {
                    failure.get_or_insert(io::Error::from_raw_os_error(code.saturating_neg()));
                }
            }
        }
    }
}

/// Maps a "not found" error to `None`.
pub(crate) fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENODEV | libc::ESRCH)) => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzz_netlink() {
        let attributes = vec![text(3, "jaco0"), nested(18, [big_endian(1, 7)])];
        let mut seed = Vec::new();
        Message { kind: 16, flags: 0, header: Vec::new(), attributes }.encode(&mut seed).unwrap();
        jaco_fuzz::fuzz([seed.repeat(2)], |data| {
            let attributes = Received(data).messages().flat_map(|(_, body)| body.attributes());
            // Each attribute has a four-byte header, so an iterator that does not advance exceeds the input.
            let mut consumed = 0;
            for (kind, value) in attributes {
                consumed += 4 + value.0.len();
                assert!(consumed <= data.len() && value.get(kind).text().len() <= value.0.len());
            }
        });
    }
}
