//! Reads the last log lines of a failed container, truncated for the cluster state.
//!
//! They are written to the cluster state together with the state change that they explain.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::StreamExt;
use jaco_types::secret::hide_secrets;

use crate::engine::{Container, Engine, Health, LogOptions, ProcessState};
use crate::logs;

/// The maximum number of log lines and bytes to keep.
pub(crate) const MAX_LOG_LINES: usize = 5;
pub(crate) const MAX_LOG_BYTES: usize = 1024;
/// The maximum number of bytes of health check output to keep.
pub(crate) const MAX_HEALTH_BYTES: usize = 512;
/// The timeout for reading the log. It is short because it delays the failure report.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Output from up to this long before the recorded start still belongs to the run. Docker records the start after the
/// process has started, and a fast process has already logged something by then. A failed run ends at least a second
/// before the next one starts.
const START_TOLERANCE_MS: u64 = 500;

/// Whether a container has exited or is unhealthy, so its output may explain why.
pub(crate) fn should_read(container: &Container) -> bool {
    match container.state {
        ProcessState::Exited => container.started_at_ms.is_some(),
        ProcessState::Running => container.health == Some(Health::Unhealthy),
        ProcessState::Created | ProcessState::Paused | ProcessState::Transitioning | ProcessState::Dead => false,
    }
}

/// Returns the last log lines of a container's latest run. Returns fewer or none if Docker does not respond in time.
pub(crate) async fn read(engine: &dyn Engine, container: &Container) -> String {
    let started = container.started_at_ms.unwrap_or_default().saturating_sub(START_TOLERANCE_MS);
    let tail = u64::try_from(MAX_LOG_LINES).ok();
    let options = LogOptions { follow: false, since: Some(started / 1_000), tail };
    let mut lines = logs::lines(engine.logs(&container.id, options));
    let mut last_lines: VecDeque<String> = VecDeque::new();
    let read_lines = async {
        while let Some(Ok(line)) = lines.next().await {
            // `since` has a resolution of one second, so lines of the previous run may be included.
            if line.time_ns != 0 && line.time_ns / 1_000_000 < started {
                continue;
            }
            if last_lines.len() == MAX_LOG_LINES {
                last_lines.pop_front();
            }
            last_lines.push_back(sanitize(&line.text, MAX_LOG_BYTES));
        }
    };
    // On timeout, use the lines that have arrived so far.
    let _timed_out = tokio::time::timeout(READ_TIMEOUT, read_lines).await;
    suffix(&Vec::from(last_lines).join("\n"), MAX_LOG_BYTES).trim().to_owned()
}

/// Returns the output of a health check, truncated for the cluster state.
pub(crate) fn of_health_check(text: &str) -> String {
    let lines: Vec<String> =
        suffix(text, 4 * MAX_HEALTH_BYTES).lines().map(|line| sanitize(line, MAX_HEALTH_BYTES)).collect();
    suffix(&lines.join("\n"), MAX_HEALTH_BYTES).trim().to_owned()
}

/// Returns the end of a line without color codes and other control characters. Redacts text that looks like a secret,
/// because the cluster state and its backups keep the line longer than Docker keeps logs.
fn sanitize(line: &str, max_bytes: usize) -> String {
    let mut text = String::new();
    let mut rest = suffix(line, 4 * max_bytes).chars();
    while let Some(next) = rest.next() {
        match next {
            // A control sequence ends with its first letter.
            '\u{1b}' => while rest.next().is_some_and(|inner| !inner.is_ascii_alphabetic()) {},
            '\t' => text.push(' '),
            next if next.is_control() => {}
            next => text.push(next),
        }
    }
    suffix(&hide_secrets(&text, None), max_bytes).to_owned()
}

/// Returns the last bytes of a string, without splitting a character.
fn suffix(text: &str, max_bytes: usize) -> &str {
    let from = text.ceil_char_boundary(text.len().saturating_sub(max_bytes));
    text.get(from..).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_output_is_truncated_and_stripped_of_control_characters_and_secrets() {
        assert_eq!(
            of_health_check("\u{1b}[31mfailed\u{1b}[0m\r\n\tDB_PASSWORD=hunter2\n"),
            "failed\n DB_PASSWORD=(hidden)"
        );
        let long = format!("{}end", "ü".repeat(100_000));
        let kept = of_health_check(&long);
        assert!(
            kept.len() <= MAX_HEALTH_BYTES && kept.len() > MAX_HEALTH_BYTES - 4 && kept.ends_with("üend"),
            "{kept}"
        );
    }
}
