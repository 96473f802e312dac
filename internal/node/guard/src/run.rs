//! Runs the guard, the watchdog process that stops exclusive containers when the node's lease expires. It waits for the
//! daemon (`jacod`) to write a new spec (the lease expiry and the container list) or for the next deadline, and stops
//! the containers whose deadline has passed.

use std::collections::BTreeSet;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::inotify;
use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};

use crate::engine;
use crate::journal::log;
use crate::processes::{ControlGroups, Processes};
use crate::spec::{GuardDir, GuardDirError, GuardSpec, GuardedContainer, boot_time};

#[cfg(test)]
mod tests;

/// The guard waits this long after the lease expires, because a healthy daemon stops its containers itself.
const STOP_DELAY: Duration = Duration::from_millis(200);
/// The remaining processes are killed this long before the stop deadline.
const KILL_MARGIN: Duration = Duration::from_millis(500);
/// After the kill, the guard keeps scanning for processes, because a container may have been starting at that moment.
/// It uses the first interval for ten seconds, and then the second.
const SCAN_INTERVAL: Duration = Duration::from_millis(50);
const SLOW_SCAN_INTERVAL: Duration = Duration::from_millis(500);
const FAST_SCAN_PERIOD: Duration = Duration::from_secs(10);

/// The options of a guard.
#[derive(Debug, Clone)]
pub struct GuardOptions {
    /// The directory that the guard shares with the daemon.
    pub dir: PathBuf,
    /// The guard exits after it has had nothing to guard for this long. The daemon starts another one when needed.
    pub idle_timeout: Duration,
}

impl GuardOptions {
    /// Creates options for a guard that watches this directory and exits after an idle minute.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        GuardOptions { dir: dir.into(), idle_timeout: Duration::from_secs(60) }
    }
}

/// Why a guard could not continue.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The spec or its directory is unusable.
    #[error(transparent)]
    Spec(#[from] GuardDirError),
    /// The timer or the inotify watch that the guard waits on failed.
    #[error("the guard cannot wait for events")]
    Wait(#[source] rustix::io::Errno),
}

/// The containers that are due to be stopped or killed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Due<'a> {
    /// Containers to stop, each with the time at which its remaining processes are killed.
    pub(crate) stop: Vec<(&'a GuardedContainer, Duration)>,
    /// Containers whose processes must all be killed now.
    pub(crate) kill: Vec<&'a GuardedContainer>,
    /// When the next action is due, on the boot-time clock. `None` if the spec has no containers.
    pub(crate) next_at: Option<Duration>,
}

/// Determines which containers in the spec are due to be stopped or killed at `now`. Does no I/O.
pub(crate) fn due(spec: &GuardSpec, now: Duration) -> Due<'_> {
    let mut due = Due::default();
    for container in &spec.containers {
        let stop_timeout = container.grace.min(spec.stop_within);
        let kill_at = spec.lease_until.saturating_add(stop_timeout.saturating_sub(KILL_MARGIN));
        let stop_at = spec.lease_until.saturating_add(STOP_DELAY.min(stop_timeout / 4)).min(kill_at);
        let next_at = if now < stop_at {
            stop_at
        } else if now < kill_at {
            due.stop.push((container, kill_at));
            kill_at
        } else {
            due.kill.push(container);
            now.saturating_add(if now < kill_at.saturating_add(FAST_SCAN_PERIOD) {
                SCAN_INTERVAL
            } else {
                SLOW_SCAN_INTERVAL
            })
        };
        due.next_at = Some(due.next_at.map_or(next_at, |earliest| earliest.min(next_at)));
    }
    due
}

/// Runs a guard until it has been idle for a while. If another guard is running, first waits for it to exit. Must be
/// the first call in a dedicated process.
///
/// # Errors
/// See [`RunError`]. The guard's lock is then released, so that the daemon or the service manager immediately starts
/// another guard.
pub fn run(options: &GuardOptions) -> Result<(), RunError> {
    run_with(options, &mut ControlGroups)
}

/// Like [`run`], but with a custom way to find processes.
///
/// # Errors
/// See [`RunError`].
pub fn run_with(options: &GuardOptions, processes: &mut dyn Processes) -> Result<(), RunError> {
    // Signals to the daemon's session and process group must not reach the guard. This fails if the guard already leads a session.
    let _own_session = rustix::process::setsid();
    // When memory runs out, the kernel should kill other processes first.
    let _best_effort = std::fs::write("/proc/self/oom_score_adj", "-900");
    // With its own process name, the guard survives `killall jacod`.
    let _best_effort = rustix::thread::set_name(c"jaco-guard");
    let dir = GuardDir::new(&options.dir);
    loop {
        let lock = dir.lock()?;
        let last = Guard::new(options, &dir)?.watch(processes)?;
        drop(lock);
        // Read the spec once more. Before the lock was released, the daemon may have written a new spec and relied on
        // this guard.
        if dir.read()?.is_none_or(|spec| spec.containers.is_empty() || spec == last) {
            return Ok(());
        }
    }
}

struct Guard<'a> {
    options: &'a GuardOptions,
    dir: &'a GuardDir,
    changes: OwnedFd,
    timer: OwnedFd,
    /// The last readable spec.
    last_spec: Option<GuardSpec>,
    /// The containers that Docker was asked to stop since the lease expired.
    stopped: BTreeSet<String>,
}

