//! Passes the node's lease and the containers that depend on it from the daemon (`jacod`) to the guard, and starts the
//! guard. The guard is the watchdog process that stops those containers when the lease expires.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use rustix::fs::FlockOperation;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

/// The first word of the spec file, followed by the format version and the boot ID.
const MAGIC: &str = "jaco-guard";
/// The format version that this release writes. It also reads all older formats, because a guard may be newer or older
/// than its daemon.
const FORMAT: u32 = 1;
/// The name of the spec file. It must never change, because a guard may be older than its daemon.
const SPEC_FILE: &str = "charge";
/// The file that the guard locks while it runs.
const GUARD_LOCK: &str = "guard.lock";
/// The file that the daemon locks while it runs.
const DAEMON_LOCK: &str = "daemon.lock";
/// How long the service manager may take to start a guard before the daemon starts one itself.
const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(3);

/// The containers that may run only while the node's lease is valid, and the expiry of that lease.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GuardSpec {
    /// The lease expiry on the boot-time clock, or zero if there is no lease.
    pub lease_until: Duration,
    /// The time after the lease expires within which every container must have exited. A container's own grace period
    /// applies if it is shorter.
    pub stop_within: Duration,
    /// The guarded containers.
    pub containers: Vec<GuardedContainer>,
    /// The socket of the Docker daemon that runs the containers.
    #[serde(default = "default_socket")]
    pub engine_socket: PathBuf,
}

/// The default for specs from earlier versions, which passed the socket on the guard's command line. Nearly all hosts
/// use this path.
fn default_socket() -> PathBuf {
    PathBuf::from("/var/run/docker.sock")
}

/// A container that depends on the lease.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GuardedContainer {
    /// The Docker container ID, 64 hex digits.
    pub id: String,
    /// The stop grace period, counted from the lease expiry: how long the container may take to exit after its stop
    /// signal.
    pub grace: Duration,
}

