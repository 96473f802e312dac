//! Starts restic helpers and manages the daemon's end of their streams.

use std::path::{Path, PathBuf};
use std::pin::Pin;

use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt, TryStreamExt, stream};
use jaco_types::UserError;
use jaco_volumes::{Call, Pieces};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::error::ProgramError;
use crate::helper::frames::{self, Kind};
use crate::helper::{self, Order};

/// The standard input of a helper.
pub type Input = Pin<Box<dyn AsyncWrite + Send>>;

/// The resources that a helper needs. Each mount includes its path inside the helper and whether it is writable.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Needs {
    /// Volumes on this node.
    pub volumes: Vec<(String, String, bool)>,
    /// Host paths on this node.
    pub paths: Vec<(PathBuf, String, bool)>,
    /// Directories that are mounted writable at the same path, and created if missing.
    pub new_directories: Vec<String>,
    /// Whether the helper uses the host network.
    pub has_network: bool,
}

impl Needs {
    /// Mounts a file or executable read-only at the same path.
    pub(crate) fn read(&mut self, path: &Path) {
        self.paths.push((path.to_owned(), path.display().to_string(), false));
    }

    /// Mounts a repository directory at the same path, so that restic's messages show the real path.
    pub(crate) fn directory(&mut self, path: &str, is_written: bool, creates: bool) {
        if creates {
            self.new_directories.push(path.to_owned());
        } else {
            self.paths.push((path.into(), path.to_owned(), is_written));
        }
    }
}

/// Starts [`helper::serve`] in a container or thread.
pub trait Launcher: Send + Sync + 'static {
    /// Returns the helper's standard input and output.
    fn start(&self, needs: Needs) -> Call<'_, (Input, Pieces<'static>)>;
}

/// Runs the helper in a thread, without isolation. Used for a cluster restore, when no daemon is running yet.
pub struct InProcess;

impl Launcher for InProcess {
    fn start(&self, _: Needs) -> Call<'_, (Input, Pieces<'static>)> {
        Box::pin(async {
            let (own, other) = std::os::unix::net::UnixStream::pair().map_err(broken)?;
            let other_input = other.try_clone().map_err(broken)?;
            std::thread::spawn(move || {
                let ended = helper::serve(other_input, other.try_clone()?);
                other.shutdown(std::net::Shutdown::Both).and(ended)
            });
            own.set_nonblocking(true).map_err(broken)?;
            let (output, input) = tokio::net::UnixStream::from_std(own).map_err(broken)?.into_split();
            let pieces = stream::try_unfold(output, |mut output| async move {
                let mut piece = BytesMut::with_capacity(64 * 1024);
                Ok((output.read_buf(&mut piece).await.map_err(broken)? > 0).then(|| (piece.freeze(), output)))
            });
            Ok((Box::pin(input) as Input, pieces.boxed()))
        })
    }
}

fn broken(reason: impl std::fmt::Display) -> UserError {
    ProgramError::HelperEnded(reason.to_string()).into()
}

/// Sends frames to a helper. Dropping this and its [`FromHelper`] terminates the child process.
pub(crate) struct ToHelper(Input);

/// Receives frames from a helper.
pub(crate) struct FromHelper {
    pieces: Pieces<'static>,
    buffer: BytesMut,
}

pub(crate) async fn launch(
    launcher: &dyn Launcher,
    needs: Needs,
    order: &Order,
) -> Result<(ToHelper, FromHelper), UserError> {
    let (input, pieces) = launcher.start(needs).await?;
    let mut input = ToHelper(input);
    input.send(Kind::Order, &serde_json::to_vec(order).map_err(broken)?).await?;
    Ok((input, FromHelper { pieces, buffer: BytesMut::new() }))
}

impl ToHelper {
    pub(crate) async fn send(&mut self, kind: Kind, content: &[u8]) -> Result<(), UserError> {
        self.0.write_all(&frames::encode(kind, content)).await.map_err(broken)
    }
}

impl FromHelper {
    /// Returns the next frame. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<(Kind, Bytes), UserError> {
        loop {
            if let Some(frame) = frames::take(&mut self.buffer).map_err(broken)? {
                return Ok(frame);
            }
            let piece = self.pieces.try_next().await?.ok_or_else(|| broken("it was killed"))?;
            self.buffer.extend_from_slice(&piece);
        }
    }
}

/// Returns the canonical path of an executable on this node. `package` is its Debian package name.
pub(crate) fn find_program(name: &str, package: &str) -> Result<PathBuf, UserError> {
    const FURTHER: [&str; 5] =
        ["/usr/local/bin", "/usr/bin", "/usr/lib/openssh", "/usr/libexec/openssh", "/usr/lib/ssh"];
    let search_path = std::env::var_os("PATH").unwrap_or_default();
    let mut folders = std::env::split_paths(&search_path).chain(FURTHER.map(PathBuf::from));
    folders
        .find_map(|folder| folder.join(name).canonicalize().ok().filter(|path| path.is_file()))
        .ok_or_else(|| ProgramError::NotInstalled { name: name.to_owned(), package: package.to_owned() }.into())
}

/// Whether Docker rejected a container because a host path does not exist.
pub(crate) fn is_missing_path(error: &UserError) -> bool {
    error.message.contains("bind source path does not exist")
}
