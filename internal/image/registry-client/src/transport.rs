//! Sends one request on a connection of its own. The answer owns the connection, so no task outlives a download.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use http::HeaderMap;
use jaco_http_client::{Client, Connection, Proxies, Request, cause, host_and_port, within};
use url::Url;

pub(crate) type Answer = jaco_http_client::Response;

/// Time for name lookup, connection and handshake together. One dead name server alone costs 5 s.
const OPEN_TIMEOUT: Duration = Duration::from_secs(15);
/// Time for the head of an answer, for a small body, and for the next bytes of a blob. A registry that is a cache asks its own origin first.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// Why a request got no answer. The text names the host, and no other part of the URL.
pub(crate) enum SendError {
    /// Nothing was sent.
    NoConnection(String),
    /// The connection ended.
    Broken(String),
    /// The server took too long.
    Silent(String),
}

pub(crate) struct Transport {
    certs_d: PathBuf,
    client: Client,
}

impl Transport {
    pub(crate) fn new(certs_d: PathBuf, proxies: Proxies) -> Self {
        Transport { certs_d, client: Client::new(proxies) }
    }

    /// Sends a GET. As in the engine, the roots of `registry` also count for its token server and its storage.
    pub(crate) async fn get(&self, registry: &str, url: &Url, headers: HeaderMap) -> Result<Answer, SendError> {
        let host = host_and_port(url);
        let opened = within(OPEN_TIMEOUT, Box::pin(self.open(registry, url))).await;
        let connection = opened.map_err(|error| SendError::NoConnection(format!("{host}: {}", cause(&error))))?;
        let request = Request { headers, ..Request::get(url.clone()) };
        let sent = async { connection.send(request.into_http()?, ANSWER_TIMEOUT).await };
        sent.await.map_err(|error| {
            let reason = format!("{host}: {}", cause(&error));
            if error.kind() == io::ErrorKind::TimedOut { SendError::Silent(reason) } else { SendError::Broken(reason) }
        })
    }

    /// Reads the registry's folder each time, so that a new root counts at once.
    async fn open(&self, registry: &str, url: &Url) -> io::Result<Connection> {
        let folder = self.certs_d.join(registry);
        let roots = if url.scheme() == "http" { String::new() } else { read_roots(&folder).await };
        if !roots.is_empty() {
            let unusable = |reason| io::Error::other(format!("the roots in {}: {reason}", folder.display()));
            self.client.connector(&roots).await.map_err(unusable)?;
        }
        self.client.open(url, &roots, None).await
    }
}

/// Skips what the daemon may not read: the system's roots may be enough, and otherwise the handshake fails.
async fn read_roots(folder: &Path) -> String {
    let mut roots = Vec::new();
    if let Ok(mut entries) = tokio::fs::read_dir(folder).await {
        while let Ok(Some(entry)) = entries.next_entry().await {
            if entry.path().extension().is_some_and(|extension| extension == "crt") {
                roots.extend(tokio::fs::read_to_string(entry.path()).await);
            }
        }
    }
    roots.sort();
    roots.join("\n")
}
