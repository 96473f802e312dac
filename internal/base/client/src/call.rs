//! Sends calls to a daemon, with deadlines, retries and typed errors.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt, stream};
use http::uri::PathAndQuery;
use jaco_proto::MAX_MESSAGE_BYTES;
use jaco_proto::rpc::Rpc;
use jaco_types::{ErrorCode, UserError};
use prost::Message;
use tokio::time::Instant;
use tonic::client::Grpc;
use tonic::{Request, Response, Status, Streaming};

use crate::codec::{Encoded, Messages};
use crate::retry::{RETRY_TIMEOUT, RetryMode, backoff, is_retryable};
use crate::transport::Transport;
use crate::{Client, Deadline};

/// Creates the request stream for one attempt.
type RequestStreamFactory = dyn Fn() -> BoxStream<'static, Bytes> + Send + Sync;

impl Client {
    pub(crate) async fn unary<Q: Message, A: Message + Default>(
        &self,
        rpc: &Rpc<Q, A>,
        retry_mode: RetryMode,
        request: &Q,
        deadline: Deadline,
    ) -> Result<A, UserError> {
        decode(self.unary_encoded(rpc.path, retry_mode, request.encode_to_vec().into(), deadline).await?)
    }

    pub(crate) async fn server_streaming<Q: Message, A: Message + Default>(
        &self,
        rpc: &Rpc<Q, Streaming<A>>,
        request: &Q,
        deadline: Deadline,
    ) -> Result<Events<A>, UserError> {
        let request = Bytes::from(request.encode_to_vec());
        let requests = Box::new(move || stream::iter([request.clone()]).boxed());
        Ok(Events::new(self.streaming_encoded(rpc.path, requests, deadline).await?, self))
    }

