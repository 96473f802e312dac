//! Forces idle TCP connections to send a packet, so that a firewall rule can respond with a reset.
//!
//! A socket accepts a reset only with the exact sequence number, which no kernel interface exposes. However, the socket
//! responds to a stray SYN with a *challenge ACK* (RFC 5961, section 4) that contains the number, and
//! `reject with tcp reset` copies it into the reset. On a connection that no rule rejects, the only effect is that
//! duplicate ACK. This works without `CONFIG_INET_DIAG_DESTROY`, which many kernels lack.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};

use crate::netlink::octets;
use crate::tcp_sockets::{self, State};

/// The delay after each attempt. There are two attempts, because a socket sends only one challenge ACK per half second
/// (`net.ipv4.tcp_invalid_ratelimit`), and a busy socket sends it late.
const DELAYS: [Duration; 2] = [Duration::from_millis(550), Duration::from_millis(50)];
/// Conntrack treats this flag combination as invalid, so it neither translates the packet nor updates an entry for it.
const SYN_AND_FIN: u8 = 2 | 1;

/// The two ends of a connection.
struct Connection {
    local: SocketAddr,
    remote: SocketAddr,
}

/// Returns the open connections to the selected addresses, in the calling thread's network namespace.
fn connections(is_selected: impl Fn(IpAddr) -> bool) -> io::Result<Vec<Connection>> {
    let sockets = tcp_sockets::list()?.into_iter();
    let open = sockets.filter(|socket| [State::Established, State::HalfClosed].contains(&socket.state));
    let ends = open.map(|socket| Connection { local: (socket.local_ip, socket.port).into(), remote: socket.remote });
    Ok(ends.filter(|connection| is_selected(connection.remote.ip())).collect())
}

/// Sends a SYN, spoofed from its peer, to each socket that is connected to a selected address. Blocks for less than a
/// second.
pub(super) fn trigger_challenge_acks(is_selected: impl Fn(IpAddr) -> bool) -> io::Result<()> {
    let connections = connections(is_selected)?;
    if connections.is_empty() {
        return Ok(());
    }
    for delay in DELAYS {
        for connection in &connections {
            let to = SocketAddr::new(connection.local.ip(), 0);
            let socket = Socket::new(Domain::for_address(to), Type::RAW, Some(Protocol::from(libc::IPPROTO_RAW)))?;
            // The container's own firewall may reject one packet, but the others must still be sent.
            let _rejected = socket.send_to(&stray_syn(connection), &to.into());
        }
        #[allow(clippy::disallowed_methods)] // This runs on a dedicated thread.
        std::thread::sleep(delay);
    }
    Ok(())
}

/// The kernel fills in the length and the checksum of an IPv4 header. The TCP checksum is alike in both families.
fn stray_syn(Connection { local, remote }: &Connection) -> Vec<u8> {
    const TCP: u8 = libc::IPPROTO_TCP as u8;
    let addresses = [octets(remote.ip()), octets(local.ip())].concat();
    let ports = [remote.port().to_be_bytes(), local.port().to_be_bytes()].concat();
    let (sequence_numbers, data_offset, window) = ([0; 8], 5 << 4, [0; 2]);
    let head = [&ports[..], &sequence_numbers, &[data_offset, SYN_AND_FIN], &window].concat();
    let checksum_input = [&addresses[..], &[0, TCP, 0, 20], &head].concat();
    let sum: u32 = checksum_input.as_chunks().0.iter().map(|pair| u32::from(u16::from_be_bytes(*pair))).sum();
    let checksum = !((sum % 0xffff) as u16);
    let ip_header: &[u8] =
        if local.is_ipv4() { &[0x45, 0, 0, 0, 0, 0, 0, 0, 64, TCP, 0, 0] } else { &[0x60, 0, 0, 0, 0, 20, TCP, 64] };
    [ip_header, &addresses[..], &head, &checksum.to_be_bytes(), &[0; 2]].concat()
}
