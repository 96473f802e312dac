//! Runs the command of `jaco exec`, and streams its input and output.

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use jaco_types::UserError;
use tokio::io::AsyncWriteExt;

use super::error::InteractiveError;
use super::{Event, Events, Input, Inputs};
use crate::engine::{EngineError, ExecCommand, ExecInput, OutputStream};
use crate::runtime::{ExecHandle, Execution, HangUp, Runtime};

/// Starts a command with [`Runtime::exec`]. The events are its output, followed by its exit code.
///
/// Errors: `docker_error`.
pub async fn start_command(
    runtime: &Runtime,
    container: &str,
    command: ExecCommand,
    inputs: Inputs,
) -> Result<Events, UserError> {
    let Execution { input, output, handle, hang_up } = runtime.exec(container, command).await.map_err(start_error)?;
    let input_forwarder = Some(forward_input(input, inputs, handle.clone()).boxed());
    let command = RunningCommand { output, input_forwarder, handle, hang_up };
    Ok(Box::pin(stream::unfold(Some(command), |command| async move { Some(command?.next().await) })))
}

fn start_error(error: EngineError) -> UserError {
    if matches!(error, EngineError::Timeout { .. }) {
        return InteractiveError::StartTimedOut(error).into();
    }
    error.into()
}

/// Forwards the client's messages to the command, and then closes its input.
async fn forward_input(mut input: ExecInput, mut inputs: Inputs, handle: ExecHandle) {
    while let Some(message) = inputs.next().await {
        match message {
            // Ignore errors: a command that closed its input keeps running, and its terminal can still be resized.
            Input::Bytes(bytes) => drop(input.write_all(&bytes).await),
            Input::Size(size) => {
                if let Err(error) = handle.resize(size).await {
                    tracing::debug!(%error, "cannot resize the exec terminal");
                }
            }
        }
    }
    drop(input.shutdown().await);
}

/// A running command. All work happens while its events are polled, so it stops when their stream is dropped.
struct RunningCommand {
    /// Dropped first: the command must receive SIGHUP before its input closes, or it would treat truncated input as
    /// complete.
    hang_up: HangUp,
    output: stream::BoxStream<'static, Result<(OutputStream, bytes::Bytes), EngineError>>,
    /// Forwards the client's messages. `None` once they have ended.
    input_forwarder: Option<BoxFuture<'static, ()>>,
    handle: ExecHandle,
}

impl RunningCommand {
    /// Returns the next event, and the command if more events follow.
    async fn next(mut self) -> (Result<Event, UserError>, Option<RunningCommand>) {
        match self.next_chunk().await {
            Some(Ok((OutputStream::Stdout, bytes))) => (Ok(Event::Stdout(bytes.into())), Some(self)),
            Some(Ok((OutputStream::Stderr, bytes))) => (Ok(Event::Stderr(bytes.into())), Some(self)),
            Some(Err(error)) => (Err(error.into()), None),
            None => match self.handle.exit_code().await {
                Ok(code) => {
                    self.hang_up.cancel();
                    (Ok(Event::ExitCode(i32::try_from(code).unwrap_or(-1))), None)
                }
                Err(error) => (Err(error.into()), None),
            },
        }
    }

    async fn next_chunk(&mut self) -> Option<Result<(OutputStream, bytes::Bytes), EngineError>> {
        if let Some(input_forwarder) = &mut self.input_forwarder {
            tokio::select! {
                chunk = self.output.next() => return chunk,
                () = input_forwarder => self.input_forwarder = None,
            }
        }
        self.output.next().await
    }
}
