//! Sends one HTTP/1.1 request per connection. The response owns the connection, so no task outlives it.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Fuse};
use http::header::{HOST, PROXY_AUTHORIZATION, USER_AGENT};
use http::{HeaderMap, HeaderValue, Request, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper_util::client::proxy::matcher::Intercept;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::connection::within;
use crate::proxy::{AUTHENTICATION_REQUIRED, proxy_error};

/// The maximum size of a response head, and of each chunk of the body. The allocator would retain larger buffers.
const BUFFER_BYTES: usize = 64 << 10;

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// An open connection, for one request.
pub struct Connection {
    pub(crate) stream: Box<dyn Stream>,
    /// The proxy that forwards a plain HTTP request. `None` for a direct connection or a tunnel.
    pub(crate) forward_proxy: Option<Intercept>,
}

impl Connection {
    /// Uses a stream that is already connected to the server.
    pub fn over(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Connection {
        Connection { stream: Box::new(stream), forward_proxy: None }
    }

    /// Sends a request as [`send`](Self::send) does, and reads a body of at most `limit` bytes.
    pub async fn fetch(
        self,
        request: Request<Bytes>,
        timeout: Duration,
        limit: usize,
    ) -> io::Result<http::Response<Bytes>> {
        let mut received = self.send(request, timeout).await?;
        let mut response = http::Response::new(received.read(limit).await?);
        (*response.status_mut(), *response.headers_mut()) = (received.status, received.headers);
        Ok(response)
    }

    /// Sends a request that has an absolute URI. `timeout` applies to the response head, and again to each read of the body.
    pub async fn send(self, mut request: Request<Bytes>, timeout: Duration) -> io::Result<Response> {
        let uri = request.uri().clone().into_parts();
        let (host, path) = uri.authority.zip(uri.path_and_query).ok_or(io::ErrorKind::InvalidInput)?;
        let headers = request.headers_mut();
        headers.insert(HOST, host.as_str().parse().map_err(io::Error::other)?);
        headers.entry(USER_AGENT).or_insert(HeaderValue::from_static(concat!("jaco/", env!("CARGO_PKG_VERSION"))));
        match &self.forward_proxy {
            Some(proxy) => headers.extend(proxy.basic_auth().map(|value| (PROXY_AUTHORIZATION, value.clone()))),
            None => *request.uri_mut() = path.into(),
        }
        let result = within(timeout, Box::pin(exchange(self.stream, request, timeout))).await;
        let Some(proxy) = self.forward_proxy else { return result };
        match result {
            Ok(response) if response.status == StatusCode::PROXY_AUTHENTICATION_REQUIRED => {
                Err(proxy_error(&proxy, &io::Error::other(AUTHENTICATION_REQUIRED)))
            }
            result => result.map_err(|error| proxy_error(&proxy, &error)),
        }
    }
}

async fn exchange(stream: Box<dyn Stream>, request: Request<Bytes>, timeout: Duration) -> io::Result<Response> {
    let handshake =
        hyper::client::conn::http1::Builder::new().max_buf_size(BUFFER_BYTES).handshake(TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(io::Error::other)?;
    // Connection errors are reported through the response.
    let mut driver = connection.map(drop).boxed().fuse();
    let (head, body) =
        drive(&mut driver, sender.send_request(request.map(Full::new))).await.map_err(io::Error::other)?.into_parts();
    let content_length = body.size_hint().exact();
    Ok(Response {
        status: head.status,
        headers: head.headers,
        content_length,
        is_redirected: false,
        body,
        driver,
        timeout,
    })
}

type Driver = Fuse<BoxFuture<'static, ()>>;

/// Polls the connection until `work` completes.
async fn drive<T>(driver: &mut Driver, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    tokio::select! {
        biased;
        output = &mut work => output,
        () = driver => work.await,
    }
}

/// A response whose body has not been read yet. Dropping it closes the connection.
pub struct Response {
    /// The status code.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The `Content-Length`.
    pub content_length: Option<u64>,
    /// Set by a caller that followed a redirect to this response. The body may then echo a signed URL.
    pub is_redirected: bool,
    body: Incoming,
    driver: Driver,
    timeout: Duration,
}

impl Response {
    /// Reads the next chunk of the body, or returns `None` at its end. Fails with `TimedOut` if the server stalls.
    pub async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let data = async {
            while let Some(frame) = drive(&mut self.driver, self.body.frame()).await {
                if let Ok(bytes) = frame.map_err(io::Error::other)?.into_data() {
                    return Ok(Some(bytes));
                }
            }
            Ok(None)
        };
        within(self.timeout, data).await
    }

    /// Reads the complete body. Fails with `FileTooLarge` if it exceeds `limit` bytes.
    pub async fn read(&mut self, limit: usize) -> io::Result<Bytes> {
        let too_large =
            || io::Error::new(io::ErrorKind::FileTooLarge, format!("the response is larger than {limit} bytes"));
        if self.content_length.is_some_and(|content_length| content_length > limit as u64) {
            return Err(too_large());
        }
        within(self.timeout, async {
            let mut body = Vec::new();
            while let Some(bytes) = self.next().await? {
                if body.len() + bytes.len() > limit {
                    return Err(too_large());
                }
                body.extend_from_slice(&bytes);
            }
            Ok(body.into())
        })
        .await
    }
}
