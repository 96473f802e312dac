//! Binds the daemon's own TCP ports, once per process.
//!
//! The ports are bound before anything else is built, even on a node without a cluster. A port conflict is therefore
//! reported at startup, and not just after the node has joined a cluster. While the node is not part of a cluster,
//! connections to `listen_addr` and `cluster_addr` are closed immediately.

use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use anyhow::Context;
use tokio_util::sync::CancellationToken;

use crate::config::Config;

/// The delay after a failed `accept`, because the process may be out of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Non-blocking listening sockets. Connections wait in their queues between cycles (runs of the daemon's components).
#[derive(Debug)]
pub(crate) struct Listeners {
    /// `cluster_addr`: other nodes.
    pub(crate) nodes: TcpListener,
    /// `listen_addr`: operators and joining nodes.
    pub(crate) api: TcpListener,
    /// `metrics_addr`.
    pub(crate) metrics: TcpListener,
}

impl Listeners {
    /// Binds all ports.
    ///
    /// # Errors
    /// Fails if a port is in use or an address does not belong to this host. The error includes the configuration key
    /// and its address.
    pub(crate) fn bind(config: &Config) -> anyhow::Result<Listeners> {
        Ok(Listeners {
            nodes: bind("cluster_addr", config.cluster_addr)?,
            api: bind("listen_addr", config.listen_addr)?,
            metrics: bind("metrics_addr", config.metrics_addr)?,
        })
    }

    /// Duplicates the sockets for one cycle.
    pub(crate) fn try_clone(&self) -> std::io::Result<Listeners> {
        Ok(Listeners { nodes: self.nodes.try_clone()?, api: self.api.try_clone()?, metrics: self.metrics.try_clone()? })
    }
}

/// Checks that the ingress ports are free before the node joins a cluster, without keeping them bound.
pub(crate) fn check_ingress_ports(config: &Config) -> anyhow::Result<()> {
    bind("http_addr", config.http_addr).and_then(|_| bind("https_addr", config.https_addr)).map(drop)
}

fn bind(key: &str, address: SocketAddr) -> anyhow::Result<TcpListener> {
    let listener = TcpListener::bind(address).with_context(|| format!("cannot bind {key} {address}"))?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Closes each connection immediately, until canceled.
pub(crate) async fn reject_all(listener: tokio::net::TcpListener, shutdown: CancellationToken) {
    let closing = async {
        loop {
            match listener.accept().await {
                Ok((stream, client)) => {
                    drop(stream);
                    tracing::debug!(%client, "closed a connection because this node is not part of a cluster");
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    };
    tokio::select! {
        () = closing => {}
        () = shutdown.cancelled() => {}
    }
}
