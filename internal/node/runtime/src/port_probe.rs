//! Checks whether a container accepts TCP connections.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::net::TcpStream;

/// The timeout is short because the container is on this node, and the kernel accepts connections even if the process
/// is busy.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns whether a connection to an address is accepted.
pub type PortProbe = Arc<dyn Fn(SocketAddr) -> BoxFuture<'static, bool> + Send + Sync>;

/// Opens a TCP connection, and closes it without sending anything.
pub(crate) fn tcp() -> PortProbe {
    Arc::new(|address| {
        Box::pin(async move {
            matches!(tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_)))
        })
    })
}
