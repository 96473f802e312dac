//! Forwards a request to a replica of its route, and passes the answer back to the client.
//!
//! Everything that concerns a single request belongs here: its header fields, its bodies, its retries, and the answers that the ingress
//! gives itself.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use http::header::{CONNECTION, CONTENT_LENGTH, HOST, HeaderMap, HeaderValue, TRANSFER_ENCODING, UPGRADE};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{Method, Request, Response, StatusCode, Uri, Version};
use http_body::Body as _;
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;

use crate::client::ClientConnection;
use crate::routes::path::Target;
use crate::routes::table::UpstreamProtocol;
use crate::upstream::InFlightGuard;
use crate::upstream::body::RequestBody;
use crate::upstream::connect;
use crate::worker::Worker;
use exchange::Exchange;
use reply::Refusal;
use request_body::{EndsUpload, Upload, stream_body};
use response_body::{BorrowedConnection, ResponseBody, Tally};

pub(crate) mod exchange;
mod headers;
pub(crate) mod reply;
pub(crate) mod request_body;
pub(crate) mod response_body;
pub(crate) mod streams;
mod tunnel;

/// Answers one request. Never fails: a request that cannot be forwarded gets an answer from the ingress itself.
pub(crate) async fn serve(
    client: Arc<ClientConnection>,
    request: Request<Incoming>,
) -> Result<Response<ResponseBody>, Infallible> {
    let mut tally = Tally::begin(&client);
    let version = request.version();
    let mut response = match forward(&client, request).await {
        Ok(response) => response,
        Err(refusal) => refusal.response(),
    };
    tally.status = response.status().as_u16();
    if client.worker.is_draining() && version < Version::HTTP_2 && response.status() != StatusCode::SWITCHING_PROTOCOLS
    {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    Ok(response.map(|body| body.with_tally(tally)))
}

/// A request on its way to a replica, with everything that another try needs.
struct Outbound {
    host: HeaderValue,
    target: Target,
    upload: Option<Arc<Upload>>,
    /// Copy of the request's head, to send it again after it was written; `None` for a request that must not be sent twice.
    repeatable: Option<(Method, HeaderMap)>,
    /// Replicas that failed.
    tried: Vec<SocketAddr>,
    tries: u32,
    /// Use new connections only: an idle one turned out to be closed, and others may be closed as well.
    fresh_only: bool,
}

async fn forward(
    client: &Arc<ClientConnection>,
    request: Request<Incoming>,
) -> Result<Response<ResponseBody>, Refusal> {
    if request.method() == Method::CONNECT {
        return Err(Refusal::Connect);
    }
    let limit = client.worker.shared.limits.request_body;
    let too_large = limit.is_some_and(|limit| request.body().size_hint().lower() > limit);
    let upgradable = request.version() == Version::HTTP_11 && request.body().is_end_stream();
    let (parts, body) = request.into_parts();
    let exchange = streams::exchange_of(client);
    let length = body.size_hint().upper();
    // From here on, a body that is dropped before its end is noticed.
    let (body, upload) = stream_body(body, limit, &exchange);
    let mut request = Request::from_parts(parts, body);
    let host = headers::host_of(&request).ok_or(Refusal::BadHost)?;
    let target = Target::of(request.uri()).map_err(|_| Refusal::BadPath)?;
    if upload.is_some() && !headers::is_plainly_framed(request.headers()) {
        return Err(Refusal::TransferCoding);
    }
    if too_large {
        return Err(Refusal::BodyTooLarge);
    }
    if !exchange.reserve(headers::size_of(request.headers()), length) {
        return Err(Refusal::ClientMemory);
    }
    let switch = headers::clean_request(request.headers_mut(), upgradable);
    let client_side = switch.as_ref().map(|_| hyper::upgrade::on(&mut request));
    if request.version() == Version::HTTP_2 {
        headers::join_cookies(request.headers_mut());
    }
    let mut outbound =
        Outbound { host, target, repeatable: None, upload, tried: Vec::new(), tries: 0, fresh_only: false };
    if request.uri().authority().is_some() {
        request.headers_mut().insert(HOST, outbound.host.clone());
    }
    headers::set_forwarded(request.headers_mut(), &client.address, outbound.host.clone());
    if let Some(protocol) = switch {
        request.headers_mut().insert(CONNECTION, HeaderValue::from_static("upgrade"));
        request.headers_mut().insert(UPGRADE, protocol);
    }
    if outbound.upload.is_none() && request.method().is_idempotent() {
        outbound.repeatable = Some((request.method().clone(), request.headers().clone()));
    }
    let (answer, mut borrowed) = outbound.send(&client.worker, request).await?;
    borrowed.upload = outbound.upload.take().map(EndsUpload);
    exchange.answer_begins();
    answer_client(client, answer, borrowed, client_side, exchange)
}

fn answer_client(
    client: &Arc<ClientConnection>,
    mut answer: Response<Incoming>,
    borrowed: BorrowedConnection,
    client_side: Option<OnUpgrade>,
    exchange: Arc<Exchange>,
) -> Result<Response<ResponseBody>, Refusal> {
    if answer.status() == StatusCode::SWITCHING_PROTOCOLS {
        // The client cannot follow an upstream that switches protocols without being asked.
        let client_side = client_side.ok_or(Refusal::Upstream)?;
        if let Some(connection) = borrowed.connection {
            // The task ends by itself when it has handed the socket over to the tunnel.
            connection.task.detach();
        }
        return Ok(tunnel::switch(client, client_side, answer, borrowed.target));
    }
    headers::clean_response(answer.headers_mut());
    *answer.version_mut() = Version::HTTP_11;
    Ok(answer.map(|body| ResponseBody::upstream(body, borrowed, exchange)))
}

/// Why a try failed.
enum Failure {
    /// No connection could be opened, so the request was not sent.
    Unconnected(Box<Request<RequestBody>>),
    /// The connection ended before an answer began; `request` is there if it was never written.
    Unanswered { request: Option<Box<Request<RequestBody>>>, reused: bool },
    /// The answer is not valid HTTP.
    Unreadable,
    /// No answer began in time.
    Timeout,
}

impl Outbound {
    /// Sends the request; after a failure that allows it, sends the request again, usually to another replica.
    async fn send(
        &mut self,
        worker: &Arc<Worker>,
        mut request: Request<RequestBody>,
    ) -> Result<(Response<Incoming>, BorrowedConnection), Refusal> {
        loop {
            let (target, path) = match self.pick(worker) {
                Ok(picked) => picked,
                // Every replica was tried and failed.
                Err(Refusal::NoReplica) if self.tries > 0 => return Err(Refusal::Upstream),
                Err(refusal) => return Err(refusal),
            };
            let protocol = target.upstream().key.protocol;
            self.adapt(&mut request, protocol, path)?;
            let sent = match protocol {
                UpstreamProtocol::Http1 => send_http1(worker, target, request, self.fresh_only).await,
                UpstreamProtocol::H2c => Box::pin(send_http2(worker, target, request)).await,
            };
            match sent {
                Ok(answered) => return Ok(answered),
                Err((failure, target)) => request = self.after_failure(worker, failure, &target)?,
            }
        }
    }

    /// Chooses the replica for this try; returns it with the path and query to send.
    fn pick(&self, worker: &Worker) -> Result<(InFlightGuard, PathAndQuery), Refusal> {
        let table = worker.shared.table.load();
        let host = self.host.to_str().map_err(|_| Refusal::BadHost)?;
        let (found, path) = table.router.find_target(host, &self.target).ok_or(Refusal::NoRoute)?;
        let target =
            found.value.choose(worker.random(), worker.shared.clock.now_ms(), &self.tried).ok_or(Refusal::NoReplica)?;
        Ok((target, without_prefix(path, found.strip)?))
    }

    /// Adapts the request's target, version and framing to the upstream's protocol.
    fn adapt(
        &self,
        request: &mut Request<RequestBody>,
        protocol: UpstreamProtocol,
        path: PathAndQuery,
    ) -> Result<(), Refusal> {
        match protocol {
            UpstreamProtocol::Http1 => {
                // Most requests already have the right target. A request that was tried over HTTP/2 before has lost its Host field.
                if request.uri().authority().is_some() || request.uri().path_and_query() != Some(&path) {
                    *request.uri_mut() = Uri::from(path);
                    request.headers_mut().insert(HOST, self.host.clone());
                }
                *request.version_mut() = Version::HTTP_11;
                if self.upload.is_some() && !request.headers().contains_key(CONTENT_LENGTH) {
                    request.headers_mut().insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
                }
            }
            UpstreamProtocol::H2c => {
                let mut parts = http::uri::Parts::default();
                parts.scheme = Some(Scheme::HTTP);
                parts.authority = Some(Authority::try_from(self.host.as_bytes()).map_err(|_| Refusal::BadHost)?);
                parts.path_and_query = Some(path);
                *request.uri_mut() = Uri::from_parts(parts).map_err(|_| Refusal::BadHost)?;
                *request.version_mut() = Version::HTTP_2;
                for name in [HOST, TRANSFER_ENCODING, CONNECTION, UPGRADE] {
                    request.headers_mut().remove(name);
                }
            }
        }
        Ok(())
    }

    /// Counts a failed try; returns the request if it may be sent again.
    fn after_failure(
        &mut self,
        worker: &Worker,
        failure: Failure,
        target: &InFlightGuard,
    ) -> Result<Request<RequestBody>, Refusal> {
        if let Some(upload) = &self.upload {
            if upload.is_too_large() {
                return Err(Refusal::BodyTooLarge);
            }
            if upload.is_broken() {
                return Err(Refusal::BadBody);
            }
        }
        let upstream = target.upstream();
        let (request, refusal, stale) = match failure {
            Failure::Unconnected(request) => (Some(request), Refusal::Upstream, false),
            Failure::Unanswered { request, reused } => (request, Refusal::Upstream, reused),
            Failure::Unreadable => return Err(Refusal::Upstream),
            Failure::Timeout => return Err(Refusal::UpstreamTimeout),
        };
        if stale {
            // An upstream that has closed an idle connection may still be healthy.
            self.fresh_only = true;
        } else {
            upstream.eject(worker.shared.clock.now_ms(), worker.shared.limits.eject_for);
            self.tried.push(upstream.key.address);
            tracing::debug!(address = %upstream.key.address, "upstream failed; left out for a while");
        }
        let stats = worker.stats();
        if let Some(stats) = stats {
            stats.upstream_failures.fetch_add(1, Relaxed);
        }
        let request = match (request, &self.repeatable) {
            (Some(request), _) => *request,
            (None, Some((method, headers))) => rebuild(method.clone(), headers.clone()),
            (None, None) => return Err(refusal),
        };
        if self.tries >= worker.shared.limits.retries {
            return Err(refusal);
        }
        self.tries += 1;
        if let Some(stats) = stats {
            stats.retries.fetch_add(1, Relaxed);
        }
        Ok(request)
    }
}

/// Path and query without their first `strip` bytes.
fn without_prefix(whole: &PathAndQuery, strip: usize) -> Result<PathAndQuery, Refusal> {
    if strip == 0 {
        return Ok(whole.clone());
    }
    let rest = whole.as_str().get(strip..).unwrap_or_default();
    let stripped = if rest.starts_with('/') { rest.to_owned() } else { format!("/{rest}") };
    PathAndQuery::try_from(stripped).map_err(|_| Refusal::BadPath)
}

fn rebuild(method: Method, headers: HeaderMap) -> Request<RequestBody> {
    let mut request = Request::new(RequestBody::Empty);
    *request.method_mut() = method;
    *request.headers_mut() = headers;
    request
}

type Sent = Result<(Response<Incoming>, BorrowedConnection), (Failure, InFlightGuard)>;

async fn send_http1(
    worker: &Arc<Worker>,
    target: InFlightGuard,
    request: Request<RequestBody>,
    fresh_only: bool,
) -> Sent {
    let limits = &worker.shared.limits;
    let idle = if fresh_only { None } else { target.upstream().take_http1(worker.index, limits.upstream_idle_timeout) };
    let reused = idle.is_some();
    let mut connection = match idle {
        Some(connection) => connection,
        None => match Box::pin(connect::http1(worker, target.upstream())).await {
            Ok(connection) => connection,
            Err(error) => {
                tracing::debug!(address = %target.upstream().key.address, %error, "upstream not reached");
                return Err((Failure::Unconnected(Box::new(request)), target));
            }
        },
    };
    let answer = connection.sender.try_send_request(request);
    let answer = match limits.response_timeout {
        None => answer.await,
        Some(bound) => match Box::pin(tokio::time::timeout(bound, answer)).await {
            Ok(answer) => answer,
            Err(_elapsed) => return Err((Failure::Timeout, target)),
        },
    };
    match answer {
        Ok(answer) => Ok((
            answer,
            BorrowedConnection { worker: Arc::clone(worker), target, connection: Some(connection), upload: None },
        )),
        Err(mut error) => {
            let request = error.take_message().map(Box::new);
            Err((failure_of(error.error(), request, reused), target))
        }
    }
}

async fn send_http2(worker: &Arc<Worker>, target: InFlightGuard, request: Request<RequestBody>) -> Sent {
    let shared = target.upstream().shared_http2(worker.index);
    let reused = shared.is_some();
    let mut sender = match shared {
        Some(sender) => sender,
        None => match connect::http2(worker, target.upstream()).await {
            Ok(sender) => sender,
            Err(_error) => return Err((Failure::Unconnected(Box::new(request)), target)),
        },
    };
    let answer = sender.try_send_request(request);
    let answer = match worker.shared.limits.response_timeout {
        None => answer.await,
        Some(bound) => match tokio::time::timeout(bound, answer).await {
            Ok(answer) => answer,
            Err(_elapsed) => return Err((Failure::Timeout, target)),
        },
    };
    match answer {
        Ok(answer) => {
            Ok((answer, BorrowedConnection { worker: Arc::clone(worker), target, connection: None, upload: None }))
        }
        Err(mut error) => {
            let request = error.take_message().map(Box::new);
            Err((failure_of(error.error(), request, reused), target))
        }
    }
}

fn failure_of(error: &hyper::Error, request: Option<Box<Request<RequestBody>>>, reused: bool) -> Failure {
    if error.is_parse() { Failure::Unreadable } else { Failure::Unanswered { request, reused } }
}
