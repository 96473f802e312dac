//! Tells when memory or disk run so short that a build must give way to the node's own work.

use std::path::Path;
use std::time::Duration;

use jaco_types::{ErrorCode, UserError, size_text};

use crate::job::failed;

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

fn check_memory(memory: Memory) -> Result<(), UserError> {
    if memory.available_bytes >= reserve(memory.total_bytes) {
        return Ok(());
    }
    let text = format!(
        "it was stopped, because the node had less than {} of memory left; give a larger node the label `builder`",
        size_text(reserve(memory.total_bytes))
    );
    Err(failed(text).with("limit", "memory"))
}

/// Refuses to write `bytes` to the disk of this folder if its reserve would not stay. A disk that cannot be asked refuses nothing.
pub(crate) fn check_disk(folder: &Path, bytes: u64) -> Result<(), UserError> {
    let Ok(disk) = rustix::fs::statvfs(folder) else { return Ok(()) };
    let (free, kept) =
        (disk.f_bavail.saturating_mul(disk.f_frsize), reserve(disk.f_blocks.saturating_mul(disk.f_frsize)));
    if free >= kept.saturating_add(bytes) {
        return Ok(());
    }
    let text = format!(
        "it would leave less than {} on the disk of {}; make room there, or give another node the label `builder`",
        size_text(kept),
        folder.display()
    );
    Err(UserError::new(ErrorCode::DiskFull, text))
}

/// Returns when a reserve is touched. Nothing reports that on every kernel, so it polls.
pub(crate) async fn shortage(memory: fn() -> Option<Memory>, folders: [&Path; 2]) -> UserError {
    let mut ticks = tokio::time::interval(INTERVAL);
    loop {
        ticks.tick().await;
        let disks = || folders.iter().try_for_each(|folder| check_disk(folder, 0));
        if let Err(error) = memory().map_or(Ok(()), check_memory).and_then(|()| disks()) {
            return error;
        }
    }
}
