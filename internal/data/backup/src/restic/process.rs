//! Runs the node's restic binary in a helper process (`jacod restic-helper`), and terminates it if it cannot succeed or
//! stalls (docs/adr/0029).

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Buf;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryFutureExt, TryStreamExt};
use jaco_proto::v1::RepositoryBytes;
use jaco_types::{ErrorCode, Node, UserError};
use jaco_volumes::{Call, CallResponses, interrupted};
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};

use super::arguments::{Installation, plan};
use super::{Access, Command, IoCounters, Restic, ResticOutput, failure};
use crate::address::Address;
use crate::error::ProcessError;
use crate::helper::frames::Kind;
use crate::launch::{FromHelper, Launcher, ToHelper, find_executable, is_missing_path, launch};

/// The first version with compression. Debian 12 ships it.
const MIN_VERSION: (u32, u32) = (0, 14);
/// Timeout for commands that transfer only a few kilobytes. Newer restic versions would retry for 15 minutes.
const SHORT_COMMAND_TIMEOUT: Duration = Duration::from_secs(45);
/// Any other command must transfer [`MIN_PROGRESS_BYTES`] within this time.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);
const MIN_PROGRESS_BYTES: u64 = 256 * 1024;
const MAX_OUTPUT_BYTES: usize = 256 << 20;
const MAX_MESSAGE_BYTES: usize = 64 * 1024;
const CA_BUNDLES: [&str; 2] = ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt"];
const PROXY_VARIABLES: [&str; 6] = ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy"];

/// Connects to repository directories on other nodes.
pub trait Tunnels: Send + Sync + 'static {
    /// Calls [`crate::Backups::serve_directory`] on a node.
    fn open<'a>(
        &'a self,
        node: &'a Node,
        requests: BoxStream<'static, RepositoryBytes>,
    ) -> Call<'a, CallResponses<RepositoryBytes>>;
}

/// The restic binary installed on this node.
pub struct ResticBinary {
    /// Starts the helper.
    pub launcher: Arc<dyn Launcher>,
    /// `None` if there is no cluster.
    pub tunnels: Option<Arc<dyn Tunnels>>,
}

impl Restic for ResticBinary {
    fn run<'a>(
        &'a self,
        access: &'a Access,
        command: &'a Command,
        progress: &'a (dyn Fn(IoCounters) + Sync),
    ) -> Call<'a, ResticOutput> {
        Box::pin(async move {
            let (request, resources) = plan(access, command, &installation(&access.address).await?);
            let launched = launch(&*self.launcher, resources, &request).await;
            let (mut input, frames) = launched.map_err(|error| {
                if is_missing_path(&error) && error.message.contains(&access.address.to_string()) {
                    return failure::missing(&access.name());
                }
                error
            })?;
            let run = ResticProcess { access, command, progress, frames };
            let (Some(node), Some(tunnels)) = (&access.other_node, &self.tunnels) else {
                return run.wait(None).await;
            };
            let (requests, mut receiver) = mpsc::channel(16);
            let directory = access.address.to_string();
            let creates = *command == Command::Init;
            let first = stream::iter([RepositoryBytes { directory, creates, ..Default::default() }]);
            let all = first.chain(stream::poll_fn(move |context| receiver.poll_recv(context))).boxed();
            let forwarding = async { forward_responses(tunnels.open(node, all).await?, &mut input).await };
            let mut forwarding = std::pin::pin!(forwarding.map_err(|error| repository_node_error(node, error)));
            let output = tokio::select! {
                biased;
                output = run.wait(Some(requests)) => output?,
                result = &mut forwarding => return Err(result.err().unwrap_or_else(|| interrupted("the SFTP server exited"))),
            };
            // Apply a timeout, because the other node's disk may hang during its final sync.
            let slow = |_| failure::slow(&access.name(), STALL_TIMEOUT.as_secs(), "");
            timeout(STALL_TIMEOUT, forwarding).await.map_err(slow)?.map(|()| output)
        })
    }
}

fn repository_node_error(node: &Node, error: UserError) -> UserError {
    let message = format!("on repository node {}: {}", node.hostname, error.message);
    let code = if error.code == ErrorCode::Unreachable { ErrorCode::RepositoryUnavailable } else { error.code };
    UserError { code, message, ..error }
}

/// Forwards SFTP responses to the helper until the other node has synced everything to disk.
async fn forward_responses(
    mut responses: CallResponses<RepositoryBytes>,
    input: &mut ToHelper,
) -> Result<(), UserError> {
    loop {
        let response = responses.try_next().await?.ok_or_else(|| interrupted("the connection was closed"))?;
        if response.is_end {
            return Ok(());
        }
        input.send(Kind::Tunnel, &response.data).await?;
    }
}

