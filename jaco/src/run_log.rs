//! Reads job run logs incrementally, and skips the lines that overlapping reads repeat.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jaco_client::{Client, Deadline};
use jaco_proto::v1::{Job, JobRun, LogLine, LogsRequest, logs_response::Event};
use tokio::time::Instant;

/// A resumed stream starts this long before the last line, because Docker truncates times to whole seconds and lines
/// may arrive late.
pub const OVERLAP_WINDOW: Duration = Duration::from_secs(5);
/// Timeout for the next line of a read.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The newest timestamp among a replica's printed lines, and how many lines have it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Newest {
    ts_ms: u64,
    count: usize,
}

/// Tracks which log lines were printed.
#[derive(Default)]
pub struct PrintedLines {
    printed: BTreeMap<String, Newest>,
    /// For each replica, the printed lines that a resumed stream will send again.
    repeated: BTreeMap<String, Newest>,
}

impl PrintedLines {
    pub fn is_empty(&self) -> bool {
        self.printed.is_empty()
    }

    /// Records that a new stream is starting, which will repeat some of the printed lines.
    pub fn expect_repeats(&mut self) {
        self.repeated.clone_from(&self.printed);
    }

    /// Returns whether a line has not been printed before.
    pub fn is_new(&mut self, line: &LogLine) -> bool {
        if let Some(old) = self.repeated.get_mut(&line.replica_id) {
            if line.ts_ms < old.ts_ms {
                return false;
            }
            if line.ts_ms == old.ts_ms && old.count > 0 {
                old.count -= 1;
                return false;
            }
            self.repeated.remove(&line.replica_id);
        }
        let newest = self.printed.entry(line.replica_id.clone()).or_default();
        if line.ts_ms > newest.ts_ms {
            *newest = Newest { ts_ms: line.ts_ms, count: 0 };
        }
        newest.count += usize::from(line.ts_ms == newest.ts_ms);
        true
    }
}

/// Follows run logs by polling. Unlike a stream, a read after a run has finished is guaranteed to include its last
/// line.
#[derive(Default)]
pub struct RunLog {
    printed: PrintedLines,
    /// The start time of each run's last complete read.
    read_at: BTreeMap<String, Instant>,
    finished: BTreeSet<String>,
    has_warned: bool,
}

impl RunLog {
    /// Passes a run's new lines to `print`. An unreadable log must not abort a wait, so the first such failure is
    /// returned as a warning.
    pub async fn read<E>(
        &mut self,
        client: &Client,
        job: &Job,
        run: &JobRun,
        mut print: impl FnMut(LogLine) -> Result<(), E>,
    ) -> Result<Option<String>, E> {
        let id = &run.replica_id;
        let started_at = Instant::now();
        if run.host.is_none() || self.finished.contains(id) {
            return Ok(None);
        }
        let since_ms = self.read_at.get(id).map_or(u64::MAX, |at| (at.elapsed() + OVERLAP_WINDOW).as_millis() as u64);
        let request = LogsRequest {
            deployment: job.deployment.clone(),
            replica_id: id.clone(),
            since_ms: Some(since_ms),
            ..LogsRequest::default()
        };
        self.printed.expect_repeats();
        let mut daemon_warning = None;
        let problem = match client.logs(request, Deadline::after(READ_TIMEOUT)).await {
            Err(error) => error.message,
            Ok(mut stream) => loop {
                match Deadline::after(READ_TIMEOUT).limit(stream.next()).await {
                    None => break "its node is not responding".to_owned(),
                    Some(Err(error)) => break error.message,
                    Some(Ok(Some(message))) => match message.event {
                        Some(Event::Line(line)) if self.printed.is_new(&line) => print(line)?,
                        // Keep reading: if a node is down, the daemon sends its lines from the replicated copy after
                        // this warning.
                        Some(Event::Warning(warning)) => daemon_warning = Some(warning.message),
                        Some(Event::Line(_) | Event::Lines(_)) | None => {}
                    },
                    Some(Ok(None)) => {
                        if let Some(warning) = daemon_warning {
                            break warning;
                        }
                        self.read_at.insert(id.clone(), started_at);
                        self.finished.extend(run.ended_at_ms.map(|_| id.clone()));
                        return Ok(None);
                    }
                }
            },
        };
        if self.has_warned {
            return Ok(None);
        }
        self.has_warned = true;
        Ok(Some(crate::text::one_line(&format!("the log of {id} may be incomplete: {problem}"))))
    }
}
