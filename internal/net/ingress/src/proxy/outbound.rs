//! Sends a request to a replica: chooses a replica, retries on another after a failure, and waits for one that is
//! starting.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use http::header::{CONNECTION, CONTENT_LENGTH, HOST, HeaderMap, HeaderValue, TRANSFER_ENCODING, UPGRADE};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{Method, Request, Uri, Version};
use tokio::time::Instant;

use super::attempt::{self, Failure, UpstreamResponse};
use super::reply::Rejection;
use super::request_body::{Upload, UploadGuard};
use super::response_body::BorrowedConnection;
use super::rewind::Rewind;
use super::routing::Routed;
use crate::client::admission::ClientGuard;
use crate::routes::live_route::LiveRoute;
use crate::routes::table::UpstreamProtocol;
use crate::upstream::body::RequestBody;
use crate::upstream::{InFlightGuard, UpstreamSet};
use crate::worker::Worker;

/// How often a waiting request retries, unless the table changes sooner. No event signals that an application has
/// started listening.
const REPLICA_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Which of a route's services receives a request.
#[derive(Clone, Copy)]
pub(super) enum Recipient {
    /// The service that handles the request. `preferred` is the upstream named by a sticky cookie.
    Service {
        preferred: Option<u64>,
    },
    AuthService,
}

/// A request being sent to a replica, with all the state that a retry needs.
pub(super) struct Outbound<'a> {
    routed: &'a Routed<'a>,
    /// The route from the current table, once the first choice has failed.
    reloaded: Option<Arc<LiveRoute>>,
    recipient: Recipient,
    path: PathAndQuery,
    upload: Option<Arc<Upload>>,
    /// A copy of the request head, for a retry after it was written. `None` if the request must not be sent twice.
    retry_head: Option<(Method, HeaderMap)>,
    /// The state for replaying the request. Set from the first attempt on an h2c replica onward.
    rewind: Option<Rewind>,
    /// Replicas that failed.
    failed_upstreams: Vec<SocketAddr>,
    retries: u32,
    /// Whether to use only new connections. An idle connection turned out to be closed, and others may be closed too.
    fresh_only: bool,
    /// The deadline of the wait for a starting replica, and the request's slot among the waiting requests.
    waiting: Option<(Instant, ClientGuard)>,
}

impl<'a> Outbound<'a> {
    pub(super) fn new(
        routed: &'a Routed<'a>,
        recipient: Recipient,
        path: PathAndQuery,
        upload: Option<Arc<Upload>>,
    ) -> Self {
        Outbound {
            routed,
            reloaded: None,
            recipient,
            path,
            upload,
            retry_head: None,
            rewind: None,
            failed_upstreams: Vec::new(),
            retries: 0,
            fresh_only: false,
            waiting: None,
        }
    }

    /// Sends the request. After a retryable failure, resends it, usually to another replica.
    pub(super) async fn send(mut self, mut request: Request<RequestBody>) -> Result<UpstreamResponse, Rejection> {
        let Routed { client, origin, .. } = self.routed;
        let worker = &client.worker;
        let mut addresses = client.remote.addresses;
        addresses.client.set_ip(origin.address);
        if self.upload.is_none() && request.method().is_idempotent() {
            self.retry_head = Some((request.method().clone(), request.headers().clone()));
        }
        loop {
            let target = match self.choose() {
                Some(target) => target,
                None => Box::pin(self.wait_for_replica()).await?,
            };
            if matches!(self.recipient, Recipient::Service { .. }) {
                self.routed.last_upstream.store(target.upstream().id, Relaxed);
            }
            // HTTP/2 has no upgrades. Most h2c servers accept them over HTTP/1.1 on the same port.
            let tries_upgrade =
                target.upstream().key.protocol == UpstreamProtocol::H2c && request.headers().contains_key(UPGRADE);
            let protocol = if tries_upgrade { UpstreamProtocol::Http1 } else { target.upstream().key.protocol };
            if protocol == UpstreamProtocol::H2c && self.retry_head.is_none() && self.rewind.is_none() {
                self.rewind = Some(Rewind::record(&mut request, self.upload.as_ref()));
            }
            self.adapt(&mut request, protocol)?;
            let result = match protocol {
                UpstreamProtocol::Http1 | UpstreamProtocol::ProxyV2 => {
                    attempt::http1(worker, target, request, &addresses, None, self.fresh_only).await
                }
                UpstreamProtocol::Https => {
                    let name = self.routed.destination.server_name(target.upstream().key.address.ip());
                    Box::pin(attempt::http1(worker, target, request, &addresses, Some(&name), self.fresh_only)).await
                }
                UpstreamProtocol::H2c => {
                    Box::pin(attempt::http2(worker, target, request, &addresses, self.fresh_only)).await
                }
            };
            match result {
                Ok(UpstreamResponse { response, borrowed_connection }) => {
                    let borrowed_connection =
                        BorrowedConnection { _upload: self.upload.map(UploadGuard), ..borrowed_connection };
                    return Ok(UpstreamResponse { response, borrowed_connection });
                }
                Err((Failure::NoResponse { reused: false, .. } | Failure::InvalidResponse, _)) if tries_upgrade => {
                    let (method, mut headers) = self.retry_head.clone().ok_or(Rejection::Upstream)?;
                    headers.remove(UPGRADE);
                    request = rebuild(method, headers);
                }
                Err((failure, target)) => request = self.after_failure(worker, failure, &target)?,
            }
            self.reload()?;
        }
    }

