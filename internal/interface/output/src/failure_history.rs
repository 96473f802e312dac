//! Formats a replica's past failures, which are shown even after it recovers.

use jaco_proto::v1;
use serde::Serialize;

use crate::text::{timestamp, timestamp_seconds};

/// A replica's last failure and its recent OOM kills.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct FailureHistory {
    #[serde(skip_serializing_if = "Option::is_none")]
    last_ending: Option<LastEnding>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    memory_kills: Vec<String>,
    /// Describes the last OOM kill since the container started or, if there is none, the last failure. Empty if there
    /// is neither.
    #[serde(skip)]
    pub text: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct LastEnding {
    at: String,
    reason: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    exit_code: Option<i64>,
}

impl FailureHistory {
    pub fn of(replica: &v1::Replica) -> Self {
        let last_ending = replica.last_ending.map(|failure| LastEnding {
            at: timestamp(failure.at_ms),
            reason: reason(failure),
            exit_code: failure.exit_code,
        });
        let since_start = |at_ms: &&u64| replica.started_at_ms.is_some_and(|started_ms| **at_ms >= started_ms);
        let text = match (replica.memory_kills_ms.last().filter(since_start), replica.last_ending) {
            (Some(at_ms), _) => format!("a process was killed at {}: out of memory", timestamp_seconds(*at_ms)),
            (None, Some(failure)) => describe_failure(failure),
            (None, None) => String::new(),
        };
        FailureHistory {
            last_ending,
            memory_kills: replica.memory_kills_ms.iter().copied().map(timestamp).collect(),
            text,
        }
    }
}

fn describe_failure(failure: v1::LastEnding) -> String {
    let time = timestamp_seconds(failure.at_ms);
    // Without an exit code, the container was still running when it failed. It was stopped later, or has recovered.
    let Some(code) = failure.exit_code else { return format!("{} at {time}", reason(failure)) };
    let advice = if code == 0 { "; to run it only once, set `restart: \"no\"`" } else { "" };
    format!("last exited at {time}: {} (exit {code}){advice}", reason(failure))
}

fn reason(failure: v1::LastEnding) -> &'static str {
    match failure.exit_code {
        _ if failure.out_of_memory => "out of memory",
        Some(_) => "its process ended",
        None => "its health check failed",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::replica;
    use crate::printable::Printable;
    use crate::status::Status;

    #[test]
    fn status_shows_oom_kills_after_the_replica_recovers() {
        let last_ending = Some(v1::LastEnding { at_ms: 5_000, exit_code: Some(137), out_of_memory: true });
        let running =
            v1::Replica { last_ending, started_at_ms: Some(6_000), state_history: Vec::new(), ..replica("shop-web-0") };
        for (memory_kills_ms, expected) in [
            (vec![5_000], "last exited at 1970-01-01T00:00:05Z: out of memory (exit 137)"),
            (vec![5_000, 9_000], "a process was killed at 1970-01-01T00:00:09Z: out of memory"),
        ] {
            let replica = v1::Replica { memory_kills_ms, ..running.clone() };
            let status =
                Status::try_from(v1::StatusResponse { replicas: vec![replica], ..Default::default() }).unwrap();
            assert!(status.table().contains(expected), "{}", status.table());
        }
    }

    #[test]
    fn restart_after_exit_code_0_suggests_how_to_run_once() {
        let last_ending = Some(v1::LastEnding { at_ms: 5_000, exit_code: Some(0), out_of_memory: false });
        let text = FailureHistory::of(&v1::Replica { last_ending, ..replica("shop-web-0") }).text;
        assert!(text.ends_with("set `restart: \"no\"`"), "{text}");
    }

    #[test]
    fn failed_health_check_is_not_shown_as_an_exit() {
        let last_ending = Some(v1::LastEnding { at_ms: 5_000, exit_code: None, out_of_memory: false });
        let text = FailureHistory::of(&v1::Replica { last_ending, ..replica("shop-web-0") }).text;
        assert_eq!(text, "its health check failed at 1970-01-01T00:00:05Z");
    }
}
