//! Decides how many sync passes (incremental copies of a volume) to run while a volume's services are running. Does no
//! I/O.

use std::time::Duration;

const MAX_PASSES: usize = 5;
/// After a pass this short, so little has changed that the next pass will be short too.
pub(crate) const SHORT_PASS_DURATION: Duration = Duration::from_millis(500);

/// The durations of the passes so far.
#[derive(Default)]
pub(crate) struct LivePasses(Vec<Duration>);

impl LivePasses {
    pub(crate) fn record(&mut self, duration: Duration) {
        self.0.push(duration);
    }

    /// Whether to run another pass. Stops when a pass is short or not much shorter than the previous one, and after at
    /// most [`MAX_PASSES`] passes.
    pub(crate) fn need_another(&self) -> bool {
        match self.0[..] {
            [] => true,
            [only] => only >= SHORT_PASS_DURATION,
            [.., previous, last] => self.0.len() < MAX_PASSES && last >= SHORT_PASS_DURATION && last <= previous / 2,
        }
    }
}
