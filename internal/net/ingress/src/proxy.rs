//! Handles one request: finds its route, applies the route options, and forwards it to a replica.
//!
//! The order is: ACME challenge, dashboard, route, redirect to HTTPS, `allow`, `rate_limit`, `redirect`, `max_body`,
//! `basic_auth`, `forward_auth`, `headers`, replica.

use std::sync::Arc;
use std::time::Duration;

use http::header::{CONNECTION, HOST, HeaderName, HeaderValue, UPGRADE};
use http::uri::PathAndQuery;
use http::{Method, Request, Response, StatusCode, Version};
use http_body::Body as _;
use hyper::upgrade::OnUpgrade;

use crate::client::rates::Subject;
use crate::routes::path::Target;
use crate::shared::Shared;
use crate::upstream::body::RequestBody;
use attempt::UpstreamResponse;
use compress::Encoder;
use exchange::Exchange;
use failure::Failure;
use origin::Origin;
use outbound::{Outbound, Recipient};
use recorder::RequestRecorder;
use reply::Rejection;
use request_body::{ClientBody, Upload, stream_body};
use response_body::ResponseBody;
use routing::{Destination, Routed};

mod attempt;
mod basic_auth;
mod compress;
pub(crate) mod exchange;
mod failure;
mod forward_auth;
mod headers;
mod origin;
mod outbound;
mod recorder;
pub(crate) mod reply;
pub(crate) mod request_body;
pub(crate) mod response_body;
mod rewind;
mod routing;
mod sticky;
pub(crate) mod streams;
mod to_dashboard;
mod tunnel;

/// The health check endpoint for load balancers, served for any host.
const HEALTH_PATH: &str = "/.well-known/jaco/health";

/// The header of the health check response that has the age of the routing table, in seconds.
const TABLE_AGE: HeaderName = HeaderName::from_static("jaco-table-age");

type Outcome = Result<Response<ResponseBody>, Rejection>;

