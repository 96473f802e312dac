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
use super::reply::{self, Refusal};
use super::response_body::ResponseBody;
use super::routing::Destination;
use crate::dashboard::DashboardRequest;
use crate::listen::Scheme;
use crate::upstream::body::RequestBody;

/// The daemon enforces a lower limit, and reports it in its error.
const BODY_BYTES: usize = 16 * 1024;
const BODY_TIME: Duration = Duration::from_secs(10);

pub(super) async fn answer(
    exchange: Arc<Exchange>,
    origin: Origin,
    destination: &Destination,
    request: Request<RequestBody>,
) -> Result<Response<ResponseBody>, Refusal> {
    let shared = &exchange.client.worker.shared;
    // Redirect even if there is no certificate yet, because dashboard traffic must never be sent in plaintext.
    if origin.scheme != Scheme::Https {
        return reply::redirect(StatusCode::PERMANENT_REDIRECT, destination.https_url(shared.https_port));
    }
    if !headers::is_plainly_framed(request.headers()) {
        return Err(Refusal::TransferCoding);
    }
    let place = shared.dashboard_requests.enter(origin.address).ok_or(Refusal::DashboardBusy)?;
    if !exchange.reserve(headers::size_of(request.headers()), request.body().size_hint().upper()) {
        return Err(Refusal::ClientMemory);
    }
    let (mut head, body) = request.into_parts();
    head.headers.insert(HOST, destination.host.clone());
    let body = tokio::time::timeout(BODY_TIME, read_whole(body)).await.map_err(|_| Refusal::BadBody)??;
    let (request, answered) = DashboardRequest::new(Request::from_parts(head, body), origin.address);
    let daemon = shared.dashboard.as_ref().ok_or(Refusal::DashboardBusy)?;
    daemon.try_send(request).map_err(|_| Refusal::DashboardBusy)?;
    let answer = answered.await.map_err(|_| Refusal::DashboardBusy)?;
    exchange.answer_begins();
    Ok(answer.map(|pieces| ResponseBody::dashboard(pieces, exchange, place)))
}

async fn read_whole(mut body: RequestBody) -> Result<Bytes, Refusal> {
    let mut whole = BytesMut::new();
    while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
        whole.extend_from_slice(&frame.map_err(|_| Refusal::BadBody)?.into_data().unwrap_or_default());
        if whole.len() > BODY_BYTES {
            return Err(Refusal::BodyTooLarge);
        }
    }
    Ok(whole.freeze())
}
