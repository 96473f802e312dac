//! Tracks whether a background task of the reconciler is running, and when it may start again.

use crate::now::Now;

/// A value for [`Activity::not_before`] that keeps the activity from starting again on its own.
pub(super) const NEVER: u64 = u64::MAX;

/// A background activity that runs one instance at a time, with an earliest start time.
#[derive(Debug, Default)]
pub(super) struct Activity {
    in_progress: bool,
    /// The earliest monotonic start time, in milliseconds.
    pub(super) not_before: u64,
}

impl Activity {
    pub(super) fn begin(&mut self) {
        self.in_progress = true;
    }

    pub(super) fn end(&mut self) {
        self.in_progress = false;
    }

    pub(super) fn is_in_progress(&self) -> bool {
        self.in_progress
    }

    /// Whether the activity may start now.
    pub(super) fn is_due(&self, now: Now) -> bool {
        !self.in_progress && now.mono_ms >= self.not_before
    }

    /// Returns when the loop must wake for the activity. Returns `None` while it is in progress, because its completion
    /// wakes the loop, and when it is already due, because this pass then had no work for it.
    pub(super) fn wake_at(&self, now: Now) -> Option<u64> {
        (!self.in_progress && now.mono_ms < self.not_before).then_some(self.not_before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_activity_runs_one_at_a_time_and_wakes_the_loop_only_for_a_future_time() {
        let mut activity = Activity { not_before: 50, ..Activity::default() };
        let now = |mono_ms| Now { wall_ms: 0, mono_ms };
        assert_eq!((activity.is_due(now(49)), activity.wake_at(now(49))), (false, Some(50)));
        assert_eq!((activity.is_due(now(50)), activity.wake_at(now(50))), (true, None));
        activity.begin();
        assert_eq!((activity.is_due(now(50)), activity.wake_at(now(49))), (false, None));
        activity.end();
        assert!(activity.is_due(now(50)));
    }
}
