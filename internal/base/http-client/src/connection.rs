//! Parses server URLs and connects to them.

use std::io;
use std::time::Duration;

use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use percent_encoding::percent_decode_str;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tower::ServiceExt;
use url::{Position, Url};

/// Total timeout across all addresses of a host.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_URL_BYTES: usize = 2048;

/// Parses a URL that has a host and one of these schemes. Errors do not quote the input.
pub fn parse_url(text: &str, schemes: [&str; 2]) -> Result<Url, String> {
    if text.len() > MAX_URL_BYTES {
        return Err(format!("the URL is longer than {MAX_URL_BYTES} bytes"));
    }
    // The parser strips line breaks, which would concatenate two URLs.
    if text.contains(|letter: char| letter.is_whitespace() || letter.is_control()) {
        return Err("the URL contains a space or a line break; encode spaces as %20".to_owned());
    }
    if !schemes.iter().any(|scheme| text.starts_with(&format!("{scheme}://"))) {
        return Err(format!("the URL must start with {}:// or {}://", schemes[0], schemes[1]));
    }
    let advice = "in a password, encode / as %2F, ? as %3F and # as %23";
    let url = Url::parse(text).map_err(|error| format!("invalid URL ({error}); {advice}"))?;
    if url.fragment().is_some() {
        return Err(format!("the URL contains a #; {advice}"));
    }
    if url.host_str().is_none_or(str::is_empty) {
        return Err("the URL has no host".to_owned());
    }
    Ok(url)
}

/// Returns the part of a URL that is safe to show.
pub fn host_and_port(url: &Url) -> &str {
    &url[Position::BeforeHost..Position::AfterPort]
}

/// Returns the name expected in the server certificate.
pub fn server_name(url: &Url) -> &str {
    url.host_str().unwrap_or_default().trim_matches(['[', ']'])
}

/// Returns the username and password in a URL. One of them may be empty.
pub fn url_credentials(url: &Url) -> Option<(String, String)> {
    let decoded = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let has_credentials = !url.username().is_empty() || url.password().is_some();
    has_credentials.then(|| (decoded(url.username()), decoded(url.password().unwrap_or_default())))
}

/// The host and port of a URL, under the given scheme.
pub(crate) fn socket_uri(url: &Url, scheme: &str) -> io::Result<Uri> {
    let (host, port) = (url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or_default());
    format!("{scheme}://{host}:{port}").parse().map_err(io::Error::other)
}

/// Connects to the host and port of a URL. The caller is responsible for the DNS lookup timeout.
pub async fn connect(url: &Url) -> io::Result<TcpStream> {
    // This connector races IPv6 and IPv4 (Happy Eyeballs), because hosts often have a broken IPv6 route.
    let mut tcp = HttpConnector::new();
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    tcp.set_nodelay(true);
    let stream = tcp.oneshot(socket_uri(url, "http")?).await.map_err(|error| {
        let source = std::error::Error::source(&error).and_then(|source| source.downcast_ref::<io::Error>());
        if source.is_some_and(|source| source.kind() == io::ErrorKind::TimedOut) {
            return io::Error::other(format!("connection timed out after {} s", CONNECT_TIMEOUT.as_secs()));
        }
        io::Error::other(error)
    });
    Ok(stream?.into_inner())
}

/// Tries the addresses of a URL's host one after another, with `limit` as the timeout for each.
pub(crate) async fn connect_sequentially(url: &Url, limit: Duration) -> io::Result<TcpStream> {
    let mut last_error = io::ErrorKind::NotFound.into();
    for address in tokio::net::lookup_host((server_name(url), url.port_or_known_default().unwrap_or_default())).await? {
        match within(limit, TcpStream::connect(address)).await {
            Ok(stream) => return stream.set_nodelay(true).map(|()| stream),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Fails with `TimedOut` if `work` takes longer than `limit`.
pub async fn within<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let timed_out =
        |_| Err(io::Error::new(io::ErrorKind::TimedOut, format!("no response within {} s", limit.as_secs())));
    timeout(limit, work).await.unwrap_or_else(timed_out)
}
