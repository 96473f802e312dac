//! Locks the data directory, and replaces files in it atomically.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use jaco_fs::{AtomicFile, Durability, Owner, create_directory};
use rustix::fs::FlockOperation;

/// How long to wait for the lock of a process that has exited. A forked child holds its parent's descriptors, and
/// therefore the lock, until it calls `exec`. That takes milliseconds, even if the parent is killed in the meantime.
const CHILD_EXEC_TIMEOUT: Duration = Duration::from_secs(3);

/// An exclusive lock on a data directory. It is released when the process exits, even after a crash.
#[derive(Debug)]
pub struct DataDirLock {
    path: PathBuf,
    file: File,
}

/// Why a data directory could not be locked.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// Another process holds the lock.
    #[error("data directory {} is in use by another process{holder}; stop that process, or set a different data_dir", path.display())]
    InUse {
        /// The directory.
        path: PathBuf,
        /// ` (pid N)` if the lock file identifies the process, otherwise empty.
        holder: String,
    },
    /// The directory or the lock file could not be created.
    #[error("cannot lock {}", path.display())]
    Io {
        /// The lock file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

impl DataDirLock {
    /// Creates the directory (mode 0750) if it is missing, and locks it with `flock` on its `lock` file. Never waits
    /// for a running process.
    pub fn acquire(data_dir: &Path) -> Result<DataDirLock, LockError> {
        let path = data_dir.join("lock");
        let io_error = |source: io::Error| LockError::Io { path: path.clone(), source };
        create_directory(data_dir, 0o750).map_err(io_error)?;
        let mut file = OpenOptions::new()
            .create(true)
            .truncate(false)
            .read(true)
            .write(true)
            .mode(0o600)
            .open(&path)
            .map_err(io_error)?;
        // Otherwise a command run as root could leave a lock file that the daemon cannot open, even if the command
        // failed to take the lock.
        Owner::of(data_dir).and_then(|owner| owner.apply_to_path(&path)).map_err(io_error)?;
        let started = Instant::now();
        while let Err(error) = rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
            if error != rustix::io::Errno::WOULDBLOCK {
                return Err(io_error(error.into()));
            }
            let pid = fs::read_to_string(&path).ok().and_then(|text| text.trim().parse::<u32>().ok());
            if !pid.is_some_and(has_exited) || started.elapsed() > CHILD_EXEC_TIMEOUT {
                let holder = pid.map(|pid| format!(" (pid {pid})")).unwrap_or_default();
                return Err(LockError::InUse { path: data_dir.to_owned(), holder });
            }
            #[allow(clippy::disallowed_methods, reason = "`flock` has no timeout, and nothing else is running yet")]
            std::thread::sleep(Duration::from_millis(5));
        }
        // Ignore errors: the PID is only informational, and a full disk must not prevent the daemon from starting.
        let _ = file.set_len(0).and_then(|()| file.write_all(std::process::id().to_string().as_bytes()));
        Ok(DataDirLock { path: data_dir.to_owned(), file })
    }

    /// Returns the locked directory.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// Returns whether a process has exited or is a zombie.
fn has_exited(pid: u32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_none_or(|(_, fields)| fields.starts_with(['Z', 'X']))
}

impl Drop for DataDirLock {
    fn drop(&mut self) {
        let _ = rustix::fs::flock(&self.file, FlockOperation::Unlock);
    }
}

/// Removes incomplete files left by a crash. A file is named `*.tmp` until it is complete.
pub(crate) fn remove_temporary_files(directory: &Path) -> io::Result<()> {
    for file in fs::read_dir(directory)? {
        let path = file?.path();
        if path.extension().is_some_and(|extension| extension == "tmp") {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

/// Replaces a file atomically: writes a temporary file, syncs it, renames it, and syncs the directory. `write` fills
/// the file.
pub(crate) fn replace_file(path: &Path, write: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
    let temporary = AtomicFile::create(&path.with_extension("tmp"), 0o600)?;
    write(temporary.as_file())?;
    temporary.commit(path, Durability::Full)
}

/// Returns the advice for a file whose format this version cannot read.
pub(crate) fn format_advice(found: u32, supported: u32) -> &'static str {
    if found > supported {
        return "run the jacod version that wrote it, or a newer one";
    }
    // No released version wrote an older format, so there is no migration.
    "a pre-release jacod wrote it, and its files are no longer supported; create a backup with that jacod, then \
     restore it with this version into an empty data directory"
}

/// Returns whether an error means that the disk is full or a disk quota is exceeded.
pub(crate) fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn waits_for_a_lock_inherited_by_the_child_of_a_killed_process() {
        let dir = tempfile::tempdir().unwrap();
        let script = "exec 9>lock; flock 9; echo $$ >&9; sleep 0.5 & echo; kill -9 $$";
        let mut command = Command::new("sh");
        let mut parent = command.args(["-c", script]).current_dir(&dir).stdout(Stdio::piped()).spawn().unwrap();
        parent.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        parent.wait().unwrap();
        DataDirLock::acquire(dir.path()).unwrap();
    }
}
