//! Starts the helper processes that run restic (`jacod restic-helper`), and manages the daemon's end of their standard
//! input and output.

use std::path::{Path, PathBuf};
use std::pin::Pin;

use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt, TryStreamExt, stream};
use jaco_types::UserError;
use jaco_volumes::{Call, ChunkStream};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::error::ProcessError;
use crate::helper::frames::{self, Kind};
use crate::helper::{self, HelperRequest};

/// The standard input of a helper.
pub type Input = Pin<Box<dyn AsyncWrite + Send>>;

/// The resources that a helper needs. Each mount includes its path inside the helper and whether it is writable.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HelperResources {
    /// Volumes on this node.
    pub volumes: Vec<(String, String, bool)>,
    /// Host paths on this node.
    pub paths: Vec<(PathBuf, String, bool)>,
    /// Directories that are mounted writable at the same path, and created if missing.
    pub new_directories: Vec<String>,
    /// Whether the helper uses the host network.
    pub has_network: bool,
}

impl HelperResources {
    /// Mounts a file or executable read-only at the same path.
    pub(crate) fn mount_read_only(&mut self, path: &Path) {
        self.paths.push((path.to_owned(), path.display().to_string(), false));
    }

    /// Mounts a repository directory at the same path, so that restic's messages show the real path.
    pub(crate) fn mount_repository(&mut self, path: &str, is_writable: bool, creates: bool) {
        if creates {
            self.new_directories.push(path.to_owned());
        } else {
            self.paths.push((path.into(), path.to_owned(), is_writable));
        }
    }
}

/// Starts [`helper::serve`] in a container or thread.
pub trait Launcher: Send + Sync + 'static {
    /// Returns the helper's standard input and output.
    fn start(&self, resources: HelperResources) -> Call<'_, (Input, ChunkStream<'static>)>;
}

/// Runs the helper in a thread, without isolation. Used for a cluster restore, when no daemon is running yet.
pub struct InProcess;

impl Launcher for InProcess {
    fn start(&self, _: HelperResources) -> Call<'_, (Input, ChunkStream<'static>)> {
        Box::pin(async {
            let (daemon_end, helper_end) = std::os::unix::net::UnixStream::pair().map_err(helper_error)?;
            let helper_input = helper_end.try_clone().map_err(helper_error)?;
            std::thread::spawn(move || {
                let result = helper::serve(helper_input, helper_end.try_clone()?);
                helper_end.shutdown(std::net::Shutdown::Both).and(result)
            });
            daemon_end.set_nonblocking(true).map_err(helper_error)?;
            let (output, input) = tokio::net::UnixStream::from_std(daemon_end).map_err(helper_error)?.into_split();
            let chunks = stream::try_unfold(output, |mut output| async move {
                let mut chunk = BytesMut::with_capacity(64 * 1024);
                Ok((output.read_buf(&mut chunk).await.map_err(helper_error)? > 0).then(|| (chunk.freeze(), output)))
            });
            Ok((Box::pin(input) as Input, chunks.boxed()))
        })
    }
}

fn helper_error(reason: impl std::fmt::Display) -> UserError {
    ProcessError::HelperExited(reason.to_string()).into()
}

/// Sends frames to a helper. Dropping this and its [`FromHelper`] terminates the child process.
pub(crate) struct ToHelper(Input);

/// Receives frames from a helper.
pub(crate) struct FromHelper {
    chunks: ChunkStream<'static>,
    buffer: BytesMut,
}

pub(crate) async fn launch(
    launcher: &dyn Launcher,
    resources: HelperResources,
    request: &HelperRequest,
) -> Result<(ToHelper, FromHelper), UserError> {
    let (input, chunks) = launcher.start(resources).await?;
    let mut input = ToHelper(input);
    input.send(Kind::Request, &serde_json::to_vec(request).map_err(helper_error)?).await?;
    Ok((input, FromHelper { chunks, buffer: BytesMut::new() }))
}

impl ToHelper {
    pub(crate) async fn send(&mut self, kind: Kind, content: &[u8]) -> Result<(), UserError> {
        self.0.write_all(&frames::encode(kind, content)).await.map_err(helper_error)
    }
}

impl FromHelper {
    /// Returns the next frame. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<(Kind, Bytes), UserError> {
        loop {
            if let Some(frame) = frames::take(&mut self.buffer).map_err(helper_error)? {
                return Ok(frame);
            }
            let chunk = self.chunks.try_next().await?.ok_or_else(|| helper_error("it was killed"))?;
            self.buffer.extend_from_slice(&chunk);
        }
    }
}

/// Returns the canonical path of an executable on this node. `package` is its Debian package name.
pub(crate) fn find_executable(name: &str, package: &str) -> Result<PathBuf, UserError> {
    const EXTRA_DIRS: [&str; 5] =
        ["/usr/local/bin", "/usr/bin", "/usr/lib/openssh", "/usr/libexec/openssh", "/usr/lib/ssh"];
    let search_path = std::env::var_os("PATH").unwrap_or_default();
    let mut dirs = std::env::split_paths(&search_path).chain(EXTRA_DIRS.map(PathBuf::from));
    dirs.find_map(|dir| dir.join(name).canonicalize().ok().filter(|path| path.is_file()))
        .ok_or_else(|| ProcessError::NotInstalled { name: name.to_owned(), package: package.to_owned() }.into())
}

/// Whether Docker rejected a container because a host path does not exist.
pub(crate) fn is_missing_path(error: &UserError) -> bool {
    error.message.contains("bind source path does not exist")
}
