//! Serves `jacod`'s requests in the helper container, which accesses volumes as root on its behalf.
//!
//! The daemon sends a frame with a [`Request`], followed by a body. The helper responds with a body, followed by a
//! frame with a [`Reply`]. It exits after an error, or when its input closes.

use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::directory::{BLOCK_SIZE, Directory, clear, sync};
pub use crate::frames::MAX_FRAME_BYTES;
use crate::frames::{BodyReader, BodyWriter, read_json, write_frame, write_json};
use crate::{Seeded, SyncPass, disk_usage, mirror, restore, seed, tarball};

/// A request from the daemon.
#[derive(Debug, Serialize, Deserialize)]
pub struct Request {
    /// The directory's path inside the helper.
    pub root: PathBuf,
    /// The operation on that directory.
    pub operation: Operation,
}

/// An operation on a directory.
#[derive(Debug, Serialize, Deserialize)]
pub enum Operation {
    /// Deletes the directory's content.
    Clear,
    /// Deletes the directory's content, and unpacks the body into it.
    Fill,
    /// Updates the directory from the project files in the body. Contains the result of the previous `Seed`, unless the
    /// directory is new.
    Seed(Option<Seeded>),
    /// Writes the secrets in the body. Files directly in the root keep their inode, because containers mount them
    /// individually, so writing them is not atomic.
    WriteSecrets,
    /// Responds with the directory's [`crate::DiskUsage`] as JSON.
    Measure,
    /// Syncs what other processes have written to the directory to disk.
    Sync,
    /// Responds with an archive of the directory.
    Pack,
    /// Atomically replaces the directory's content with the body.
    Restore,
    /// Like `Restore`, for the directory of a single file. Rejects any other archive.
    RestoreFile,
    /// Completes or rolls back an interrupted restore.
    FinishRestore,
    /// Responds with the changes since the last such request, or with everything the first time.
    SendChanges,
    /// Like `SendChanges`, but writes the changes into another directory in this helper.
    Stage {
        /// The destination directory.
        target: PathBuf,
        /// Whether more sync passes may follow.
        round: SyncPass,
    },
    /// Replaces an empty directory with another one on the same mount. Does nothing if that has already happened.
    Rename {
        /// The directory to move.
        from: PathBuf,
        /// The empty directory.
        to: PathBuf,
    },
    /// Applies a response to [`Operation::SendChanges`].
    ReceiveChanges,
    /// Like `ReceiveChanges`, for the directory of a single file. The directory keeps its owner, because the daemon's
    /// user ID differs between nodes.
    ReceiveFileChanges,
}

/// The result of an operation. It is empty except for [`Operation::Seed`].
pub type Reply = Result<Seeded, Failure>;

/// The error of a failed operation.
#[derive(Debug, Serialize, Deserialize)]
pub struct Failure {
    /// The path and the reason.
    pub message: String,
    /// Whether the disk is full.
    pub is_disk_full: bool,
}

/// Serves requests until the input ends or one fails.
pub fn serve(mut input: impl Read, mut output: impl Write) -> io::Result<()> {
    let mut sender = mirror::Sender::default();
    while let Some(request) = read_json(&mut input)? {
        let response = BufWriter::with_capacity(BLOCK_SIZE as usize, BodyWriter(&mut output));
        let reply: Reply = perform(request, BodyReader::new(&mut input), response, &mut sender).map_err(|error| {
            Failure { message: error.to_string(), is_disk_full: error.kind() == io::ErrorKind::StorageFull }
        });
        write_frame(&mut output, &[])?;
        write_json(&mut output, &reply)?;
        output.flush()?;
        if reply.is_err() {
            // Drain the input, because Docker drops the reply if the helper exits while input is still in flight.
            return io::copy(&mut input, &mut io::sink()).map(drop);
        }
    }
    Ok(())
}

fn perform(
    Request { root, operation }: Request,
    mut body: impl Read,
    mut response: impl Write,
    sender: &mut mirror::Sender,
) -> io::Result<Seeded> {
    let mut seeded = Seeded::default();
    // Taking the lock waits for any helper left over from a dead daemon. Non-exclusive operations skip the lock,
    // because a running container may hold it. Errors are ignored, because network file systems cannot lock a
    // directory.
    let is_exclusive = matches!(
        operation,
        Operation::Fill
            | Operation::Seed(None)
            | Operation::Restore
            | Operation::RestoreFile
            | Operation::FinishRestore
    );
    let _lock = if is_exclusive { lock(&root).ok() } else { None };
    match operation {
        Operation::Clear => clear(&root)?,
        Operation::Fill => clear(&root).and_then(|()| tarball::unpack(&root, &mut body))?,
        Operation::Seed(previous) => seeded = seed::seed(&root, &mut body, previous)?,
        Operation::WriteSecrets => write_secrets(&root, &mut body)?,
        Operation::Measure => serde_json::to_writer(&mut response, &disk_usage::measure(&root)?)?,
        Operation::Sync => sync(&root)?,
        Operation::Pack => tarball::pack(&root, &mut response)?,
        Operation::Restore => restore::restore(&root, &mut body)?,
        Operation::RestoreFile => restore::restore_file(&root, &mut body)?,
        Operation::FinishRestore => restore::finish(&root)?,
        Operation::SendChanges => sender.pass(&root, &mut response)?,
        Operation::Stage { target, round } => sender.pass_into(&root, &target, round)?,
        Operation::Rename { from, to } => rename(&from, &to).and_then(|()| sync(&root))?,
        Operation::ReceiveChanges => mirror::receive(&root, &mut body)?,
        Operation::ReceiveFileChanges => restore::preserving_metadata(&root, || mirror::receive(&root, &mut body))?,
    }
    io::copy(&mut body, &mut io::sink())?;
    response.flush().map(|()| seeded)
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    if from.try_exists()? { fs::rename(from, to) } else { Ok(()) }
}

/// Locks the directory until the returned file is dropped.
fn lock(root: &Path) -> io::Result<File> {
    let directory = File::open(root)?;
    directory.lock()?;
    Ok(directory)
}

fn write_secrets(root: &Path, archive: impl Read) -> io::Result<()> {
    let mut directory = Directory::new(root);
    tarball::read(archive, |entry, content| {
        let path = directory.locate(&entry.path)?;
        let mut value = Vec::new();
        content.read_to_end(&mut value)?;
        match fs::read(&path) {
            Ok(present) if present == value => Ok(()),
            Ok(_) if path.parent() == Some(root) => {
                let mut file = File::options().write(true).open(path)?;
                file.write_all(&value).and_then(|()| file.set_len(entry.size))
            }
            Ok(_) | Err(_) => directory.replace(entry, &mut &value[..]),
        }
    })
}
