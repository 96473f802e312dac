//! Runs minimal servers whose throughput the benchmark shows as baselines.
//!
//! The proxy and the relay use the same libraries in the same way as the daemon, but without routes, limits, timeouts,
//! retries or counters. They are therefore baselines for that design, not for every possible one. The resolver only
//! makes the system calls. Each server runs until a signal terminates it.

mod connections;
mod proxy;
mod resolver;

use std::net::UdpSocket;

use tokio::net::TcpStream;

/// The same allocator as the daemon's.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The same buffer size as in the daemon's relay.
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
