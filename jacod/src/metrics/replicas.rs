//! Scrapes the metrics that a container on this node exposes. The container is untrusted, so time, size and concurrency
//! are limited.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use hyper::{Request, StatusCode, header};
use jaco_http_client::Connection;
use jaco_types::{ErrorCode, UserError};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const MAX_RESPONSE_BYTES: usize = 4 << 20;
/// The memory budget for all responses. A fetch reserves [`MAX_RESPONSE_BYTES`], and then holds only its actual size until the
/// scraper has read it.
const MAX_TOTAL_BYTES: usize = 32 * MAX_RESPONSE_BYTES;
/// Shorter than a scraper's 10 s timeout, so that it receives the reason.
const FETCH_TIMEOUT: Duration = Duration::from_secs(8);

pub(crate) struct ReplicaScraper(Arc<Semaphore>);

/// A response, which counts against [`MAX_TOTAL_BYTES`] until the scraper has read it.
struct BudgetedBody {
    body: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for BudgetedBody {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl ReplicaScraper {
    pub(super) fn new() -> Self {
        ReplicaScraper(Arc::new(Semaphore::new(MAX_TOTAL_BYTES)))
    }

    pub(crate) async fn fetch(&self, address: SocketAddr, path: &str) -> Result<Bytes, UserError> {
        let mut permit = Arc::clone(&self.0).try_acquire_many_owned(MAX_RESPONSE_BYTES as u32).map_err(|_| {
            UserError::new(ErrorCode::RequestTooLarge, "too many concurrent replica metrics requests on this node")
        })?;
        let fetched =
            tokio::time::timeout(FETCH_TIMEOUT, get(address, path)).await.context("the request timed out").flatten();
        let body = fetched.map_err(|error| {
            UserError::new(
                ErrorCode::Unreachable,
                format!("cannot fetch metrics from the replica on port {}: {error:#}", address.port()),
            )
        })?;
        drop(permit.split(MAX_RESPONSE_BYTES.saturating_sub(body.len())));
        Ok(Bytes::from_owner(BudgetedBody { body, _permit: permit }))
    }
}

async fn get(address: SocketAddr, path: &str) -> anyhow::Result<Bytes> {
    ensure!(path.starts_with('/'), "the metrics path must start with /");
    let request = Request::get(format!("http://{address}{path}")).header(header::ACCEPT, "text/plain;version=0.0.4");
    let connection = Connection::over(TcpStream::connect(address).await?);
    // The caller's timeout covers the whole request.
    let mut response = connection.send(request.body(Bytes::new())?, 2 * FETCH_TIMEOUT).await?;
    ensure!(response.status == StatusCode::OK, "the replica responded with {}", response.status);
    Ok(response.read(MAX_RESPONSE_BYTES).await?)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    async fn fetch_from(scraper: &ReplicaScraper, status: u16, size: usize) -> Result<Bytes, UserError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let replica = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
            let reply = format!("HTTP/1.1 {status} X\r\ncontent-length: {size}\r\n\r\n{}", "1".repeat(size));
            stream.write_all(reply.as_bytes()).await.ok();
            std::future::pending().await
        };
        tokio::select! {
            fetched = scraper.fetch(listener.local_addr().unwrap(), "/metrics") => fetched,
            never = replica => never,
        }
    }

    #[tokio::test]
    async fn responses_are_limited_in_size_and_total_memory_until_they_are_read() {
        let scraper = ReplicaScraper::new();
        assert!(fetch_from(&scraper, 200, MAX_RESPONSE_BYTES + 1).await.unwrap_err().message.contains("larger than"));
        assert!(fetch_from(&scraper, 302, 0).await.unwrap_err().message.contains("302"));
        let mut waiting = Vec::new();
        // Small responses that a scraper never reads must not block others.
        for size in [3; 100].into_iter().chain([MAX_RESPONSE_BYTES; 31]) {
            waiting.push(fetch_from(&scraper, 200, size).await.unwrap());
        }
        assert_eq!(fetch_from(&scraper, 200, 3).await.unwrap_err().code, ErrorCode::RequestTooLarge);
        waiting.clear();
        assert_eq!(fetch_from(&scraper, 200, 3).await.unwrap(), "111");
    }

    #[tokio::test(start_paused = true)]
    async fn unresponsive_replica_times_out() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let error = ReplicaScraper::new().fetch(listener.local_addr().unwrap(), "/metrics").await.unwrap_err();
        assert!(error.message.contains("the request timed out"), "{error}");
    }
}
