//! Starts commands in containers, and streams their input and output over a dedicated connection.
//!
//! The Docker client library is unsuitable: when TTY output looks like a frame header, it buffers the remaining output
//! in memory without limit.

use std::time::Duration;

use bollard::Docker;
use bollard::exec::CreateExecOptions;
use bytes::{Buf, Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::net::unix::OwnedReadHalf;

use super::{DockerEngine, SHORT_TIMEOUT, convert};
use crate::engine::{EngineError, ExecCommand, OutputStream, StartedExec};

/// The number of bytes to read at a time.
const CHUNK_BYTES: usize = 32 * 1024;
/// The maximum size in bytes of a response head, including the error text.
const MAX_HEAD_BYTES: usize = 64 * 1024;
/// The size of the header before each output chunk when there is no TTY. The first byte is the stream number, and the
/// last four are the length.
pub(super) const FRAME_HEADER_BYTES: usize = 8;
/// The initial and maximum delay between polls for a command's exit.
const MIN_POLL_DELAY: Duration = Duration::from_millis(10);
const MAX_POLL_DELAY: Duration = Duration::from_secs(1);

impl DockerEngine {
    pub(super) async fn start_exec(&self, container: &str, command: ExecCommand) -> Result<StartedExec, EngineError> {
        let docker = self.client().await?;
        let terminal = command.terminal;
        let non_empty = |text: String| (!text.is_empty()).then_some(text);
        let options = CreateExecOptions {
            attach_stdin: Some(command.stdin),
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            tty: Some(terminal.is_some()),
            env: Some(command.environment),
            cmd: Some(command.command),
            user: non_empty(command.user),
            working_dir: non_empty(command.working_dir),
            ..Default::default()
        };
        let created = self.with_timeout("create exec", SHORT_TIMEOUT, docker.create_exec(container, options)).await?;
        // Before API 1.42, Docker ignores this size, so it is set again after the start.
        let size =
            terminal.map(|size| format!(r#","ConsoleSize":[{},{}]"#, size.rows, size.columns)).unwrap_or_default();
        let body = format!(r#"{{"Detach":false,"Tty":{}{size}}}"#, terminal.is_some());
        self.connect_streams(created.id.clone(), &format!("exec/{}/start", created.id), &body, terminal.is_some()).await
    }

    /// Sends a request whose connection is then upgraded to stream the input and output of a command or container.
    pub(super) async fn connect_streams(
        &self,
        id: String,
        path: &str,
        body: &str,
        has_terminal: bool,
    ) -> Result<StartedExec, EngineError> {
        let started =
            tokio::time::timeout(SHORT_TIMEOUT, attach(&self.socket, &self.client().await?, path, body)).await;
        let (connection, rest) = started.map_err(|_| EngineError::Timeout {
            operation: "start exec".to_owned(),
            seconds: SHORT_TIMEOUT.as_secs(),
        })??;
        let (read, write) = connection.into_split();
        let output = Output { read, buffer: rest, framed: !has_terminal, frame: None, socket: self.socket.clone() };
        Ok(StartedExec { id, input: Box::pin(write), output: output.chunks() })
    }

    /// Waits for a command to exit. Polls Docker, because `jacod` does not subscribe to `exec_*` events.
    pub(super) async fn exit_code(&self, exec: &str) -> Result<i64, EngineError> {
        let docker = self.client().await?;
        let mut delay = MIN_POLL_DELAY;
        loop {
            let found = self.with_timeout("inspect exec", SHORT_TIMEOUT, docker.inspect_exec(exec)).await?;
            if let (Some(false), Some(code)) = (found.running, found.exit_code) {
                return Ok(code);
            }
            tokio::time::sleep(delay).await;
            delay = (delay * 2).min(MAX_POLL_DELAY);
        }
    }
}

/// Sends the upgrade request. Returns the upgraded connection and any output that was already read.
async fn attach(socket: &str, docker: &Docker, path: &str, body: &str) -> Result<(UnixStream, BytesMut), EngineError> {
    let request = format!(
        "POST /v{}/{path} HTTP/1.1\r\nHost: docker\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        docker.client_version(),
        body.len()
    );
    send(socket, &request).await
}

/// Sends a request over a new connection and reads the response head. Returns the connection and any further bytes that
/// were already read.
pub(super) async fn send(socket: &str, request: &str) -> Result<(UnixStream, BytesMut), EngineError> {
    let to_unreachable =
        |error: std::io::Error| EngineError::Unreachable { socket: socket.to_owned(), reason: error.to_string() };
    let mut connection = UnixStream::connect(socket.trim_start_matches("unix://")).await.map_err(to_unreachable)?;
    connection.write_all(request.as_bytes()).await.map_err(to_unreachable)?;
    let mut read = BytesMut::new();
    loop {
        let count = connection.read_buf(&mut read).await.map_err(to_unreachable)?;
        match parse_response(&read, count == 0 || read.len() > MAX_HEAD_BYTES) {
            Response::Partial => {}
            Response::Attached { head } => {
                read.advance(head);
                return Ok((connection, read));
            }
            Response::Rejected { status, text } => return Err(convert::status_error(status, &text)),
        }
    }
}

/// Docker's response to the start of a command.
#[derive(Debug, PartialEq, Eq)]
enum Response {
    /// The response is still incomplete.
    Partial,
    /// The command has started. Its output begins after `head` bytes.
    Attached { head: usize },
    /// The command did not start.
    Rejected { status: u16, text: String },
}

/// Parses the bytes of a response that were read so far. `at_eof` means that no more will arrive. Does no I/O.
fn parse_response(read: &[u8], at_eof: bool) -> Response {
    let head = read.windows(4).position(|four| four == b"\r\n\r\n").map(|at| at + 4);
    let (head, body) = read.split_at(head.unwrap_or(read.len()));
    let head_text = String::from_utf8_lossy(head);
    let status = head_text.split(' ').nth(1).and_then(|word| word.parse().ok()).unwrap_or(0);
    let length = head_text.lines().find_map(|line| {
        let (name, value) = line.split_once(':')?;
        name.eq_ignore_ascii_case("content-length").then(|| value.trim().parse::<usize>().ok())?
    });
    let is_complete = head.ends_with(b"\r\n\r\n");
    match status {
        // Some Docker versions respond with 200 instead of 101 when they switch protocols.
        101 | 200 if is_complete => Response::Attached { head: head.len() },
        _ if at_eof || (is_complete && length.is_some_and(|length| body.len() >= length)) => {
            Response::Rejected { status, text: String::from_utf8_lossy(body).trim().to_owned() }
        }
        _ => Response::Partial,
    }
}

/// Reads the output of a command from its connection.
struct Output {
    read: OwnedReadHalf,
    buffer: BytesMut,
    /// Whether the output is framed. Without a TTY, frames multiplex stdout and stderr on the connection.
    framed: bool,
    /// The stream of the current frame, and its number of remaining bytes.
    frame: Option<(OutputStream, usize)>,
    socket: String,
}

impl Output {
    fn chunks(self) -> BoxStream<'static, Result<(OutputStream, Bytes), EngineError>> {
        stream::unfold(Some(self), |output| async move {
            let mut output = output?;
            match output.next().await {
                Ok(chunk) => chunk.map(|chunk| (Ok(chunk), Some(output))),
                Err(error) => {
                    let error = EngineError::Unreachable { socket: output.socket, reason: error.to_string() };
                    Some((Err(error), None))
                }
            }
        })
        .boxed()
    }

    async fn next(&mut self) -> std::io::Result<Option<(OutputStream, Bytes)>> {
        loop {
            if let Some(chunk) = take(&mut self.buffer, self.framed, &mut self.frame) {
                return Ok(Some(chunk));
            }
            self.buffer.reserve(CHUNK_BYTES);
            let read = (&mut self.read).take(CHUNK_BYTES as u64).read_buf(&mut self.buffer).await?;
            if read == 0 {
                return Ok(None);
            }
        }
    }
}

/// Takes the next output chunk from the buffer, if there is one. Does no I/O.
fn take(
    buffer: &mut BytesMut,
    framed: bool,
    frame: &mut Option<(OutputStream, usize)>,
) -> Option<(OutputStream, Bytes)> {
    while framed && frame.is_none() {
        let kind = *buffer.first()?;
        let mut length = buffer.get(FRAME_HEADER_BYTES - 4..FRAME_HEADER_BYTES)?;
        let length = length.get_u32();
        let stream = if kind == 2 { OutputStream::Stderr } else { OutputStream::Stdout };
        buffer.advance(FRAME_HEADER_BYTES);
        *frame = (length > 0).then_some((stream, length as usize));
    }
    let (stream, remaining) = frame.unwrap_or((OutputStream::Stdout, usize::MAX));
    let chunk = buffer.split_to(buffer.len().min(remaining).min(CHUNK_BYTES)).freeze();
    if chunk.is_empty() {
        return None;
    }
    if framed {
        let remaining = remaining - chunk.len();
        *frame = (remaining > 0).then_some((stream, remaining));
    }
    Some((stream, chunk))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, text: &[u8]) -> Vec<u8> {
        let length = u32::try_from(text.len()).unwrap().to_be_bytes();
        [&[kind, 0, 0, 0][..], &length, text].concat()
    }

    #[test]
    fn framed_output_is_demultiplexed_regardless_of_read_boundaries() {
        let sent = [frame(1, b"out"), frame(2, b""), frame(2, b"err"), frame(1, &[0; 100])].concat();
        for size in [1, 5, 8, 1000] {
            let (mut buffer, mut frame, mut read) = (BytesMut::new(), None, [Vec::new(), Vec::new()]);
            for chunk in sent.chunks(size) {
                buffer.extend_from_slice(chunk);
                while let Some((stream, bytes)) = take(&mut buffer, true, &mut frame) {
                    read[usize::from(stream == OutputStream::Stderr)].extend_from_slice(&bytes);
                }
            }
            assert_eq!(read, [[&b"out"[..], &[0; 100]].concat(), b"err".to_vec()], "in pieces of {size}");
        }
    }

    /// TTY output may look like a frame header.
    #[test]
    fn the_output_of_a_terminal_is_returned_unchanged() {
        let sent = [1, 0, 0, 0, 255, 255, 255, 255, 7];
        let (mut buffer, mut frame) = (BytesMut::from(&sent[..]), None);
        assert_eq!(take(&mut buffer, false, &mut frame), Some((OutputStream::Stdout, Bytes::copy_from_slice(&sent))));
        assert_eq!(take(&mut buffer, false, &mut frame), None);
    }

    #[test]
    fn a_response_is_parsed_up_to_the_start_of_the_output() {
        let attached = b"HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\n\r\nout";
        assert_eq!(parse_response(attached, false), Response::Attached { head: attached.len() - 3 });
        assert_eq!(parse_response(&attached[..30], false), Response::Partial);
        let rejected = b"HTTP/1.1 409 Conflict\r\nContent-Length: 6\r\n\r\npaused";
        let expected = Response::Rejected { status: 409, text: "paused".to_owned() };
        assert_eq!(
            [parse_response(rejected, false), parse_response(&rejected[..46], false)],
            [expected, Response::Partial]
        );
        assert_eq!(parse_response(b"nonsense", true), Response::Rejected { status: 0, text: String::new() });
    }

    #[test]
    fn fuzz_engine_response() {
        jaco_fuzz::fuzz(["HTTP/1.1 101 OK\r\n\r\nout", "HTTP/1.1 409 No\r\nContent-Length: 2\r\n\r\nno"], |data| {
            assert_ne!(parse_response(data, true), Response::Partial);
            if let Response::Attached { head } = parse_response(data, false) {
                assert_eq!(parse_response(&data[..head - 1], false), Response::Partial);
            }
        });
    }
}
