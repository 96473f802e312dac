//! Sends HTTP requests, each on its own connection, so that no background task outlives a request.

use std::io;
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use jaco_identity::WebConnector;
use tokio::sync::Mutex;
use tokio::time::Instant;
use url::{Position, Url};

use crate::connection::{connect, connect_sequentially, server_name, socket_uri, url_credentials, within};
use crate::exchange::{Connection, Stream};
use crate::proxy::{BLOCKED_ADVICE, Proxies, proxy_address, proxy_error, tunnel};
use crate::retry::retry_after;
use crate::text::cause;

/// Timeout for a whole request, including the DNS lookup. A single dead DNS server costs 5 s.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for the response body. The status is already known, and a slow body must not cause an accepted message to be
/// sent again.
const BODY_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum size of a response body.
const MAX_RESPONSE_BYTES: usize = 64 << 10;
/// How long the system's root certificates are cached.
const ROOTS_TTL: Duration = Duration::from_mins(10);
/// Maximum number of cached TLS connectors. Each one stores its own copy of the system root certificates.
const MAX_ROOT_SETS: usize = 8;
/// Shorter than the timeouts of all callers, so that the error for an unresponsive proxy names the proxy.
const PROXY_TIMEOUT: Duration = Duration::from_secs(10);

/// An HTTP request. It does not implement `Debug`, because its URL and headers are secret.
pub struct Request {
    /// `GET` or `POST`.
    pub method: Method,
    /// A username and password in the URL are sent as `Authorization: Basic`.
    pub url: Url,
    /// Headers in addition to `Host` and `User-Agent`.
    pub headers: HeaderMap,
    /// Empty for a `GET`.
    pub body: Bytes,
}

impl Request {
    /// Creates a `GET` request.
    pub fn get(url: Url) -> Request {
        Request { method: Method::GET, url, headers: HeaderMap::new(), body: Bytes::new() }
    }

    /// Creates a `POST` request.
    pub fn post(url: Url, content_type: &'static str, body: impl Into<Bytes>) -> Request {
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(content_type))]);
        Request { method: Method::POST, url, headers, body: body.into() }
    }

    /// Converts the request for [`Connection::send`], dropping the credentials and the fragment of its URL.
    pub fn into_http(self) -> io::Result<http::Request<Bytes>> {
        let Request { method, url, headers, body } = self;
        let uri = format!("{}://{}", url.scheme(), &url[Position::BeforeHost..Position::AfterQuery]);
        let mut request = http::Request::builder().method(method).uri(uri).body(body).map_err(io::Error::other)?;
        *request.headers_mut() = headers;
        Ok(request)
    }
}

/// An HTTP response.
pub struct Reply {
    /// The status code.
    pub status: StatusCode,
    /// The delay from the `Retry-After` header.
    pub retry_after: Option<Duration>,
    /// Empty if the body was too large, timed out or was interrupted. Never show it to users, who could otherwise read
    /// from internal servers (SSRF).
    pub body: Bytes,
    /// The host and port of the proxy that forwarded a plain HTTP request. The response may be the proxy's own.
    pub forward_proxy: Option<String>,
}

impl Reply {
    /// Describes the status without quoting the server, such as `the server returned 404 Not Found`.
    pub fn status_text(&self) -> String {
        if let Some(proxy) = self.forward_proxy.as_ref().filter(|_| self.status == StatusCode::FORBIDDEN) {
            return format!(
                "proxy {proxy} or the server returned 403 Forbidden; if it was the proxy, {BLOCKED_ADVICE}"
            );
        }
        let name = self.status.canonical_reason().map(|name| format!(" {name}")).unwrap_or_default();
        let redirect = if self.status.is_redirection() { " (redirects are not followed)" } else { "" };
        format!("the server returned {}{name}{redirect}", self.status.as_u16())
    }
}

/// Why a request received no response. The server may still have received the request.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NoReply(String);

/// Sends requests, and caches the root certificates.
#[derive(Default)]
pub struct Client {
    proxies: Proxies,
    /// The cached connectors, oldest first. Each has its extra root certificates (PEM) and the time when it was loaded.
    connectors: Mutex<Vec<(String, Instant, WebConnector)>>,
}

