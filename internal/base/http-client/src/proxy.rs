//! Selects the proxy for a request, and opens tunnels through it. No error or log line contains the proxy's credentials.

use std::io;
use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt, TryFutureExt};
use http::Uri;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tower::{ServiceExt, service_fn};
use url::Url;

use crate::connection::{server_name, socket_uri};
use crate::text::cause;

/// Local destinations, which a proxy would resolve to its own host or not at all. In `NO_PROXY` syntax.
const ALWAYS_DIRECT: &str = "localhost,127.0.0.0/8,::1,::ffff:127.0.0.0/104,0.0.0.0,::,jaco.internal";

/// The error message for a 407 response.
pub(crate) const AUTHENTICATION_REQUIRED: &str = "the proxy requires authentication (HTTP 407); set valid credentials \
                                                  in jacod's proxy URL, as in http://USER:PASSWORD@HOST:PORT";
/// The advice for a server that the proxy may be blocking.
pub(crate) const BLOCKED_ADVICE: &str = "allow the server in the proxy's rules, or add it to jacod's NO_PROXY";

type HostFilter = dyn Fn(&str) -> bool + Send + Sync;

/// The proxy settings. The default connects directly to every server.
#[derive(Clone, Default)]
pub struct Proxies(Option<(Arc<Matcher>, Arc<HostFilter>)>);

impl Proxies {
    /// Reads `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY`, or else their lowercase forms, through `variable`. Loopback, cluster
    /// DNS names, and the host names and IP addresses that `is_in_cluster` accepts bypass the proxy.
    pub fn new(
        variable: impl Fn(&str) -> Option<String>,
        is_in_cluster: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Self {
        let non_empty = |name: &str| variable(name).filter(|value| !value.is_empty());
        let read = |name: &str| non_empty(name).or_else(|| non_empty(&name.to_lowercase())).unwrap_or_default();
        let [https, http, all] = ["HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY"].map(|name| match read(name) {
            url if url.is_empty() || is_supported(&url) => url,
            _ => {
                tracing::warn!(
                    "{name} is ignored, because it is not an HTTP proxy URL (SOCKS is not supported); use \
                     http://[USER:PASSWORD@]HOST:PORT with percent-encoded credentials"
                );
                String::new()
            }
        });
        let no_proxy = read("NO_PROXY");
        // The matcher applies `*` only to host names, so add the ranges that match every IP address.
        let all_addresses = if no_proxy.trim() == "*" { "0.0.0.0/0,::/0" } else { "" };
        let direct = [ALWAYS_DIRECT, &no_proxy, all_addresses].join(",");
        let matcher = Matcher::builder().https(https).http(http).all(all).no(direct).build_lossy();
        Proxies(Some((Arc::new(matcher), Arc::new(is_in_cluster))))
    }

    pub(crate) fn select(&self, url: &Url) -> Option<Intercept> {
        let (matcher, is_in_cluster) = self.0.as_ref()?;
        matcher.intercept(&socket_uri(url, url.scheme()).ok()?).filter(|_| !is_in_cluster(server_name(url)))
    }
}

/// Rejects SOCKS URLs, and credentials with an unencoded `@`, `/`, `?` or `#`. Part of such credentials would be parsed
/// as the proxy's host and leak into errors.
fn is_supported(url: &str) -> bool {
    let Ok(uri) = url.parse::<Uri>() else { return false };
    let has_credentials = uri.authority().is_some_and(|authority| authority.as_str().contains('@'));
    let is_unambiguous = url.matches('@').count() == usize::from(has_credentials);
    is_unambiguous && uri.host().is_some() && matches!(uri.scheme_str(), None | Some("http" | "https"))
}

/// Sends `CONNECT` for `server` over an open connection to the proxy.
pub(crate) fn tunnel<S>(stream: S, proxy: &Intercept, server: Uri) -> BoxFuture<'static, io::Result<S>>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let mut stream = Some(TokioIo::new(stream));
    let connected = service_fn(move |_: Uri| std::future::ready(stream.take().ok_or("the connection is in use")));
    let mut tunnel = Tunnel::new(proxy.uri().clone(), connected);
    if let Some(credentials) = proxy.basic_auth() {
        tunnel = tunnel.with_auth(credentials.clone());
    }
    tunnel.oneshot(server).map_ok(TokioIo::into_inner).map_err(tunnel_error).boxed()
}

/// Explains why the proxy rejected `CONNECT`. hyper-util exports neither its error type nor the response status, so
/// only the error's text identifies the case.
fn tunnel_error(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    match error.to_string().as_str() {
        "tunnel error: proxy authorization required" => io::Error::other(AUTHENTICATION_REQUIRED),
        "tunnel error: unsuccessful" => {
            io::Error::other(format!("the proxy blocks the server or cannot reach it; {BLOCKED_ADVICE}"))
        }
        _ => io::Error::other(error),
    }
}

/// Returns the proxy's host and port. The URI of an `Intercept` contains no credentials.
pub(crate) fn proxy_address(proxy: &Intercept) -> &str {
    proxy.uri().authority().map_or("", |authority| authority.as_str())
}

/// Adds the proxy's host and port to an error.
pub(crate) fn proxy_error(proxy: &Intercept, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("proxy {}: {}", proxy_address(proxy), cause(error)))
}
