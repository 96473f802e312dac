//! Buffers the start of a request body for an h2c replica, so that the request can be retried.
//!
//! Servers recycle their connections; nginx does so after 1,000 requests. They then report which requests they did not
//! process, and those may be retried regardless of their method (RFC 9113, 8.7).

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{HeaderMap, Method, Request};
use http_body::{Body, Frame, SizeHint};

use crate::proxy::request_body::Upload;
use crate::upstream::body::{RequestBody, UploadError};

/// Maximum bytes to buffer: what the initial stream window admits, plus what is queued behind it.
const MAX_BUFFERED_BYTES: usize = 256 * 1024;

/// The state needed to replay a request. Dropping it frees the buffered bytes.
pub(super) struct Rewind {
    method: Method,
    headers: HeaderMap,
    /// `None` for a request without a body.
    body: Option<(Arc<Mutex<ReplayBody>>, Arc<Upload>)>,
}

/// A request body that all attempts share.
struct ReplayBody {
    remaining_body: RequestBody,
    /// What the current attempt has read, or `None` once that is no longer recorded.
    recording: Option<Recording>,
    /// What an earlier attempt has read, but the current attempt has not.
    pending: Bytes,
    current_attempt: u32,
}

/// A copy of the start of a body. It counts toward the client's memory limit while it exists.
struct Recording {
    bytes: Vec<u8>,
    reserved_bytes: usize,
    upload: Arc<Upload>,
}

impl Recording {
    /// Appends the data. Returns false if a limit would be exceeded.
    fn append(&mut self, data: &[u8]) -> bool {
        let capacity = (self.bytes.len() + data.len()).next_power_of_two();
        if capacity > self.reserved_bytes {
            if capacity > MAX_BUFFERED_BYTES || !self.upload.reserve(capacity - self.reserved_bytes) {
                return false;
            }
            self.reserved_bytes = capacity;
        }
        self.bytes.reserve_exact(capacity - self.bytes.len());
        self.bytes.extend_from_slice(data);
        true
    }
}

impl Drop for Recording {
    fn drop(&mut self) {
        self.upload.release(self.reserved_bytes);
    }
}

/// The body of one attempt.
struct AttemptBody {
    replay: Arc<Mutex<ReplayBody>>,
    upload: Arc<Upload>,
    attempt: u32,
}

fn lock(replay: &Mutex<ReplayBody>) -> MutexGuard<'_, ReplayBody> {
    replay.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Rewind {
    /// Replaces the request body with one that is recorded while it is sent.
    pub(super) fn record(request: &mut Request<RequestBody>, upload: Option<&Arc<Upload>>) -> Self {
        let body = upload.map(|upload| {
            let remaining_body = std::mem::replace(request.body_mut(), RequestBody::Empty);
            let recording = Some(Recording { bytes: Vec::new(), reserved_bytes: 0, upload: Arc::clone(upload) });
            let replay = ReplayBody { remaining_body, recording, pending: Bytes::new(), current_attempt: 0 };
            let replay = Arc::new(Mutex::new(replay));
            *request.body_mut() = AttemptBody::body(&replay, upload, 0);
            (replay, Arc::clone(upload))
        });
        Rewind { method: request.method().clone(), headers: request.headers().clone(), body }
    }

    /// Returns the request, rewound to its start, or `None` if more of its body was sent than was buffered.
    pub(super) fn request(&self) -> Option<Request<RequestBody>> {
        let mut request = Request::new(RequestBody::Empty);
        *request.method_mut() = self.method.clone();
        *request.headers_mut() = self.headers.clone();
        if let Some((shared, upload)) = &self.body {
            let mut replay = lock(shared);
            let mut pending = std::mem::take(&mut replay.recording.as_mut()?.bytes);
            pending.extend_from_slice(&replay.pending);
            replay.pending = pending.into();
            replay.current_attempt += 1;
            *request.body_mut() = AttemptBody::body(shared, upload, replay.current_attempt);
        }
        Some(request)
    }
}

impl Drop for Rewind {
    fn drop(&mut self) {
        if let Some((replay, _)) = &self.body {
            lock(replay).recording = None;
        }
    }
}

impl AttemptBody {
    fn body(replay: &Arc<Mutex<ReplayBody>>, upload: &Arc<Upload>, attempt: u32) -> RequestBody {
        RequestBody::Streamed(Box::pin(AttemptBody { replay: Arc::clone(replay), upload: Arc::clone(upload), attempt }))
    }
}

/// Drops the client's body once no attempt needs it. Otherwise the stall timer would keep waiting for the replica to
/// read it.
impl Drop for AttemptBody {
    fn drop(&mut self) {
        let mut replay = lock(&self.replay);
        if replay.current_attempt == self.attempt
            && (replay.recording.is_none() || replay.remaining_body.is_end_stream())
        {
            replay.remaining_body = RequestBody::Empty;
        }
    }
}

impl Body for AttemptBody {
    type Data = Bytes;
    type Error = UploadError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, UploadError>>> {
        let mut replay = lock(&self.replay);
        if replay.current_attempt != self.attempt {
            return Poll::Ready(Some(Err(UploadError::Superseded)));
        }
        self.upload.record_task();
        let frame = if replay.pending.is_empty() {
            ready!(Pin::new(&mut replay.remaining_body).poll_frame(cx))
        } else {
            Some(Ok(Frame::data(std::mem::take(&mut replay.pending))))
        };
        // Neither trailers nor an error can be read from the client a second time.
        let data = frame.as_ref().map(|frame| frame.as_ref().ok().and_then(Frame::data_ref));
        if let (Some(recording), Some(data)) = (&mut replay.recording, data)
            && !data.is_some_and(|data| recording.append(data))
        {
            replay.recording = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        let replay = lock(&self.replay);
        replay.current_attempt == self.attempt && replay.pending.is_empty() && replay.remaining_body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let replay = lock(&self.replay);
        let remaining_body = replay.remaining_body.size_hint().exact();
        remaining_body.map_or_else(SizeHint::default, |remaining_body| {
            SizeHint::with_exact(remaining_body + replay.pending.len() as u64)
        })
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::{BodyExt, Full};

    use super::*;

    #[tokio::test]
    async fn request_is_replayed_only_if_everything_sent_is_buffered() {
        for (length, is_buffered) in [(MAX_BUFFERED_BYTES, true), (MAX_BUFFERED_BYTES + 1, false)] {
            let body = Full::new(Bytes::from(vec![7; length])).map_err(|never| match never {});
            let mut first = Request::new(RequestBody::Streamed(Box::pin(body)));
            let rewind = Rewind::record(&mut first, Some(&Arc::default()));
            first.body_mut().frame().await.unwrap().unwrap();
            assert_eq!(rewind.request().is_some(), is_buffered);
            if let Some(third) = rewind.request() {
                assert!(first.body_mut().frame().await.unwrap().is_err(), "an earlier try takes nothing more");
                assert_eq!(third.body().size_hint().exact(), Some(length as u64));
                assert_eq!(third.into_body().collect().await.unwrap().to_bytes(), vec![7; length]);
            }
        }
    }
}
