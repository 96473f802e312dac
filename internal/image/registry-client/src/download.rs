//! Streams a blob, and resumes the download if the connection breaks. Each byte is delivered exactly once and in order.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::StreamExt;
use futures_util::stream::{BoxStream, try_unfold};
use http::header::{CONTENT_RANGE, RANGE};
use http::{HeaderMap, StatusCode};
use jaco_http_client::cause;

use crate::error::RegistryError;
use crate::requests::{Requests, Resource};
use crate::transport::HttpResponse;
use crate::upstream::Upstream;

const MAX_RESUMES: u64 = 5;

/// A blob download from a registry. Dropping it closes the connection.
pub struct Download {
    /// The size, if the registry announced it. The stream then has exactly this length or fails. Otherwise the caller
    /// must enforce a limit.
    pub size: Option<u64>,
    /// The content, which is downloaded only as fast as it is consumed. An error wraps a [`RegistryError`] and ends the
    /// stream.
    pub bytes: BoxStream<'static, io::Result<Bytes>>,
}

pub(crate) async fn start(
    requests: Arc<Requests>,
    upstream: Upstream,
    blob: Resource,
) -> Result<Download, RegistryError> {
    let headers = HeaderMap::new();
    let response = requests.retry(&upstream, || requests.get(&upstream, &blob, &headers)).await?;
    let size = response.content_length;
    let transfer = Transfer { requests, upstream, blob, response, size, delivered: 0, position: 0, resumes: 0 };
    let bytes = try_unfold(transfer, |mut transfer| async move {
        Ok(transfer.next().await.map_err(io::Error::other)?.map(|bytes| (bytes, transfer)))
    });
    Ok(Download { size, bytes: bytes.fuse().boxed() })
}

struct Transfer {
    requests: Arc<Requests>,
    upstream: Upstream,
    blob: Resource,
    response: HttpResponse,
    size: Option<u64>,
    /// The number of bytes delivered to the caller.
    delivered: u64,
    /// The offset in the blob of the response's next byte. It is behind `delivered` if the server ignores `Range`.
    position: u64,
    resumes: u64,
}

impl Transfer {
    async fn next(&mut self) -> Result<Option<Bytes>, RegistryError> {
        loop {
            let reason = match self.response.next().await {
                Ok(Some(mut bytes)) => {
                    let already_delivered = (self.delivered - self.position).min(bytes.len() as u64);
                    self.position += bytes.len() as u64;
                    if self.size.is_some_and(|size| self.position > size) {
                        return Err(self.failed("the registry sent more data than it announced"));
                    }
                    bytes.advance(already_delivered as usize);
                    if bytes.is_empty() {
                        continue;
                    }
                    self.delivered = self.position;
                    return Ok(Some(bytes));
                }
                Ok(None) if self.position >= self.size.unwrap_or(self.delivered) => return Ok(None),
                Err(_) if self.size == Some(self.delivered) => return Ok(None),
                Ok(None) => "the response ended early".to_owned(),
                Err(error) if error.kind() == io::ErrorKind::TimedOut => return Err(self.failed(&cause(&error))),
                Err(error) => cause(&error),
            };
            Box::pin(self.resume(&reason)).await?;
        }
    }

    /// Resumes through the registry rather than the server that it redirected to, because a signed URL expires quickly.
    async fn resume(&mut self, reason: &str) -> Result<(), RegistryError> {
        let headers = HeaderMap::from_iter(format!("bytes={}-", self.delivered).parse().map(|range| (RANGE, range)));
        let mut last_error = self.failed(reason);
        while self.resumes < MAX_RESUMES {
            tokio::time::sleep(Duration::from_secs(self.resumes)).await;
            self.resumes += 1;
            let requests = &self.requests;
            let upstream = &self.upstream;
            let blob = &self.blob;
            match requests.retry(upstream, || requests.get(upstream, blob, &headers)).await {
                Ok(response) => return self.continue_with(response),
                // The registry may be restarting.
                Err(error) if error.is_unreachable() => last_error = error,
                Err(error) => return Err(error),
            }
        }
        Err(last_error)
    }

    fn continue_with(&mut self, response: HttpResponse) -> Result<(), RegistryError> {
        let offset = offset_of(&response).filter(|(start, _)| *start <= self.delivered);
        let (start, size) = offset.ok_or_else(|| self.failed("the registry resumed at the wrong offset"))?;
        self.size = self.size.or(size);
        // A partial response may end before the blob does, and only the size reveals that.
        if self.size.is_none() && response.status == StatusCode::PARTIAL_CONTENT {
            return Err(self.failed("the registry resumed without reporting the size"));
        }
        if self.size.is_some_and(|size| size < self.delivered) {
            return Err(self.failed("the registry sent more data than it announced"));
        }
        (self.position, self.response) = (start, response);
        Ok(())
    }

    fn failed(&self, reason: &str) -> RegistryError {
        let reason = format!("{} was interrupted after {} bytes: {reason}", self.blob.name, self.delivered);
        RegistryError::Other { registry: self.upstream.registry(), reason }
    }
}

/// Returns the offset in the blob of a response's first byte, and the blob's total size if the response includes it.
fn offset_of(response: &HttpResponse) -> Option<(u64, Option<u64>)> {
    if response.status == StatusCode::OK {
        return Some((0, response.content_length));
    }
    let (range, size) = response.headers.get(CONTENT_RANGE)?.to_str().ok()?.strip_prefix("bytes ")?.split_once('/')?;
    Some((range.split_once('-')?.0.parse().ok()?, size.parse().ok()))
}
