//! Puts the authorizer in front of a listener's services, and formats each rejection for the kind of client that sent
//! the request.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use jaco_proto::from_status;
use jaco_types::TRACE_TARGET;
use tonic::Status;
use tonic::body::Body;
use tower::{Layer, Service};
use tracing::Instrument;

use crate::access::authorizer::Authorizer;
use crate::access::calls::UPLOADS;
use crate::scrape::{self, ScrapeEndpoint};

impl<S> Layer<S> for Authorizer {
    type Service = AuthorizedService<S>;

    fn layer(&self, inner: S) -> AuthorizedService<S> {
        AuthorizedService { authorizer: self.clone(), inner }
    }
}

/// The services behind the authorizer.
#[derive(Clone)]
pub(crate) struct AuthorizedService<S> {
    authorizer: Authorizer,
    inner: S,
}

impl<S> Service<http::Request<Body>> for AuthorizedService<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>>,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
{
    type Response = http::Response<Body>;
    type Error = S::Error;
    type Future = ResponseFuture<S::Error>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        if request.method() != http::Method::HEAD {
            return self.reply(request);
        }
        // Drop the body of the response to a HEAD request. Otherwise the server would send it, which breaks the HTTP/2
        // stream.
        let reply = self.reply(request);
        Box::pin(async move { Ok(reply.await?.map(|_| Body::empty())) })
    }
}

type ResponseFuture<E> = Pin<Box<dyn Future<Output = Result<http::Response<Body>, E>> + Send>>;

impl<S> AuthorizedService<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>>,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
{
    fn reply(&mut self, mut request: http::Request<Body>) -> ResponseFuture<S::Error> {
        let (authorized, permit) = match self.authorizer.enter(&request) {
            Ok(entered) => entered,
            Err(status) => return Box::pin(std::future::ready(Ok(rejection(&request, status)))),
        };
        request.extensions_mut().insert(authorized.caller.clone());
        let path = request.uri().path();
        let span = tracing::info_span!(target: TRACE_TARGET, "call", otel.name = path, otel.kind = "server");
        let streams_request = UPLOADS.contains(&path);
        let is_grpc = !jaco_web::serves(path);
        let request = request.map(|body| {
            if !is_grpc {
                // Leave the body unchanged: the limits below apply to gRPC frames, and the dashboard and the HTTP API
                // have their own.
                body
            } else if streams_request {
                self.authorizer.call_limits.limit_stream(body)
            } else {
                self.authorizer.call_limits.limit_body(body, authorized.rule, &permit)
            }
        });
        let reply = self.inner.call(request).instrument(span);
        let authorizer = self.authorizer.clone();
        Box::pin(async move { Ok(authorizer.guard_response(authorized, permit, reply.await?)) })
    }
}

/// Builds the response to a rejected request, for a browser or HTTP API client, a metrics scraper, or a gRPC client.
fn rejection(request: &http::Request<Body>, status: Status) -> http::Response<Body> {
    let path = request.uri().path();
    if jaco_web::serves(path) {
        jaco_web::error_response(path, &from_status(&status))
    } else if ScrapeEndpoint::of(request).is_some() {
        scrape::error_response(&from_status(&status))
    } else if request.method() != http::Method::POST {
        scrape::not_found()
    } else {
        status.into_http()
    }
}
