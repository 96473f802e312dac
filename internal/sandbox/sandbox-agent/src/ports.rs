//! Relays connections from the daemon to a port in the sandbox, so that even a server that listens only on loopback has
//! a URL.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, Builder};

use crate::messages::{Failure, Reply};
use crate::wire;

/// Anyone can open a sandbox URL, so this limit is lower than the daemon's limit on all connections to a sandbox:
/// visitors then cannot lock out the sandbox's owner. It also bounds the threads (two per connection), which count
/// toward the sandbox's process limit.
const MAX_CONNECTIONS: usize = 64;

#[derive(Default)]
pub(crate) struct Ports {
    open: AtomicUsize,
}

impl Ports {
    /// Returns when both directions have closed.
    pub(crate) fn relay(&self, daemon: &TcpStream, port: u16) -> Result<(), Failure> {
        let relayed = if self.open.fetch_add(1, Ordering::Relaxed) < MAX_CONNECTIONS {
            relay(daemon, port)
        } else {
            Err(Failure::Busy(format!("this sandbox already has {MAX_CONNECTIONS} connections to its ports")))
        };
        self.open.fetch_sub(1, Ordering::Relaxed);
        relayed
    }
}

fn relay(daemon: &TcpStream, port: u16) -> Result<(), Failure> {
    let addresses = [Ipv6Addr::LOCALHOST.into(), Ipv4Addr::LOCALHOST.into(), daemon.local_addr()?.ip()];
    let upstream = TcpStream::connect(addresses.map(|address| SocketAddr::new(address, port)).as_slice());
    let upstream = upstream.map_err(|error| Failure::of(format_args!("port {port}"), &error))?;
    upstream.set_nodelay(true)?;
    thread::scope(|scope| {
        let to_upstream = Builder::new().spawn_scoped(scope, || {
            drop(io::copy(&mut &*daemon, &mut &upstream));
            // The daemon never half-closes, so EOF means that it has stopped reading too. Shut down both directions.
            drop(upstream.shutdown(Shutdown::Both));
        });
        to_upstream.map_err(|error| Failure::of("cannot start a thread for the connection", &error))?;
        drop(wire::write(daemon, &Reply::Done).and_then(|()| io::copy(&mut &upstream, &mut &*daemon)));
        drop(daemon.shutdown(Shutdown::Write));
        Ok(())
    })
}
