//! Serves the plain HTTP scrape endpoints on the API port: node metrics, target discovery, and replica metrics.
//!
//! These endpoints have the same authorizer and limits as gRPC calls. A scraper cannot reach containers, so each node
//! proxies the metrics of its own containers.

mod targets;

use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::future::Either;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use jaco_state::BoxFuture;
use jaco_types::{ErrorCode, UserError};
use tonic::body::Body;
use tower::{Layer, Service};

use crate::Api;

const REPLICA_METRICS_PREFIX: &str = "/metrics/replicas/";

/// The content type of the node's own metrics.
pub const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// A scrape endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ScrapeEndpoint {
    Metrics,
    Discovery,
    /// The metrics of the replica with this ID.
    Replica(String),
}

impl ScrapeEndpoint {
    pub(crate) fn of<B>(request: &Request<B>) -> Option<ScrapeEndpoint> {
        match request.uri().path() {
            _ if request.method() != Method::GET => None,
            "/metrics" => Some(ScrapeEndpoint::Metrics),
            "/discovery" => Some(ScrapeEndpoint::Discovery),
            path => path.strip_prefix(REPLICA_METRICS_PREFIX).map(|id| ScrapeEndpoint::Replica(id.to_owned())),
        }
    }

    async fn respond(self, api: &Api) -> Result<Response<Body>, UserError> {
        let parts = api.parts();
        let view = api.parts().store.view();
        Ok(match self {
            ScrapeEndpoint::Metrics => reply(StatusCode::OK, OPENMETRICS, parts.diagnostics.metrics().await?.into()),
            ScrapeEndpoint::Discovery => {
                reply(StatusCode::OK, "application/json", targets::all(&view).to_string().into())
            }
            ScrapeEndpoint::Replica(id) => {
                let (address, path) = targets::of_replica(&view, parts.node, &id)?;
                reply(StatusCode::OK, TEXT, parts.diagnostics.replica_metrics(address, path).await?)
            }
        })
    }
}

fn reply(status: StatusCode, content_type: &'static str, body: Bytes) -> Response<Body> {
    let mut response = Response::new(Body::new(Full::new(body)));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static(content_type));
    response
}

/// Converts an error to an HTTP status. A gRPC error has HTTP status 200, which a scraper would treat as success.
pub(crate) fn error_response(error: &UserError) -> Response<Body> {
    let statuses = [
        (ErrorCode::TokenInvalid, StatusCode::UNAUTHORIZED),
        (ErrorCode::TokenRevoked, StatusCode::UNAUTHORIZED),
        (ErrorCode::PermissionDenied, StatusCode::FORBIDDEN),
        (ErrorCode::ReplicaNotFound, StatusCode::NOT_FOUND),
        // A GET has no body, so this code means that a concurrency limit was exceeded.
        (ErrorCode::RequestTooLarge, StatusCode::TOO_MANY_REQUESTS),
        (ErrorCode::Unreachable, StatusCode::BAD_GATEWAY),
    ];
    let status = statuses.into_iter().find(|(code, _)| *code == error.code).map(|(_, status)| status);
    reply(
        status.unwrap_or(StatusCode::SERVICE_UNAVAILABLE),
        TEXT,
        format!("{}: {}\n", error.code, error.message).into(),
    )
}

/// Returns the response to a request that is neither a scrape nor a gRPC call. A health probe must not receive status
/// 200 for it.
pub(crate) fn not_found() -> Response<Body> {
    reply(
        StatusCode::NOT_FOUND,
        TEXT,
        "Not found. The HTTP endpoints on this port are /metrics and /discovery.\n".into(),
    )
}

/// The layer that serves the scrape endpoints, and passes all other calls to the gRPC services.
#[derive(Clone)]
pub(crate) struct ScrapeLayer<S = ()>(Api, S);

impl ScrapeLayer {
    pub(crate) fn new(api: Api) -> Self {
        ScrapeLayer(api, ())
    }
}

impl<S> Layer<S> for ScrapeLayer {
    type Service = ScrapeLayer<S>;

    fn layer(&self, services: S) -> ScrapeLayer<S> {
        ScrapeLayer(self.0.clone(), services)
    }
}

impl<S: Service<Request<Body>, Response = Response<Body>>> Service<Request<Body>> for ScrapeLayer<S> {
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<BoxFuture<'static, Result<Response<Body>, S::Error>>, S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.1.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let Some(endpoint) = ScrapeEndpoint::of(&request) else { return Either::Right(self.1.call(request)) };
        let api = self.0.clone();
        Either::Left(Box::pin(async move {
            Ok(endpoint.respond(&api).await.unwrap_or_else(|error| error_response(&error)))
        }))
    }
}