    // The next two functions box their futures so that they are compiled once in this crate, not in every caller.
    fn unary_encoded(
        &self,
        path: &'static str,
        retry_mode: RetryMode,
        request: Bytes,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Bytes, UserError>> {
        let send = move |head: Request<()>| {
            let request = head.map(|()| request.clone());
            async move { self.ready().await?.unary(request, PathAndQuery::from_static(path), Encoded).await }
        };
        self.call(retry_mode, deadline, send).boxed()
    }

    pub(crate) fn streaming_encoded(
        &self,
        path: &'static str,
        requests: Box<RequestStreamFactory>,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Streaming<Bytes>, UserError>> {
        let send = move |head: Request<()>| {
            let request = head.map(|()| Messages(requests()));
            async move { self.ready().await?.streaming(request, PathAndQuery::from_static(path), Encoded).await }
        };
        self.call(RetryMode::Stream, deadline, send).boxed()
    }

    async fn ready(&self) -> Result<Grpc<Transport>, Status> {
        // Request size is not limited here: the daemon rejects an oversized request with a proper error code.
        let mut client = Grpc::new(self.transport.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
        client.ready().await.map_err(|error| Status::unknown(format!("Service was not ready: {error}")))?;
        Ok(client)
    }

    /// Retries a request until it succeeds, fails permanently, or times out. Dropping the future cancels the call, but
    /// not work that the daemon has already started.
    async fn call<T, Attempt: Future<Output = Result<Response<T>, Status>>>(
        &self,
        retry_mode: RetryMode,
        deadline: Deadline,
        send: impl Fn(Request<()>) -> Attempt,
    ) -> Result<T, UserError> {
        let retry_deadline = Instant::now() + RETRY_TIMEOUT;
        let mut last_error: Option<UserError> = None;
        // Keep the error of any attempt that may have applied the write. It takes precedence over a later no-leader
        // error, which would wrongly imply that nothing was applied.
        let mut unknown_outcome: Option<UserError> = None;
        for attempt in 0.. {
            let mut message = Request::new(());
            if let Some(authorization) = &self.authorization {
                message.metadata_mut().insert("authorization", authorization.clone());
            }
            if let Some(remaining) = deadline.remaining()
                && retry_mode != RetryMode::Stream
            {
                // Give the daemon a slightly later deadline, so that the client times out first and reports its own
                // error.
                message.set_timeout(remaining + Duration::from_millis(500));
            }
            let status = match deadline.limit(send(message)).await {
                Some(Ok(response)) => {
                    self.staleness.record(response.metadata());
                    return Ok(response.into_inner());
                }
                Some(Err(status)) => status,
                None => break,
            };
            if deadline.has_passed() {
                break;
            }
            let mut error = jaco_proto::from_status(&status);
            if matches!(error.code, ErrorCode::NoLeader | ErrorCode::QuorumLost) {
                error = unknown_outcome.clone().unwrap_or(error);
            } else if retry_mode == RetryMode::Deduplicated && is_retryable(retry_mode, error.code) {
                unknown_outcome = Some(self.final_error(retry_mode, error.clone()));
            }
            let delay = backoff(attempt);
            if !is_retryable(retry_mode, error.code) || Instant::now() + delay > retry_deadline {
                // Only the daemon adds details to a gRPC status. If such a status says `unreachable`, it does not refer
                // to this connection.
                let is_from_daemon = !status.details().is_empty();
                return Err(if is_from_daemon { error } else { self.final_error(retry_mode, error) });
            }
            tracing::debug!(code = %error.code, attempt, "call failed, retrying");
            last_error = Some(error);
            if deadline.limit(tokio::time::sleep(delay)).await.is_none() {
                break;
            }
        }
        Err(match last_error {
            // The last error is more useful to the user than a timeout.
            Some(error) => self.final_error(retry_mode, error),
            None => self.deadline_error(retry_mode, deadline.timeout()),
        })
    }

    fn final_error(&self, retry_mode: RetryMode, error: UserError) -> UserError {
        match (retry_mode, error.code) {
            (RetryMode::Deduplicated | RetryMode::NotIdempotent, ErrorCode::Unreachable) => UserError::new(
                ErrorCode::OutcomeUnknown,
                format!(
                    "lost the connection to {} before it responded: the change may or may not have been applied; \
                     check with `jaco status` or `jaco history`",
                    self.endpoint
                ),
            )
            .with("reason", error.message),
            (_, ErrorCode::Unreachable) => {
                let message = format!("lost the connection to {}: {}", self.endpoint, error.message);
                UserError { message, ..error }
            }
            _ => error,
        }
    }

    fn deadline_error(&self, retry_mode: RetryMode, timeout: Duration) -> UserError {
        let seconds = timeout.as_secs_f64();
        match retry_mode {
            RetryMode::Read | RetryMode::Stream => UserError::new(
                ErrorCode::Unreachable,
                format!("no response from {} within {seconds}s; use --timeout to wait longer", self.endpoint),
            ),
            RetryMode::Deduplicated | RetryMode::NotIdempotent => UserError::new(
                ErrorCode::OutcomeUnknown,
                format!(
                    "no response from {} within {seconds}s: the change may or may not have been applied; check with \
                     `jaco status` or `jaco history`",
                    self.endpoint
                ),
            ),
        }
    }
}

fn decode<T: Message + Default>(message: Bytes) -> Result<T, UserError> {
    T::decode(message).map_err(|error| UserError::internal("cannot decode the daemon's response", error))
}

/// The responses of a streaming call.
#[derive(Debug)]
pub struct Events<T> {
    stream: Streaming<Bytes>,
    decode: fn(Bytes) -> Result<T, UserError>,
    client: Client,
}

impl<T> Events<T> {
    pub(crate) fn new(stream: Streaming<Bytes>, client: &Client) -> Self
    where
        T: Message + Default,
    {
        Events { stream, decode, client: client.clone() }
    }

    /// Returns the next message, or `None` once the daemon has closed the stream. Cancel-safe.
    pub async fn next(&mut self) -> Result<Option<T>, UserError> {
        let message = self.stream.message().await.map_err(|status| {
            let error = jaco_proto::from_status(&status);
            // Only the daemon adds details to a gRPC status. If such a status says `unreachable`, it refers to another
            // node.
            if status.details().is_empty() { self.client.final_error(RetryMode::Read, error) } else { error }
        })?;
        message.map(self.decode).transpose()
    }
}
