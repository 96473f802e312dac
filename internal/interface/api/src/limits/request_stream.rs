//! Limits a streaming request: the size of each message, and the time until the first message arrives.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body::Frame;
use jaco_proto::to_status;
use jaco_types::UserError;
use tokio::time::Sleep;
use tonic::Status;
use tonic::body::Body;

use crate::limits::frames::{PREFIX_BYTES, checked, declared_length};
use crate::limits::over_limit;

/// The body of a streaming request, which fails if a message exceeds a limit.
pub(crate) struct RequestStream {
    body: Body,
    /// The maximum message size, in bytes.
    max_bytes: usize,
    timeout: Duration,
    /// `None` once the first message has arrived.
    deadline: Option<Pin<Box<Sleep>>>,
    /// Buffers the current message's prefix until its length is known.
    prefix: Vec<u8>,
    /// The bytes of the current message that have not arrived yet.
    remaining: usize,
}

impl RequestStream {
    pub(crate) fn new(body: Body, max_bytes: usize, timeout: Duration) -> RequestStream {
        let deadline = Some(Box::pin(tokio::time::sleep(timeout)));
        RequestStream { body, max_bytes, timeout, deadline, prefix: Vec::with_capacity(PREFIX_BYTES), remaining: 0 }
    }

    /// Counts received bytes, and checks the length of each message.
    fn account(&mut self, mut data: &[u8]) -> Result<(), UserError> {
        while !data.is_empty() {
            if self.remaining == 0 {
                let (prefix, rest) = data.split_at(data.len().min(PREFIX_BYTES - self.prefix.len()));
                self.prefix.extend_from_slice(prefix);
                data = rest;
                let Some(length) = declared_length(&self.prefix) else { continue };
                self.remaining = self.check_length(length)?;
                self.prefix.clear();
            }
            let taken = data.len().min(self.remaining);
            data = data.split_at(taken).1;
            self.remaining -= taken;
            if self.remaining == 0 {
                self.deadline = None;
            }
        }
        Ok(())
    }

    fn check_length(&self, length: usize) -> Result<usize, UserError> {
        let max_bytes = self.max_bytes;
        if length <= max_bytes {
            return Ok(length);
        }
        let text = format!("a request message of {length} bytes exceeds the limit of {max_bytes} bytes");
        Err(over_limit(text, max_bytes, "bytes").with("size", length))
    }
}

impl http_body::Body for RequestStream {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        match Pin::new(&mut self.body).poll_frame(cx) {
            Poll::Ready(Some(Ok(frame))) => Poll::Ready(Some(checked(frame, |data| self.account(data)))),
            // The RPC library would report a canceled request as a normal end of stream, and a command would treat
            // truncated input as complete.
            Poll::Ready(Some(Err(status))) if status.code() == tonic::Code::Cancelled => {
                Poll::Ready(Some(Err(Status::aborted(status.message()))))
            }
            Poll::Ready(other) => Poll::Ready(other),
            Poll::Pending => match self.deadline.as_mut().map(|deadline| deadline.as_mut().poll(cx)) {
                None | Some(Poll::Pending) => Poll::Pending,
                Some(Poll::Ready(())) => {
                    self.deadline = None;
                    let seconds = self.timeout.as_secs_f64();
                    let text = format!("timed out after {seconds} s waiting for the first message of the request");
                    Poll::Ready(Some(Err(to_status(&over_limit(text, seconds, "seconds")))))
                }
            },
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;
    use jaco_proto::from_status;

    use super::*;
    use crate::limits::frames::testing::{endless_body, message};

    /// Reads for a minute. Returns the number of bytes received, and the unit of the limit that ended the request.
    async fn read(chunks: Vec<Vec<u8>>) -> (usize, Option<String>) {
        let mut body = RequestStream::new(endless_body(chunks), 100, Duration::from_secs(10));
        let mut frames =
            futures_util::stream::poll_fn(|cx| http_body::Body::poll_frame(Pin::new(&mut body), cx)).boxed_local();
        let mut bytes = 0;
        while let Ok(Some(frame)) = tokio::time::timeout(Duration::from_secs(60), frames.next()).await {
            match frame {
                Ok(frame) => bytes += frame.data_ref().unwrap().len(),
                Err(status) => return (bytes, Some(from_status(&status).details["unit"].clone())),
            }
        }
        (bytes, None)
    }

    #[tokio::test(start_paused = true)]
    async fn each_message_has_a_size_limit_and_the_first_has_a_timeout() {
        let rejected = |bytes, unit: &str| (bytes, Some(unit.to_owned()));
        let chunks = [message(100, 100), message(0, 0), message(100, 100)].concat();
        for size in [1, 3, 100, 1000] {
            let chunks = chunks.chunks(size).map(<[u8]>::to_vec).collect();
            assert_eq!(read(chunks).await, (215, None), "in pieces of {size}");
        }
        assert_eq!(read(vec![message(100, 100), message(101, 0)]).await, rejected(105, "bytes"));
        assert_eq!(read(vec![message(100, 99)]).await, rejected(104, "seconds"));
        assert_eq!(read(vec![]).await, rejected(0, "seconds"));
        assert_eq!(read(vec![message(0, 0), message(9, 1)]).await, (11, None), "the second one may take its time");
    }
}
