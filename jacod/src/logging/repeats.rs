//! Suppresses repeated warnings from libraries.
//!
//! A warning is logged the first time it occurs. If it repeats, it is logged again every ten minutes, with the number
//! of times that it was suppressed.

use std::collections::HashMap;
use std::fmt::{self, Write};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

/// The interval at which a repeated warning is logged again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(600);
/// Maximum number of tracked warnings. Beyond that, the least recently seen one is evicted.
const MAX_TRACKED: usize = 256;
/// Numbers with at most this many digits are ignored when comparing warnings, because they change constantly: indexes,
/// terms, ports and times. Node IDs are longer.
const MAX_IGNORED_DIGITS: usize = 9;

/// Whether a warning is logged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LogDecision {
    /// Logged.
    Pass {
        /// How many times the same warning was suppressed since it was last logged.
        left_out: u64,
    },
    /// Suppressed.
    Suppress,
}

#[derive(Debug, Clone, Copy)]
struct TrackedWarning {
    logged_at: Instant,
    seen_at: Instant,
    left_out: u64,
}

/// The tracked warnings.
#[derive(Debug, Default)]
struct Tracker(HashMap<String, TrackedWarning>);

impl Tracker {
    fn decide(&mut self, text: &str, now: Instant) -> LogDecision {
        let key = dedup_key(text);
        if let Some(tracked) = self.0.get_mut(&key) {
            tracked.seen_at = now;
            if now.saturating_duration_since(tracked.logged_at) < REPEAT_INTERVAL {
                tracked.left_out += 1;
                return LogDecision::Suppress;
            }
            tracked.logged_at = now;
            return LogDecision::Pass { left_out: std::mem::take(&mut tracked.left_out) };
        }
        if self.0.len() >= MAX_TRACKED {
            let oldest = self.0.iter().min_by_key(|(_, tracked)| tracked.seen_at).map(|(key, _)| key.clone());
            oldest.and_then(|key| self.0.remove(&key));
        }
        self.0.insert(key, TrackedWarning { logged_at: now, seen_at: now, left_out: 0 });
        LogDecision::Pass { left_out: 0 }
    }
}

/// Returns the text without the numbers that differ between occurrences.
fn dedup_key(text: &str) -> String {
    let mut key = String::with_capacity(text.len());
    let mut digits = String::new();
    for c in text.chars().chain(['\0']) {
        if c.is_ascii_digit() {
            digits.push(c);
            continue;
        }
        if digits.len() > MAX_IGNORED_DIGITS {
            key.push_str(&digits);
        } else if !digits.is_empty() {
            key.push('#');
        }
        digits.clear();
        key.push(c);
    }
    key
}

/// Suppresses repeated library warnings. JACO's own crates avoid repetition themselves.
#[derive(Debug, Default)]
pub(super) struct RepeatFilter(Mutex<Tracker>);

impl<S: Subscriber> Layer<S> for RepeatFilter {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if *metadata.level() > Level::WARN || metadata.target().starts_with("jaco") {
            return true;
        }
        let mut text = Text(metadata.target().to_owned());
        event.record(&mut text);
        let decision = self.0.lock().unwrap_or_else(PoisonError::into_inner).decide(&text.0, Instant::now());
        match decision {
            LogDecision::Suppress => false,
            LogDecision::Pass { left_out: 0 } => true,
            LogDecision::Pass { left_out } => {
                tracing::warn!(target: "jacod::logging", left_out, by = metadata.target(), "suppressed repetitions of the following message");
                true
            }
        }
    }
}

/// An event's message and fields.
struct Text(String);

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Writing to a string never fails.
        let _ = write!(self.0, " {field}={value:?}");
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn a_repeated_warning_is_logged_at_first_and_every_ten_minutes_with_its_number() {
        let mut tracker = Tracker::default();
        let begin = Instant::now();
        let mut at = |seconds: u64, text: &str| tracker.decide(text, begin + Duration::from_secs(seconds));
        let dead = |index: u64| format!("append to 12345678901234567890 at {index}: refused (os error 111)");
        assert_eq!(at(0, &dead(1)), LogDecision::Pass { left_out: 0 });
        for second in 1..600 {
            assert_eq!(at(second, &dead(second)), LogDecision::Suppress, "{second}");
        }
        assert_eq!(at(600, &dead(600)), LogDecision::Pass { left_out: 599 });
        assert_eq!(at(601, &dead(601)), LogDecision::Suppress);
        assert_eq!(at(1200, &dead(602)), LogDecision::Pass { left_out: 1 });
    }

    #[test]
    fn another_node_or_another_reason_makes_another_warning() {
        let mut tracker = Tracker::default();
        let now = Instant::now();
        let texts = [
            "append to 12345678901234567890: refused",
            "append to 12345678901234567899: refused",
            "append to 12345678901234567890: timed out",
        ];
        for text in texts {
            assert_eq!(tracker.decide(text, now), LogDecision::Pass { left_out: 0 }, "{text}");
        }
        assert_eq!(tracker.decide(texts[0], now), LogDecision::Suppress);
    }

    #[test]
    fn tracked_warnings_are_limited_and_the_oldest_is_evicted_first() {
        let mut tracker = Tracker::default();
        let begin = Instant::now();
        let word = |number: usize| ["a", "b"].iter().cycle().take(number + 1).copied().collect::<String>();
        for number in 0..MAX_TRACKED {
            tracker.decide(&word(number), begin + Duration::from_millis(number as u64));
        }
        let later = begin + Duration::from_secs(1);
        assert_eq!(tracker.decide(&word(0), later), LogDecision::Suppress, "it has just been heard again");
        tracker.decide("one more", later);
        assert_eq!(tracker.0.len(), MAX_TRACKED);
        assert_eq!(tracker.decide(&word(0), later), LogDecision::Suppress);
        assert_eq!(tracker.decide(&word(1), later), LogDecision::Pass { left_out: 0 }, "it was forgotten");
    }

    /// Counts the events that arrive.
    struct Count(Arc<AtomicUsize>);

    impl<S: Subscriber> Layer<S> for Count {
        fn on_event(&self, _: &Event<'_>, _: Context<'_, S>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn libraries_are_limited_and_our_own_crates_are_not() {
        let count = Arc::new(AtomicUsize::new(0));
        let subscriber = tracing_subscriber::registry().with(RepeatFilter::default()).with(Count(count.clone()));
        let after = |log: fn(usize)| {
            count.store(0, Ordering::Relaxed);
            (0..10).for_each(log);
            count.load(Ordering::Relaxed)
        };
        tracing::subscriber::with_default(subscriber, || {
            assert_eq!(after(|n| tracing::warn!(target: "openraft::core", "heartbeat {n} failed")), 1);
            assert_eq!(after(|n| tracing::error!(target: "openraft::core", index = n, "lost")), 1);
            assert_eq!(after(|n| tracing::info!(target: "openraft::core", "pass {n}")), 10);
            assert_eq!(after(|n| tracing::warn!(target: "jaco_runtime", "pass {n}")), 10);
        });
    }
}
