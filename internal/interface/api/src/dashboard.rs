//! Serves the dashboard and the HTTP API, which are in-process clients of the gRPC API.
//!
//! Each of their calls goes through the authorizer with the credentials of the original request. It therefore has the
//! client's permissions and limits, and the audit log records the client's identity.

use std::convert::Infallible;
use std::task::{Context, Poll};

use futures_util::future::Either;
use http::{Request, Response, header};
use jaco_client::InProcessServices;
use jaco_state::BoxFuture;
use jaco_types::{ErrorCode, UserError};
use tonic::body::Body;
use tower::{Layer, Service, ServiceExt};

use crate::access::authorizer::Authorizer;
use crate::caller::{LoginCookie, SocketClient};
use crate::connections::tls_listener::TlsClient;

/// The layer behind the authorizer that serves web requests, and passes all other calls to the gRPC services.
#[derive(Clone)]
pub(crate) struct Dashboard<S = ()> {
    authorizer: Authorizer,
    services: S,
}

impl Dashboard {
    pub(crate) fn new(authorizer: Authorizer) -> Self {
        Dashboard { authorizer, services: () }
    }
}

impl<S> Layer<S> for Dashboard {
    type Service = Dashboard<S>;

    fn layer(&self, services: S) -> Dashboard<S> {
        Dashboard { authorizer: self.authorizer.clone(), services }
    }
}

impl<S> Service<Request<Body>> for Dashboard<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone + Send + Sync + 'static,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<BoxFuture<'static, Result<Response<Body>, Infallible>>, S::Future>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.services.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        if !jaco_web::serves(request.uri().path()) {
            return Either::Right(self.services.call(request));
        }
        let services = self.authorizer.layer(self.services.clone()).map_request(with_credentials_of(&request));
        let services = InProcessServices::new(services);
        Either::Left(Box::pin(async move {
            // Reject requests from browsers. A browser with a client certificate would also send it with cross-site
            // form submissions.
            if request.headers().contains_key(header::ORIGIN) {
                let text = "the API port does not accept requests from browsers; run `jaco ui` to open the dashboard";
                return Ok(jaco_web::error_response(
                    request.uri().path(),
                    &UserError::new(ErrorCode::PermissionDenied, text),
                ));
            }
            Ok(jaco_web::handle(request, services).await)
        }))
    }
}

/// Returns a function that copies a request's connection info, cookie and token to a call.
fn with_credentials_of(request: &Request<Body>) -> impl Fn(Request<Body>) -> Request<Body> + Clone + use<> {
    let socket = request.extensions().get::<SocketClient>().cloned();
    let tls = request.extensions().get::<TlsClient>().cloned();
    let cookie = request.extensions().get::<LoginCookie>().copied();
    let token = request.headers().get(header::AUTHORIZATION).cloned();
    move |mut call| {
        if let Some(socket) = &socket {
            call.extensions_mut().insert(socket.clone());
        }
        if let Some(tls) = &tls {
            call.extensions_mut().insert(tls.clone());
        }
        if let Some(cookie) = cookie {
            call.extensions_mut().insert(cookie);
        }
        if let Some(token) = &token {
            call.headers_mut().insert(header::AUTHORIZATION, token.clone());
        }
        call
    }
}
