//! Finds the first line in a container's log that is not stored yet. Does no I/O.
//!
//! Docker has no cursor, and its timestamps may repeat or go backward. The read therefore starts shortly before the end
//! of the log, and skips all lines up to the exact one that was stored last.

use crate::block::Position;

/// What to do with a line.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Skip,
    Take,
    /// The last stored line is not among the lines that Docker sent.
    Missed,
}

/// Tracks the search for the resume position during one read.
pub(super) struct Resume {
    /// The position to find. `None` once it is found.
    target: Option<Position>,
    /// The number of trailing lines requested from Docker.
    tail: Option<u32>,
    seen: u64,
    repeats: u64,
}

impl Resume {
    pub(super) fn new(stored: Option<Position>, tail: Option<u32>) -> Resume {
        Resume { target: stored, tail, seen: 0, repeats: 0 }
    }

    pub(super) fn is_seeking(&self) -> bool {
        self.target.is_some()
    }

    /// Decides what to do with a line. All lines after a [`Step::Missed`] are taken.
    pub(super) fn classify(&mut self, time_ns: u64) -> Step {
        let Some(target) = self.target else { return Step::Take };
        self.seen += 1;
        // A position with `repeats == 0` comes from `position_after_time` and refers to a time, not a line. Any earlier
        // line then proves that the read skipped nothing.
        let is_exact_line = target.repeats > 0;
        if !is_exact_line && time_ns > target.time_ns && self.seen > 1 {
            self.target = None;
            return Step::Take;
        }
        if is_exact_line && time_ns == target.time_ns {
            self.repeats += 1;
            if self.repeats >= target.repeats {
                self.target = None;
            }
            return Step::Skip;
        }
        let is_past_the_tail = self.tail.is_some_and(|tail| self.seen > u64::from(tail));
        if time_ns > target.latest_ns || is_past_the_tail {
            self.target = None;
            return Step::Missed;
        }
        Step::Skip
    }
}

/// Returns the position after all lines up to `time_ns`, even if no line has that timestamp.
pub(super) fn position_after_time(time_ns: u64) -> Position {
    Position { time_ns, repeats: 0, latest_ns: time_ns, ..Position::default() }
}

/// Returns the position after one more line.
pub(super) fn advanced(previous: Option<Position>, time_ns: u64) -> Position {
    let previous = previous.unwrap_or_default();
    let repeats = if previous.time_ns == time_ns { previous.repeats + 1 } else { 1 };
    Position { time_ns, repeats, latest_ns: previous.latest_ns.max(time_ns), ..previous }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `.` is skipped, `+` taken, `!` missed.
    fn steps(stored: &[u64], sent: &[u64], tail: Option<u32>) -> String {
        let position = stored.iter().fold(None, |previous, time_ns| Some(advanced(previous, *time_ns)));
        let mut resume = Resume::new(position, tail);
        let symbol = |time_ns: &u64| match resume.classify(*time_ns) {
            Step::Skip => '.',
            Step::Take => '+',
            Step::Missed => '!',
        };
        sent.iter().map(symbol).collect()
    }

    #[test]
    fn a_read_resumes_after_the_last_stored_line_despite_clock_changes() {
        assert_eq!(steps(&[], &[1, 2], None), "++");
        assert_eq!(steps(&[1, 2], &[1, 2, 3], None), "..+");
        assert_eq!(steps(&[1, 2, 2], &[1, 2, 2, 2, 3], None), "...++", "lines of one time");
        assert_eq!(steps(&[8, 9], &[8, 9, 1, 2], None), "..++", "set back after the last stored line");
        assert_eq!(steps(&[8, 9, 1], &[8, 9, 1, 2], None), "...+", "set back before it");
    }

    #[test]
    fn a_read_without_the_last_stored_line_reports_a_miss() {
        assert_eq!(steps(&[1, 2], &[5, 6], Some(2)), "!+");
        assert_eq!(steps(&[2, 2, 2], &[2, 2, 3], Some(3)), "..!", "it begins among lines of one time");
        assert_eq!(steps(&[8, 9], &[2, 3, 4], Some(2)), "..!", "the clock was set back");
    }
}
