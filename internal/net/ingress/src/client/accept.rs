//! Accepts client connections. During shutdown, stops the worker once its last connection has closed.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::TaskTracker;

use crate::client::connection;
use crate::client::opening::Remote;
use crate::listen::Scheme;
use crate::proxy::reply::TOO_MANY_CONNECTIONS;
use crate::proxy_protocol::Addresses;
use crate::worker::Worker;

/// Interval between sweeps for upstream connections that have been idle too long.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Delay after the system ran out of file descriptors or memory for a new connection.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// Serves clients until the ingress shuts down. Then returns when the last client connection has closed, or immediately
/// on a forced stop.
pub(crate) async fn run(worker: Arc<Worker>, listeners: Vec<(Scheme, TcpListener)>) {
    let accept_tasks = TaskTracker::new();
    for (scheme, listener) in listeners {
        let worker = Arc::clone(&worker);
        accept_tasks.spawn(async move {
            tokio::select! {
                () = worker.draining.cancelled() => {}
                () = accept(&worker, scheme, &listener) => {}
            }
        });
    }
    tokio::select! {
        () = worker.draining.cancelled() => {}
        () = sweep(&worker) => {}
    }
    accept_tasks.close();
    accept_tasks.wait().await;
    worker.clients.close();
    tokio::select! {
        () = worker.clients.wait() => {}
        () = worker.shared.stop.killed.cancelled() => {}
    }
}

async fn sweep(worker: &Worker) {
    let max_idle = worker.shared.limits.upstream_idle_timeout;
    loop {
        tokio::time::sleep(SWEEP_INTERVAL.min(max_idle)).await;
        let upstreams = worker.shared.state().registry.all();
        for upstream in upstreams {
            upstream.sweep(worker.index, max_idle);
        }
    }
}

async fn accept(worker: &Arc<Worker>, scheme: Scheme, listener: &TcpListener) {
    loop {
        match listener.accept().await {
            Ok((stream, client)) => admit(worker, scheme, stream, client),
            // The client disconnected before its connection was accepted.
            Err(error) if matches!(error.kind(), io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset) => {
            }
            // The daemon has shut the socket down, because the configured address has changed.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => return,
            Err(error) => {
                tracing::warn!(%error, "the ingress failed to accept a connection");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

fn admit(worker: &Arc<Worker>, scheme: Scheme, stream: TcpStream, client: SocketAddr) {
    let Ok(server) = stream.local_addr() else { return };
    let stats = worker.stats();
    let Some(guard) = worker.shared.clients.acquire(client.ip()) else {
        if let Some(stats) = stats {
            stats.rejected.fetch_add(1, Relaxed);
        }
        // The socket buffer is empty, so one attempt is enough. If it fails, the client receives no response.
        if scheme == Scheme::Http {
            let _written = stream.try_write(TOO_MANY_CONNECTIONS);
        }
        return;
    };
    if let Some(stats) = stats {
        stats.opened.fetch_add(1, Relaxed);
    }
    let remote = Remote {
        addresses: Addresses { client, server },
        local_ip: server.ip(),
        scheme,
        is_trusted: worker.shared.is_trusted_proxy(client.ip()),
        guard,
    };
    let connection_worker = Arc::clone(worker);
    worker.clients.spawn(async move {
        if let Err(error) = connection::serve(connection_worker, stream, remote).await {
            tracing::debug!(%client, %error, "client connection closed");
        }
    });
}
