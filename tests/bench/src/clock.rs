//! Reads the wall clock, which the lab hosts share with the machine, and polls for conditions.
//!
//! Times are in seconds since the Unix epoch, so that they can be compared with timestamps recorded by `jacod` and
//! Docker.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::Context;
use jaco_lab::Host;
use serde_json::Value;

use crate::idle::wait;

/// Timeout for a cluster operation.
pub(crate) const LONG_TIMEOUT: Duration = Duration::from_secs(180);
/// Longer than the `--timeout` of any timed command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(660);
/// Polling interval for waits that do not affect a result.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The start and end time of an operation.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Span {
    pub(crate) begun: f64,
    pub(crate) ended: f64,
}

impl Span {
    /// Returns the duration in seconds.
    pub(crate) fn seconds(self) -> f64 {
        self.ended - self.begun
    }
}

fn since_epoch(time: SystemTime) -> f64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

/// Returns the current time.
pub(crate) fn now() -> f64 {
    since_epoch(SystemTime::now())
}

/// Parses a timestamp in the JSON output of `jaco` or Docker: RFC 3339, in UTC.
pub(crate) fn parse_time(text: &Value) -> Option<f64> {
    humantime::parse_rfc3339(text.as_str()?).ok().map(since_epoch)
}

/// Runs and times a command line on a host. The timestamps are taken inside the host, because entering it can take tens
/// of milliseconds.
pub(crate) fn timed(host: &Host, command: &str) -> anyhow::Result<Span> {
    let script = format!("date +%s.%N; {command} >&2; date +%s.%N");
    let output = host.run_within(COMMAND_TIMEOUT, &["sh", "-ec", &script])?.ok().with_context(|| command.to_owned())?;
    let (begun, ended) =
        output.trim().split_once('\n').with_context(|| format!("expected two timestamps in {output:?}"))?;
    Ok(Span { begun: begun.parse()?, ended: ended.parse()? })
}

/// Retries `check` at a fixed interval until it succeeds. Returns the last error after the timeout.
pub(crate) fn until<T>(
    what: &str,
    timeout: Duration,
    interval: Duration,
    mut check: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let begun = Instant::now();
    loop {
        let found = check();
        if found.is_ok() || begun.elapsed() > timeout {
            return found.with_context(|| format!("{what}: timed out after {timeout:?}; last error"));
        }
        wait(interval);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn parses_jaco_and_docker_timestamps() {
        assert_eq!(parse_time(&json!("2023-11-14T22:13:20Z")), Some(1_700_000_000.0));
        assert_eq!(parse_time(&json!("2023-11-14T22:13:20.125Z")), Some(1_700_000_000.125));
        assert_eq!(parse_time(&json!("2023-11-14T22:13:20.001953125Z")), Some(1_700_000_000.0 + 1.0 / 512.0));
        assert_eq!(parse_time(&Value::Null), None);
    }
}
