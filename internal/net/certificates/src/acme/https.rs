//! Sends the ACME library's requests, each on its own connection, and records response details that the library does
//! not expose.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::Request;
use http::header::RETRY_AFTER;
use http_body_util::BodyExt;
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use jaco_http_client::{Client, Proxies, within};
use jaco_state::BoxFuture;
use serde_json::Value;

use crate::error::JobError;

pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for each address of the CA. Hosts often have a broken IPv6 route.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
pub(super) const MAX_RESPONSE_BYTES: usize = 64 * 1024;
/// The cap on `Retry-After`, which is the longest window of the Let's Encrypt rate limits.
pub(super) const MAX_RETRY_DELAY: Duration = Duration::from_hours(7 * 24);

#[derive(Clone)]
pub(super) struct Https {
    client: Arc<Client>,
    extra_roots: Arc<str>,
    hints: Arc<Mutex<ResponseHints>>,
}

#[derive(Default)]
pub(super) struct ResponseHints {
    /// The `Retry-After` of the last response, if it was an error.
    pub(super) retry_after: Option<Duration>,
    /// The issuer domain name that the CA expects in a DNS-PERSIST-01 record.
    pub(super) issuer_domain: Option<String>,
}

impl Https {
    pub(super) async fn new(extra_roots: &str, proxies: &Proxies) -> Result<Self, JobError> {
        let client = Arc::new(Client::new(proxies.clone()));
        client.connector(extra_roots).await.map_err(|error| JobError::Roots(error.into()))?;
        Ok(Https { client, extra_roots: extra_roots.into(), hints: Arc::default() })
    }

    pub(super) fn hints(&self) -> MutexGuard<'_, ResponseHints> {
        self.hints.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn send(&self, request: Request<BodyWrapper<Bytes>>) -> io::Result<BytesResponse> {
        // TLS is used whatever scheme the CA's URL has.
        let server = format!("https://{}", request.uri().authority().ok_or(io::ErrorKind::InvalidInput)?);
        let server = server.parse().map_err(io::Error::other)?;
        let connection = Box::pin(self.client.open(&server, &self.extra_roots, Some(CONNECT_TIMEOUT))).await?;
        let (head, body) = request.into_parts();
        let Ok(body) = body.collect().await;
        let request = Request::from_parts(head, body.to_bytes());
        let (mut parts, body) = connection.fetch(request, REQUEST_TIMEOUT, MAX_RESPONSE_BYTES).await?.into_parts();
        let json: Value = serde_json::from_slice(&body).unwrap_or_default();
        let retry_delay = parts.headers.remove(RETRY_AFTER).and_then(|value| parse_retry_after(value.to_str().ok()?));
        if let Some(retry_delay) = retry_delay {
            // The library adds this value to the current time without checking for overflow.
            parts.headers.insert(RETRY_AFTER, retry_delay.as_secs().max(1).into());
        }
        let mut hints = self.hints();
        hints.retry_after = if parts.status.is_success() { None } else { retry_delay };
        if let Some(name) = json["challenges"]
            .as_array()
            .into_iter()
            .flatten()
            .find_map(|challenge| challenge["issuer-domain-names"][0].as_str())
        {
            hints.issuer_domain = Some(name.to_owned());
        }
        if parts.status.is_server_error() {
            return Err(io::Error::other(format!(
                "it responded with {} {}",
                parts.status,
                json["detail"].as_str().unwrap_or_default()
            )));
        }
        Ok(BytesResponse { parts, body: Box::new(body) })
    }
}

impl HttpClient for Https {
    fn request(&self, request: Request<BodyWrapper<Bytes>>) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        let https = self.clone();
        let host = request.uri().host().unwrap_or_default().to_owned();
        Box::pin(async move {
            let response = within(REQUEST_TIMEOUT, https.send(request)).await;
            response.map_err(|error| {
                Error::Other(io::Error::other(format!("cannot reach the CA at {host}: {error}")).into())
            })
        })
    }
}

fn parse_retry_after(text: &str) -> Option<Duration> {
    let until_date = || httpdate::parse_http_date(text).ok()?.duration_since(SystemTime::now()).ok();
    Some(text.parse().ok().map(Duration::from_secs).or_else(until_date)?.min(MAX_RETRY_DELAY))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_request_to_the_ca_is_tunneled_even_if_its_url_is_plain_http() {
        use tokio::io::{AsyncBufReadExt, BufReader};

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let proxies = Proxies::new(|name| (name == "ALL_PROXY").then(|| address.clone()), |_| false);
        let https = Https::new("", &proxies).await.unwrap();
        let request = Request::get("http://ca.test/directory").body(BodyWrapper::default()).unwrap();
        let proxy = async { BufReader::new(listener.accept().await.unwrap().0).lines().next_line().await.unwrap() };
        let (result, line) = tokio::join!(https.request(request), proxy);
        assert_eq!(line.unwrap(), "CONNECT ca.test:443 HTTP/1.1");
        let error = result.err().unwrap().to_string();
        assert!(error.contains(&format!("proxy {address}: ")), "{error}");
    }

    #[test]
    fn retry_after_is_seconds_or_a_date_and_a_week_at_most() {
        assert_eq!(parse_retry_after("120"), Some(Duration::from_secs(120)));
        for far in ["604801", "18446744073709551615", "Fri, 31 Dec 9999 23:59:59 GMT"] {
            assert_eq!(parse_retry_after(far), Some(MAX_RETRY_DELAY), "{far}");
        }
        for useless in ["", "-1", "soon", "Thu, 01 Jan 1970 00:00:01 GMT"] {
            assert_eq!(parse_retry_after(useless), None, "{useless}");
        }
    }
}
