//! Forwards HTTP/1 requests from hyper's server to hyper's client, adding the three forwarding headers that the
//! compared proxies set.

use std::sync::{Mutex, PoisonError};

use hyper::Request;
use hyper::body::Incoming;
use hyper::header::{HeaderName, HeaderValue};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

static FORWARDED: [(HeaderName, HeaderValue); 3] = [
    (HeaderName::from_static("x-forwarded-for"), HeaderValue::from_static("127.0.0.1")),
    (HeaderName::from_static("x-forwarded-proto"), HeaderValue::from_static("http")),
    (HeaderName::from_static("x-forwarded-host"), HeaderValue::from_static("localhost")),
];

/// Serves the requests of one client.
pub(crate) async fn join(client: TcpStream, upstream: TcpStream) -> anyhow::Result<()> {
    let (sender, connection) =
        hyper::client::conn::http1::Builder::new().writev(false).handshake(TokioIo::new(upstream)).await?;
    let mut driver = JoinSet::new();
    driver.spawn(connection);
    let sender = Mutex::new(sender);
    let forward = service_fn(|mut request: Request<Incoming>| {
        request.headers_mut().extend(FORWARDED.iter().cloned());
        // The sender is always ready: its task runs on this thread, and reads each response before the client sends the
        // next request.
        sender.lock().unwrap_or_else(PoisonError::into_inner).send_request(request)
    });
    Ok(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(client), forward).await?)
}
