//! Limits a unary request while it is being received: its declared length, its actual size, and the time it takes.
//!
//! These checks run before the RPC library, which would buffer all bytes in memory.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body::Frame;
use jaco_proto::to_status;
use jaco_types::UserError;
use tokio::time::Sleep;
use tonic::Status;
use tonic::body::Body;

use crate::limits::anonymous::ByteAccount;
use crate::limits::frames::{PREFIX_BYTES, checked, declared_length};
use crate::limits::over_limit;

/// The limits for one request.
pub(crate) struct RequestLimits {
    /// The maximum message size, in bytes.
    pub(crate) bytes: usize,
    /// The timeout for receiving the request.
    pub(crate) timeout: Duration,
    /// Counts the bytes of an anonymous caller.
    pub(crate) account: Option<Arc<ByteAccount>>,
}

/// The body of a unary request, which fails if it exceeds a limit.
pub(crate) struct RequestBody {
    body: Body,
    limits: RequestLimits,
    deadline: Pin<Box<Sleep>>,
    /// Buffers the message prefix until the length is known.
    prefix: Vec<u8>,
    /// The bytes that may still arrive. Until the length is known, this assumes the maximum message size.
    remaining: usize,
}

impl RequestBody {
    pub(crate) fn new(body: Body, limits: RequestLimits) -> RequestBody {
        let deadline = Box::pin(tokio::time::sleep(limits.timeout));
        let remaining = PREFIX_BYTES.saturating_add(limits.bytes);
        RequestBody { body, limits, deadline, prefix: Vec::with_capacity(PREFIX_BYTES), remaining }
    }

    fn too_large(&self, size: usize) -> UserError {
        let limit = self.limits.bytes;
        over_limit(format!("the request size of {size} bytes exceeds the limit of {limit} bytes"), limit, "bytes")
            .with("size", size)
    }

    /// Counts received bytes, and checks them against the limits.
    fn account(&mut self, data: &[u8]) -> Result<(), UserError> {
        if self.prefix.len() < PREFIX_BYTES {
            let missing = PREFIX_BYTES - self.prefix.len();
            self.prefix.extend(data.iter().take(missing));
            if let Some(length) = declared_length(&self.prefix) {
                if length > self.limits.bytes {
                    return Err(self.too_large(length));
                }
                let received = PREFIX_BYTES.saturating_add(self.limits.bytes) - self.remaining;
                self.remaining = (PREFIX_BYTES + length).saturating_sub(received);
            }
        }
        self.remaining = self
            .remaining
            .checked_sub(data.len())
            .ok_or_else(|| over_limit("the request contains extra data after its message", 1, "messages"))?;
        self.limits.account.as_ref().map_or(Ok(()), |account| account.add(data.len()))
    }
}

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        match Pin::new(&mut self.body).poll_frame(cx) {
            Poll::Ready(Some(Ok(frame))) => Poll::Ready(Some(checked(frame, |data| self.account(data)))),
            Poll::Ready(other) => Poll::Ready(other),
            Poll::Pending => match self.deadline.as_mut().poll(cx) {
                Poll::Pending => Poll::Pending,
                Poll::Ready(()) => {
                    let seconds = self.limits.timeout.as_secs_f64();
                    let text = format!("timed out receiving the request after {seconds} s");
                    Poll::Ready(Some(Err(to_status(&over_limit(text, seconds, "seconds")))))
                }
            },
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::poll_fn;
    use jaco_proto::from_status;

    use super::*;
    use crate::limits::frames::testing::{endless_body, message};

    /// Reads until the first error. Returns the number of bytes read, and the limit that the error names.
    async fn read(chunks: Vec<Vec<u8>>) -> (usize, String) {
        let limits = RequestLimits { bytes: 100, timeout: Duration::from_secs(10), account: None };
        let mut body = RequestBody::new(endless_body(chunks), limits);
        let mut bytes = 0;
        loop {
            match poll_fn(|cx| http_body::Body::poll_frame(Pin::new(&mut body), cx)).await.unwrap() {
                Ok(frame) => bytes += frame.data_ref().unwrap().len(),
                Err(status) => {
                    let error = from_status(&status);
                    return (bytes, format!("{} {}", error.details["limit"], error.details["unit"]));
                }
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_is_one_message_of_a_bounded_size_and_time() {
        let rejected = |bytes, limit: &str| (bytes, limit.to_owned());
        assert_eq!(read(vec![message(101, 0)]).await, rejected(0, "100 bytes"), "as soon as it is announced");
        assert_eq!(read(vec![message(100, 100), vec![7]]).await, rejected(105, "1 messages"));
        assert_eq!(read(vec![message(100, 60), vec![7; 41]]).await, rejected(65, "1 messages"));
        assert_eq!(read(vec![message(100, 60), vec![7; 40]]).await, rejected(105, "10 seconds"), "it has no end");
        let chunks = message(3, 3).chunks(2).map(<[u8]>::to_vec).collect();
        assert_eq!(read(chunks).await, rejected(8, "10 seconds"));
        let chunks = message(300, 3).chunks(1).map(<[u8]>::to_vec).collect();
        assert_eq!(read(chunks).await, rejected(4, "100 bytes"));
    }
}
