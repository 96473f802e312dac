//! Provides loopback addresses that refuse connections.

use std::net::{Ipv4Addr, SocketAddr};

use tokio::net::TcpSocket;

/// Returns an address on which nothing listens, until the test binds it with `SO_REUSEADDR`, as Rust's listeners do.
///
/// Its socket stays open for the life of the process. Otherwise the kernel could assign the port to another test's
/// listener.
#[allow(clippy::unwrap_used)] // Only tests call it.
pub fn dead_address() -> SocketAddr {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let address = socket.local_addr().unwrap();
    std::mem::forget(socket);
    address
}
