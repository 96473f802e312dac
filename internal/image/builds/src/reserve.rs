//! Tells when memory or disk run so short that a build must give way to the node's own work.

use std::path::Path;
use std::time::Duration;

use crate::error::BuildError;

/// A step can take about a gigabyte of memory in a second.
const INTERVAL: Duration = Duration::from_millis(50);

/// The memory of the machine.
#[derive(Debug, Clone, Copy)]
pub struct Memory {
    /// All of it.
    pub total_bytes: u64,
    /// What programs can still get.
    pub available_bytes: u64,
}

/// What a build must leave of a memory or a disk of this size.
fn reserve(total_bytes: u64) -> u64 {
    (total_bytes / 20).clamp(128 << 20, 1 << 30)
}

fn check_memory(memory: Memory) -> Result<(), BuildError> {
    if memory.available_bytes >= reserve(memory.total_bytes) {
        return Ok(());
    }
    Err(BuildError::OutOfMemory { reserve_bytes: reserve(memory.total_bytes) })
}

/// Refuses to write `bytes` to the disk of this folder if its reserve would not stay. A disk that cannot be asked refuses nothing.
pub(crate) fn check_disk(folder: &Path, bytes: u64) -> Result<(), BuildError> {
    let Ok((free_bytes, total_bytes)) = jaco_fs::disk_space(folder) else { return Ok(()) };
    let reserve_bytes = reserve(total_bytes);
    if free_bytes >= reserve_bytes.saturating_add(bytes) {
        return Ok(());
    }
    Err(BuildError::OutOfDisk { reserve_bytes, folder: folder.to_owned() })
}

/// Returns when a reserve is touched. Nothing reports that on every kernel, so it polls.
pub(crate) async fn shortage(memory: fn() -> Option<Memory>, folders: [&Path; 2]) -> BuildError {
    let mut ticks = tokio::time::interval(INTERVAL);
    loop {
        ticks.tick().await;
        let disks = || folders.iter().try_for_each(|folder| check_disk(folder, 0));
        if let Err(error) = memory().map_or(Ok(()), check_memory).and_then(|()| disks()) {
            return error;
        }
    }
}
