//! Detects when memory or disk space runs so low that a build must be aborted to protect the node's workloads.

use std::path::Path;
use std::time::Duration;

use crate::error::BuildError;

/// The interval is short because a build step can allocate about a gigabyte of memory per second.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The machine's memory.
#[derive(Debug, Clone, Copy)]
pub struct Memory {
    /// The total memory.
    pub total_bytes: u64,
    /// The memory still available to processes.
    pub available_bytes: u64,
}

/// Returns how much a build must leave free, given the total memory or disk size.
fn reserve(total_bytes: u64) -> u64 {
    (total_bytes / 20).clamp(128 << 20, 1 << 30)
}

fn check_memory(memory: Memory) -> Result<(), BuildError> {
    if memory.available_bytes >= reserve(memory.total_bytes) {
        return Ok(());
    }
    Err(BuildError::OutOfMemory { reserve_bytes: reserve(memory.total_bytes) })
}

/// Fails if writing `bytes` to the disk that contains `dir` would cut into its reserve. Succeeds if the disk cannot be
/// queried.
pub(crate) fn check_disk(dir: &Path, bytes: u64) -> Result<(), BuildError> {
    let Ok((free_bytes, total_bytes)) = jaco_fs::disk_space(dir) else { return Ok(()) };
    let reserve_bytes = reserve(total_bytes);
    if free_bytes >= reserve_bytes.saturating_add(bytes) {
        return Ok(());
    }
    Err(BuildError::OutOfDisk { reserve_bytes, dir: dir.to_owned() })
}

/// Completes when memory or disk space falls below its reserve. It polls, because no notification works on every
/// kernel.
pub(crate) async fn shortage(memory: fn() -> Option<Memory>, dirs: [&Path; 2]) -> BuildError {
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    loop {
        ticks.tick().await;
        let disks = || dirs.iter().try_for_each(|dir| check_disk(dir, 0));
        if let Err(error) = memory().map_or(Ok(()), check_memory).and_then(|()| disks()) {
            return error;
        }
    }
}
