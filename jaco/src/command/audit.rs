//! Implements `audit`, which prints audit log events and follows new ones with `-f`.

use std::time::Duration;

use clap::Args;
use jaco_client::{Client, Deadline, Events};
use jaco_proto::v1::{AuditPosition, AuditQueryRequest, AuditQueryResponse};
use jaco_types::{AUDIT_TYPES, ErrorCode, UserError, audit_type};

use super::NORMAL_TIMEOUT;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::printer::StdoutPrinter;
use crate::resumable_stream::{Resumable, follow};
use crate::text::{duration, parse_duration};
use crate::view::audit::{Event, List};

/// Arguments of `audit`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Only show events newer than this, such as 30m or 7d [default: all].
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    since: Option<Duration>,
    /// Only show events of these types (comma-separated).
    #[arg(long = "type", value_name = "TYPE", value_delimiter = ',', value_parser = parse_type)]
    types: Vec<String>,
    /// Follow new events.
    #[arg(short, long)]
    follow: bool,
}

/// Accepts the event types that this client supports. A newer daemon may support more.
fn parse_type(name: &str) -> Result<String, String> {
    let known = audit_type(name.trim());
    known
        .map(str::to_owned)
        .ok_or_else(|| format!("unknown audit event type {name:?}; valid types are {}", AUDIT_TYPES.join(", ")))
}

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let request = AuditQueryRequest {
        last: None,
        since_ms: arguments.since.map(|since| u64::try_from(since.as_millis()).unwrap_or(u64::MAX)),
        types: arguments.types.clone(),
        follow: arguments.follow,
        after: None,
    };
    if arguments.follow {
        return follow(&mut AuditStream { request }, invocation, invocation.deadline_if_given()).await;
    }
    let deadline = invocation.deadline(NORMAL_TIMEOUT);
    let client = invocation.connect().await?;
    let mut stream = client.audit(request, deadline).await?;
    let mut events = Vec::new();
    loop {
        let Some(message) = deadline.limit(stream.next()).await else {
            return Err(UserError::new(
                ErrorCode::Unreachable,
                format!(
                    "timed out after {} waiting for the audit log; use --timeout to wait longer",
                    duration(deadline.timeout())
                ),
            )
            .into());
        };
        match message? {
            Some(message) => events.extend(message.events.into_iter().map(Event::from)),
            None => return invocation.printer().show(&List(events)),
        }
    }
}

/// The audit log stream for `-f`. Its request tracks the current read position.
struct AuditStream {
    request: AuditQueryRequest,
}

impl AuditStream {
    fn resume_after(&mut self, position: Option<AuditPosition>) {
        self.request.after = position.or(self.request.after);
    }
}

impl Resumable for AuditStream {
    type Message = AuditQueryResponse;

    const NAME: &'static str = "the audit event stream";

    async fn open(&mut self, client: &Client, deadline: Deadline) -> Result<Events<AuditQueryResponse>, UserError> {
        if self.request.after.is_some() {
            // A resumed stream continues after the last event. Clear `since_ms`, which could hide events that occurred
            // while the daemon was unreachable.
            self.request.since_ms = None;
        }
        client.audit(self.request.clone(), deadline).await
    }

    fn handle(
        &mut self,
        message: AuditQueryResponse,
        printer: &mut StdoutPrinter,
        _: &Invocation<'_>,
    ) -> Result<(), Failure> {
        for event in message.events {
            printer.item(&Event::from(event))?;
        }
        self.resume_after(message.reached);
        Ok(())
    }
}
