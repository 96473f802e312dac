//! Rate-limits a node's replica reports, without delaying the few reports of a single change. Does no I/O.

use std::time::Duration;

use crate::now::Now;

/// The number of reports that may be sent without a delay. Completing health verification takes up to three, and the
/// next rollout step waits for them.
const BURST: u32 = 4;

/// A token bucket that allows one report per interval, and saves up to [`BURST`] unused ones.
#[derive(Debug, Default)]
pub(super) struct ReportLimiter {
    /// The monotonic time at which the bucket is full again, in milliseconds.
    full_at_ms: u64,
}

impl ReportLimiter {
    /// Counts a report, and returns the earliest monotonic time for the next one.
    pub(super) fn count(&mut self, now: Now, interval: Duration) -> u64 {
        let interval_ms = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX);
        self.full_at_ms = self.full_at_ms.max(now.mono_ms).saturating_add(interval_ms);
        self.full_at_ms.saturating_sub(interval_ms.saturating_mul(u64::from(BURST - 1)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn four_reports_go_at_once_and_further_ones_at_the_interval() {
        let mut limiter = ReportLimiter::default();
        let mut eager_reports = |from_ms: u64| {
            let mut mono_ms = from_ms;
            [(); 6].map(|()| {
                let sent_ms = mono_ms;
                mono_ms = limiter.count(Now { wall_ms: 0, mono_ms }, Duration::from_millis(200)).max(mono_ms);
                sent_ms - from_ms
            })
        };
        assert_eq!(eager_reports(5_000), [0, 0, 0, 0, 200, 400]);
        assert_eq!(eager_reports(5_800), [0, 0, 200, 400, 600, 800], "400 ms have saved two");
        assert_eq!(eager_reports(3_600_000), [0, 0, 0, 0, 200, 400], "an hour saves no more than four");
    }
}
