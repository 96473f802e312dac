//! Passes requests for the dashboard domain to the daemon's API, and relays its responses.
//!
//! The daemon renders pages on its own threads, so rendering delays no other request.

use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::pin;

use bytes::Bytes;
use http::{Request, Response};
use http_body::Body;
use tokio::sync::{mpsc, oneshot};

/// Maximum number of concurrent dashboard requests per node. An open page counts as one. The daemon's queue must hold
/// this many.
pub const MAX_DASHBOARD_REQUESTS: u32 = 1024;
/// Maximum number of concurrent dashboard requests per client address.
pub(crate) const MAX_DASHBOARD_REQUESTS_PER_CLIENT: u32 = 64;
/// Chunk size, so that a slow client holds no more of a page than it would of a replica's response.
const CHUNK_BYTES: usize = 16 * 1024;

/// The chunks of a response body, followed by `None`. If that last item is missing, the response was interrupted.
pub(crate) type Chunks = mpsc::Receiver<Option<Bytes>>;

/// A dashboard request that arrived over HTTPS.
#[derive(Debug)]
pub struct DashboardRequest {
    /// Includes the complete body and the `Host` header.
    request: Request<Bytes>,
    client: IpAddr,
    responder: oneshot::Sender<Response<Chunks>>,
}

impl DashboardRequest {
    pub(crate) fn new(request: Request<Bytes>, client: IpAddr) -> (Self, oneshot::Receiver<Response<Chunks>>) {
        let (responder, receiver) = oneshot::channel();
        (DashboardRequest { request, client, responder }, receiver)
    }

    /// Calls `handle` with the request and the client address, and sends its response, or 503 if it returns none.
    /// Returns when the client has received the complete response or has disconnected.
    pub async fn respond_with<B, F>(self, handle: impl FnOnce(Request<Bytes>, IpAddr) -> F)
    where
        B: Body<Data = Bytes>,
        F: Future<Output = Option<Response<B>>>,
    {
        let DashboardRequest { request, client, mut responder } = self;
        let response = tokio::select! {
            response = handle(request, client) => response,
            () = responder.closed() => None,
        };
        let Some((head, body)) = response.map(Response::into_parts) else { return };
        let (sender, chunks) = mpsc::channel(1);
        if responder.send(Response::from_parts(head, chunks)).is_ok() {
            tokio::select! {
                _ = forward_body(body, &sender) => {}
                () = sender.closed() => {}
            }
        }
    }
}

/// Sends the body in chunks. Returns `None` if the body failed or the client disconnected.
async fn forward_body(body: impl Body<Data = Bytes>, sender: &mpsc::Sender<Option<Bytes>>) -> Option<()> {
    let mut body = pin!(body);
    while let Some(frame) = poll_fn(|context| body.as_mut().poll_frame(context).map(|next| next.map(Result::ok))).await
    {
        let mut data = frame?.into_data().unwrap_or_default();
        while !data.is_empty() {
            sender.send(Some(data.split_to(data.len().min(CHUNK_BYTES)))).await.ok()?;
        }
    }
    sender.send(None).await.ok()
}
