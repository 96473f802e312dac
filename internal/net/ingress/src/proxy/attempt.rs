//! Makes one attempt to send a request to one replica, on a pooled or new connection.

use std::sync::Arc;

use http::{Request, Response};
use hyper::body::Incoming;

use super::response_body::BorrowedConnection;
use crate::proxy_protocol::Addresses;
use crate::upstream::body::RequestBody;
use crate::upstream::http2_pool::Window;
use crate::upstream::{InFlightGuard, connect};
use crate::worker::Worker;

/// The head of a replica's response, and the connection on which the body follows.
pub(super) struct UpstreamResponse {
    pub(super) response: Response<Incoming>,
    pub(super) borrowed_connection: BorrowedConnection,
}

/// Why an attempt failed.
pub(super) enum Failure {
    /// No connection could be opened, so the request was not sent.
    ConnectFailed(Box<Request<RequestBody>>),
    /// The connection closed before the response started. `request` is set if it was never written.
    NoResponse { request: Option<Box<Request<RequestBody>>>, reused: bool },
    /// An h2c replica reported that it did not process the request.
    Unprocessed { reused: bool },
    /// The response is not valid HTTP.
    InvalidResponse,
}

type AttemptResult = Result<UpstreamResponse, (Failure, InFlightGuard)>;

pub(super) async fn http1(
    worker: &Arc<Worker>,
    target: InFlightGuard,
    request: Request<RequestBody>,
    addresses: &Addresses,
    server_name: Option<&str>,
    fresh_only: bool,
) -> AttemptResult {
    let limits = &worker.shared.limits;
    let idle = if fresh_only {
        None
    } else {
        target.upstream().take_http1(worker.index, limits.upstream_idle_timeout, server_name)
    };
    let reused = idle.is_some();
    let mut connection = match idle {
        Some(connection) => connection,
        None => match Box::pin(connect::http1(worker, target.upstream(), addresses, server_name)).await {
            Ok(connection) => connection,
            Err(error) => {
                tracing::debug!(address = %target.upstream().key.address, %error, "cannot connect to the upstream");
                return Err((Failure::ConnectFailed(Box::new(request)), target));
            }
        },
    };
    let response = connection.sender.try_send_request(request).await;
    match response {
        Ok(response) => Ok(UpstreamResponse {
            response,
            borrowed_connection: BorrowedConnection {
                worker: Arc::clone(worker),
                target,
                connection: Some(connection),
                _stream: None,
                _upload: None,
            },
        }),
        Err(mut error) => {
            let request = error.take_message().map(Box::new);
            Err((classify_error(error.error(), request, reused), target))
        }
    }
}

pub(super) async fn http2(
    worker: &Arc<Worker>,
    target: InFlightGuard,
    request: Request<RequestBody>,
    addresses: &Addresses,
    fresh_only: bool,
) -> AttemptResult {
    let permit =
        target.upstream().key.remote.and_then(|_| Arc::clone(&worker.shared.remote_responses).try_acquire_owned().ok());
    let window = if permit.is_some() { Window::Wide } else { Window::Narrow };
    let shared = if fresh_only { None } else { target.upstream().find_http2(worker.index, window) };
    let reused = shared.is_some();
    let mut connection = match shared {
        Some(connection) => connection,
        None => match connect::http2(worker, target.upstream(), addresses, window).await {
            Ok(connection) => connection,
            Err(_error) => return Err((Failure::ConnectFailed(Box::new(request)), target)),
        },
    };
    let response = connection.sender.try_send_request(request).await;
    match response {
        Ok(response) => {
            let _stream = Some(Box::new((connection, permit)));
            Ok(UpstreamResponse {
                response,
                borrowed_connection: BorrowedConnection {
                    worker: Arc::clone(worker),
                    target,
                    connection: None,
                    _stream,
                    _upload: None,
                },
            })
        }
        Err(mut error) => {
            let request = error.take_message().map(Box::new);
            Err((classify_error(error.error(), request, reused), target))
        }
    }
}

fn classify_error(error: &hyper::Error, request: Option<Box<Request<RequestBody>>>, reused: bool) -> Failure {
    if error.is_parse() {
        Failure::InvalidResponse
    } else if request.is_none() && is_unprocessed(error) {
        Failure::Unprocessed { reused }
    } else {
        Failure::NoResponse { request, reused }
    }
}

/// Returns whether the replica did not process the request. The library reports a GOAWAY error only to streams after
/// the last one that the replica processed.
fn is_unprocessed(error: &hyper::Error) -> bool {
    let cause = std::error::Error::source(error).and_then(|cause| cause.downcast_ref::<h2::Error>());
    cause.is_some_and(|cause| {
        cause.is_remote() && (cause.is_go_away() || cause.reason() == Some(h2::Reason::REFUSED_STREAM))
    })
}