impl Client {
    /// Creates a client that uses these proxies.
    pub fn new(proxies: Proxies) -> Client {
        Client { proxies, connectors: Mutex::default() }
    }

    /// Sends a request. Trusts the system's root certificates and those in `extra_roots`, which is PEM or empty.
    pub async fn send(&self, mut request: Request, extra_roots: &str) -> Result<Reply, NoReply> {
        let sent = async {
            request.headers.remove(USER_AGENT);
            if let Some((user, password)) = url_credentials(&request.url) {
                let basic = format!("Basic {}", STANDARD.encode(format!("{user}:{password}")));
                request.headers.insert(AUTHORIZATION, basic.parse().map_err(io::Error::other)?);
            }
            let connection = self.open(&request.url, extra_roots, None).await?;
            let forward_proxy = connection.forward_proxy.as_ref().map(|proxy| proxy_address(proxy).to_owned());
            let mut response = connection.send(request.into_http()?, REQUEST_TIMEOUT).await?;
            let body = within(BODY_TIMEOUT, response.read(MAX_RESPONSE_BYTES)).await.unwrap_or_default();
            Ok(Reply {
                status: response.status,
                retry_after: retry_after(&response.headers, SystemTime::now()),
                body,
                forward_proxy,
            })
        };
        within(REQUEST_TIMEOUT, Box::pin(sent)).await.map_err(|error| NoReply(cause(&error)))
    }

    /// Connects to the server of `url`, through a proxy if one applies. With `address_timeout`, the server's addresses are tried in turn
    /// for that long each, instead of as in [`connect`]. The caller sets the overall deadline.
    pub async fn open(
        &self,
        url: &Url,
        extra_roots: &str,
        address_timeout: Option<Duration>,
    ) -> io::Result<Connection> {
        let (proxy, is_plain_http) = (self.proxies.select(url), url.scheme() == "http");
        let stream: Box<dyn Stream> = match (&proxy, address_timeout) {
            (None, None) => Box::new(connect(url).await?),
            (None, Some(timeout)) => Box::new(connect_sequentially(url, timeout).await?),
            (Some(proxy), _) => {
                let opened = Box::pin(async {
                    let address = Url::parse(&proxy.uri().to_string()).map_err(io::Error::other)?;
                    // Verify the proxy without `extra_roots`. The destination's CAs must not be able to impersonate the
                    // proxy, which receives credentials of its own.
                    let stream = self.wrap_tls(&address, Box::new(connect(&address).await?), "").await?;
                    if is_plain_http { Ok(stream) } else { tunnel(stream, proxy, socket_uri(url, "https")?).await }
                });
                within(PROXY_TIMEOUT, opened).await.map_err(|error| proxy_error(proxy, &error))?
            }
        };
        Ok(Connection {
            stream: self.wrap_tls(url, stream, extra_roots).await?,
            forward_proxy: proxy.filter(|_| is_plain_http),
        })
    }

    async fn wrap_tls(&self, url: &Url, stream: Box<dyn Stream>, extra_roots: &str) -> io::Result<Box<dyn Stream>> {
        if url.scheme() == "http" {
            return Ok(stream);
        }
        Ok(Box::new(self.connector(extra_roots).await?.connect(server_name(url), stream).await?))
    }

    /// Returns a TLS connector that trusts the system roots and `extra_roots`. Fails if `extra_roots` is not PEM.
    pub async fn connector(&self, extra_roots: &str) -> io::Result<WebConnector> {
        let mut cached = self.connectors.lock().await;
        cached.retain(|(_, loaded_at, _)| loaded_at.elapsed() < ROOTS_TTL);
        if let Some((.., connector)) = cached.iter().find(|(roots, ..)| roots == extra_roots) {
            return Ok(connector.clone());
        }
        let roots = extra_roots.to_owned();
        let connector =
            tokio::task::spawn_blocking(move || WebConnector::new(&roots)).await?.map_err(io::Error::other)?;
        if cached.len() == MAX_ROOT_SETS {
            cached.remove(0);
        }
        cached.push((extra_roots.to_owned(), Instant::now(), connector.clone()));
        Ok(connector)
    }
}
