//! Communicates with a sandbox's agent (its PID 1), which code in the sandbox may have compromised.
//!
//! A frame's size is checked before it is read, and failure messages are sanitized for terminals. Callers apply
//! timeouts.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use jaco_sandbox_agent::wire::{self, Wire};
use jaco_sandbox_agent::{Failure, Reply, Request};
use jaco_types::{ErrorCode, UserError};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;

const MAX_TEXT_CHARS: usize = 500;

/// A connection to an agent. After [`Request::Connect`], reads and writes go to that port.
#[derive(Debug)]
pub struct Agent {
    stream: TcpStream,
    /// The received part of the next frame.
    received: Vec<u8>,
    /// Counts toward the sandbox's connection limit. Held only on the sandbox's own node.
    _permit: Option<OwnedSemaphorePermit>,
}

/// Why a request to an agent failed.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// The agent reported a failure.
    #[error("{}", .0.text())]
    Failed(Failure),
    /// The connection closed, or the reply is invalid.
    #[error("the sandbox has terminated or is not responding")]
    Broken(#[from] io::Error),
}

impl AgentError {
    /// Returns the error for a reply that does not match the request.
    pub fn unexpected() -> AgentError {
        AgentError::Broken(io::ErrorKind::InvalidData.into())
    }
}

impl From<AgentError> for UserError {
    fn from(error: AgentError) -> UserError {
        let code = match error {
            AgentError::Failed(Failure::Missing(_) | Failure::Exists(_) | Failure::Denied(_) | Failure::Invalid(_)) => {
                ErrorCode::ValidationFailed
            }
            AgentError::Failed(Failure::Full(_) | Failure::Busy(_)) => ErrorCode::RequestTooLarge,
            AgentError::Failed(Failure::Other(_)) | AgentError::Broken(_) => ErrorCode::SandboxUnavailable,
        };
        UserError::new(code, error.to_string())
    }
}

/// Enables TCP keepalive, so that a vanished peer is detected within seconds. A dead node or container does not close
/// its connections.
fn enable_keepalive(stream: &TcpStream) {
    let second = Duration::from_secs(1);
    let probes = socket2::TcpKeepalive::new().with_time(3 * second).with_interval(2 * second).with_retries(4);
    drop(socket2::SockRef::from(stream).set_tcp_keepalive(&probes));
}

/// Returns the text as a single line of bounded length, without control characters.
pub(crate) fn sanitize(text: &str) -> String {
    let characters = text.trim().chars().map(|character| if character.is_control() { ' ' } else { character });
    characters.take(MAX_TEXT_CHARS).collect()
}

impl Agent {
    pub(crate) fn new(stream: TcpStream, permit: Option<OwnedSemaphorePermit>) -> Agent {
        drop(stream.set_nodelay(true));
        enable_keepalive(&stream);
        Agent { stream, received: Vec::new(), _permit: permit }
    }

    /// Sends a request, or another message.
    pub async fn send(&mut self, message: &impl Wire) -> Result<(), AgentError> {
        let frame = wire::encode(message).map_err(|error| AgentError::Failed(Failure::Invalid(error.to_string())))?;
        Ok(self.stream.write_all(&frame).await?)
    }

    /// Receives one message, never reading beyond its frame. Cancel safe.
    pub(crate) async fn receive<T: Wire>(&mut self) -> io::Result<T> {
        loop {
            let length = self.received.first_chunk().map(|head| wire::body_length(*head)).transpose()?;
            let missing = 4 + length.unwrap_or(0) - self.received.len();
            if missing == 0 {
                return wire::decode(std::mem::take(&mut self.received).get(4..).unwrap_or_default());
            }
            self.received.reserve(missing.min(2 * wire::CHUNK_BYTES));
            if (&mut self.stream).take(missing as u64).read_buf(&mut self.received).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// Returns the next reply, or a reported failure as an error. Cancel safe.
    pub async fn reply(&mut self) -> Result<Reply, AgentError> {
        match self.receive().await? {
            Reply::Failed(mut failure) => {
                *failure.text_mut() = sanitize(failure.text());
                Err(AgentError::Failed(failure))
            }
            reply => Ok(reply),
        }
    }

    /// Sends a request, and returns its first reply.
    pub async fn call(&mut self, request: &Request) -> Result<Reply, AgentError> {
        self.send(request).await?;
        self.reply().await
    }
}

impl AsyncRead for Agent {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Agent {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
