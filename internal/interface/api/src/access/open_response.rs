//! Tracks the responses that are being sent over the network, so that the authorizer can abort them.
//!
//! The HTTP/2 library polls a response only while its client is reading, so a response cannot monitor its caller's
//! permissions by itself. A revoked client that stops reading would keep its exec session, and could continue to send
//! input to it.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use http::HeaderMap;
use http_body::Frame;
use jaco_proto::to_status;
use jaco_types::UserError;
use tonic::Status;
use tonic::body::Body;

use crate::access::call_limits::CallPermit;
use crate::access::calls::Rule;
use crate::access::credentials::Credentials;

/// A response that its client has not finished reading.
pub(super) struct OpenResponse {
    pub(super) credentials: Credentials,
    pub(super) rule: Rule,
    state: Mutex<State>,
    /// Wakes the task that sends the response.
    waker: AtomicWaker,
}

enum State {
    /// The response counts against its caller's limits.
    Sending { body: Body, _permit: CallPermit },
    /// The authorizer aborted the response. The error is kept until it has been sent.
    Aborted(Option<UserError>),
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl OpenResponse {
    pub(super) fn new(credentials: Credentials, rule: Rule, body: Body, permit: CallPermit) -> Arc<Self> {
        let state = Mutex::new(State::Sending { body, _permit: permit });
        Arc::new(OpenResponse { credentials, rule, state, waker: AtomicWaker::new() })
    }

    /// Drops the handler's body, which cancels its work. The client receives `reason` as the call's status.
    pub(super) fn abort(&self, reason: UserError) {
        let mut state = lock(&self.state);
        if matches!(*state, State::Sending { .. }) {
            *state = State::Aborted(Some(reason));
            self.waker.wake();
        }
    }

    pub(super) fn into_body(self: Arc<Self>) -> Body {
        Body::new(ResponseBody(self))
    }
}

struct ResponseBody(Arc<OpenResponse>);

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        self.0.waker.register(cx.waker());
        match &mut *lock(&self.0.state) {
            State::Sending { body, .. } => Pin::new(body).poll_frame(cx),
            State::Aborted(reason) => Poll::Ready(reason.take().map(|reason| {
                let mut trailers = HeaderMap::new();
                to_status(&reason).add_header(&mut trailers).map(|()| Frame::trailers(trailers))
            })),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &*lock(&self.0.state) {
            State::Sending { body, .. } => body.is_end_stream(),
            State::Aborted(reason) => reason.is_none(),
        }
    }
}

/// The open streaming responses of one listener.
#[derive(Default)]
pub(super) struct OpenStreams(Mutex<Vec<Weak<OpenResponse>>>);

impl OpenStreams {
    pub(super) fn add(&self, stream: &Arc<OpenResponse>) {
        let mut streams = lock(&self.0);
        // Closed streams are pruned before the list grows, so the limits on concurrent calls bound its size.
        if streams.len() == streams.capacity() {
            streams.retain(|stream| stream.strong_count() > 0);
        }
        streams.push(Arc::downgrade(stream));
    }

    pub(super) fn all(&self) -> Vec<Arc<OpenResponse>> {
        lock(&self.0).iter().filter_map(Weak::upgrade).collect()
    }
}
