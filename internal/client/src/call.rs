//! Makes every call to a daemon, with a deadline, retries and typed errors.

use std::time::Duration;

use jaco_types::{ErrorCode, UserError};
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use crate::retry::{PATIENCE, Repeat, is_worth_repeating, pause};
use crate::transport::Transport;
use crate::{Client, Deadline};

impl Client {
    /// Sends a request until it is answered, refused for good, or out of time. Dropping the future abandons the call, but
    /// does not stop what the daemon has begun.
    pub(crate) async fn call<Req, Resp, Send, Answer>(
        &self,
        repeat: Repeat,
        request: Req,
        deadline: Deadline,
        send: Send,
    ) -> Result<Resp, UserError>
    where
        Req: Clone,
        Send: Fn(Transport, Request<Req>) -> Answer,
        Answer: Future<Output = Result<Response<Resp>, Status>>,
    {
        let patience = Instant::now() + PATIENCE;
        let mut last: Option<UserError> = None;
        // The error of an attempt that may have made the change. A later refusal for lack of a leader says nothing about that attempt.
        let mut in_doubt: Option<UserError> = None;
        for attempt in 0.. {
            let mut message = Request::new(request.clone());
            if let Some(authorization) = &self.authorization {
                message.metadata_mut().insert("authorization", authorization.clone());
            }
            if let Some(left) = deadline.left()
                && repeat != Repeat::Stream
            {
                // The daemon's deadline is a little later, so that the client reports its own.
                message.set_timeout(left + Duration::from_millis(500));
            }
            let status = match deadline.limit(send(self.transport.clone(), message)).await {
                Some(Ok(answer)) => {
                    self.staleness.note(answer.metadata());
                    return Ok(answer.into_inner());
                }
                Some(Err(status)) => status,
                None => break,
            };
            if deadline.has_passed() {
                break;
            }
            let mut error = jaco_proto::from_status(&status);
            if matches!(error.code, ErrorCode::NoLeader | ErrorCode::QuorumLost) {
                error = in_doubt.clone().unwrap_or(error);
            } else if repeat == Repeat::Deduplicated && is_worth_repeating(repeat, error.code) {
                in_doubt = Some(self.final_error(repeat, error.clone()));
            }
            let wait = pause(attempt);
            if !is_worth_repeating(repeat, error.code) || Instant::now() + wait > patience {
                // An error with details comes from the daemon: its `unreachable` is not about the connection to the daemon itself.
                let is_from_daemon = !status.details().is_empty();
                return Err(if is_from_daemon { error } else { self.final_error(repeat, error) });
            }
            tracing::debug!(code = %error.code, attempt, "not answered, trying again");
            last = Some(error);
            if deadline.limit(tokio::time::sleep(wait)).await.is_none() {
                break;
            }
        }
        Err(match last {
            // The reason for the missing answer helps the user more than the deadline.
            Some(error) => self.final_error(repeat, error),
            None => self.deadline_error(repeat, deadline.length()),
        })
    }

    fn final_error(&self, repeat: Repeat, error: UserError) -> UserError {
        match (repeat, error.code) {
            (Repeat::Deduplicated | Repeat::NotIdempotent, ErrorCode::Unreachable) => UserError::new(
                ErrorCode::OutcomeUnknown,
                format!(
                    "the connection to {} broke before the answer: the change may or may not have been made; look \
                     with jaco status or jaco history",
                    self.endpoint
                ),
            )
            .with("reason", error.message),
            (_, ErrorCode::Unreachable) => {
                let message = format!("the connection to {} broke: {}", self.endpoint, error.message);
                UserError { message, ..error }
            }
            _ => error,
        }
    }

    fn deadline_error(&self, repeat: Repeat, length: Duration) -> UserError {
        let seconds = length.as_secs_f64();
        match repeat {
            Repeat::Read | Repeat::Stream => UserError::new(
                ErrorCode::Unreachable,
                format!("no answer from {} within {seconds}s; --timeout sets a longer deadline", self.endpoint),
            ),
            Repeat::Deduplicated | Repeat::NotIdempotent => UserError::new(
                ErrorCode::OutcomeUnknown,
                format!(
                    "no answer from {} within {seconds}s: the change may or may not have been made; look with jaco status or jaco history",
                    self.endpoint
                ),
            ),
        }
    }
}

/// The answers of a streaming call, one after the other.
#[derive(Debug)]
pub struct Events<T> {
    stream: Streaming<T>,
    client: Client,
}

impl<T> Events<T> {
    pub(crate) fn new(stream: Streaming<T>, client: &Client) -> Self {
        Events { stream, client: client.clone() }
    }

    /// The next message; `None` when the daemon has ended the stream. Cancelling loses no message.
    pub async fn next(&mut self) -> Result<Option<T>, UserError> {
        self.stream.message().await.map_err(|status| {
            let error = jaco_proto::from_status(&status);
            // An error with details comes from the daemon, whose `unreachable` is about another node.
            if status.details().is_empty() { self.client.final_error(Repeat::Read, error) } else { error }
        })
    }
}
