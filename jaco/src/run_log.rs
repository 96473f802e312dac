//! Reads the logs of jobs' runs piece by piece, and leaves out the lines that two overlapping reads share.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jaco_client::{Client, Deadline};
use jaco_proto::v1::{Job, JobRun, LogLine, LogsRequest, logs_response::Event};
use tokio::time::Instant;

/// A resumed stream begins this long before the last line: engines cut times to whole seconds, and lines may arrive late.
pub const OVERLAP: Duration = Duration::from_secs(5);
/// Longest wait for the next line of a read.
const PATIENCE: Duration = Duration::from_secs(10);

/// The newest time stamp among the printed lines of a replica, and how many of them have it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Newest {
    ts_ms: u64,
    count: usize,
}

/// Remembers which log lines were printed.
#[derive(Default)]
pub struct Printed {
    printed: BTreeMap<String, Newest>,
    /// The printed lines of each replica that a resumed stream sends again.
    repeated: BTreeMap<String, Newest>,
}

impl Printed {
    pub fn is_empty(&self) -> bool {
        self.printed.is_empty()
    }

    /// Notes that a new stream begins.
    pub fn expect_repeats(&mut self) {
        self.repeated.clone_from(&self.printed);
    }

    /// Whether a line was not printed before.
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

/// Follows the logs of runs by repeated reads. Unlike a stream, a read after the end of a run is sure to have its last line.
#[derive(Default)]
pub struct RunLog {
    printed: Printed,
    /// The beginning of the last whole read of each run.
    read_at: BTreeMap<String, Instant>,
    finished: BTreeSet<String>,
    has_warned: bool,
}

impl RunLog {
    /// Passes on the new lines of a run. A log that cannot be read must not end a wait, so the first such failure is returned as a warning.
    pub async fn read<E>(
        &mut self,
        client: &Client,
        job: &Job,
        run: &JobRun,
        mut print: impl FnMut(LogLine) -> Result<(), E>,
    ) -> Result<Option<String>, E> {
        let id = &run.replica_id;
        let begun = Instant::now();
        if run.host.is_none() || self.finished.contains(id) {
            return Ok(None);
        }
        let since_ms = self.read_at.get(id).map_or(u64::MAX, |at| (at.elapsed() + OVERLAP).as_millis() as u64);
        let request = LogsRequest {
            deployment: job.deployment.clone(),
            replica_id: id.clone(),
            since_ms: Some(since_ms),
            ..LogsRequest::default()
        };
        self.printed.expect_repeats();
        let mut warned = None;
        let problem = match client.logs(request, Deadline::after(PATIENCE)).await {
            Err(error) => error.message,
            Ok(mut stream) => loop {
                match Deadline::after(PATIENCE).limit(stream.next()).await {
                    None => break "its node does not answer".to_owned(),
                    Some(Err(error)) => break error.message,
                    Some(Ok(Some(message))) => match message.event {
                        Some(Event::Line(line)) if self.printed.is_new(&line) => print(line)?,
                        // The lines of a node that is down still follow, from their copy.
                        Some(Event::Warning(warning)) => warned = Some(warning.message),
                        Some(Event::Line(_) | Event::Lines(_)) | None => {}
                    },
                    Some(Ok(None)) => {
                        if let Some(warning) = warned {
                            break warning;
                        }
                        self.read_at.insert(id.clone(), begun);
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
        Ok(Some(crate::text::one_line(&format!("the log of {id} may lack lines: {problem}"))))
    }
}
