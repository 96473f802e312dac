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
const KEPT_BYTES: usize = 256 * 1024;

/// The state needed to replay a request. Dropping it frees the buffered bytes.
pub(super) struct Rewind {
    method: Method,
    headers: HeaderMap,
    /// `None` for a request without a body.
    body: Option<(Arc<Mutex<Tape>>, Arc<Upload>)>,
}

/// A request body that all attempts share.
struct Tape {
    rest: RequestBody,
    /// What the current attempt has read, or `None` once that is no longer recorded.
    taken: Option<Taken>,
    /// What an earlier attempt has read, but the current attempt has not.
    again: Bytes,
    present_try: u32,
}

/// A copy of the start of a body. It counts toward the client's memory limit while it exists.
struct Taken {
    bytes: Vec<u8>,
    reserved_bytes: usize,
    upload: Arc<Upload>,
}

impl Taken {
    /// Appends the data. Returns false if a limit would be exceeded.
    fn keep(&mut self, data: &[u8]) -> bool {
        let room = (self.bytes.len() + data.len()).next_power_of_two();
        if room > self.reserved_bytes {
            if room > KEPT_BYTES || !self.upload.reserve(room - self.reserved_bytes) {
                return false;
            }
            self.reserved_bytes = room;
        }
        self.bytes.reserve_exact(room - self.bytes.len());
        self.bytes.extend_from_slice(data);
        true
    }
}

impl Drop for Taken {
    fn drop(&mut self) {
        self.upload.give_back(self.reserved_bytes);
    }
}

/// The body of one attempt.
struct Try {
    tape: Arc<Mutex<Tape>>,
    upload: Arc<Upload>,
    number: u32,
}

fn lock(tape: &Mutex<Tape>) -> MutexGuard<'_, Tape> {
    tape.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Rewind {
    /// Replaces the request body with one that is recorded while it is sent.
    pub(super) fn record(request: &mut Request<RequestBody>, upload: Option<&Arc<Upload>>) -> Self {
        let body = upload.map(|upload| {
            let rest = std::mem::replace(request.body_mut(), RequestBody::Empty);
            let taken = Some(Taken { bytes: Vec::new(), reserved_bytes: 0, upload: Arc::clone(upload) });
            let tape = Tape { rest, taken, again: Bytes::new(), present_try: 0 };
            let tape = Arc::new(Mutex::new(tape));
            *request.body_mut() = Try::body(&tape, upload, 0);
            (tape, Arc::clone(upload))
        });
        Rewind { method: request.method().clone(), headers: request.headers().clone(), body }
    }

    /// Returns the request, rewound to its start, or `None` if more of its body was sent than was buffered.
    pub(super) fn request(&self) -> Option<Request<RequestBody>> {
        let mut request = Request::new(RequestBody::Empty);
        *request.method_mut() = self.method.clone();
        *request.headers_mut() = self.headers.clone();
        if let Some((shared, upload)) = &self.body {
            let mut tape = lock(shared);
            let mut again = std::mem::take(&mut tape.taken.as_mut()?.bytes);
            again.extend_from_slice(&tape.again);
            tape.again = again.into();
            tape.present_try += 1;
            *request.body_mut() = Try::body(shared, upload, tape.present_try);
        }
        Some(request)
    }
}

impl Drop for Rewind {
    fn drop(&mut self) {
        if let Some((tape, _)) = &self.body {
            lock(tape).taken = None;
        }
    }
}

impl Try {
    fn body(tape: &Arc<Mutex<Tape>>, upload: &Arc<Upload>, number: u32) -> RequestBody {
        RequestBody::Streamed(Box::pin(Try { tape: Arc::clone(tape), upload: Arc::clone(upload), number }))
    }
}

/// A body that no attempt needs anymore must be dropped, because it counts as waiting for the replica as long as it
/// exists.
impl Drop for Try {
    fn drop(&mut self) {
        let mut tape = lock(&self.tape);
        if tape.present_try == self.number && (tape.taken.is_none() || tape.rest.is_end_stream()) {
            tape.rest = RequestBody::Empty;
        }
    }
}

impl Body for Try {
    type Data = Bytes;
    type Error = UploadError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, UploadError>>> {
        let mut tape = lock(&self.tape);
        if tape.present_try != self.number {
            return Poll::Ready(Some(Err(UploadError::Superseded)));
        }
        self.upload.note_task();
        let frame = if tape.again.is_empty() {
            ready!(Pin::new(&mut tape.rest).poll_frame(cx))
        } else {
            Some(Ok(Frame::data(std::mem::take(&mut tape.again))))
        };
        // Neither trailers nor an error can be read from the client a second time.
        let data = frame.as_ref().map(|frame| frame.as_ref().ok().and_then(Frame::data_ref));
        if let (Some(taken), Some(data)) = (&mut tape.taken, data)
            && !data.is_some_and(|data| taken.keep(data))
        {
            tape.taken = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        let tape = lock(&self.tape);
        tape.present_try == self.number && tape.again.is_empty() && tape.rest.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let tape = lock(&self.tape);
        let rest = tape.rest.size_hint().exact();
        rest.map_or_else(SizeHint::default, |rest| SizeHint::with_exact(rest + tape.again.len() as u64))
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::{BodyExt, Full};

    use super::*;

    #[tokio::test]
    async fn a_request_is_made_again_only_while_all_that_it_has_sent_is_kept() {
        for (length, is_kept) in [(KEPT_BYTES, true), (KEPT_BYTES + 1, false)] {
            let body = Full::new(Bytes::from(vec![7; length])).map_err(|never| match never {});
            let mut first = Request::new(RequestBody::Streamed(Box::pin(body)));
            let rewind = Rewind::record(&mut first, Some(&Arc::default()));
            first.body_mut().frame().await.unwrap().unwrap();
            assert_eq!(rewind.request().is_some(), is_kept);
            if let Some(third) = rewind.request() {
                assert!(first.body_mut().frame().await.unwrap().is_err(), "an earlier try takes nothing more");
                assert_eq!(third.body().size_hint().exact(), Some(length as u64));
                assert_eq!(third.into_body().collect().await.unwrap().to_bytes(), vec![7; length]);
            }
        }
    }
}
