//! Accepts connections on two threads, and opens an upstream connection for each.

use std::net::SocketAddr;

use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;

/// The same number of workers as the compared proxies.
const THREADS: usize = 2;

/// Serves each client and its upstream connection with `join`. Returns when a thread fails.
pub(crate) fn serve<F>(
    listen: SocketAddr,
    upstream: SocketAddr,
    join: fn(TcpStream, TcpStream) -> F,
) -> anyhow::Result<()>
where
    F: Future<Output = anyhow::Result<()>> + Send + 'static,
{
    let (ended, first_end) = std::sync::mpsc::channel();
    for ended in std::iter::repeat_n(ended, THREADS) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        std::thread::spawn(move || ended.send(runtime.block_on(accept(listen, upstream, join))));
    }
    first_end.recv()?
}

async fn accept<F>(listen: SocketAddr, upstream: SocketAddr, join: fn(TcpStream, TcpStream) -> F) -> anyhow::Result<()>
where
    F: Future<Output = anyhow::Result<()>> + Send + 'static,
{
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseport(true)?;
    socket.bind(listen)?;
    let listener = socket.listen(1024)?;
    let mut connections = JoinSet::new();
    loop {
        let (client, _) = listener.accept().await?;
        // Ignore the results, because the load generator reports failed connections.
        while connections.try_join_next().is_some() {}
        connections.spawn(async move {
            let upstream = TcpStream::connect(upstream).await?;
            client.set_nodelay(true)?;
            upstream.set_nodelay(true)?;
            join(client, upstream).await
        });
    }
}
