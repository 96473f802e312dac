//! Handles a request for the dashboard domain.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::header::HOST;
use http::{Request, Response, StatusCode};
use http_body::Body as _;

use super::exchange::Exchange;
use super::headers;
use super::origin::Origin;
use super::reply::{self, Rejection};
use super::response_body::ResponseBody;
use super::routing::Destination;
use crate::dashboard::DashboardRequest;
use crate::listen::Scheme;
use crate::upstream::body::RequestBody;

/// Enough for the webhook of a large push. For forms, the daemon enforces a lower limit.
const MAX_BODY_BYTES: usize = 256 * 1024;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn response(
    exchange: Arc<Exchange>,
    origin: Origin,
    destination: &Destination,
    request: Request<RequestBody>,
) -> Result<Response<ResponseBody>, Rejection> {
    let shared = &exchange.client.worker.shared;
    // Redirect even if there is no certificate yet, because dashboard traffic must never be sent in plaintext.
    if origin.scheme != Scheme::Https {
        return reply::redirect(StatusCode::PERMANENT_REDIRECT, destination.https_url(shared.https_port));
    }
    if !headers::has_supported_framing(request.headers()) {
        return Err(Rejection::TransferCoding);
    }
    let slot = shared.dashboard_requests.acquire(origin.address).ok_or(Rejection::DashboardBusy)?;
    if !exchange.reserve(headers::size_of(request.headers()), request.body().size_hint().upper()) {
        return Err(Rejection::ClientMemory);
    }
    let (mut head, body) = request.into_parts();
    head.headers.insert(HOST, destination.host.clone());
    let body = tokio::time::timeout(BODY_TIMEOUT, read_body(body)).await.map_err(|_| Rejection::BadBody)??;
    let (request, receiver) = DashboardRequest::new(Request::from_parts(head, body), origin.address);
    let daemon = shared.dashboard.as_ref().ok_or(Rejection::DashboardBusy)?;
    daemon.try_send(request).map_err(|_| Rejection::DashboardBusy)?;
    let mut response = receiver.await.map_err(|_| Rejection::DashboardBusy)?;
    headers::clean_response(response.headers_mut());
    exchange.mark_response_started();
    Ok(response.map(|chunks| ResponseBody::dashboard(chunks, exchange, slot)))
}

async fn read_body(mut body: RequestBody) -> Result<Bytes, Rejection> {
    let mut buffer = BytesMut::new();
    while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
        buffer.extend_from_slice(&frame.map_err(|_| Rejection::BadBody)?.into_data().unwrap_or_default());
        if buffer.len() > MAX_BODY_BYTES {
            return Err(Rejection::BodyTooLarge);
        }
    }
    Ok(buffer.freeze())
}
