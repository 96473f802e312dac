//! Serves a simulated worker's node-to-node port. Every call gets one empty message.

use std::convert::Infallible;
use std::future::ready;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use jaco_identity::Acceptor;
use tokio::net::TcpListener;

/// A gRPC frame: no compression, and a length of zero.
const EMPTY_MESSAGE: &[u8] = &[0; 5];

pub(super) async fn serve(listener: TcpListener, acceptor: Acceptor, on_call: impl Fn() + Clone + Send + 'static) {
    while let Ok((stream, _)) = listener.accept().await {
        let (acceptor, on_call) = (acceptor.clone(), on_call.clone());
        let respond = move |_request| {
            on_call();
            let status = HeaderMap::from_iter([(HeaderName::from_static("grpc-status"), HeaderValue::from(0))]);
            let body = Full::new(Bytes::from_static(EMPTY_MESSAGE)).with_trailers(ready(Some(Ok(status))));
            let mut response = hyper::Response::new(body);
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
            ready(Ok::<_, Infallible>(response))
        };
        tokio::spawn(async move {
            stream.set_nodelay(true)?;
            let stream = TokioIo::new(acceptor.accept(stream).await?);
            anyhow::Ok(http2::Builder::new(TokioExecutor::new()).serve_connection(stream, service_fn(respond)).await?)
        });
    }
}
