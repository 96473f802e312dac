//! Reads and prints the `logs` stream, and resumes it after a disconnect without repeating lines.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::Duration;

use jaco_client::{Client, Deadline, Events};
use jaco_proto::v1::{LogCursor, LogLine, LogsRequest, LogsResponse, logs_response};
use jaco_types::{ErrorCode, UserError};
use tokio::time::Instant;

use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::printer::StdoutPrinter;
use crate::resumable_stream::{Resumable, is_transient, resume};
use crate::run_log::{OVERLAP_WINDOW, PrintedLines};
use crate::text::{duration, keep_only_colors, one_line};
use crate::view::log::Line;

pub(super) fn millis(length: Duration) -> u64 {
    u64::try_from(length.as_millis()).unwrap_or(u64::MAX)
}

fn search_unsupported() -> Failure {
    let text = "this node runs a release that does not store logs and cannot search them; upgrade it, or query \
                another node with --server";
    UserError::new(ErrorCode::VersionIncompatible, text).into()
}

/// Requests log lines and tracks which ones were printed.
pub(super) struct Lines {
    pub(super) request: LogsRequest,
    /// Whether this is a search. A daemon that does not support searches sends unfiltered lines, which must not be
    /// printed.
    pub(super) is_search: bool,
    pub(super) shows_time: bool,
    /// Whether the request's replica ID names a sandbox.
    pub(super) is_sandbox: bool,
    /// The position after the last stored line that was printed. A daemon without stored logs sends no cursor, so
    /// timestamps are used instead.
    cursor: Option<LogCursor>,
    /// All lines up to this time were printed. A resumed stream starts slightly earlier.
    printed_until: Option<Instant>,
    opened_at: Option<Instant>,
    printed: PrintedLines,
    /// Whether the daemon reported missing lines.
    warned: bool,
    on_terminal: bool,
    /// The color of each replica, if the terminal supports color.
    colors: Option<BTreeMap<String, u8>>,
}

/// The daemon's default for a request without `since_ms`.
pub(super) const DEFAULT_SINCE: Duration = Duration::from_secs(300);

/// Cyan, yellow, green, magenta, blue, and their bright variants. Red is reserved for errors.
const COLORS: [u8; 10] = [36, 33, 32, 35, 34, 96, 93, 92, 95, 94];

impl Lines {
    pub(super) fn new(request: LogsRequest, colored: bool) -> Self {
        Lines {
            request,
            is_search: false,
            shows_time: false,
            is_sandbox: false,
            cursor: None,
            printed_until: None,
            opened_at: None,
            printed: PrintedLines::default(),
            warned: false,
            on_terminal: std::io::stdout().is_terminal(),
            colors: colored.then(BTreeMap::new),
        }
    }

    /// Prints the existing lines in chronological order.
    pub(super) async fn read_existing(
        &mut self,
        client: &Client,
        deadline: Deadline,
        invocation: &Invocation<'_>,
    ) -> Result<(), Failure> {
        let mut printer = invocation.printer();
        let mut stream = self.open(client, deadline).await?;
        loop {
            let Some(message) = deadline.limit(stream.next()).await else {
                let length = duration(deadline.timeout());
                let text = format!("timed out after {length} while reading the logs; use --timeout to wait longer");
                return Err(UserError::new(ErrorCode::WaitTimeout, text).into());
            };
            match message? {
                None if self.is_search && self.cursor.is_none() => return Err(search_unsupported()),
                None => return Ok(()),
                Some(message) => self.handle(message, &mut printer, invocation)?,
            }
        }
    }

    /// Follows the logs after the existing lines were read. If the connection was lost during that read, those lines
    /// are requested again.
    pub(super) async fn follow_after(
        mut self,
        read_result: Result<(), Failure>,
        client: &Client,
        invocation: &Invocation<'_>,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        match read_result {
            // Without a cursor, `--tail 0` repeats its original request, because a resumed request would also print
            // lines from the last few seconds.
            Ok(()) if self.cursor.is_some() || self.request.tail != Some(0) => self.printed_until = self.opened_at,
            Ok(()) => {}
            Err(Failure::Errors(errors)) if errors.iter().all(is_transient) && self.opened_at.is_some() => {}
            Err(failure) => return Err(failure),
        }
        self.request.follow = true;
        Box::pin(resume(&mut self, client, invocation, deadline)).await
    }

    pub(super) fn has_printed_nothing(&self) -> bool {
        self.printed.is_empty()
    }

    pub(super) fn has_no_output(&self) -> bool {
        self.printed.is_empty() && !self.warned
    }

    fn print(&mut self, lines: Vec<LogLine>, printer: &mut StdoutPrinter) -> Result<(), Failure> {
        if self.request.follow && !lines.is_empty() {
            self.printed_until = Some(Instant::now());
        }
        let mut shown = Vec::with_capacity(lines.len());
        for line in lines {
            // An older daemon ignores `replica_id`, and sends the lines of all replicas of the service.
            let is_wanted = self.request.replica_id.is_empty() || self.request.replica_id == line.replica_id;
            let is_after_cursor = self.cursor.is_some() && line.number != 0;
            if is_wanted && (self.printed.is_new(&line) || is_after_cursor) {
                let color = self.color(&line.replica_id);
                let shows_time = self.shows_time;
                let mut line = Line { colour: color, shows_time, ..Line::from(line) };
                if self.on_terminal {
                    line.line = keep_only_colors(&line.line);
                }
                shown.push(line);
            }
        }
        printer.items(&shown)
    }

    /// Returns the request for the next stream. After a lost connection, it starts where the previous stream ended.
    fn resume_request(&self, now: Instant) -> LogsRequest {
        let mut request = self.request.clone();
        request.search.iter_mut().for_each(|search| search.after.clone_from(&self.cursor));
        if let Some(printed_until) = self.printed_until {
            request.since_ms = Some(millis(now.duration_since(printed_until) + OVERLAP_WINDOW));
            request.tail = None;
        } else if let Some(opened_at) = self.opened_at {
            let since = request.since_ms.map_or(DEFAULT_SINCE, Duration::from_millis);
            request.since_ms = Some(millis(since.saturating_add(now.duration_since(opened_at))));
        }
        request
    }

    /// Returns the replica's color, assigning the next one on first use.
    fn color(&mut self, replica: &str) -> Option<u8> {
        let colors = self.colors.as_mut()?;
        let next = COLORS[colors.len() % COLORS.len()];
        Some(*colors.entry(replica.to_owned()).or_insert(next))
    }
}

