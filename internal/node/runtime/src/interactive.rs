//! Connects a client to a container on this node, for `jaco exec`, `run`, `cp` and `port-forward`.
//!
//! The client sends [`Inputs`] and reads [`Events`]. Dropping the events stops the operation. The client's permissions
//! must be checked beforehand.

mod actions;
mod command;
mod error;

use futures_util::stream::BoxStream;
use jaco_types::UserError;

use crate::engine::TerminalSize;

pub use actions::{Action, start_action};
pub use command::start_command;

/// A message from the client.
#[derive(Debug, PartialEq, Eq)]
pub enum Input {
    /// A chunk of input.
    Bytes(Vec<u8>),
    /// The new size of the terminal.
    Size(TerminalSize),
}

/// A message to the client.
#[derive(Debug, PartialEq, Eq)]
pub enum Event {
    /// A chunk of standard output, of an archive, or of a forwarded connection.
    Stdout(Vec<u8>),
    /// A chunk of standard error.
    Stderr(Vec<u8>),
    /// The operation has finished. An exit code that does not fit an `i32` is reported as -1.
    ExitCode(i32),
}

/// The messages from the client. The end of the stream means EOF.
pub type Inputs = BoxStream<'static, Input>;

/// The messages to the client. The last one is an exit code or an error.
pub type Events = BoxStream<'static, Result<Event, UserError>>;
