//! Lists the TCP sockets in the calling thread's network namespace.

use std::io;
use std::net::{IpAddr, SocketAddr};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Established,
    SynReceived,
    Listening,
    /// The socket has sent its FIN, and may be waiting for a response.
    HalfClosed,
    /// One side has sent its FIN, but this socket may still have data to send.
    Closing,
    Other,
}

/// A line of `/proc/net/tcp` or `tcp6`. IPv4-mapped addresses are converted to IPv4.
pub(crate) struct TcpSocket {
    pub(crate) local_ip: IpAddr,
    pub(crate) port: u16,
    pub(crate) remote: SocketAddr,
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
        "04" | "08" | "09" => State::Closing,
        "05" => State::HalfClosed,
        "0A" => State::Listening,
        _ => State::Other,
    };
    let remote = SocketAddr::new(remote, remote_port);
    Some(TcpSocket { local_ip: address, port, remote, state })
}

fn read_endpoint(text: &str) -> Option<(IpAddr, u16)> {
    let (address, port) = text.split_once(':')?;
    // The kernel prints each four bytes of an address as a number in native byte order.
    let word = |at: usize| u32::from_str_radix(address.get(at..at + 8)?, 16).ok().map(u32::to_ne_bytes);
    let bytes: Vec<u8> = (0..address.len()).step_by(8).filter_map(word).flatten().collect();
    let address = match <[u8; 16]>::try_from(bytes.as_slice()) {
        Ok(bytes) => IpAddr::from(bytes).to_canonical(),
        Err(_) => IpAddr::from(<[u8; 4]>::try_from(bytes).ok()?),
    };
    Some((address, u16::from_str_radix(port, 16).ok()?))
}
