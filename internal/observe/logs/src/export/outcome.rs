//! Decides what a server's response means for a batch. Does no I/O.
//!
//! OTLP specifies retries only for 429, 502, 503 and 504, because typical senders cannot queue many lines. This
//! exporter queues on disk, so it also retries after errors such as a wrong password or path. It drops lines only if
//! the server rejects the lines themselves.

use std::time::Duration;

use jaco_http_client::Reply;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceResponse;
use prost::Message;

/// The retry delay after a response that requires operator action.
const CONFIG_ERROR_RETRY_DELAY: Duration = Duration::from_secs(60);

pub(super) enum Outcome {
    Accepted,
    /// Some or all of the lines will never be accepted. Loki has stored the others, so the batch must not be resent.
    Rejected(String),
    /// The batch must be split into smaller ones.
    TooLarge,
    /// The batch must be retried, but not before `retry_after` has passed.
    Retry {
        reason: String,
        retry_after: Option<Duration>,
    },
}

impl Outcome {
    pub(super) fn of(reply: Result<Reply, String>, lines: usize) -> Outcome {
        let reply = match reply {
            Ok(reply) => reply,
            Err(reason) => return Outcome::Retry { reason, retry_after: None },
        };
        let reason = reply.status_text();
        match reply.status.as_u16() {
            200..=299 if has_rejections(&reply) => Outcome::Rejected("the server rejected some lines".to_owned()),
            200..=299 => Outcome::Accepted,
            413 if lines > 1 => Outcome::TooLarge,
            400 | 413 | 422 => Outcome::Rejected(format!("{reason}; the rejected lines are not retried")),
            429 | 502..=504 => Outcome::Retry { reason, retry_after: reply.retry_after },
            _ => Outcome::Retry { reason, retry_after: Some(CONFIG_ERROR_RETRY_DELAY) },
        }
    }
}

fn has_rejections(reply: &Reply) -> bool {
    let partial = ExportLogsServiceResponse::decode(&reply.body[..]).ok().and_then(|response| response.partial_success);
    partial.is_some_and(|partial| partial.rejected_log_records > 0)
}
