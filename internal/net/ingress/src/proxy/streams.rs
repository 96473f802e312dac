//! Serves the streams of an HTTP/2 connection, each with its own timer.
//!
//! A stream that the client stalls must not terminate the other streams.

use std::error::Error;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Instant, SystemTime};

use bytes::Buf as _;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use http::header::{CONNECTION, CONTENT_LENGTH, DATE, HeaderValue, TE, TRANSFER_ENCODING, UPGRADE};
use http::response::Parts;
use http::{Request, Response};
use http_body::Body as _;

use crate::client::activity::TimerDecision;
use crate::client::http2_body::Http2Body;
use crate::proxy::exchange::{Chunk, Exchange};
use crate::proxy::request_body::ClientBody;
use crate::proxy::response_body::{ResponseBody, ResponseError};

/// Serves a stream in a task of the connection's worker.
pub(crate) fn spawn(exchange: Arc<Exchange>, request: Request<Option<Http2Body>>, mut reply: SendResponse<Chunk>) {
    let worker = Arc::clone(&exchange.client.worker);
    let response_future =
        Box::pin(super::serve(Arc::clone(&exchange), request.map(|body| body.map(ClientBody::Http2))));
    worker.clients.spawn(async move {
        let served = async {
            let response = abort_on_reset(&mut reply, response_future).await?;
            send(&exchange, &mut reply, response).await
        };
        if let Err(reason) = with_stall_timeout(&exchange, served).await {
            reply.send_reset(reason);
        }
    });
}

async fn with_stall_timeout(
    exchange: &Exchange,
    stream: impl Future<Output = Result<(), Reason>>,
) -> Result<(), Reason> {
    let timeout = exchange.client.worker.shared.limits.stall_timeout;
    let mut stream = pin!(stream);
    let mut timer = pin!(tokio::time::sleep(timeout));
    poll_fn(|cx| {
        if let Poll::Ready(result) = stream.as_mut().poll(cx) {
            return Poll::Ready(result);
        }
        loop {
            ready!(timer.as_mut().poll(cx));
            match exchange.decision(Instant::now()) {
                TimerDecision::RecheckAt(next) => timer.as_mut().reset(next.into()),
                TimerDecision::Close => return Poll::Ready(Err(Reason::CANCEL)),
            }
        }
    })
    .await
}

/// Aborts the request if the client resets the stream.
async fn abort_on_reset<F: Future + Unpin>(
    reply: &mut SendResponse<Chunk>,
    mut response_future: F,
) -> Result<F::Output, Reason> {
    poll_fn(|cx| match Pin::new(&mut response_future).poll(cx) {
        Poll::Ready(response) => Poll::Ready(Ok(response)),
        Poll::Pending => reply.poll_reset(cx).map(|_| Err(Reason::CANCEL)),
    })
    .await
}

async fn send(
    exchange: &Exchange,
    reply: &mut SendResponse<Chunk>,
    response: Response<ResponseBody>,
) -> Result<(), Reason> {
    let (mut head, mut body) = response.into_parts();
    complete_head(&mut head, &body);
    let mut stream = reply
        .send_response(Response::from_parts(head, ()), body.is_end_stream())
        .map_err(|_ended| Reason::INTERNAL_ERROR)?;
    if body.is_end_stream() {
        return Ok(());
    }
    poll_fn(|cx| poll_forward(&mut body, &mut stream, cx)).await?;
    drop(body);
    // The stream timer still covers the last chunk. The library drops that chunk when the stream or connection closes.
    poll_fn(|cx| exchange.poll_chunk_sent(cx)).await;
    Ok(())
}

/// Forwards the body to the stream. The library needs no buffer limit, because the body yields a chunk only after the
/// previous one is sent.
fn poll_forward(
    body: &mut ResponseBody,
    stream: &mut SendStream<Chunk>,
    cx: &mut Context<'_>,
) -> Poll<Result<(), Reason>> {
    while stream.poll_reset(cx).is_pending() {
        let frame = ready!(Pin::new(&mut *body).poll_frame(cx)).transpose().map_err(|error| reset_reason(&error))?;
        let (chunk, is_last) = match frame.map(|frame| frame.into_data()) {
            None => (bytes::Bytes::new().into(), true),
            Some(Ok(chunk)) => (chunk, body.is_end_stream()),
            Some(Err(frame)) => {
                let trailers = frame.into_trailers().unwrap_or_default();
                return Poll::Ready(stream.send_trailers(trailers).map_err(|_ended| Reason::INTERNAL_ERROR));
            }
        };
        // Clients treat a large number of empty frames as an attack.
        if chunk.has_remaining() || is_last {
            stream.send_data(chunk, is_last).map_err(|_ended| Reason::INTERNAL_ERROR)?;
        }
        if is_last {
            return Poll::Ready(Ok(()));
        }
    }
    Poll::Ready(Err(Reason::CANCEL))
}

/// Adds the headers that a server must send, and removes those that HTTP/2 forbids (RFC 9113, 8.2.2).
fn complete_head(head: &mut Parts, body: &ResponseBody) {
    for name in [CONNECTION, TE, TRANSFER_ENCODING, UPGRADE] {
        head.headers.remove(name);
    }
    for name in ["keep-alive", "proxy-connection"] {
        head.headers.remove(name);
    }
    if !head.headers.contains_key(DATE)
        && let Ok(date) = HeaderValue::try_from(httpdate::fmt_http_date(SystemTime::now()))
    {
        head.headers.insert(DATE, date);
    }
    if let Some(length) = body.size_hint().exact()
        && !body.is_end_stream()
    {
        head.headers.entry(CONTENT_LENGTH).or_insert_with(|| length.into());
    }
}

/// Returns the reason with which an h2c replica reset its stream. The client needs it, because gRPC derives its status
/// from it.
fn reset_reason(error: &ResponseError) -> Reason {
    let mut causes = std::iter::successors(error.source(), |&cause| cause.source());
    causes.find_map(|cause| cause.downcast_ref::<h2::Error>()?.reason()).unwrap_or(Reason::INTERNAL_ERROR)
}
