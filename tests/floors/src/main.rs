//! Runs a bare server for a measured job, whose rate the benchmark shows as the floor.
//!
//! The proxy and the relay use the daemon's libraries in the daemon's way, without routes, limits, timeouts, retries or counters. So
//! they are floors of that design, not of every possible one. The resolver only makes the system calls. Each runs until a signal ends it.

mod connections;
mod proxy;
mod resolver;

use std::net::UdpSocket;

use tokio::net::TcpStream;

/// The allocator of the daemon.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// As in the daemon's relay.
const RELAY_BYTES: usize = 32 * 1024;

fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match *Vec::from_iter(arguments.iter().map(String::as_str)) {
        ["proxy", listen, upstream] => connections::serve(listen.parse()?, upstream.parse()?, proxy::join),
        ["relay", listen, upstream] => connections::serve(listen.parse()?, upstream.parse()?, relay),
        ["resolver", listen] => resolver::serve(&UdpSocket::bind(listen)?),
        _ => anyhow::bail!("usage: jaco-floors proxy|relay LISTEN UPSTREAM, or jaco-floors resolver LISTEN"),
    }
}

async fn relay(mut client: TcpStream, mut upstream: TcpStream) -> anyhow::Result<()> {
    tokio::io::copy_bidirectional_with_sizes(&mut client, &mut upstream, RELAY_BYTES, RELAY_BYTES).await?;
    Ok(())
}
