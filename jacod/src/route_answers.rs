//! Counts the answers of each route before and since the last change of its deployment, for the leader. Pure.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use jaco_proto::v1;

/// The time before a change is made of up to five such spans.
const SPAN: Duration = Duration::from_mins(1);
const SPANS: usize = 5;
/// If the share of errors was higher in this last part of it, that counts: the containers that fail go on for a while after a repair.
const LATELY: Duration = Duration::from_secs(10);
/// A route is reported until this long after the last rollout of its deployment has ended.
const AFTERWARDS: Duration = Duration::from_mins(1);

/// A route at one moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reading {
    /// All answers and those with 5xx, since the ingress has the route.
    pub(crate) counts: (u64, u64),
    /// The attempt of its deployment.
    pub(crate) attempt: u64,
    pub(crate) is_rolling: bool,
    /// A service is between its old container and its new one. The errors of that time say nothing about the release.
    pub(crate) is_in_gap: bool,
}

/// The memory of one route.
struct Tracked {
    last: Reading,
    /// Counts at the beginning of each span, the oldest first.
    marks: VecDeque<(Instant, (u64, u64))>,
    /// The counts of the readings within [`LATELY`].
    late_marks: VecDeque<(Instant, (u64, u64))>,
    change: Option<Change>,
}

struct Change {
    before: (u64, u64),
    start: (u64, u64),
    until: Instant,
}

#[derive(Default)]
pub(crate) struct AnswerCounter(BTreeMap<String, Tracked>);

fn difference(later: (u64, u64), earlier: (u64, u64)) -> (u64, u64) {
    (later.0.saturating_sub(earlier.0), later.1.saturating_sub(earlier.1))
}

impl AnswerCounter {
    /// Takes the readings of all routes, and returns the reports for those that have changed lately.
    pub(crate) fn follow(
        &mut self,
        readings: impl Iterator<Item = (String, Reading)>,
        now: Instant,
    ) -> BTreeMap<String, v1::RouteAnswers> {
        let (mut known, mut reports) = (std::mem::take(&mut self.0), BTreeMap::new());
        for (name, last) in readings {
            let mut tracked = known.remove(&name).unwrap_or(Tracked {
                last,
                marks: VecDeque::new(),
                late_marks: VecDeque::new(),
                change: None,
            });
            reports.extend(tracked.follow(last, now).map(|report| (name.clone(), report)));
            self.0.insert(name, tracked);
        }
        reports
    }
}

impl Tracked {
    fn follow(&mut self, reading: Reading, now: Instant) -> Option<v1::RouteAnswers> {
        let last = std::mem::replace(&mut self.last, reading);
        if reading.attempt != last.attempt {
            let [usual, late] = [&self.marks, &self.late_marks]
                .map(|marks| difference(last.counts, marks.front().map_or(last.counts, |(_, counts)| *counts)));
            let is_worse_lately = u128::from(late.1) * u128::from(usual.0) > u128::from(usual.1) * u128::from(late.0);
            let before = if is_worse_lately { late } else { usual };
            self.change = Some(Change { before, start: last.counts, until: now + AFTERWARDS });
        }
        if self.marks.back().is_none_or(|(at, _)| now.duration_since(*at) >= SPAN) {
            self.marks.push_back((now, reading.counts));
            self.marks.drain(..self.marks.len().saturating_sub(SPANS));
        }
        self.late_marks.retain(|(at, _)| now.duration_since(*at) < LATELY);
        self.late_marks.push_back((now, reading.counts));
        let change = self.change.as_mut()?;
        if reading.is_rolling {
            change.until = now + AFTERWARDS;
        }
        if reading.is_in_gap || last.is_in_gap {
            change.start = reading.counts;
        }
        let ((answers, errors), (answers_before, errors_before)) =
            (difference(reading.counts, change.start), change.before);
        let report = v1::RouteAnswers { attempt: reading.attempt, answers_before, errors_before, answers, errors };
        (now < change.until).then_some(report)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_compared_with_the_minutes_before_it_without_its_gap() {
        let (mut counter, begun) = (AnswerCounter::default(), Instant::now());
        let mut read = |second: u64, errors, attempt, is_in_gap| {
            let reading = Reading { counts: (second * 10, errors), attempt, is_rolling: second < 1100, is_in_gap };
            let reports = counter.follow([("a".to_owned(), reading)].into_iter(), begun + Duration::from_secs(second));
            reports.get("a").map(|report| [report.answers_before, report.errors_before, report.answers, report.errors])
        };
        assert!((0..=960).all(|second| read(second, if second < 100 { 0 } else { 500 }, 1, false).is_none()));
        assert_eq!(read(961, 503, 2, false), Some([2400, 0, 10, 3]));
        assert_eq!([read(962, 513, 2, true), read(963, 518, 2, false)], [Some([2400, 0, 0, 0]); 2]);
        assert_eq!(read(1099, 520, 2, false), Some([2400, 0, 1360, 2]));
        assert!(read(1158, 520, 2, false).is_some() && read(1159, 520, 2, false).is_none());
        assert!((1160..1180).all(|second| read(second, 520 + (second - 1159) * 10, 2, false).is_none()));
        assert_eq!(
            read(1180, 730, 3, false),
            Some([90, 90, 10, 10]),
            "a repair inherits the errors of the last seconds"
        );
    }
}
