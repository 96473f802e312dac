//! Rejects unauthorized calls on the node-to-node port before their body is read.
//!
//! Any cluster certificate can open a connection to this port. A removed node, or an attacker with a copy of its disk,
//! must not be able to make this node buffer large messages.

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use tonic::body::Body;
use tower::{Layer, Service};

use crate::InternalApi;

/// The authorization layer of a node-to-node listener.
#[derive(Clone)]
pub(crate) struct NodeGate(pub(crate) InternalApi);

impl<S> Layer<S> for NodeGate {
    type Service = Gated<S>;

    fn layer(&self, inner: S) -> Gated<S> {
        Gated { api: self.0.clone(), inner }
    }
}

/// A service wrapped by [`NodeGate`].
#[derive(Clone)]
pub(crate) struct Gated<S> {
    api: InternalApi,
    inner: S,
}

impl<S> Service<http::Request<Body>> for Gated<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send + 'static,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let clone = self.inner.clone();
        // The call must go to the instance that reported readiness, not to its clone.
        let mut inner = std::mem::replace(&mut self.inner, clone);
        let api = self.api.clone();
        Box::pin(async move {
            match api.authorize(request.uri().path(), request.extensions()).await {
                Ok(()) => inner.call(request).await,
                Err(status) => Ok(status.into_http()),
            }
        })
    }
}