/// Handles one request. This never fails: if the request cannot be forwarded, the ingress generates the response
/// itself.
pub(crate) async fn serve(exchange: Arc<Exchange>, request: Request<Option<ClientBody>>) -> Response<ResponseBody> {
    let client = Arc::clone(&exchange.client);
    let shared = &client.worker.shared;
    let remote = &client.remote;
    let version = request.version();
    let mut origin = Origin { address: remote.addresses.client.ip().to_canonical(), scheme: remote.scheme };
    if remote.is_trusted {
        origin = origin.behind_proxy(request.headers(), |address| shared.is_trusted_proxy(address));
    }
    let line = shared.access_log.as_ref().map(|log| log.begin(&request, origin.address, origin.scheme.as_str()));
    let mut recorder = RequestRecorder::begin(&client, line);
    let mut response = route(exchange, origin, request, &mut recorder).await.unwrap_or_else(Rejection::response);
    recorder.status = response.status().as_u16();
    if client.worker.ends_keep_alive()
        && version < Version::HTTP_2
        && response.status() != StatusCode::SWITCHING_PROTOCOLS
    {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response.map(|body| body.with_recorder(recorder))
}

fn health(shared: &Shared) -> Response<ResponseBody> {
    let mut response =
        if shared.is_healthy() { reply::text(StatusCode::OK, "ok\n".into()) } else { Rejection::Unhealthy.response() };
    response.headers_mut().insert(TABLE_AGE, shared.table_age().as_secs().into());
    response
}

async fn route(
    exchange: Arc<Exchange>,
    origin: Origin,
    request: Request<Option<ClientBody>>,
    recorder: &mut RequestRecorder,
) -> Outcome {
    if request.method() == Method::CONNECT {
        return Err(Rejection::Connect);
    }
    let client = &Arc::clone(&exchange.client);
    let (parts, body) = request.into_parts();
    // From here on, dropping the body before its end is detected.
    let (body, upload) = stream_body(body, &exchange);
    let request = Request::from_parts(parts, body);
    // Check this before the Host header, because HAProxy's health check sends none.
    if request.uri().path() == HEALTH_PATH {
        return Ok(health(&client.worker.shared));
    }
    let destination = Destination {
        scheme: client.remote.scheme,
        host: headers::host_of(&request).ok_or(Rejection::BadHost)?,
        target: Target::of(request.uri()).map_err(|_| Rejection::BadPath)?,
    };
    let found = {
        let table = client.worker.shared.table.load();
        if let Some(reply) = destination.key_authorization(&table) {
            return Ok(reply::text(StatusCode::OK, reply));
        }
        if destination.is_dashboard(&table) { None } else { Some(destination.route(&table, client.remote.local_ip)?) }
    };
    let Some((route, path)) = found else {
        return Box::pin(to_dashboard::response(exchange, origin, &destination, request)).await;
    };
    let started_at = recorder.started_at;
    let method = request.method().clone();
    let routed =
        Routed { client, origin, destination, route: recorder.set_route(route), last_upstream: Default::default() };
    let outcome = match respond_without_replica(&routed, &path) {
        Some(outcome) => outcome,
        None => forward(&routed, path, request, upload, exchange).await,
    };
    let is_rejected = outcome.is_err();
    let mut response = outcome.unwrap_or_else(Rejection::response);
    if response.status().is_server_error() {
        failure::report(&routed, Failure { method: &method, started_at, status: response.status(), is_rejected });
    }
    routed.route.response_headers.apply(response.headers_mut());
    Ok(response)
}

/// Returns the redirect or rejection, if any, that depends on neither the request headers nor the body.
fn respond_without_replica(routed: &Routed<'_>, path: &PathAndQuery) -> Option<Outcome> {
    let Routed { client, origin, destination, route, .. } = routed;
    let shared = &client.worker.shared;
    if destination.needs_https(route, origin.scheme) {
        return Some(reply::redirect(StatusCode::PERMANENT_REDIRECT, destination.https_url(shared.https_port)));
    }
    if !route.allows(origin.address) {
        return Some(Err(Rejection::Forbidden));
    }
    if let Some(limit) = route.options.rate_limit
        && let Err(retry_after) = shared.rate_limiter.try_acquire(
            Subject::Route(route.state.id),
            origin.address,
            limit,
            shared.clock.now_micros(),
        )
    {
        return Some(Err(Rejection::RateLimited(retry_after)));
    }
    if route.lacks_secrets {
        return Some(Err(Rejection::AuthUnavailable));
    }
    let (status, url) = routing::redirect_of(route.options.redirect.as_ref()?, path);
    Some(reply::redirect(status, url))
}

async fn forward(
    routed: &Routed<'_>,
    path: PathAndQuery,
    mut request: Request<RequestBody>,
    upload: Option<Arc<Upload>>,
    exchange: Arc<Exchange>,
) -> Outcome {
    let Routed { client, origin, route, .. } = routed;
    let shared = &client.worker.shared;
    let options = &route.options;
    check_size(routed, &request, upload.as_deref(), &exchange)?;
    let client_upgrade = prepare_head(routed, &mut request);
    if !options.basic_auth.is_empty() {
        Box::pin(basic_auth::check(shared, route, origin.address, request.headers_mut())).await?;
    }
    if let Some(auth) = &options.forward_auth
        && let Some(rejection) = Box::pin(forward_auth::authorize(routed, auth, &mut request)).await?
    {
        return respond_to_client(rejection, None, exchange);
    }
    let encoding = compress::choose(&options.compress, request.headers());
    let preferred = if options.sticky { sticky::read(route, request.headers()) } else { None };
    route.request_headers.apply(request.headers_mut());
    let outbound = Outbound::new(routed, Recipient::Service { preferred }, path, upload);
    let reply = match options.timeout_ms.map(Duration::from_millis).or(shared.limits.response_timeout) {
        None => outbound.send(request).await?,
        Some(limit) => Box::pin(tokio::time::timeout(limit, outbound.send(request)))
            .await
            .map_err(|_| Rejection::UpstreamTimeout)??,
    };
    let upstream = reply.borrowed_connection.target.upstream().id;
    let mut response = respond_to_client(reply, client_upgrade, exchange)?;
    if options.sticky && preferred != Some(upstream) {
        sticky::set(route, upstream, origin.scheme, response.headers_mut());
    }
    if !options.compress.is_empty() {
        let permit = Arc::clone(&shared.encoders).try_acquire_owned().ok();
        response.body_mut().encoder = Encoder::begin(&mut response, encoding, permit);
    }
    Ok(response)
}

/// Applies the body size limit, and reserves memory for the request.
fn check_size(
    routed: &Routed<'_>,
    request: &Request<RequestBody>,
    upload: Option<&Upload>,
    exchange: &Exchange,
) -> Result<(), Rejection> {
    let size = request.body().size_hint();
    if let Some(upload) = upload {
        let limit = routed.route.options.max_body.or(routed.client.worker.shared.limits.request_body);
        if !headers::has_supported_framing(request.headers()) {
            return Err(Rejection::TransferCoding);
        }
        if limit.is_some_and(|limit| size.lower() > limit) {
            return Err(Rejection::BodyTooLarge);
        }
        upload.set_route(&routed.route.state, limit);
    }
    if exchange.reserve(headers::size_of(request.headers()), size.upper()) {
        Ok(())
    } else {
        Err(Rejection::ClientMemory)
    }
}

/// Rewrites the client's headers for the replica. Returns the client side of the upgrade, if one is requested.
fn prepare_head(routed: &Routed<'_>, request: &mut Request<RequestBody>) -> Option<OnUpgrade> {
    let Routed { client, origin, destination, route, .. } = routed;
    let upgradable = request.version() == Version::HTTP_11 && request.body().is_end_stream();
    let upgrade_protocol = headers::clean_request(request.headers_mut(), upgradable);
    if !route.controlled_headers.is_empty() {
        headers::remove_other_spellings(request.headers_mut(), &route.controlled_headers);
    }
    if request.version() == Version::HTTP_2 {
        headers::join_cookies(request.headers_mut());
    }
    if request.uri().authority().is_some() {
        request.headers_mut().insert(HOST, destination.host.clone());
    }
    let forwarded_for = if client.remote.is_trusted { origin.address.to_string().parse().ok() } else { None };
    headers::set_forwarded(
        request.headers_mut(),
        forwarded_for.as_ref().unwrap_or(&client.address),
        origin.scheme.as_str(),
        destination.host.clone(),
    );
    request.headers_mut().insert(UPGRADE, upgrade_protocol?);
    request.headers_mut().insert(CONNECTION, HeaderValue::from_static("upgrade"));
    Some(hyper::upgrade::on(request))
}

fn respond_to_client(reply: UpstreamResponse, client_upgrade: Option<OnUpgrade>, exchange: Arc<Exchange>) -> Outcome {
    let UpstreamResponse { mut response, borrowed_connection } = reply;
    exchange.mark_response_started();
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        // The client cannot follow an upstream that switches protocols unsolicited.
        let client_upgrade = client_upgrade.ok_or(Rejection::Upstream)?;
        if let Some(connection) = borrowed_connection.connection {
            // The task exits by itself once it has handed the socket to the tunnel.
            connection.task.detach();
        }
        return Ok(tunnel::switch(&exchange.client, client_upgrade, response, borrowed_connection.target));
    }
    headers::clean_response(response.headers_mut());
    *response.version_mut() = Version::HTTP_11;
    Ok(response.map(|body| ResponseBody::upstream(body, borrowed_connection, exchange)))
}
