//! Follows long-lived streams, and resumes them after a daemon restart or upgrade.

use std::time::Duration;

use jaco_client::{Client, Deadline, Events};
use jaco_types::{ErrorCode, UserError};
use tokio::time::Instant;

use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::printer::StdoutPrinter;
use crate::text::duration;

/// How long the daemon may be unreachable, for example during a restart or an upgrade, before that is an error.
pub const RECONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// The delay before each reconnection attempt.
pub const RECONNECT_DELAY: Duration = Duration::from_millis(200);

/// A stream that can be resumed where it left off.
pub trait Resumable {
    /// The message type that the daemon sends.
    type Message;

    /// The name of the stream in messages, such as `the log stream`.
    const NAME: &'static str;

    /// Opens the stream, from the beginning the first time, and afterward from where it left off.
    async fn open(&mut self, client: &Client, deadline: Deadline) -> Result<Events<Self::Message>, UserError>;

    /// Prints the new content of a message.
    fn handle(
        &mut self,
        message: Self::Message,
        printer: &mut StdoutPrinter,
        invocation: &Invocation<'_>,
    ) -> Result<(), Failure>;
}

/// Follows a stream until the deadline, or until its deployment or service is deleted.
///
/// Fails with any error from the daemon, with `unreachable` after 15 s without a connection, or with `wait_timeout` at
/// the deadline.
pub async fn follow<R: Resumable>(
    source: &mut R,
    invocation: &Invocation<'_>,
    deadline: Deadline,
) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let stream = source.open(&client, deadline).await?;
    read_stream(source, &client, stream, invocation, deadline).await
}

/// Like `follow`, for a stream whose existing messages were already read. Reconnects if the connection was lost since
/// then.
pub async fn resume<R: Resumable>(
    source: &mut R,
    client: &Client,
    invocation: &Invocation<'_>,
    deadline: Deadline,
) -> Result<(), Failure> {
    let opened = match source.open(client, deadline).await {
        Err(error) if is_transient(&error) => reopen(source, client, Some(error), invocation).await,
        opened => opened,
    };
    match opened {
        Ok(stream) => read_stream(source, client, stream, invocation, deadline).await,
        Err(error) if is_deleted(&error) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

async fn read_stream<R: Resumable>(
    source: &mut R,
    client: &Client,
    mut stream: Events<R::Message>,
    invocation: &Invocation<'_>,
    deadline: Deadline,
) -> Result<(), Failure> {
    let mut printer = invocation.printer();
    loop {
        let cause = match deadline.limit(stream.next()).await {
            None => return Err(timeout_error::<R>(deadline).into()),
            Some(Ok(Some(message))) => {
                source.handle(message, &mut printer, invocation)?;
                continue;
            }
            // The daemon closes a stream both when it stops and when the deployment is deleted. Reopening the stream
            // shows which one happened.
            Some(Ok(None)) => None,
            Some(Err(error)) if is_transient(&error) => Some(error),
            Some(Err(error)) => return Err(error.into()),
        };
        stream = match deadline.limit(reopen(source, client, cause, invocation)).await {
            None => return Err(timeout_error::<R>(deadline).into()),
            Some(Ok(stream)) => stream,
            Some(Err(error)) if is_deleted(&error) => return Ok(()),
            Some(Err(error)) => return Err(error.into()),
        };
    }
}

/// Tries to reopen the stream for up to 15 s, and warns the user.
async fn reopen<R: Resumable>(
    source: &mut R,
    client: &Client,
    cause: Option<UserError>,
    invocation: &Invocation<'_>,
) -> Result<Events<R::Message>, UserError> {
    let retry_deadline = Instant::now() + RECONNECT_TIMEOUT;
    let mut warned = false;
    let warn_once = |warned: &mut bool, reason: &str| {
        if !std::mem::replace(warned, true) {
            invocation.warn(&format!("lost the connection to the daemon ({reason}); reconnecting"));
        }
    };
    if let Some(error) = &cause {
        warn_once(&mut warned, &error.message);
    }
    loop {
        tokio::time::sleep(RECONNECT_DELAY).await;
        match source.open(client, Deadline::after(RECONNECT_TIMEOUT)).await {
            Ok(stream) => {
                warn_once(&mut warned, "it closed the stream");
                invocation.warn(&format!("reconnected to the daemon; resuming {}", R::NAME));
                return Ok(stream);
            }
            // A daemon that has just started may respond before it has loaded its state.
            Err(error) if is_transient(&error) || error.code == ErrorCode::ClusterUninitialized => {
                warn_once(&mut warned, &error.message);
                if Instant::now() >= retry_deadline {
                    return Err(error);
                }
            }
            Err(error) => return Err(error),
        }
    }
}

/// Returns whether an error is transient, so that the stream can be resumed: `unreachable`, `no_leader` (an election),
/// or a transport failure without a JACO error code.
pub fn is_transient(error: &UserError) -> bool {
    let is_transport_error = || error.details.get("reason").is_some_and(|reason| reason.starts_with("gRPC status"));
    matches!(error.code, ErrorCode::Unreachable | ErrorCode::NoLeader)
        || (error.code == ErrorCode::Internal && is_transport_error())
}

/// Returns whether an error means that the deployment or service was deleted, which ends the stream successfully.
fn is_deleted(error: &UserError) -> bool {
    matches!(error.code, ErrorCode::DeploymentNotFound | ErrorCode::UnknownService)
}

fn timeout_error<R: Resumable>(deadline: Deadline) -> UserError {
    UserError::new(
        ErrorCode::WaitTimeout,
        format!("{} timed out after {}; use --timeout to wait longer", R::NAME, duration(deadline.timeout())),
    )
}