/// An error reading or writing the spec, or starting the guard.
#[derive(Debug, thiserror::Error)]
pub enum GuardDirError {
    /// A file in the directory is inaccessible.
    #[error("cannot access {}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The guard process could not be started.
    #[error("cannot start the guard")]
    Start(#[source] io::Error),
    /// The guard process exited before it was ready.
    #[error("the guard exited immediately after starting ({0}); check the log")]
    Exited(ExitStatus),
    /// A newer version wrote the spec.
    #[error("{} uses format {format}, but this version supports only formats up to {FORMAT}", path.display())]
    Newer {
        /// The spec file.
        path: PathBuf,
        /// The file's format version.
        format: u32,
    },
    /// The file is not a valid spec in any format.
    #[error("{} is corrupt", path.display())]
    Corrupt {
        /// The spec file.
        path: PathBuf,
    },
}

impl GuardDirError {
    fn file(path: &Path) -> impl FnOnce(io::Error) -> GuardDirError {
        let path = path.to_owned();
        move |source| GuardDirError::File { path, source }
    }
}

/// Returns the time since boot, including time spent suspended.
pub fn boot_time() -> Duration {
    let now = clock_gettime(ClockId::Boottime);
    let part = |value: i64| u64::try_from(value).unwrap_or_default();
    Duration::from_secs(part(now.tv_sec)) + Duration::from_nanos(part(now.tv_nsec))
}

/// Returns the kernel's random boot ID. Deadlines from an earlier boot are meaningless, because the clock restarts at
/// zero.
fn boot_id() -> io::Result<String> {
    Ok(fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
}

/// The directory that a daemon shares with its guard.
#[derive(Debug)]
pub struct GuardDir {
    path: PathBuf,
    starts: Mutex<StartAttempts>,
    /// The lock that shows that the daemon is running. The kernel releases it when the process exits.
    daemon_lock: Mutex<Option<File>>,
}

/// The daemon's attempts to start a guard.
#[derive(Debug, Default)]
struct StartAttempts {
    /// When the daemon first asked the service manager for a guard. Reset once a guard is running.
    requested_at: Option<Duration>,
    /// The guard that this process started itself, and must reap.
    child: Option<Child>,
    /// Exit status of the last guard that failed before it was ready.
    failed: Option<ExitStatus>,
    /// Whether a guard was seen running since the child was started.
    was_ready: bool,
}

impl GuardDir {
    /// Uses the directory at `path`, which should be in memory (`/run/jaco`) so that writes never wait for a disk.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        GuardDir { path: path.into(), starts: Mutex::default(), daemon_lock: Mutex::default() }
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the latest spec written since boot, if any.
    ///
    /// # Errors
    /// This version cannot read the spec, so its containers are unknown.
    pub fn read(&self) -> Result<Option<GuardSpec>, GuardDirError> {
        let path = self.path.join(SPEC_FILE);
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(GuardDirError::File { path, source: error }),
        };
        let Some((format, boot, body)) = split_file(&text) else { return Err(GuardDirError::Corrupt { path }) };
        if boot != boot_id().map_err(GuardDirError::file(&path))? {
            return Ok(None);
        }
        if format > FORMAT {
            return Err(GuardDirError::Newer { path, format });
        }
        serde_json::from_str(body).map(Some).map_err(|_| GuardDirError::Corrupt { path })
    }

    /// Passes a spec to the guard. The file is replaced atomically, so the guard sees the complete spec even if this
    /// process dies right afterward. It is not synced to disk, because it need not survive a reboot.
    ///
    /// # Errors
    /// The directory is not writable. No exclusive container may be started in that case.
    pub fn write(&self, spec: &GuardSpec) -> Result<(), GuardDirError> {
        fs::create_dir_all(&self.path).map_err(GuardDirError::file(&self.path))?;
        self.hold_daemon_lock()?;
        // The guard depends on no other crate of the workspace, so it cannot use `jaco_fs`.
        let temp_path = self.path.join(format!("{SPEC_FILE}.{}", std::process::id()));
        let written = serde_json::to_string(spec).map_err(io::Error::other).and_then(|body| {
            fs::write(&temp_path, format!("{MAGIC} {FORMAT} {}\n{body}", boot_id()?))?;
            fs::rename(&temp_path, self.path.join(SPEC_FILE))
        });
        written.map_err(GuardDirError::file(&temp_path))
    }

    /// Takes the daemon lock and holds it until this process exits. Locking fails while the guard is testing the lock;
    /// the next write soon retries.
    fn hold_daemon_lock(&self) -> Result<(), GuardDirError> {
        let mut daemon_lock = self.daemon_lock.lock().unwrap_or_else(PoisonError::into_inner);
        if daemon_lock.is_none() {
            let file = self.lock_file(DAEMON_LOCK)?;
            if rustix::fs::flock(file.as_fd(), FlockOperation::NonBlockingLockShared).is_ok() {
                *daemon_lock = Some(file);
            }
        }
        Ok(())
    }

    /// Returns whether the daemon that writes the spec is running.
    pub(crate) fn has_daemon(&self) -> Result<bool, GuardDirError> {
        self.is_held(DAEMON_LOCK, FlockOperation::NonBlockingLockExclusive)
    }

    /// Returns whether a guard is running.
    ///
    /// # Errors
    /// The guard's lock cannot be tested.
    pub fn is_guarded(&self) -> Result<bool, GuardDirError> {
        self.is_held(GUARD_LOCK, FlockOperation::NonBlockingLockShared)
    }

    fn is_held(&self, name: &str, attempt: FlockOperation) -> Result<bool, GuardDirError> {
        match rustix::fs::flock(self.lock_file(name)?.as_fd(), attempt) {
            Ok(()) => Ok(false),
            Err(rustix::io::Errno::WOULDBLOCK) => Ok(true),
            Err(error) => Err(GuardDirError::File { path: self.path.join(name), source: error.into() }),
        }
    }

    /// Starts a guard if none is running. Returns whether one is already running; if not, call this again soon.
    ///
    /// If the service manager listens on [`GuardDir::socket`], it starts the guard in a unit separate from the
    /// daemon's. Otherwise, or if the service manager fails to start it, this spawns `command` (the guard process, see
    /// [`crate::run`]), which creates its own session and outlives this process.
    ///
    /// # Errors
    /// The guard could not be started, or exited immediately.
    pub fn start(&self, command: &mut Command) -> Result<bool, GuardDirError> {
        let mut starts = self.starts.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(status) = starts.child.as_mut().and_then(|child| child.try_wait().ok().flatten()) {
            starts.child = None;
            // A guard that was ready and was killed later does not count as a failed start. It is just replaced.
            let has_failed_to_start = !status.success() && !starts.was_ready;
            starts.failed = has_failed_to_start.then_some(status);
        }
        if self.is_guarded()? {
            (starts.requested_at, starts.failed, starts.was_ready) = (None, None, true);
            return Ok(true);
        }
        let now = boot_time();
        let may_wait = starts.requested_at.is_none_or(|requested_at| now < requested_at + ACTIVATION_TIMEOUT);
        if may_wait && starts.child.is_none() && UnixStream::connect(self.socket()).is_ok() {
            // The connection alone makes the service manager start the guard.
            starts.requested_at.get_or_insert(now);
        } else if starts.child.is_none() {
            let started = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn();
            starts.child = Some(started.map_err(GuardDirError::Start)?);
            starts.was_ready = false;
        }
        // Keep reporting the failure until a guard is running, even while the next attempt is in progress.
        starts.failed.map_or(Ok(false), |status| Err(GuardDirError::Exited(status)))
    }

    /// Returns the activation socket, next to the directory, on which the service manager listens to start a guard.
    pub fn socket(&self) -> PathBuf {
        self.path.with_extension("sock")
    }

    /// Acquires the guard's lock, waiting until no other guard holds it. The daemon also holds it briefly whenever it
    /// tests the lock.
    pub(crate) fn lock(&self) -> Result<File, GuardDirError> {
        let lock = self.lock_file(GUARD_LOCK)?;
        rustix::fs::flock(lock.as_fd(), FlockOperation::LockExclusive)
            .map_err(|error| GuardDirError::File { path: self.path.join(GUARD_LOCK), source: error.into() })?;
        Ok(lock)
    }

    fn lock_file(&self, name: &str) -> Result<File, GuardDirError> {
        fs::create_dir_all(&self.path).map_err(GuardDirError::file(&self.path))?;
        let path = self.path.join(name);
        let file = OpenOptions::new().create(true).truncate(false).write(true).open(&path);
        file.map_err(GuardDirError::file(&path))
    }
}

/// Splits the spec file into format version, boot ID and body.
fn split_file(text: &str) -> Option<(u32, &str, &str)> {
    let (head, body) = text.split_once('\n')?;
    let (format, boot) = head.strip_prefix(MAGIC)?.strip_prefix(' ')?.split_once(' ')?;
    Some((format.parse().ok()?, boot, body))
}

#[cfg(test)]
mod tests;
