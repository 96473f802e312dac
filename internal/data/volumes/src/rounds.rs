//! Decides how many sync passes to run while a volume's services are running. Does no I/O.

use std::time::Duration;

const MOST: usize = 5;
/// After a pass this short, so little has changed that the next pass will be short too.
pub(crate) const SHORT_ROUND: Duration = Duration::from_millis(500);

/// The durations of the passes so far.
#[derive(Default)]
pub(crate) struct LiveRounds(Vec<Duration>);

impl LiveRounds {
    pub(crate) fn note(&mut self, took: Duration) {
        self.0.push(took);
    }

    /// Whether to run another pass. Stops when a pass is short or not much shorter than the previous one, and after at
    /// most [`MOST`] passes.
    pub(crate) fn need_another(&self) -> bool {
        match self.0[..] {
            [] => true,
            [only] => only >= SHORT_ROUND,
            [.., before, last] => self.0.len() < MOST && last >= SHORT_ROUND && last <= before / 2,
        }
    }
}
