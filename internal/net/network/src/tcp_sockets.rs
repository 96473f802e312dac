//! Lists the TCP sockets in the calling thread's network namespace.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddrV4};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Established,
    SynReceived,
    Listening,
    /// The socket has sent its FIN, and may be waiting for a response.
    HalfClosed,
    Other,
}

/// A line of `/proc/net/tcp` or `tcp6`. An IPv6 address is `None`, unless it is IPv4-mapped.
pub(crate) struct TcpSocket {
    pub(crate) address: Option<Ipv4Addr>,
    pub(crate) port: u16,
    pub(crate) remote: Option<SocketAddrV4>,
    pub(crate) state: State,
}

pub(crate) fn list() -> io::Result<Vec<TcpSocket>> {
    let read = |name: &str| std::fs::read_to_string(format!("/proc/thread-self/net/{name}"));
    // For each listing, the kernel walks the host-wide socket table, which takes milliseconds. Most containers use only
    // one IP family.
    let list = |family: &str| {
        let unused = format!("TCP{family}: inuse 0");
        let counts = read(&format!("sockstat{family}")).unwrap_or_default();
        if counts.lines().any(|line| line.starts_with(&unused)) {
            Ok(String::new())
        } else {
            read(&format!("tcp{family}"))
        }
    };
    // A kernel may lack IPv6.
    let lines = list("")? + &list("6").unwrap_or_default();
    Ok(lines.lines().filter_map(read_socket).collect())
}

fn read_socket(line: &str) -> Option<TcpSocket> {
    let mut columns = line.split_whitespace().skip(1);
    let ((address, port), (remote, remote_port)) = (read_endpoint(columns.next()?)?, read_endpoint(columns.next()?)?);
    let state = match columns.next()? {
        "01" => State::Established,
        "03" => State::SynReceived,
        "05" => State::HalfClosed,
        "0A" => State::Listening,
        _ => State::Other,
    };
    Some(TcpSocket { address, port, remote: remote.map(|remote| SocketAddrV4::new(remote, remote_port)), state })
}

fn read_endpoint(text: &str) -> Option<(Option<Ipv4Addr>, u16)> {
    let (address, port) = text.split_once(':')?;
    // The kernel prints each four bytes of an address as a number in native byte order.
    let word = |at: usize| u32::from_str_radix(address.get(at..at + 8)?, 16).ok().map(u32::to_ne_bytes);
    let bytes: Vec<u8> = (0..address.len()).step_by(8).filter_map(word).flatten().collect();
    let address = match <[u8; 16]>::try_from(bytes.as_slice()) {
        Ok(bytes) => Ipv6Addr::from(bytes).to_ipv4_mapped(),
        Err(_) => <[u8; 4]>::try_from(bytes).ok().map(Ipv4Addr::from),
    };
    Some((address, u16::from_str_radix(port, 16).ok()?))
}