    fn upstreams(&self) -> Option<&UpstreamSet> {
        let route = self.reloaded.as_deref().unwrap_or(self.routed.route);
        match self.recipient {
            Recipient::Service { .. } => Some(&route.upstreams),
            Recipient::AuthService => route.auth_upstreams.as_deref(),
        }
    }

    fn choose(&self) -> Option<InFlightGuard> {
        let worker = &self.routed.client.worker;
        let upstreams = self.upstreams()?;
        let now_ms = worker.shared.clock.now_ms();
        let preferred = match self.recipient {
            Recipient::Service { preferred } => preferred.and_then(|id| upstreams.take_by_id(id, now_ms)),
            Recipient::AuthService => None,
        };
        preferred.or_else(|| upstreams.choose(worker.random(), now_ms, &self.failed_upstreams))
    }

    /// Reloads the replicas from the current table. The request passed only the checks of its own route, so it never
    /// switches to another route.
    fn reload(&mut self) -> Result<(), Rejection> {
        let route = self.routed.current_route()?;
        if route.state.name != self.routed.route.state.name {
            return Err(Rejection::NoReplica);
        }
        self.reloaded = Some(route);
        Ok(())
    }

    fn expects_replica(&self) -> bool {
        let shared = &self.routed.client.worker.shared;
        self.upstreams().is_some_and(|set| {
            set.expects_replica(shared.clock.now_ms()) || (shared.expects_mesh_outage() && set.has_remote())
        })
    }

    /// Waits for a replica as long as one is starting. The request body remains unread in the meantime.
    async fn wait_for_replica(&mut self) -> Result<InFlightGuard, Rejection> {
        let shared = &self.routed.client.worker.shared;
        let rejection = if self.failed_upstreams.is_empty() && self.retries == 0 {
            Rejection::NoReplica
        } else {
            Rejection::Upstream
        };
        let mut table = shared.changed.subscribe();
        loop {
            self.reload()?;
            if let Some(target) = self.choose() {
                return Ok(target);
            }
            if !self.expects_replica() {
                return Err(rejection);
            }
            if self.waiting.is_none() {
                let limit = if self.upstreams().is_some_and(|set| set.scales_to_zero) {
                    shared.request_waits.notify_one();
                    shared.limits.wake_timeout
                } else {
                    shared.limits.replica_wait_timeout
                };
                self.waiting = shared
                    .waiting_requests
                    .acquire(self.routed.origin.address)
                    .map(|slot| (Instant::now() + limit, slot));
            }
            if self.waiting.as_ref().is_none_or(|(end, _)| Instant::now() >= *end) {
                return Err(rejection);
            }
            let _unchanged = tokio::time::timeout(REPLICA_POLL_INTERVAL, table.changed()).await;
            self.failed_upstreams.clear();
        }
    }

