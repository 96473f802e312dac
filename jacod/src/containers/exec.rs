//! Runs commands in the containers of this node, and converts their input and output for the API.

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use jaco_api::{AnswerStream, ExecMessages};
use jaco_proto::{to_status, v1};
use jaco_runtime::{
    EngineError, ExecCommand, ExecHandle, ExecInput, Execution, HangUp, OutputStream, Runtime, TerminalSize,
};
use jaco_types::{ErrorCode, UserError};
use tokio::io::AsyncWriteExt;
use tonic::Status;

/// Starts a command. The answers are its output and, last, its exit code.
pub(super) async fn start(
    runtime: &Runtime,
    container: &str,
    start: v1::ExecStart,
    messages: ExecMessages,
) -> Result<AnswerStream<v1::ExecResponse>, UserError> {
    let started = runtime.exec(container, engine_command(start)).await;
    let Execution { input, output, handle, hang_up } = started.map_err(|error| not_started(&error))?;
    let feeding = Some(feed(input, messages, handle.clone()).boxed());
    let command = RunningCommand { output, feeding, handle, hang_up };
    Ok(Box::pin(stream::unfold(Some(command), |command| async move { Some(command?.next().await) })))
}

pub(super) fn engine_command(start: v1::ExecStart) -> ExecCommand {
    ExecCommand {
        command: start.command,
        user: start.user,
        working_dir: start.working_dir,
        environment: start.environment,
        stdin: start.stdin,
        terminal: start.terminal.map(terminal_size),
    }
}

pub(super) fn terminal_size(size: v1::TerminalSize) -> TerminalSize {
    let cells = |count: u32| u16::try_from(count).unwrap_or(u16::MAX);
    TerminalSize { columns: cells(size.columns), rows: cells(size.rows) }
}

fn refused(error: &EngineError) -> UserError {
    UserError::new(ErrorCode::DockerError, error.to_string())
}

/// The engine has no call that takes a command back.
fn not_started(error: &EngineError) -> UserError {
    let doubt = if matches!(error, EngineError::Timeout { .. }) { "; it may still run the command" } else { "" };
    UserError::new(ErrorCode::DockerError, format!("{error}{doubt}"))
}

/// Passes the caller's messages on to the command, and then the end of the input.
async fn feed(mut input: ExecInput, mut messages: ExecMessages, handle: ExecHandle) {
    use v1::exec_request::Message;

    while let Some(message) = messages.next().await {
        match message.message {
            // Errors are ignored: a command that has closed its input goes on, and its terminal can still change its size.
            Some(Message::Input(bytes)) => drop(input.write_all(&bytes).await),
            Some(Message::Size(size)) => {
                if let Err(error) = handle.resize(terminal_size(size)).await {
                    tracing::debug!(%error, "the terminal of a command keeps its size");
                }
            }
            Some(Message::Start(_) | Message::End(_)) | None => {}
        }
    }
    drop(input.shutdown().await);
}

/// A running command. All work is done while its answers are polled, so it ends when their stream is dropped.
struct RunningCommand {
    /// Dropped first: the command must get its signal before its input closes, or it would take half an input for a whole one.
    hang_up: HangUp,
    output: stream::BoxStream<'static, Result<(OutputStream, bytes::Bytes), EngineError>>,
    /// Passes the caller's messages on; `None` when there are no more.
    feeding: Option<BoxFuture<'static, ()>>,
    handle: ExecHandle,
}

type Answer = Result<v1::ExecResponse, Status>;

impl RunningCommand {
    /// The next answer, and the command when more is to come.
    async fn next(mut self) -> (Answer, Option<RunningCommand>) {
        use v1::exec_response::Event;

        let answer = |event| Ok(v1::ExecResponse { event: Some(event) });
        match self.next_piece().await {
            Some(Ok((OutputStream::Stdout, bytes))) => (answer(Event::Stdout(bytes.into())), Some(self)),
            Some(Ok((OutputStream::Stderr, bytes))) => (answer(Event::Stderr(bytes.into())), Some(self)),
            Some(Err(error)) => (Err(to_status(&refused(&error))), None),
            None => match self.handle.exit_code().await {
                Ok(code) => {
                    self.hang_up.cancel();
                    (answer(Event::ExitCode(i32::try_from(code).unwrap_or(-1))), None)
                }
                Err(error) => (Err(to_status(&refused(&error))), None),
            },
        }
    }

    async fn next_piece(&mut self) -> Option<Result<(OutputStream, bytes::Bytes), EngineError>> {
        if let Some(feeding) = &mut self.feeding {
            tokio::select! {
                piece = self.output.next() => return piece,
                () = feeding => self.feeding = None,
            }
        }
        self.output.next().await
    }
}
