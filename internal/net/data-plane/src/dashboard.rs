//! Forwards dashboard requests from the data plane to the daemon, each as HTTP/1.1 over its own socket pair.
//!
//! Unlike a port on loopback, a socket pair cannot be reached by other local users, so the daemon can trust the client
//! address that comes with it.

use std::error::Error;
use std::future::pending;
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, Version};
use http_body::Body;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use jaco_ingress::DashboardRequest;
use tokio::net::UnixStream;
use tokio::sync::mpsc::Sender;

/// How long a request waits for a daemon that is down or hung, and for the daemon's response head.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// The ingress enforces a lower limit.
const MAX_BODY_BYTES: usize = 512 * 1024;

/// The daemon's end of a connection that carries one dashboard request.
#[derive(Debug)]
pub struct DashboardConnection {
    pub(crate) socket: OwnedFd,
    pub(crate) client: IpAddr,
}

impl DashboardConnection {
    /// Calls `handle` with the request and the client address, and sends the response. Returns when the response is
    /// complete or the client has disconnected.
    pub async fn respond_with<B, F>(self, handle: impl Fn(Request<Bytes>, IpAddr) -> F + Clone)
    where
        B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + 'static,
        F: Future<Output = Response<B>>,
    {
        let Ok(stream) = UnixStream::from_std(self.socket.into()) else { return };
        let client = self.client;
        let service = service_fn(move |request: Request<Incoming>| {
            let handle = handle.clone();
            async move {
                let (head, body) = request.into_parts();
                let body = Limited::new(body, MAX_BODY_BYTES).collect().await.map_err(io::Error::other)?;
                io::Result::Ok(handle(Request::from_parts(head, body.to_bytes()), client).await)
            }
        });
        let mut server = hyper::server::conn::http1::Builder::new();
        let _disconnected = server.header_read_timeout(None).serve_connection(TokioIo::new(stream), service).await;
    }
}

/// Passes a request to the daemon through `connections`, and relays the response.
pub(crate) async fn forward(request: DashboardRequest, connections: Sender<DashboardConnection>) -> io::Result<()> {
    let (ours, theirs) = UnixStream::pair()?;
    let socket = theirs.into_std()?.into();
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(ours));
    let (mut sender, connection) = handshake.await.map_err(io::Error::other)?;
    let respond = request.respond_with(|mut request, client| async move {
        *request.version_mut() = Version::HTTP_11;
        let exchange = async {
            connections.send(DashboardConnection { socket, client }).await.ok()?;
            sender.send_request(request.map(Full::new)).await.ok()
        };
        tokio::time::timeout(RESPONSE_TIMEOUT, exchange).await.ok()?
    });
    let drive = async {
        let _closed = connection.await;
        pending::<()>().await;
    };
    tokio::select! {
        () = respond => {}
        () = drive => {}
    }
    Ok(())
}