impl Resumable for Lines {
    type Message = LogsResponse;

    const NAME: &'static str = "the log stream";

    async fn open(&mut self, client: &Client, deadline: Deadline) -> Result<Events<LogsResponse>, UserError> {
        let request = self.resume_request(Instant::now());
        let stream = if self.is_sandbox {
            client.sandbox_logs(request, deadline).await?
        } else {
            client.logs(request, deadline).await?
        };
        self.opened_at.get_or_insert_with(Instant::now);
        self.printed.expect_repeats();
        Ok(stream)
    }

    fn handle(
        &mut self,
        message: LogsResponse,
        printer: &mut StdoutPrinter,
        invocation: &Invocation<'_>,
    ) -> Result<(), Failure> {
        match message.event {
            Some(logs_response::Event::Line(_)) if self.is_search => return Err(search_unsupported()),
            Some(logs_response::Event::Line(line)) => self.print(vec![line], printer)?,
            Some(logs_response::Event::Lines(batch)) => {
                self.print(batch.lines, printer)?;
                if let Some(mut batch_cursor) = batch.cursor {
                    self.cursor.get_or_insert_default().next.append(&mut batch_cursor.next);
                }
            }
            Some(logs_response::Event::Warning(warning)) => {
                self.warned = true;
                invocation.warn(&format!("{}: {}", one_line(&warning.host), one_line(&warning.message)));
            }
            // An event that only newer daemons send.
            None => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(replica: &str, ts_ms: u64) -> LogLine {
        LogLine { replica_id: replica.into(), ts_ms, ..LogLine::default() }
    }

    #[test]
    fn lines_that_a_resumed_stream_repeats_are_printed_once() {
        let mut lines = Lines::new(LogsRequest::default(), false);
        for line in [line("a", 1), line("a", 2), line("a", 2), line("b", 9)] {
            assert!(lines.printed.is_new(&line));
        }
        lines.printed.expect_repeats();
        // Only the third line with the same timestamp, and the line of a replica with no printed lines, are new.
        let repeated = [(line("a", 1), false), (line("a", 2), false), (line("a", 2), false), (line("a", 2), true)];
        for (line, new) in
            repeated.into_iter().chain([(line("c", 1), true), (line("b", 9), false), (line("b", 9), true)])
        {
            assert_eq!(lines.printed.is_new(&line), new, "{line:?}");
        }
        lines.printed.expect_repeats();
        let third = [false, false, false, true].map(|new| (line("a", 2), new));
        for (line, new) in third {
            assert_eq!(lines.printed.is_new(&line), new, "after a second break");
        }
    }

    #[tokio::test]
    async fn a_broken_stream_begins_again_before_its_last_line_and_forgets_the_tail() {
        let request = LogsRequest { since_ms: Some(1_000), tail: Some(3), ..LogsRequest::default() };
        let mut lines = Lines::new(request.clone(), false);
        let now = Instant::now();
        assert_eq!(lines.resume_request(now), request, "the first time");
        lines.opened_at = Some(now);
        let later = now + Duration::from_secs(60);
        let resume_request = lines.resume_request(later);
        assert_eq!((resume_request.since_ms, resume_request.tail), (Some(61_000), Some(3)), "nothing was printed yet");
        lines.printed_until = Some(now + Duration::from_secs(50));
        let resume_request = lines.resume_request(later);
        assert_eq!((resume_request.since_ms, resume_request.tail), (Some(15_000), None));
    }

    #[test]
    fn each_replica_keeps_its_own_color() {
        let mut lines = Lines::new(LogsRequest::default(), true);
        let seen = ["a", "b", "a", "c"].map(|replica| lines.color(replica));
        assert_eq!(seen, [Some(36), Some(33), Some(36), Some(32)]);
        assert_eq!(Lines::new(LogsRequest::default(), false).color("a"), None);
    }
}
