//! Serves a published TCP port. Each connection goes to the less loaded of two replicas, or to another replica if that
//! one is unreachable.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::RelayThreads;
use super::port::Port;
use crate::listen::set_socket_options;
use crate::proxy_protocol::Addresses;
use crate::upstream::relay::relay;

/// Delay after the system ran out of file descriptors or memory for a new connection.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

pub(super) async fn serve(port: Port, listener: Arc<TcpListener>, threads: Arc<RelayThreads>) {
    let mut connections: JoinSet<()> = JoinSet::new();
    loop {
        let full = connections.len() >= port.shared.limits.tcp_connections;
        tokio::select! {
            // Polled first, because every `accept` fails once the listener is closed.
            biased;
            () = port.closed.cancelled() => break,
            Some(_ended) = connections.join_next() => {}
            accepted = listener.accept(), if !full => match accepted {
                Ok((stream, client)) => admit(&port, stream, client, &threads, &mut connections),
                Err(error) => {
                    tracing::debug!(port = port.key.1, %error, "failed to accept a connection on a published port");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            },
        }
    }
    drop(listener);
    let finished = async { while connections.join_next().await.is_some() {} };
    if port.shared.stop.draining.is_cancelled() {
        // The port is still published, so only the timeout of the shutdown applies.
        return finished.await;
    }
    // Connections that are still open after the timeout are closed when the set is dropped.
    let _result = timeout(port.shared.limits.port_linger, finished).await;
}

fn admit(port: &Port, stream: TcpStream, client: SocketAddr, threads: &RelayThreads, connections: &mut JoinSet<()>) {
    let Some(guard) = port.usage.clients.acquire(client.ip()) else {
        tracing::debug!(port = port.key.1, %client, "client has too many connections to published ports");
        return;
    };
    // Deregister the socket from this runtime. Otherwise, this thread would have to wake the relay thread for every
    // read.
    let Ok(stream) = stream.into_std() else { return };
    let port = port.clone();
    let relay_task = async move {
        if let Err(error) = forward(&port, stream, client).await {
            tracing::debug!(port = port.key.1, %error, "published port connection closed");
        }
        drop(guard);
    };
    connections.spawn_on(relay_task, &threads.next());
}

async fn forward(port: &Port, stream: std::net::TcpStream, client: SocketAddr) -> io::Result<()> {
    let Some(set) = port.shared.table.load().ports.get(&port.key).cloned() else { return Ok(()) };
    let stream = TcpStream::from_std(stream)?;
    set_socket_options(&stream)?;
    let addresses = Addresses { client, server: stream.local_addr()? };
    relay(&port.shared, &set, stream, &addresses, None).await
}
