//! Implements `jacod restic-helper`, which runs restic or an SFTP server for the daemon. All code here is blocking.
//!
//! If the repository is a directory on another node, restic reaches that node's SFTP server through a *tunnel*: the
//! daemons relay the SFTP data between their helpers.
//!
//! The request arrives on standard input, so that no secret appears in a container's configuration or in process
//! arguments. The child process is terminated when that input closes, including when the daemon dies.

pub(crate) mod frames;
mod sftp;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use jaco_types::secret::SecretText;
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};

use frames::Kind;
use sftp::SyncingWriter;

/// The socket in the child's working directory through which restic reaches the tunnel.
const SOCKET: &str = "tunnel.sock";
/// How long restic gets to release its repository lock before it is killed.
const STOP_GRACE_PERIOD: Duration = Duration::from_secs(5);
const IO_REPORT_INTERVAL: Duration = Duration::from_secs(1);
const CHUNK_SIZE: usize = 256 * 1024;

/// The process that a helper should run.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct HelperRequest {
    pub(crate) program: PathBuf,
    pub(crate) arguments: Vec<String>,
    pub(crate) environment: BTreeMap<String, SecretText>,
    /// Files to write to the child's working directory, which is in memory.
    pub(crate) files: BTreeMap<String, SecretText>,
    pub(crate) tunnel: Option<TunnelEnd>,
}

/// What the tunnel frames are connected to.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum TunnelEnd {
    /// The child process starts [`connect`].
    Client,
    /// The standard input and output of the child process, which serves this directory.
    Server(PathBuf),
}

enum Event {
    Exited(i32),
    DaemonDisconnected,
}

#[derive(Clone)]
struct Output(Arc<Mutex<dyn Write + Send>>);

impl Output {
    fn send(&self, kind: Kind, content: &[u8]) -> io::Result<()> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).write_all(&frames::encode(kind, content))
    }

    /// Forwards everything from `source` as frames of this kind.
    fn forward(&self, kind: Kind, mut source: impl Read) -> io::Result<()> {
        let mut chunk = vec![0; CHUNK_SIZE];
        while let count @ 1.. = source.read(&mut chunk)? {
            self.send(kind, &chunk[..count])?;
        }
        Ok(())
    }

    fn forward_in_thread(&self, kind: Kind, source: impl Read + Send + 'static) -> JoinHandle<io::Result<()>> {
        let output = self.clone();
        thread::spawn(move || output.forward(kind, source))
    }
}

