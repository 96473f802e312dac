//! Defines the request body that is sent to upstreams.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};

/// A request body that is being sent to an upstream.
pub(crate) enum RequestBody {
    Empty,
    Streamed(Pin<Box<dyn Body<Data = Bytes, Error = UploadError> + Send + Sync>>),
}

/// Why a request body ended early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UploadError {
    /// The client aborted the body.
    #[error("the request body was interrupted")]
    Client(#[source] h2::Error),
    /// The request is being retried.
    #[error("a retry has taken over the request body")]
    Superseded,
    /// The body exceeds the size limit.
    #[error("the request body exceeds the size limit")]
    TooLarge,
}

impl UploadError {
    /// Returns the error for an aborted body. hyper forwards the reason to an h2c replica. The client's own reason is
    /// not used, because `NO_ERROR` would make a partial body look complete.
    pub(crate) fn client_aborted() -> Self {
        UploadError::Client(h2::Reason::CANCEL.into())
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = UploadError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, UploadError>>> {
        match self.get_mut() {
            RequestBody::Empty => Poll::Ready(None),
            RequestBody::Streamed(body) => body.as_mut().poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            RequestBody::Empty => true,
            RequestBody::Streamed(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            RequestBody::Empty => SizeHint::with_exact(0),
            RequestBody::Streamed(body) => body.size_hint(),
        }
    }
}