impl<'a> Guard<'a> {
    fn new(options: &'a GuardOptions, dir: &'a GuardDir) -> Result<Self, RunError> {
        let flags = inotify::CreateFlags::CLOEXEC | inotify::CreateFlags::NONBLOCK;
        let changes = inotify::init(flags).map_err(RunError::Wait)?;
        inotify::add_watch(&changes, &options.dir, inotify::WatchFlags::MOVED_TO).map_err(RunError::Wait)?;
        let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
        // The boot-time clock advances during suspend, so a host that was suspended past the deadline acts as soon as
        // it resumes.
        let timer = rustix::time::timerfd_create(TimerfdClockId::Boottime, flags).map_err(RunError::Wait)?;
        Ok(Guard { options, dir, changes, timer, last_spec: None, stopped: BTreeSet::new() })
    }

    /// Enforces the spec until the guard has been idle for a while. Returns the last spec.
    fn watch(&mut self, processes: &mut dyn Processes) -> Result<GuardSpec, RunError> {
        let mut idle_since: Option<Duration> = None;
        loop {
            let spec = self.read_spec()?;
            let now = boot_time();
            let due = due(&spec, now);
            if due.stop.is_empty() && due.kill.is_empty() {
                self.stopped.clear();
            }
            for (container, kill_at) in &due.stop {
                self.stop(&spec, container, *kill_at);
            }
            let ids: Vec<&str> = due.kill.iter().map(|container| container.id.as_str()).collect();
            let killed = if ids.is_empty() { 0 } else { processes.kill(&ids) };
            if killed > 0 {
                log(&format!("lease expired: killed {killed} processes of exclusive containers"));
            }
            // The daemon clears the spec when its containers have exited. If the daemon is gone, the guard decides on
            // its own.
            let is_idle = killed == 0 && due.kill.len() == spec.containers.len();
            let next_at = due.next_at;
            if is_idle && (spec.containers.is_empty() || !self.dir.has_daemon()?) {
                let idle_deadline = *idle_since.get_or_insert(now) + self.options.idle_timeout;
                if now < idle_deadline {
                    self.wait(next_at.map_or(idle_deadline, |next_at| next_at.min(idle_deadline)))?;
                    continue;
                }
                if all_exited(&spec) {
                    return Ok(spec);
                }
            }
            idle_since = None;
            self.wait(next_at.unwrap_or(now + SLOW_SCAN_INTERVAL))?;
        }
    }

    /// Reads the spec to enforce. If it is unreadable, the last readable spec applies, so that its containers stop when
    /// the lease expires.
    ///
    /// Errors: the spec is for a newer guard, or there is none to fall back on. This guard must then release its lock,
    /// because the daemon would otherwise rely on it.
    fn read_spec(&mut self) -> Result<GuardSpec, RunError> {
        match (self.dir.read(), &self.last_spec) {
            (Ok(spec), _) => Ok(self.last_spec.insert(spec.unwrap_or_default()).clone()),
            (Err(error @ GuardDirError::Newer { .. }), _) | (Err(error), None) => Err(error.into()),
            (Err(error), Some(last_spec)) => {
                log(&format!("{error}; keeping the previous lease and container list"));
                Ok(last_spec.clone())
            }
        }
    }

    /// Asks Docker to stop a container. Each request runs on its own thread, so that a hung Docker daemon does not
    /// delay the guard.
    fn stop(&mut self, spec: &GuardSpec, container: &GuardedContainer, kill_at: Duration) {
        if !self.stopped.insert(container.id.clone()) {
            return;
        }
        let remaining = kill_at.saturating_sub(boot_time());
        let socket = spec.engine_socket.clone();
        let id = container.id.clone();
        let grace = container.grace.min(remaining);
        log(&format!("lease expired: stopping container {id} within {} s", remaining.as_secs_f32()));
        let spawned = std::thread::Builder::new().name("stop".to_owned()).spawn(move || {
            if let Err(error) = engine::stop(&socket, &id, grace) {
                log(&format!("Docker failed to stop container {id}: {error}"));
            }
        });
        if let Err(error) = spawned {
            log(&format!("cannot spawn a thread to stop container {}: {error}", container.id));
        }
    }

    /// Waits for a change in the directory, or until this time on the boot-time clock.
    fn wait(&self, until: Duration) -> Result<(), RunError> {
        let at = until.max(Duration::from_nanos(1));
        let value =
            Timespec { tv_sec: i64::try_from(at.as_secs()).unwrap_or(i64::MAX), tv_nsec: i64::from(at.subsec_nanos()) };
        let once = Itimerspec { it_interval: Timespec { tv_sec: 0, tv_nsec: 0 }, it_value: value };
        rustix::time::timerfd_settime(&self.timer, TimerfdTimerFlags::ABSTIME, &once).map_err(RunError::Wait)?;
        let mut fds = [
            PollFd::from_borrowed_fd(self.changes.as_fd(), PollFlags::IN),
            PollFd::from_borrowed_fd(self.timer.as_fd(), PollFlags::IN),
        ];
        match poll(&mut fds, None) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(RunError::Wait(error)),
        }
        // Drain the event queue, because the next iteration reads the spec anyway.
        let mut buffer = [MaybeUninit::<u8>::uninit(); 4096];
        while rustix::io::read(&self.changes, &mut buffer).is_ok_and(|(read, _)| !read.is_empty()) {}
        Ok(())
    }
}

/// Returns whether no container in the spec is running or starting. A Docker daemon that is not running cannot start
/// one.
fn all_exited(spec: &GuardSpec) -> bool {
    spec.containers.iter().all(|container| match engine::has_exited(&spec.engine_socket, &container.id) {
        Ok(has_exited) => has_exited,
        Err(error) => matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused),
    })
}
