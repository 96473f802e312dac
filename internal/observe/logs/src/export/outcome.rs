//! Decides what a server's response means for a batch. Pure.
//!
//! OTLP retries a request only after 429, 502, 503 and 504, because other senders have no space to queue lines. Here, a
//! wrong password or path must not lose lines either, so lines are dropped only if the response is about the lines
//! themselves.

use std::time::Duration;

use jaco_http_client::Reply;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceResponse;
use prost::Message;

/// The retry delay after a response that requires operator action.
const PAUSE_FOR_OPERATOR: Duration = Duration::from_secs(60);

pub(super) enum Outcome {
    Taken,
    /// Some or all of the lines will never be accepted. Loki has stored the others, so the batch must not be resent.
    Refused(String),
    /// The batch must be split into smaller ones.
    TooLarge,
    /// The batch must be retried, but not before `retry_after` has passed.
    Later {
        reason: String,
        pause: Option<Duration>,
    },
}

impl Outcome {
    pub(super) fn of(reply: Result<Reply, String>, lines: usize) -> Outcome {
        let reply = match reply {
            Ok(reply) => reply,
            Err(reason) => return Outcome::Later { reason, pause: None },
        };
        let reason = reply.status_text();
        match reply.status.as_u16() {
            200..=299 if has_rejections(&reply) => Outcome::Refused("the server rejected some lines".to_owned()),
            200..=299 => Outcome::Taken,
            413 if lines > 1 => Outcome::TooLarge,
            400 | 413 | 422 => Outcome::Refused(format!("{reason}; the rejected lines are not retried")),
            429 | 502..=504 => Outcome::Later { reason, pause: reply.pause },
            _ => Outcome::Later { reason, pause: Some(PAUSE_FOR_OPERATOR) },
        }
    }
}

fn has_rejections(reply: &Reply) -> bool {
    let partial = ExportLogsServiceResponse::decode(&reply.body[..]).ok().and_then(|answer| answer.partial_success);
    partial.is_some_and(|partial| partial.rejected_log_records > 0)
}
