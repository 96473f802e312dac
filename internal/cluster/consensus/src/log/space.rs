//! Preallocates the log's next segment, removes old segments, and monitors free disk space.
//!
//! This runs in a dedicated thread, so that the writer does not wait for it.

use std::collections::VecDeque;
use std::fs;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use jaco_fs::{disk_space, sync_directory};

use super::segment::{SegmentHeader, create_segment, segment_path};
use crate::data_dir::is_disk_full;

/// With this many free bytes above the minimum, the disk is checked only every [`SLOW_CHECK_FACTOR`] intervals, because few
/// disks fill up faster.
const PLENTY_BYTES: u64 = 4 << 30;
const SLOW_CHECK_FACTOR: u32 = 4;

/// How much disk space is free.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FreeSpace {
    Insufficient,
    Sufficient,
    Plenty,
}

impl FreeSpace {
    fn of(free_bytes: u64, needed_bytes: u64) -> FreeSpace {
        match free_bytes.checked_sub(needed_bytes) {
            None => FreeSpace::Insufficient,
            Some(..PLENTY_BYTES) => FreeSpace::Sufficient,
            Some(PLENTY_BYTES..) => FreeSpace::Plenty,
        }
    }
}

/// The state that the space thread shares with the rest of the log.
pub(crate) struct Space {
    state: Mutex<SpaceState>,
    changed: Condvar,
    notify: Arc<tokio::sync::Notify>,
}

#[derive(Default)]
struct SpaceState {
    /// The number of the segment to create next, or `None` if it already exists.
    segment_to_create: Option<u64>,
    obsolete: VecDeque<u64>,
    disk_full: bool,
    failure: Option<String>,
    stop: bool,
}

/// Settings of the space thread.
pub(crate) struct SpaceOptions {
    /// Directory of the segments.
    pub directory: PathBuf,
    /// The header template for new segments. The segment number is filled in.
    pub header: SegmentHeader,
    /// Below this many free bytes the disk counts as full.
    pub min_free_bytes: u64,
    /// How often free space is checked, unless there is plenty.
    pub check_interval: Duration,
}

impl Space {
    pub(crate) fn new(segment_to_create: Option<u64>) -> Self {
        Space {
            state: Mutex::new(SpaceState { segment_to_create, ..SpaceState::default() }),
            changed: Condvar::new(),
            notify: Arc::new(tokio::sync::Notify::new()),
        }
    }

    fn lock(&self) -> MutexGuard<'_, SpaceState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether the disk was full at the last check.
    pub(crate) fn disk_full(&self) -> bool {
        self.lock().disk_full
    }

    /// Returns whether the segment after the active one is ready.
    pub(crate) fn next_segment_ready(&self) -> bool {
        self.lock().segment_to_create.is_none()
    }

    /// Returns why no more segments can be created. Returns `None` if they can, or if the disk is merely full.
    pub(crate) fn failure(&self) -> Option<String> {
        self.lock().failure.clone()
    }

    /// Returns a notifier that fires when `disk_full`, `next_segment_ready` or `failure` may have changed.
    pub(crate) fn notify(&self) -> Arc<tokio::sync::Notify> {
        self.notify.clone()
    }

    /// Waits until the segment after the active one is ready, then requests the one after that. Fails if the disk is
    /// full.
    pub(crate) fn take_next_segment(&self, following_segment: u64) -> io::Result<()> {
        let mut state = self.lock();
        loop {
            if let Some(reason) = &state.failure {
                return Err(io::Error::other(reason.clone()));
            }
            if state.segment_to_create.is_none() {
                state.segment_to_create = Some(following_segment);
                self.changed.notify_all();
                return Ok(());
            }
            if state.disk_full {
                return Err(io::Error::new(
                    io::ErrorKind::StorageFull,
                    "not enough disk space for the next Raft log segment",
                ));
            }
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Queues obsolete segments for removal, oldest first.
    pub(crate) fn remove(&self, segments: impl IntoIterator<Item = u64>) {
        self.lock().obsolete.extend(segments);
        self.changed.notify_all();
    }

    /// Stops the thread.
    pub(crate) fn stop(&self) {
        self.lock().stop = true;
        self.changed.notify_all();
        self.notify.notify_waiters();
    }

    /// Runs the thread's main loop.
    pub(crate) fn run(&self, options: &SpaceOptions) {
        loop {
            let (segment_to_create, obsolete) = {
                let state = self.lock();
                if state.stop {
                    return;
                }
                (state.segment_to_create, state.obsolete.clone())
            };
            let result = self.run_pass(options, segment_to_create, &obsolete);
            let mut state = self.lock();
            state.obsolete.drain(..obsolete.len());
            let was_full = state.disk_full;
            let intervals = if matches!(result, Ok(FreeSpace::Plenty)) { SLOW_CHECK_FACTOR } else { 1 };
            match result {
                Ok(free) => {
                    state.disk_full = free == FreeSpace::Insufficient;
                    if !state.disk_full && segment_to_create.is_some() {
                        state.segment_to_create = None;
                    }
                }
                Err(error) if is_disk_full(&error) => state.disk_full = true,
                Err(error) => {
                    tracing::error!(%error, directory = %options.directory.display(), "cannot preallocate disk space for the Raft log");
                    state.failure = Some(error.to_string());
                }
            }
            if state.disk_full != was_full {
                let directory = options.directory.display();
                if state.disk_full {
                    tracing::warn!(%directory, "the disk of the Raft log is full");
                } else {
                    tracing::info!(%directory, "the disk of the Raft log has free space again");
                }
            }
            self.changed.notify_all();
            if segment_to_create.is_some() || state.disk_full != was_full || state.failure.is_some() {
                self.notify.notify_waiters();
            }
            if state.segment_to_create.is_some() && !state.disk_full && state.failure.is_none()
                || !state.obsolete.is_empty()
            {
                continue;
            }
            if !state.stop {
                let waited = self.changed.wait_timeout(state, intervals * options.check_interval);
                drop(waited.unwrap_or_else(PoisonError::into_inner));
            }
        }
    }

    /// Removes obsolete segments, checks the free space, and creates the next segment if it is missing.
    fn run_pass(
        &self,
        options: &SpaceOptions,
        segment_to_create: Option<u64>,
        obsolete: &VecDeque<u64>,
    ) -> io::Result<FreeSpace> {
        for segment in obsolete {
            fs::remove_file(segment_path(&options.directory, *segment))?;
            // Sync after each removal, so that a power failure never leaves an older segment while a newer one is gone.
            sync_directory(&options.directory)?;
        }
        let needed = if segment_to_create.is_some() { options.header.size } else { 0 };
        let free = FreeSpace::of(disk_space(&options.directory)?.0, options.min_free_bytes.saturating_add(needed));
        if free == FreeSpace::Insufficient {
            return Ok(free);
        }
        if let Some(segment) = segment_to_create {
            create_segment(&options.directory, SegmentHeader { segment, ..options.header })?;
        }
        Ok(free)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plenty_is_counted_above_what_is_needed() {
        let found = [99, 100, PLENTY_BYTES + 99, PLENTY_BYTES + 100].map(|free_bytes| FreeSpace::of(free_bytes, 100));
        assert_eq!(found, [FreeSpace::Insufficient, FreeSpace::Sufficient, FreeSpace::Sufficient, FreeSpace::Plenty]);
    }
}