/// Executes one request. Threads that read the input or the tunnel exit when those close.
pub fn serve(mut input: impl Read + Send + 'static, output: impl Write + Send + 'static) -> io::Result<()> {
    let (_, request) = frames::read(&mut input)?;
    let request: HelperRequest =
        serde_json::from_slice(&request).map_err(|_| io::Error::other("cannot parse the helper request"))?;
    let output = Output(Arc::new(Mutex::new(output)));
    let dir = tempfile::tempdir_in("/dev/shm")?;
    for (name, content) in &request.files {
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(dir.path().join(name))?;
        file.write_all(content.reveal().as_bytes())?;
    }
    let (tunnel_sender, tunnel) = mpsc::channel::<Box<dyn Write + Send>>();
    if let Some(TunnelEnd::Client) = request.tunnel {
        let listener = UnixListener::bind(dir.path().join(SOCKET))?;
        let output = output.clone();
        let tunnel_sender = tunnel_sender.clone();
        thread::spawn(move || {
            // `restic init` connects twice in sequence. OpenSSH's server accepts the second handshake like the first.
            for connection in listener.incoming() {
                let connection = connection?;
                drop(tunnel_sender.send(Box::new(connection.try_clone()?)));
                output.forward(Kind::Tunnel, connection)?;
            }
            io::Result::Ok(())
        });
    }
    let mut child = Command::new(&request.program)
        .args(&request.arguments)
        .env_clear()
        .envs(request.environment.iter().map(|(name, value)| (name, value.reveal())))
        .current_dir(dir.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let mut output_kind = Kind::Stdout;
    if let (Some(TunnelEnd::Server(directory)), Some(stdin)) = (&request.tunnel, child.stdin.take()) {
        drop(tunnel_sender.send(Box::new(SyncingWriter::new(stdin, sync_fn(directory)?))));
        output_kind = Kind::Tunnel;
    }
    let stdout_thread = child.stdout.take().map(|stdout| output.forward_in_thread(output_kind, stdout));
    let stderr_thread = child.stderr.take().map(|stderr| output.forward_in_thread(Kind::Stderr, stderr));
    let (event_sender, events) = mpsc::channel();
    let input_event_sender = event_sender.clone();
    thread::spawn(move || {
        drop(forward_input(input, &tunnel));
        drop(input_event_sender.send(Event::DaemonDisconnected));
    });
    let Some(code) = supervise(child, &output, event_sender, &events) else { return Ok(()) };
    for forwarder in stdout_thread.into_iter().chain(stderr_thread) {
        forwarder.join().map_err(|_| io::Error::other("the process output was lost"))??;
    }
    if let Some(TunnelEnd::Server(directory)) = &request.tunnel {
        sync_fn(directory)?()?;
    }
    output.send(Kind::Exited, &code.to_be_bytes())?;
    // Wait for the input to close, because Docker drops the last output if the helper exits while input is still in
    // flight.
    events.recv().ok();
    Ok(())
}

fn sync_fn(directory: &Path) -> io::Result<impl FnMut() -> io::Result<()> + Send + use<>> {
    let directory = File::open(directory)?;
    Ok(move || Ok(rustix::fs::syncfs(&directory)?))
}

/// Forwards tunnel frames until the input closes.
fn forward_input(mut input: impl Read, tunnel: &Receiver<Box<dyn Write + Send>>) -> io::Result<()> {
    let mut writer = None;
    loop {
        let (kind, content) = frames::read(&mut input)?;
        writer = tunnel.try_iter().last().or(writer);
        if kind != Kind::Tunnel {
            writer = None;
        }
        // The child then finds its tunnel closed, and reports that to the daemon through its exit code.
        if writer.as_mut().is_some_and(|writer| writer.write_all(&content).is_err()) {
            writer = None;
        }
    }
}

/// Returns the child's exit code, or `None` if the child was terminated because the daemon disconnected.
fn supervise(mut child: Child, output: &Output, event_sender: Sender<Event>, events: &Receiver<Event>) -> Option<i32> {
    let process = Pid::from_child(&child);
    thread::spawn(move || event_sender.send(Event::Exited(child.wait().ok().and_then(|end| end.code()).unwrap_or(-1))));
    loop {
        match events.recv_timeout(IO_REPORT_INTERVAL) {
            Ok(Event::Exited(code)) => return Some(code),
            Err(RecvTimeoutError::Timeout) => {
                if io_counters(process).is_some_and(|counts| output.send(Kind::IoCounters, &counts).is_err()) {
                    break;
                }
            }
            Ok(Event::DaemonDisconnected) | Err(RecvTimeoutError::Disconnected) => break,
        }
    }
    kill_process(process, Signal::INT).ok();
    if !matches!(events.recv_timeout(STOP_GRACE_PERIOD), Ok(Event::Exited(_))) {
        kill_process(process, Signal::KILL).ok();
    }
    None
}

/// Returns the bytes that a process has read and written, on both files and sockets. Old restic versions report no
/// progress themselves.
fn io_counters(process: Pid) -> Option<Vec<u8>> {
    let text = fs::read_to_string(format!("/proc/{}/io", process.as_raw_nonzero())).ok()?;
    let count = |name| text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok());
    Some([count("rchar:")?.to_be_bytes(), count("wchar:")?.to_be_bytes()].concat())
}

/// Replaces `ssh`: connects standard input and output to the helper's tunnel socket in the current directory.
pub fn connect(mut input: impl Read + Send + 'static, mut output: impl Write) -> io::Result<()> {
    let mut connection = UnixStream::connect(SOCKET)?;
    let mut sending = connection.try_clone()?;
    thread::spawn(move || copy(&mut input, &mut sending).and_then(|()| sending.shutdown(std::net::Shutdown::Both)));
    copy(&mut connection, &mut output)
}

/// Avoids `io::copy`, which would use splice and keep a pipe locked while it waits.
fn copy(from: &mut impl Read, to: &mut impl Write) -> io::Result<()> {
    let mut chunk = vec![0; CHUNK_SIZE];
    while let count @ 1.. = from.read(&mut chunk)? {
        to.write_all(&chunk[..count])?;
    }
    Ok(())
}