    /// Adapts the request's target, version and framing to the upstream's protocol.
    fn adapt(&self, request: &mut Request<RequestBody>, protocol: UpstreamProtocol) -> Result<(), Rejection> {
        let host = &self.routed.destination.host;
        let path = &self.path;
        match protocol {
            UpstreamProtocol::Http1 | UpstreamProtocol::ProxyV2 | UpstreamProtocol::Https => {
                // Most requests already have the right target. A request that was previously tried over HTTP/2 has lost
                // its Host header.
                if request.uri().authority().is_some() || request.uri().path_and_query() != Some(path) {
                    *request.uri_mut() = Uri::from(path.clone());
                    request.headers_mut().insert(HOST, host.clone());
                }
                *request.version_mut() = Version::HTTP_11;
                if self.upload.is_some() && !request.headers().contains_key(CONTENT_LENGTH) {
                    request.headers_mut().insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
                }
            }
            UpstreamProtocol::H2c => {
                let mut parts = http::uri::Parts::default();
                parts.scheme = Some(Scheme::HTTP);
                parts.authority = Some(Authority::try_from(host.as_bytes()).map_err(|_| Rejection::BadHost)?);
                parts.path_and_query = Some(path.clone());
                *request.uri_mut() = Uri::from_parts(parts).map_err(|_| Rejection::BadHost)?;
                *request.version_mut() = Version::HTTP_2;
                // A bidirectional streaming call may be idle for a long time. Pings detect whether its client is still
                // alive.
                if let Some(upload) = &self.upload
                    && self.routed.client.activity.is_multiplexed()
                    && !request.headers().contains_key(CONTENT_LENGTH)
                {
                    upload.mark_streaming_call();
                }
                for name in [HOST, TRANSFER_ENCODING, CONNECTION, UPGRADE] {
                    request.headers_mut().remove(name);
                }
            }
        }
        Ok(())
    }

    /// Records a failed attempt, and returns the request if it may be retried.
    fn after_failure(
        &mut self,
        worker: &Worker,
        failure: Failure,
        target: &InFlightGuard,
    ) -> Result<Request<RequestBody>, Rejection> {
        if let Some(upload) = &self.upload {
            if upload.is_too_large() {
                return Err(Rejection::BodyTooLarge);
            }
            if upload.is_broken() {
                return Err(Rejection::BadBody);
            }
        }
        let upstream = target.upstream();
        let is_starting = matches!(failure, Failure::ConnectFailed(_)) && self.expects_replica();
        let (request, rejection, was_reused) = match failure {
            Failure::ConnectFailed(request) => (Some(request), Rejection::Upstream, false),
            Failure::NoResponse { request, reused } => (request, Rejection::Upstream, reused),
            Failure::Unprocessed { reused } => {
                (self.rewind.as_ref().and_then(Rewind::request).map(Box::new), Rejection::Upstream, reused)
            }
            Failure::InvalidResponse => return Err(Rejection::Upstream),
        };
        if was_reused {
            // An upstream that has closed an idle connection may still be healthy.
            self.fresh_only = true;
        } else {
            upstream.eject(worker.shared.clock.now_ms(), worker.shared.limits.ejection_period);
            self.failed_upstreams.push(upstream.key.address);
            tracing::debug!(address = %upstream.key.address, "upstream failed; ejecting it temporarily");
        }
        let stats = worker.stats();
        if let Some(stats) = stats {
            stats.upstream_failures.fetch_add(1, Relaxed);
        }
        let request = match (request, &self.retry_head) {
            (Some(request), _) => *request,
            (None, Some((method, headers))) => rebuild(method.clone(), headers.clone()),
            (None, None) => return Err(rejection),
        };
        // A failed connection to a starting replica does not count as a retry. Each replica is tried once, and
        // `wait_for_replica` then enforces the timeout.
        if is_starting {
            return Ok(request);
        }
        if self.retries >= worker.shared.limits.retries {
            return Err(rejection);
        }
        self.retries += 1;
        if let Some(stats) = stats {
            stats.retries.fetch_add(1, Relaxed);
        }
        Ok(request)
    }
}

fn rebuild(method: Method, headers: HeaderMap) -> Request<RequestBody> {
    let mut request = Request::new(RequestBody::Empty);
    *request.method_mut() = method;
    *request.headers_mut() = headers;
    request
}
