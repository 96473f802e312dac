//! Opens listening sockets, distributes them among the workers, and sets socket options on connections.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::net::TcpStream;

/// The default number of threads that serve HTTP.
pub(crate) const DEFAULT_WORKERS: usize = 2;

/// Number of connections that the kernel queues per socket before it drops new ones. `net.core.somaxconn` caps it.
const BACKLOG: i32 = 4096;

/// After a minute of inactivity, the kernel probes the peer, and closes the connection after six unanswered probes.
/// Otherwise the tunnels and long polls of dead clients would stay open forever.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(60)).with_interval(Duration::from_secs(10)).with_retries(6);

/// Enables `TCP_NODELAY` and keep-alive on a proxied connection, so that small messages are sent immediately and a dead
/// peer is detected.
pub(crate) fn set_socket_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    SockRef::from(stream).set_tcp_keepalive(&KEEPALIVE)
}

/// The two kinds of listeners.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scheme {
    /// Plain HTTP.
    Http,
    /// TLS.
    Https,
}

impl Scheme {
    /// Returns the scheme as it appears in a URL.
    pub fn as_str(self) -> &'static str {
        match self {
            Scheme::Http => "http",
            Scheme::Https => "https",
        }
    }
}

/// Where HTTP or HTTPS is served.
#[derive(Debug)]
pub enum HttpListener {
    /// Bind this address, with one socket per worker using `SO_REUSEPORT`.
    Bind(SocketAddr),
    /// Serve this open socket. Several sockets for one address are distributed among the workers; a single socket is
    /// shared by all of them.
    Inherited(TcpListener),
}

/// Opens one of several listening sockets on the same address.
fn bind_tcp(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = socket(address, Type::STREAM, Protocol::TCP)?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Opens the socket of a published port. Its address may be on another node, or be a floating IP that arrives later.
pub(crate) fn bind_port(address: SocketAddr, is_tcp: bool) -> io::Result<Socket> {
    let socket = if is_tcp {
        socket(address, Type::STREAM, Protocol::TCP)?
    } else {
        socket(address, Type::DGRAM, Protocol::UDP)?
    };
    socket.set_reuse_address(is_tcp)?;
    if address.is_ipv6() {
        socket.set_freebind_v6(true)?;
    } else {
        socket.set_freebind_v4(true)?;
    }
    socket.bind(&address.into())?;
    if is_tcp {
        socket.listen(BACKLOG)?;
    }
    Ok(socket)
}

fn socket(address: SocketAddr, kind: Type, protocol: Protocol) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind, Some(protocol))?;
    socket.set_nonblocking(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    Ok(socket)
}

/// Opens the sockets and distributes them: the outer vector has one entry for each worker.
pub(crate) fn per_worker(http: Vec<HttpListener>, workers: usize) -> io::Result<Vec<Vec<TcpListener>>> {
    let mut by_address: Vec<(SocketAddr, Vec<TcpListener>)> = Vec::new();
    for listener in http {
        let (address, sockets) = match listener {
            HttpListener::Bind(address) => bind_shared(address, workers)?,
            HttpListener::Inherited(socket) => {
                socket.set_nonblocking(true)?;
                (socket.local_addr()?, vec![socket])
            }
        };
        match by_address.iter_mut().find(|(known, _)| *known == address) {
            Some((_, known)) => known.extend(sockets),
            None => by_address.push((address, sockets)),
        }
    }
    let mut per_worker: Vec<Vec<TcpListener>> = (0..workers).map(|_| Vec::new()).collect();
    for (_, sockets) in by_address {
        let count = sockets.len();
        // Every socket needs a worker that accepts from it, and every worker needs a socket.
        for position in 0..count.max(workers) {
            if let (Some(socket), Some(worker)) =
                (sockets.get(position % count), per_worker.get_mut(position % workers))
            {
                worker.push(socket.try_clone()?);
            }
        }
    }
    Ok(per_worker)
}

/// Binds the sockets for one address, as [`HttpListener::Bind`] does with the default number of workers.
pub fn bind_http(address: SocketAddr) -> io::Result<Vec<TcpListener>> {
    Ok(bind_shared(address, DEFAULT_WORKERS)?.1)
}

/// Binds one socket per worker. For port 0 the system chooses a port once, and all sockets use it.
fn bind_shared(address: SocketAddr, workers: usize) -> io::Result<(SocketAddr, Vec<TcpListener>)> {
    // With `SO_REUSEPORT`, two daemons could share the port unnoticed, each receiving some of the requests. The address
    // is therefore first bound without it, which fails if another process is listening there.
    let probe = socket(address, Type::STREAM, Protocol::TCP)?;
    probe.set_reuse_address(true)?;
    probe.bind(&address.into())?;
    drop(probe);
    let first = bind_tcp(address)?;
    let address = first.local_addr()?;
    let mut sockets = vec![first];
    for _ in 1..workers {
        sockets.push(bind_tcp(address)?);
    }
    Ok((address, sockets))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn proxied_connection_has_keepalive_and_nodelay() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        set_socket_options(&stream).unwrap();
        let socket = SockRef::from(&stream);
        assert!(stream.nodelay().unwrap() && socket.keepalive().unwrap());
        assert_eq!(socket.tcp_keepalive_time().unwrap(), Duration::from_secs(60));
        assert_eq!(socket.tcp_keepalive_interval().unwrap(), Duration::from_secs(10));
        assert_eq!(socket.tcp_keepalive_retries().unwrap(), 6);
    }
}