async fn installation(address: &Address) -> Result<Installation, UserError> {
    let restic = find_executable("restic", "restic")?;
    let ssh = if let Address::Sftp(_) = address { find_executable("ssh", "openssh-client")? } else { PathBuf::new() };
    Ok(Installation {
        version: version_of(&restic).await?,
        restic,
        ssh,
        ca_bundle: CA_BUNDLES.iter().find_map(|file| Path::new(file).canonicalize().ok()),
        proxy_variables: PROXY_VARIABLES
            .iter()
            .filter_map(|&name| Some((name.to_owned(), std::env::var(name).ok()?)))
            .collect(),
    })
}

async fn version_of(restic: &Path) -> Result<(u32, u32), UserError> {
    let result =
        timeout(SHORT_COMMAND_TIMEOUT, tokio::process::Command::new(restic).arg("version").kill_on_drop(true).output())
            .await;
    let printed = result.ok().and_then(Result::ok).map(|output| output.stdout).unwrap_or_default();
    let printed = String::from_utf8_lossy(&printed);
    let mut numbers = printed.split([' ', '.']).skip(1).map(|number| number.parse().ok());
    let version = numbers.next().flatten().zip(numbers.next().flatten());
    version.filter(|version| *version >= MIN_VERSION).ok_or_else(|| {
        let (major, minor) = MIN_VERSION;
        ProcessError::ResticTooOld { path: restic.to_owned(), major, minor }.into()
    })
}

struct ResticProcess<'a> {
    access: &'a Access,
    command: &'a Command,
    progress: &'a (dyn Fn(IoCounters) + Sync),
    frames: FromHelper,
}

impl ResticProcess<'_> {
    /// Waits for restic to succeed, and returns its output.
    async fn wait(mut self, tunnel: Option<mpsc::Sender<RepositoryBytes>>) -> Result<ResticOutput, UserError> {
        let mut file = match self.command {
            Command::DumpStore(_, path) => {
                Some(tokio::fs::File::create(path).await.map_err(ProcessError::StoreNotWritten)?)
            }
            _ => None,
        };
        let is_short = matches!(
            self.command,
            Command::Open | Command::Lock | Command::Init | Command::AddKey(_) | Command::Unlock
        );
        let mut limit = if is_short { SHORT_COMMAND_TIMEOUT } else { STALL_TIMEOUT };
        let mut deadline = Instant::now() + limit;
        let mut transferred = 0;
        let mut output = Vec::new();
        let mut stderr = StderrBuffer::default();
        loop {
            let next = async {
                let (kind, data) = self.frames.next().await?;
                if let (Kind::Tunnel, Some(tunnel)) = (kind, &tunnel) {
                    // The tunnel, which relays SFTP data to the node with the repository, reports its own error if it
                    // stops accepting data.
                    drop(tunnel.send(RepositoryBytes { data: data.clone(), ..Default::default() }).await);
                }
                Ok::<_, UserError>((kind, data))
            };
            let Ok(frame) = timeout_at(deadline, next).await else {
                return Err(failure::slow(&self.access.name(), limit.as_secs(), &stderr.text(self.access)));
            };
            let (kind, mut data) = frame?;
            let has_failed = match (kind, &mut file) {
                (Kind::Stdout, Some(file)) => {
                    file.write_all(&data).await.map(|()| false).map_err(ProcessError::StoreNotWritten)?
                }
                (Kind::Stdout, None) => {
                    output.extend_from_slice(&data);
                    output.len() > MAX_OUTPUT_BYTES
                }
                (Kind::Stderr, _) => stderr.add(&data),
                (Kind::IoCounters, _) => {
                    let read = data.try_get_u64().unwrap_or(0);
                    let counters = IoCounters { read, written: data.try_get_u64().unwrap_or(0) };
                    (self.progress)(counters);
                    if !is_short && counters.read + counters.written >= transferred + MIN_PROGRESS_BYTES {
                        (deadline, transferred) = (Instant::now() + limit, counters.read + counters.written);
                    }
                    false
                }
                (Kind::Exited, _) if data.iter().all(|byte| *byte == 0) => break,
                (Kind::Exited, _) => true,
                (Kind::Request | Kind::Tunnel | Kind::TunnelEnd, _) => false,
            };
            if stderr.has_missed_lock && limit < STALL_TIMEOUT {
                (limit, deadline) = (STALL_TIMEOUT, Instant::now() + STALL_TIMEOUT);
            }
            if has_failed {
                return Err(failure::classify(&self.access.name(), self.command, &stderr.text(self.access)));
            }
        }
        if let Some(file) = &mut file {
            file.flush().await.map_err(ProcessError::StoreNotWritten)?;
        }
        if let Some(tunnel) = tunnel {
            drop(tunnel.send(RepositoryBytes { is_end: true, ..Default::default() }).await);
        }
        // The last line may lack a newline.
        stderr.add(b"\n");
        let omission = stderr.omission.map(|line| failure::quote(&self.access.secrets.redact(&line)));
        Ok(ResticOutput { output, omission })
    }
}

