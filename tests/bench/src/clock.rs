//! Reads the wall clock, which the hosts of a lab share with the machine, and waits for conditions.
//!
//! A time is in seconds since the Unix epoch, so that it can be compared with the times that daemons and engines have noted.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::Context;
use jaco_lab::Host;
use serde_json::Value;

use crate::idle::wait;

/// Deadline of an operation on a cluster.
pub(crate) const LONG: Duration = Duration::from_secs(180);
/// Time between two looks whose own time is no part of a figure.
pub(crate) const LOOK: Duration = Duration::from_millis(100);

/// When an operation has begun and ended.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Span {
    pub(crate) begun: f64,
    pub(crate) ended: f64,
}

impl Span {
    /// Its length.
    pub(crate) fn seconds(self) -> f64 {
        self.ended - self.begun
    }
}

fn since_epoch(time: SystemTime) -> f64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

/// The present time.
pub(crate) fn now() -> f64 {
    since_epoch(SystemTime::now())
}

/// A time in the JSON of `jaco` or of an engine: RFC 3339, in UTC.
pub(crate) fn time_of(text: &Value) -> Option<f64> {
    humantime::parse_rfc3339(text.as_str()?).ok().map(since_epoch)
}

/// Runs a command line in a host. The times are taken in there, because the way into a host can take tens of milliseconds.
pub(crate) fn timed(host: &Host, command: &str) -> anyhow::Result<Span> {
    let script = format!("date +%s.%N; {command} >&2; date +%s.%N");
    let output = host.run_within(LONG, &["sh", "-ec", &script])?.ok().with_context(|| command.to_owned())?;
    let (begun, ended) = output.trim().split_once('\n').with_context(|| format!("no two times in {output:?}"))?;
    Ok(Span { begun: begun.parse()?, ended: ended.parse()? })
}

/// Repeats `look` until it succeeds, with a pause that does not grow. After the deadline it fails with the last error.
pub(crate) fn until<T>(
    what: &str,
    deadline: Duration,
    pause: Duration,
    mut look: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let begun = Instant::now();
    loop {
        let found = look();
        if found.is_ok() || begun.elapsed() > deadline {
            return found.with_context(|| format!("{what}: not within {deadline:?}; last"));
        }
        wait(pause);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn times_of_jaco_and_of_an_engine_are_read() {
        assert_eq!(time_of(&json!("2023-11-14T22:13:20Z")), Some(1_700_000_000.0));
        assert_eq!(time_of(&json!("2023-11-14T22:13:20.125Z")), Some(1_700_000_000.125));
        assert_eq!(time_of(&json!("2023-11-14T22:13:20.001953125Z")), Some(1_700_000_000.0 + 1.0 / 512.0));
        assert_eq!(time_of(&Value::Null), None);
    }
}
