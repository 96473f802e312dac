//! Keeps a month of resource usage history for nodes, services, volumes and routes (docs/adr/0031).
//!
//! Each node takes a *sample* of its own usage every 10 s. For each *subject*, it keeps a file with three fixed-size
//! *ring buffers*, whose rows aggregate the samples of 10 s, 1 minute and 15 minutes. A query goes to all nodes, and
//! their *time series* are summed.
//!
//! Invariants:
//! - Nothing goes through Raft, and a file never grows beyond its ring buffers.
//! - Each row has its own timestamp and checksum, so an outage, a clock jump or a torn write appears as a missing
//!   value, never as a wrong one.
//! - A period in which a node took no samples is not counted as idle.

mod curves;
mod error;
mod files;
mod merge;
mod ring;
mod sample;
mod schedule;
mod subject;
#[cfg(test)]
mod tests;
mod window;

use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

use jaco_proto::v1;
use jaco_types::UserError;

pub use merge::merge;
pub use ring::SAMPLE_MS;
pub use sample::{Answers, Sample, Used};
pub use schedule::{VolumeSchedule, is_measured, next_sample_ms};
pub use window::window;

use files::Files;

use crate::error::HistoryError;

/// This many samples are buffered in memory, so that an idle node rarely writes. A crash loses them.
const UNWRITTEN_SAMPLES: usize = 30;
/// The history is not written with less free space than this, so that it does not use space that the state store needs.
const LEAST_FREE_BYTES: u64 = 64 << 20;

/// Returns whether the history may be written to a disk with this many free bytes.
pub fn has_room(free_bytes: u64) -> bool {
    free_bytes >= LEAST_FREE_BYTES
}

/// The usage history of one node. All methods block.
pub struct History(Mutex<Kept>);

struct Kept {
    files: Files,
    unwritten: Vec<Sample>,
}

impl History {
    /// Creates the history without touching any file.
    pub fn new(folder: PathBuf) -> History {
        History(Mutex::new(Kept { files: Files::new(folder), unwritten: Vec::new() }))
    }

    fn kept(&self) -> MutexGuard<'_, Kept> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a sample. If `has_space` is false, the oldest buffered samples are dropped instead of written.
    pub fn record(&self, sample: Sample, has_room: bool) {
        let mut kept = self.kept();
        kept.unwritten.push(sample);
        if kept.unwritten.len() < UNWRITTEN_SAMPLES {
            return;
        }
        if has_room {
            kept.write();
        } else {
            kept.unwritten.remove(0);
        }
    }

    /// Writes the buffered samples to disk.
    pub fn write(&self) {
        self.kept().write();
    }

    /// Returns this node's time series. Those for the node itself have no name.
    ///
    /// Errors: `request_too_large`; `validation_failed` for a window that [`window`] did not produce; `internal` if the
    /// directory cannot be read.
    pub fn read(&self, request: &v1::NodeHistoryRequest) -> Result<v1::NodeHistory, UserError> {
        let Kept { files, unwritten } = &mut *self.kept();
        curves::read(files, unwritten, request).map(|curves| v1::NodeHistory { curves })
    }
}

impl Kept {
    /// Samples that cannot be written are dropped, because some ring buffers may already contain them.
    fn write(&mut self) {
        if let Err(error) = self.files.write(&std::mem::take(&mut self.unwritten)) {
            tracing::warn!(%error, "cannot write the last few minutes of usage history");
        }
    }
}

/// A response must fit in one message.
fn check_size(curves: usize, points: u32) -> Result<(), UserError> {
    const MOST_POINTS_IN_ALL: usize = 500_000;
    if curves.saturating_mul(points as usize) <= MOST_POINTS_IN_ALL {
        return Ok(());
    }
    Err(HistoryError::TooLarge { curves, points, limit: MOST_POINTS_IN_ALL }.into())
}
