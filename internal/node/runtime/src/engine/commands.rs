//! Defines the Docker calls that run commands in containers.

use std::pin::Pin;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use tokio::io::AsyncWrite;

use super::{Call, EngineError, OutputStream};

/// Columns and rows of a terminal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TerminalSize {
    /// The width in characters.
    pub columns: u16,
    /// The height in lines.
    pub rows: u16,
}

/// A command to run in a container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExecCommand {
    /// The executable and its arguments.
    pub command: Vec<String>,
    /// The user name or UID, optionally followed by `:group`. If empty, the container's user.
    pub user: String,
    /// The working directory. If empty, the container's.
    pub working_dir: String,
    /// Additional environment variables, as `NAME=value`.
    pub environment: Vec<String>,
    /// Whether to attach standard input.
    pub stdin: bool,
    /// The terminal size, or `None` to run without a TTY.
    pub terminal: Option<TerminalSize>,
}

/// The standard input of a command. Shutting it down sends EOF.
pub type ExecInput = Pin<Box<dyn AsyncWrite + Send>>;

/// A started command. Dropping this does not stop the command, which continues without input and output.
pub struct StartedExec {
    /// The exec ID.
    pub id: String,
    /// The command's standard input.
    pub input: ExecInput,
    /// The command's output, in chunks of at most 32 KiB, until EOF. A slow reader applies backpressure to the command.
    pub output: BoxStream<'static, Result<(OutputStream, Bytes), EngineError>>,
}

/// The part of [`super::Engine`] that runs commands in containers and streams their input and output.
pub trait EngineCommands {
    /// Starts a command in a running container. A missing executable is not an error here: Docker reports it in the
    /// command's output.
    fn exec<'a>(&'a self, container: &'a str, command: ExecCommand) -> Call<'a, StartedExec>;
    /// Resizes a command's terminal.
    fn resize_exec<'a>(&'a self, exec: &'a str, size: TerminalSize) -> Call<'a, ()>;
    /// Waits until a command has a process, and returns its host PID. Returns `None` if the command has exited or the
    /// engine reports no PIDs. A start that hangs fails with [`EngineError::Timeout`].
    fn exec_process<'a>(&'a self, exec: &'a str) -> Call<'a, Option<i32>>;
    /// Waits for a command to exit, and returns its exit code.
    fn exec_exit_code<'a>(&'a self, exec: &'a str) -> Call<'a, i64>;
    /// Attaches to a container's input and output before it starts.
    fn attach<'a>(&'a self, container: &'a str, has_terminal: bool) -> Call<'a, StartedExec>;
    /// Resizes a container's terminal.
    fn resize_container<'a>(&'a self, container: &'a str, size: TerminalSize) -> Call<'a, ()>;
}
