//! Sends each request on its own connection. The response owns the connection, so no task outlives a download.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use http::{HeaderMap, Method};
use jaco_http_client::{Client, Connection, Proxies, Request, cause, host_and_port, within};
use url::Url;

pub(crate) type HttpResponse = jaco_http_client::Response;

/// Timeout for the DNS lookup, connection and handshake together. One dead name server alone costs 5 s.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for the response headers, for a small body, and for each chunk of a blob. A pull-through cache queries its
/// own upstream first.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The reason why a request received no response. The message includes the host, but no other part of the URL.
pub(crate) enum SendError {
    /// Nothing was sent.
    NoConnection(String),
    /// The connection was closed.
    Broken(String),
    /// The request timed out.
    TimedOut(String),
}

pub(crate) struct Transport {
    certs_d: PathBuf,
    client: Client,
}

impl Transport {
    pub(crate) fn new(certs_d: PathBuf, proxies: Proxies) -> Self {
        Transport { certs_d, client: Client::new(proxies) }
    }

    /// Sends a request without a body. As in Docker, the CAs of `registry` also apply to its token server and its storage.
    pub(crate) async fn send(
        &self,
        registry: &str,
        (method, url): (&Method, &Url),
        headers: HeaderMap,
    ) -> Result<HttpResponse, SendError> {
        let host = host_and_port(url);
        let opened = within(CONNECT_TIMEOUT, Box::pin(self.open(registry, url))).await;
        let connection = opened.map_err(|error| SendError::NoConnection(format!("{host}: {}", cause(&error))))?;
        let request = Request { method: method.clone(), headers, ..Request::get(url.clone()) };
        let sent = async { connection.send(request.into_http()?, RESPONSE_TIMEOUT).await };
        sent.await.map_err(|error| {
            let reason = format!("{host}: {}", cause(&error));
            if error.kind() == io::ErrorKind::TimedOut {
                SendError::TimedOut(reason)
            } else {
                SendError::Broken(reason)
            }
        })
    }

    /// Reads the registry's certificate directory every time, so that a new CA takes effect immediately.
    async fn open(&self, registry: &str, url: &Url) -> io::Result<Connection> {
        let dir = self.certs_d.join(registry);
        let roots = if url.scheme() == "http" { String::new() } else { read_roots(&dir).await };
        if !roots.is_empty() {
            let unusable =
                |reason| io::Error::other(format!("cannot use the CA certificates in {}: {reason}", dir.display()));
            self.client.connector(&roots).await.map_err(unusable)?;
        }
        self.client.open(url, &roots, None).await
    }
}

/// Skips unreadable files: the system CAs may be sufficient, and otherwise the handshake fails.
async fn read_roots(dir: &Path) -> String {
    let mut roots = Vec::new();
    if let Ok(mut entries) = tokio::fs::read_dir(dir).await {
        while let Ok(Some(entry)) = entries.next_entry().await {
            if entry.path().extension().is_some_and(|extension| extension == "crt") {
                roots.extend(tokio::fs::read_to_string(entry.path()).await);
            }
        }
    }
    roots.sort();
    roots.join("\n")
}
