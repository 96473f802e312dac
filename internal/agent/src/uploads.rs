//! Writes the files that the daemon sends. After a failure a file has what it had before, or is gone if it was new.
//!
//! A file is written in place, as watchers, links and the programs that have it open expect. So the new content first goes behind the
//! old, and moves to the front once it is whole.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io;
use std::net::TcpStream;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::Path;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

use crate::files::{METADATA, at, make_parents, open_regular};
use crate::messages::{Failure, Reply, Request, Variables};
use crate::processes::locked;
use crate::{system, wire};

/// How long an upload waits for another to the same file.
const TURN_LIMIT: Duration = Duration::from_secs(30);

/// A file, by its device and its inode.
type FileId = (u64, u64);

#[derive(Default)]
pub(crate) struct Uploads {
    under_way: Mutex<BTreeSet<FileId>>,
    ended: Condvar,
}

/// Keeps other uploads off a file until it is dropped.
struct Turn<'a>(&'a Uploads, FileId);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        locked(&self.0.under_way).remove(&self.1);
        self.0.ended.notify_all();
    }
}

impl Uploads {
    pub(crate) fn write(&self, path: &Path, metadata: &Variables, daemon: &TcpStream) -> Result<(), Failure> {
        make_parents(path)?;
        let (file, is_new, _turn) = self.open(path)?;
        let old_bytes = file.metadata().map_err(at(path))?.len();
        let received = receive(daemon, &file, old_bytes).and_then(|end| set_metadata(path, metadata).map(|()| end));
        match received {
            Ok(end) => move_to_front(&file, old_bytes, end).map_err(at(path)),
            Err(error) => {
                drop(if is_new && old_bytes == 0 { fs::remove_file(path) } else { file.set_len(old_bytes) });
                Err(Failure::of(format_args!("{} was not written", path.display()), &error))
            }
        }
    }

    /// The file, whether this has made it, and the turn to write it.
    fn open(&self, path: &Path) -> Result<(File, bool, Turn<'_>), Failure> {
        loop {
            let is_new = !path.exists();
            let file = open_regular(File::options().read(true).write(true).create(true), path)?;
            if is_new {
                file.set_permissions(Permissions::from_mode(0o644)).map_err(at(path))?;
            }
            let found = file.metadata().map_err(at(path))?;
            let turn = self.take_turn((found.dev(), found.ino()));
            let turn = turn.ok_or_else(|| Failure::Busy(format!("another upload still writes {}", path.display())))?;
            // The upload before this one may have failed, and removed the file that it had made.
            if path.exists() {
                return Ok((file, is_new, turn));
            }
        }
    }

    fn take_turn(&self, file: FileId) -> Option<Turn<'_>> {
        let waited = self.ended.wait_timeout_while(locked(&self.under_way), TURN_LIMIT, |all| all.contains(&file));
        let (mut under_way, _) = waited.unwrap_or_else(PoisonError::into_inner);
        under_way.insert(file).then(|| Turn(self, file))
    }
}

/// Writes the content from `start` on, and returns its end.
fn receive(daemon: &TcpStream, file: &File, start: u64) -> io::Result<u64> {
    wire::write(daemon, &Reply::Done)?;
    let mut end = start;
    loop {
        match wire::read(daemon)? {
            Request::Data(bytes) => {
                file.write_all_at(&bytes, end)?;
                end += bytes.len() as u64;
            }
            Request::End => return Ok(end),
            _unexpected => return Err(io::ErrorKind::InvalidData.into()),
        }
    }
}

/// Leaves only the bytes from `start` to `end`. They move into room that the file has already.
fn move_to_front(file: &File, start: u64, end: u64) -> io::Result<()> {
    if start == 0 {
        return Ok(());
    }
    for from in (start..end).step_by(wire::PIECE_BYTES) {
        let mut piece = vec![0; wire::PIECE_BYTES.min((end - from) as usize)];
        file.read_exact_at(&mut piece, from)?;
        file.write_all_at(&piece, from - start)?;
    }
    file.set_len(end - start)
}

fn set_metadata(path: &Path, metadata: &Variables) -> io::Result<()> {
    for name in system::attribute_names(path).unwrap_or_default().iter().filter(|name| name.starts_with(METADATA)) {
        system::set_attribute(path, name, None)?;
    }
    metadata.iter().try_for_each(|(name, value)| system::set_attribute(path, &format!("{METADATA}{name}"), Some(value)))
}