/// restic's standard error.
#[derive(Default)]
struct StderrBuffer {
    tail: Vec<u8>,
    /// The first line that reports an omitted snapshot. Retry messages may push it out of `tail`.
    omission: Option<String>,
    /// See [`failure::is_missing_lock`].
    has_missed_lock: bool,
}

impl StderrBuffer {
    /// Appends output, and returns whether it completed a line that reports a fatal error.
    fn add(&mut self, chunk: &[u8]) -> bool {
        let after_last_break = |bytes: &[u8]| bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        // Drop only whole lines, because a truncated secret would not be redacted.
        self.tail.drain(..after_last_break(&self.tail[..self.tail.len().saturating_sub(MAX_MESSAGE_BYTES)]));
        let first_new = after_last_break(&self.tail);
        self.tail.extend_from_slice(chunk);
        let new = String::from_utf8_lossy(&self.tail[first_new..after_last_break(&self.tail)]);
        if self.omission.is_none() {
            self.omission = new.lines().find(|line| failure::is_omission(line)).map(str::to_owned);
        }
        self.has_missed_lock |= new.lines().any(failure::is_missing_lock);
        new.lines().any(failure::is_fatal)
    }

    fn text(&self, access: &Access) -> String {
        access.secrets.redact(&String::from_utf8_lossy(&self.tail))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::address::Secrets;
    use crate::helper::frames::encode;
    use crate::launch::{HelperResources, Input};

    /// A helper that sends one frame per second, and then hangs.
    struct Scripted(Vec<Vec<u8>>);

    impl Launcher for Scripted {
        fn start(&self, _: HelperResources) -> Call<'_, (Input, jaco_volumes::ChunkStream<'static>)> {
            let slowly = async |frame: Vec<u8>| {
                tokio::time::sleep(Duration::from_secs(1)).await;
                Ok(frame.into())
            };
            let frames = stream::iter(self.0.clone()).then(slowly).chain(stream::pending()).boxed();
            Box::pin(async { Ok((Box::pin(tokio::io::sink()) as Input, frames)) })
        }
    }

    /// Returns the error and the elapsed seconds.
    async fn failure_of(command: Command, frames: Vec<Vec<u8>>) -> (UserError, u64) {
        let secrets = Secrets::default().with_password("hunter2");
        let access = Access { address: Address::Directory("/r".into()), other_node: None, secrets };
        let (_input, frames) =
            launch(&Scripted(frames), HelperResources::default(), &Default::default()).await.unwrap();
        let began = Instant::now();
        let error = ResticProcess { access: &access, command: &command, progress: &|_| {}, frames }
            .wait(None)
            .await
            .unwrap_err();
        (error, began.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_repository_times_out() {
        let counters = |second: u64| {
            encode(Kind::IoCounters, &[second.min(400) * MIN_PROGRESS_BYTES, second].map(u64::to_be_bytes).concat())
        };
        for (command, seconds) in
            [(Command::Prune, 400 + STALL_TIMEOUT.as_secs()), (Command::Open, SHORT_COMMAND_TIMEOUT.as_secs())]
        {
            let (error, took) = failure_of(command, (1..2000).map(counters).collect()).await;
            assert_eq!((error.details["reason"].as_str(), took), ("slow", seconds));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_short_command_may_outlast_the_retries_for_a_released_lock() {
        for (cause, timeout) in [("file does not exist", STALL_TIMEOUT.as_secs() + 1), ("connection refused", 45)] {
            let line = format!("Load(<lock/a9384944d3>, 0, 0) returned error, retrying after 552ms: {cause}\n");
            assert_eq!(failure_of(Command::Lock, vec![encode(Kind::Stderr, line.as_bytes()); 9]).await.1, timeout);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn fatal_error_stops_the_run_immediately_and_is_redacted() {
        let pieces = ["ignoring error for /hun", "ter2: ciphertext verification failed\n"];
        let (error, took) =
            failure_of(Command::Check, pieces.map(|chunk| encode(Kind::Stderr, chunk.as_bytes())).into()).await;
        assert!(
            took == 2 && error.code == ErrorCode::BackupIncompatible && error.message.contains("/(hidden): "),
            "{error}"
        );
    }
}
