//! Keeps a month of resource usage history for nodes, services, volumes and routes (docs/adr/0031).
//!
//! Each node takes a *sample* of its own usage every 10 s. For each *subject* (the node, or a service, volume or
//! route), it keeps a file with three fixed-size ring buffers, whose rows aggregate the samples of 10 s, 1 minute and
//! 15 minutes. A query goes to all nodes, and their time series are summed.
//!
//! Invariants:
//! - Nothing goes through Raft, and a file never grows beyond its ring buffers.
//! - Each row has its own timestamp and checksum, so an outage, a clock jump or a torn write appears as a missing
//!   value, never as a wrong one.
//! - A period in which a node took no samples is not counted as idle.

mod error;
mod files;
mod merge;
mod ring;
mod sample;
mod schedule;
mod subject;
#[cfg(test)]
mod tests;
mod time_series;
mod window;

use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

use jaco_proto::v1;
use jaco_types::UserError;

pub use merge::merge;
pub use ring::SAMPLE_MS;
pub use sample::{RequestCounters, ResourceUsage, Sample};
pub use schedule::{VolumeSchedule, is_measured, next_sample_ms};
pub use window::window;

use files::Files;

use crate::error::HistoryError;

/// This many samples are buffered in memory, so that an idle node rarely writes. A crash loses them.
const MAX_BUFFERED_SAMPLES: usize = 30;
/// The history is not written with less free space than this, so that it does not use space that the Raft store needs.
const MIN_FREE_BYTES: u64 = 64 << 20;

/// Returns whether the history may be written to a disk with this many free bytes.
pub fn has_space(free_bytes: u64) -> bool {
    free_bytes >= MIN_FREE_BYTES
}

/// The usage history of one node. All methods block.
pub struct History(Mutex<State>);

struct State {
    files: Files,
    unwritten: Vec<Sample>,
}

impl History {
    /// Creates the history without touching any file.
    pub fn new(dir: PathBuf) -> History {
        History(Mutex::new(State { files: Files::new(dir), unwritten: Vec::new() }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a sample. If `has_space` is false, the oldest buffered samples are dropped instead of written.
    pub fn record(&self, sample: Sample, has_space: bool) {
        let mut state = self.state();
        state.unwritten.push(sample);
        if state.unwritten.len() < MAX_BUFFERED_SAMPLES {
            return;
        }
        if has_space {
            state.write();
        } else {
            state.unwritten.remove(0);
        }
    }

    /// Writes the buffered samples to disk.
    pub fn write(&self) {
        self.state().write();
    }

    /// Returns this node's time series. Those for the node itself have no name.
    ///
    /// Errors: `request_too_large`; `validation_failed` for a window that [`window`] did not produce; `internal` if the
    /// directory cannot be read.
    pub fn read(&self, request: &v1::NodeHistoryRequest) -> Result<v1::NodeHistory, UserError> {
        let State { files, unwritten } = &mut *self.state();
        time_series::read(files, unwritten, request).map(|curves| v1::NodeHistory { curves })
    }
}

impl State {
    /// Writes the buffered samples. A failed write is not retried, because some ring buffers may already contain the
    /// samples.
    fn write(&mut self) {
        if let Err(error) = self.files.write(&std::mem::take(&mut self.unwritten)) {
            tracing::warn!(%error, "cannot write the last few minutes of usage history");
        }
    }
}

/// Rejects a response that would not fit in one message.
fn check_size(curves: usize, points: u32) -> Result<(), UserError> {
    const MAX_TOTAL_POINTS: usize = 500_000;
    if curves.saturating_mul(points as usize) <= MAX_TOTAL_POINTS {
        return Ok(());
    }
    Err(HistoryError::TooLarge { series: curves, points, limit: MAX_TOTAL_POINTS }.into())
}
