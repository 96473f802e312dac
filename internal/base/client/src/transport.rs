//! Sends a client's requests over a connection, or directly to services in the same process.

use std::convert::Infallible;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use http::{Request, Response};
use tonic::body::Body;
use tonic::transport::{Channel, Error};
use tower::util::BoxCloneSyncService;
use tower::{Service, ServiceExt};

/// The API services of this process. They must identify the caller themselves, since the client sends no credentials.
pub type InProcessServices = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

#[derive(Debug, Clone)]
pub(crate) enum Transport {
    Connection(Channel),
    InProcess(InProcessServices),
}

impl Service<Request<Body>> for Transport {
    type Response = Response<Body>;
    type Error = Error;
    type Future = BoxFuture<'static, Result<Response<Body>, Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        match self {
            Transport::Connection(channel) => channel.poll_ready(context),
            Transport::InProcess(_) => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match self {
            Transport::Connection(channel) => channel.call(request).boxed(),
            Transport::InProcess(services) => services.clone().oneshot(request).map_err(|never| match never {}).boxed(),
        }
    }
}
