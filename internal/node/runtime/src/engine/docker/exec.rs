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

use super::{DockerEngine, SHORT, convert};
use crate::engine::{EngineError, ExecCommand, OutputStream, StartedExec};

/// The number of bytes to read at a time.
const PIECE: usize = 32 * 1024;
/// The maximum size in bytes of a response head, including the error text.
const LONGEST_HEAD: usize = 64 * 1024;
/// The size of the header before each output chunk when there is no TTY. The first byte is the stream number, and the
/// last four are the length.
pub(super) const FRAME_HEAD: usize = 8;
/// The initial and maximum delay between polls for a command's exit.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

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
        let created = self.bounded("create exec", SHORT, docker.create_exec(container, options)).await?;
        // Before API 1.42, Docker ignores this size, so the runtime sets it again after the start.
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
        let started = tokio::time::timeout(SHORT, attach(&self.socket, &self.client().await?, path, body)).await;
        let (connection, rest) = started
            .map_err(|_| EngineError::Timeout { operation: "start exec".to_owned(), seconds: SHORT.as_secs() })??;
        let (read, write) = connection.into_split();
        let output = Output { read, buffer: rest, framed: !has_terminal, frame: None, socket: self.socket.clone() };
        Ok(StartedExec { id, input: Box::pin(write), output: output.pieces() })
    }

    /// Waits for a command to exit. Polls Docker, because the runtime does not subscribe to `exec_*` events.
    pub(super) async fn exit_code(&self, exec: &str) -> Result<i64, EngineError> {
        let docker = self.client().await?;
        let mut pause = FIRST_PAUSE;
        loop {
            let found = self.bounded("inspect exec", SHORT, docker.inspect_exec(exec)).await?;
            if let (Some(false), Some(code)) = (found.running, found.exit_code) {
                return Ok(code);
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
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
    let lost =
        |error: std::io::Error| EngineError::Unreachable { socket: socket.to_owned(), reason: error.to_string() };
    let mut connection = UnixStream::connect(socket.trim_start_matches("unix://")).await.map_err(lost)?;
    connection.write_all(request.as_bytes()).await.map_err(lost)?;
    let mut read = BytesMut::new();
    loop {
        let count = connection.read_buf(&mut read).await.map_err(lost)?;
        match parse_answer(&read, count == 0 || read.len() > LONGEST_HEAD) {
            Answer::Partial => {}
            Answer::Attached { head } => {
                read.advance(head);
                return Ok((connection, read));
            }
            Answer::Refused { status, text } => return Err(convert::refusal(status, &text)),
        }
    }
}

/// Docker's response to the start of a command.
#[derive(Debug, PartialEq, Eq)]
enum Answer {
    /// The response is still incomplete.
    Partial,
    /// The command has started. Its output begins after `head` bytes.
    Attached { head: usize },
    /// The command did not start.
    Refused { status: u16, text: String },
}

/// Parses the bytes of a response that were read so far. `ended` means that no more will arrive. Pure.
fn parse_answer(read: &[u8], ended: bool) -> Answer {
    let head = read.windows(4).position(|four| four == b"\r\n\r\n").map(|at| at + 4);
    let (head, body) = read.split_at(head.unwrap_or(read.len()));
    let head_text = String::from_utf8_lossy(head);
    let status = head_text.split(' ').nth(1).and_then(|word| word.parse().ok()).unwrap_or(0);
    let length = head_text.lines().find_map(|line| {
        let (name, value) = line.split_once(':')?;
        name.eq_ignore_ascii_case("content-length").then(|| value.trim().parse::<usize>().ok())?
    });
    let is_whole = head.ends_with(b"\r\n\r\n");
    match status {
        // Some Docker versions respond with 200 instead of 101 when they switch protocols.
        101 | 200 if is_whole => Answer::Attached { head: head.len() },
        _ if ended || (is_whole && length.is_some_and(|length| body.len() >= length)) => {
            Answer::Refused { status, text: String::from_utf8_lossy(body).trim().to_owned() }
        }
        _ => Answer::Partial,
    }
}

/// Reads the output of a command from its connection.
struct Output {
    read: OwnedReadHalf,
    buffer: BytesMut,
    /// Whether the output is framed. It is without a TTY, because stdout and stderr share the connection.
    framed: bool,
    /// The stream of the current frame, and its number of remaining bytes.
    frame: Option<(OutputStream, usize)>,
    socket: String,
}

impl Output {
    fn pieces(self) -> BoxStream<'static, Result<(OutputStream, Bytes), EngineError>> {
        stream::unfold(Some(self), |output| async move {
            let mut output = output?;
            match output.next().await {
                Ok(piece) => piece.map(|piece| (Ok(piece), Some(output))),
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
            if let Some(piece) = take(&mut self.buffer, self.framed, &mut self.frame) {
                return Ok(Some(piece));
            }
            self.buffer.reserve(PIECE);
            let read = (&mut self.read).take(PIECE as u64).read_buf(&mut self.buffer).await?;
            if read == 0 {
                return Ok(None);
            }
        }
    }
}

/// Takes the next output chunk from the buffer, if there is one. Pure.
fn take(
    buffer: &mut BytesMut,
    framed: bool,
    frame: &mut Option<(OutputStream, usize)>,
) -> Option<(OutputStream, Bytes)> {
    while framed && frame.is_none() {
        let kind = *buffer.first()?;
        let mut length = buffer.get(FRAME_HEAD - 4..FRAME_HEAD)?;
        let length = length.get_u32();
        let stream = if kind == 2 { OutputStream::Stderr } else { OutputStream::Stdout };
        buffer.advance(FRAME_HEAD);
        *frame = (length > 0).then_some((stream, length as usize));
    }
    let (stream, left) = frame.unwrap_or((OutputStream::Stdout, usize::MAX));
    let piece = buffer.split_to(buffer.len().min(left).min(PIECE)).freeze();
    if piece.is_empty() {
        return None;
    }
    if framed {
        let left = left - piece.len();
        *frame = (left > 0).then_some((stream, left));
    }
    Some((stream, piece))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, text: &[u8]) -> Vec<u8> {
        let length = u32::try_from(text.len()).unwrap().to_be_bytes();
        [&[kind, 0, 0, 0][..], &length, text].concat()
    }

    #[test]
    fn output_in_frames_is_separated_by_stream_however_it_is_cut() {
        let sent = [frame(1, b"out"), frame(2, b""), frame(2, b"err"), frame(1, &[0; 100])].concat();
        for size in [1, 5, 8, 1000] {
            let (mut buffer, mut frame, mut read) = (BytesMut::new(), None, [Vec::new(), Vec::new()]);
            for piece in sent.chunks(size) {
                buffer.extend_from_slice(piece);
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
    fn an_answer_is_read_up_to_the_beginning_of_the_output() {
        let attached = b"HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\n\r\nout";
        assert_eq!(parse_answer(attached, false), Answer::Attached { head: attached.len() - 3 });
        assert_eq!(parse_answer(&attached[..30], false), Answer::Partial);
        let refused = b"HTTP/1.1 409 Conflict\r\nContent-Length: 6\r\n\r\npaused";
        let expected = Answer::Refused { status: 409, text: "paused".to_owned() };
        assert_eq!([parse_answer(refused, false), parse_answer(&refused[..46], false)], [expected, Answer::Partial]);
        assert_eq!(parse_answer(b"nonsense", true), Answer::Refused { status: 0, text: String::new() });
    }

    #[test]
    fn fuzz_engine_response() {
        jaco_fuzz::fuzz(["HTTP/1.1 101 OK\r\n\r\nout", "HTTP/1.1 409 No\r\nContent-Length: 2\r\n\r\nno"], |data| {
            assert_ne!(parse_answer(data, true), Answer::Partial);
            if let Answer::Attached { head } = parse_answer(data, false) {
                assert_eq!(parse_answer(&data[..head - 1], false), Answer::Partial);
            }
        });
    }
}
