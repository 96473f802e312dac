//! Stores the log lines of one container for as long as the container exists.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use jaco_types::{LogLine, LogStream, LoggedContainer, UserError};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::ReaderHandle;
use super::replay::{LastLines, LineOrder, may_have_skipped_lines};
use super::resume::{Resume, Step, advanced, position_after_time};
use super::stall::{self, Lines, ReadError};
use super::window::Window;
use crate::block::{Position, Source};
use crate::disk::{Disk, LineBatch, LogStreamId};
use crate::error::LogError;
use crate::{Logs, ReadOptions};

/// Lines that arrive within this time are stored in a single write.
const LINGER: Duration = Duration::from_millis(10);
const BATCH_BYTES: usize = 128 << 10;
/// The delay after a read ends while the container is still running. It doubles while reads keep failing.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// A read that stays open and idle for this long after its container has exited is abandoned and restarted.
const FINAL_READ_TIMEOUT: Duration = Duration::from_secs(1);

/// How long to skip possibly replayed lines while searching for the last stored line.
const REPLAY_TIMEOUT: Duration = Duration::from_secs(1);

const NOT_IN_ENGINE: &str = "they were no longer in Docker's log";
const ROTATED: &str = "Docker rotated its log while the node was catching up";
const POSITION_LOST: &str = "the node lost its read position, for example in a power failure";
const CLOCK_SET_BACK: &str = "the clock was set back, and the last stored line was no longer in Docker's log";

/// How a read ended.
enum ReadOutcome {
    /// The container exited, or Docker stopped.
    Closed,
    /// The read started after the last stored line.
    WindowTooSmall,
    /// The read returned neither the last stored line nor a later one.
    NotFound,
    /// Docker cannot read past a corrupt spot in its log file, for example after a power failure.
    Corrupt,
    /// Lines may have been skipped or repeated. Only a read without follow mode can determine which lines come next.
    Uncertain,
    /// Docker does not respond to a read with `tail`, for example after its log file was truncated.
    NoTail,
}

/// Why it is unknown which lines of the Docker log are stored.
#[derive(Clone, Copy)]
enum Uncertainty {
    /// The record of how far each container's Docker log had been read was lost. No line newer than `at_ns` had been
    /// stored when that happened.
    PositionLost { at_ns: u64 },
    /// The last stored line is gone, and the timestamps do not show which lines followed it.
    ClockSetBack,
}

pub(super) struct Reader {
    logs: Logs,
    handle: Arc<ReaderHandle>,
    /// The position after the stored lines.
    position: Option<Position>,
    /// The position at which a read last stalled.
    stalled_at: Option<Position>,
}

impl Reader {
    pub(super) fn new(logs: Logs, handle: Arc<ReaderHandle>) -> Reader {
        Reader { logs, handle, position: None, stalled_at: None }
    }

    /// Returns a gap (a marker for missing lines) if the container was removed before its log was read to the end.
    pub(super) async fn run(mut self) -> Option<LineBatch> {
        let mut requests = self.handle.requests.subscribe();
        let mut delay = INITIAL_BACKOFF;
        let mut failure = None;
        let mut fully_read_start_ms = None;
        loop {
            let request = requests.borrow_and_update().clone();
            if request.is_gone {
                break;
            }
            let before = self.position;
            failure = self.read().await.err();
            if failure.is_none() {
                fully_read_start_ms = Some(request.container.started_at_ms);
            } else if request.container.is_up || request.is_being_removed {
                // The previous read may have ended because Docker stopped, not because the container exited.
                fully_read_start_ms = None;
            }
            self.handle.progress.send_modify(|progress| {
                progress.last_request = Some(request.clone());
                progress.failure.clone_from(&failure);
            });
            if failure.is_none() && request.is_being_removed {
                // Wait until the container is gone or its removal is canceled. Another read would only race with the
                // removal.
                drop(requests.wait_for(|new| new.is_gone || !new.is_being_removed).await);
                continue;
            }
            let is_stuck = failure.is_some() && self.position == before;
            delay = if is_stuck { (delay * 2).min(MAX_BACKOFF) } else { INITIAL_BACKOFF };
            tokio::select! {
                () = sleep(delay), if failure.is_some() || request.container.is_up => {}
                _ = requests.changed() => {}
            }
        }
        if fully_read_start_ms == Some(requests.borrow().container.started_at_ms) {
            return None;
        }
        let cause = failure.map(|error| format!(": {}", error.message)).unwrap_or_default();
        let text = format!("the container was removed before its log was read to the end{cause}");
        Some(self.line_batch(vec![LogLine { time_ns: self.now_ns(), stream: LogStream::Lost, text }], None))
    }

    /// Stores all existing and new lines from Docker until the container exits.
    async fn read(&mut self) -> Result<(), UserError> {
        let id = self.handle.id();
        let log_stream = self.log_stream();
        let stored = move |disk: &mut Disk| Ok((disk.position(&id), disk.positions_lost_at_ns(&log_stream)));
        let (position, lost_at_ns) = self.logs.disk().with(stored).await?;
        self.set_position(position);
        self.logs.disk().with(Disk::ensure_space).await?;
        // If the read positions were lost, skip the lines up to the time of the loss. Ignore such a time if it is in
        // the future, because it would also cover the lines of a new container.
        if position.is_none() && (1..=self.now_ns()).contains(&lost_at_ns) {
            self.skip_uncertain(Uncertainty::PositionLost { at_ns: lost_at_ns }).await?;
        }
        let is_running = {
            let request = self.handle.requests.borrow();
            request.container.is_up && !request.is_being_removed
        };
        // Avoid follow mode if the stored position is in the future: the read would wait for a later line until the
        // clock has caught up.
        let mut window = Window::at(self.position, is_running && !self.is_ahead_of_clock());
        let mut has_followed = false;
        let mut abandoned = None;
        loop {
            has_followed |= window.follows;
            window = match self.read_window(window, &mut abandoned).await? {
                ReadOutcome::NotFound if window.can_widen => Window::ALL,
                ReadOutcome::NotFound if self.is_ahead_of_clock() => {
                    self.skip_uncertain(Uncertainty::ClockSetBack).await?;
                    Window::at(self.position, is_running)
                }
                // The read in follow mode ended, possibly because the container exited.
                ReadOutcome::NotFound if has_followed => return Ok(()),
                ReadOutcome::Closed | ReadOutcome::NotFound if is_running && !window.follows => {
                    Window::at(self.position, true)
                }
                ReadOutcome::Closed | ReadOutcome::NotFound => return Ok(()),
                ReadOutcome::Uncertain => Window::at(self.position, false),
                ReadOutcome::NoTail => Window::ALL,
                ReadOutcome::WindowTooSmall => window.widened(),
                ReadOutcome::Corrupt if window.tail == Some(0) => {
                    return Err(LogError::CorruptEngineLog.into());
                }
                ReadOutcome::Corrupt => window.narrowed(),
            };
        }
    }

    fn now_ns(&self) -> u64 {
        self.logs.parts().clock.now_ms().saturating_mul(1_000_000)
    }

    fn is_ahead_of_clock(&self) -> bool {
        self.position.is_some_and(|stored| stored.latest_ns / 1_000_000 > self.logs.parts().clock.now_ms())
    }

    /// Skips the lines that may or may not be stored, and records a gap for them.
    async fn skip_uncertain(&mut self, uncertainty: Uncertainty) -> Result<(), UserError> {
        let (mut since_ns, until_ns, reason) = match uncertainty {
            Uncertainty::PositionLost { at_ns } => (at_ns, at_ns, POSITION_LOST),
            // Make the gap cover all times, because lines that were rotated away may have had any timestamp.
            Uncertainty::ClockSetBack => (0, u64::MAX, CLOCK_SET_BACK),
        };
        let entire_log = ReadOptions { follow: false, since_ms: None, tail: None };
        let mut lines = self.logs.parts().engine.read(&self.handle.id(), entire_log);
        let mut skipped = None;
        while let Some(line) = lines.try_next().await?.filter(|line| line.time_ns <= until_ns) {
            if line.time_ns == 0 {
                // A line without a timestamp is partially written. Docker cannot read past it, and the lines after it
                // may also be stored already, so skip by time instead.
                skipped = Some(position_after_time(until_ns.min(self.now_ns())));
                break;
            }
            (skipped, since_ns) = (Some(advanced(skipped, line.time_ns)), since_ns.min(line.time_ns));
        }
        let gap = skipped.map(|skipped| LogLine {
            time_ns: skipped.latest_ns,
            stream: LogStream::Lost,
            text: reason.to_owned(),
        });
        let line_batch = self.line_batch(Vec::from_iter(gap), Some(skipped.unwrap_or_default()));
        self.append(LineBatch { gap_since_ns: since_ns, ..line_batch }).await
    }

    /// Stores the lines before `until_ns` that an abandoned read still yields. Returns whether the read reached that
    /// time.
    async fn drain_abandoned(&mut self, mut lines: Lines, until_ns: u64) -> Result<bool, UserError> {
        let (mut batch, mut bytes, mut position) = (Vec::new(), 0, self.position);
        let mut last_lines = LastLines::default();
        let is_reached = loop {
            let Ok(Some(Ok(line))) = timeout(FINAL_READ_TIMEOUT, lines.next()).await else { break false };
            if line.time_ns >= until_ns || line.time_ns == 0 || last_lines.compare(&line) != LineOrder::New {
                break line.time_ns >= until_ns;
            }
            position = Some(advanced(position, line.time_ns));
            bytes += line.text.len() + 1;
            batch.push(line);
            if bytes >= BATCH_BYTES {
                self.store(std::mem::take(&mut batch), position).await?;
                bytes = 0;
            }
        };
        self.store(batch, position).await.map(|()| is_reached)
    }

    /// Reads and stores the lines in `window`. `abandoned` is the last read that may have skipped lines. It stays open
    /// until another read finds the position, because only the open read can still access a file that log rotation has
    /// deleted.
    async fn read_window(&mut self, window: Window, abandoned: &mut Option<Lines>) -> Result<ReadOutcome, UserError> {
        let read_options = ReadOptions { follow: window.follows, since_ms: None, tail: window.tail };
        let generation = self.handle.requests.borrow().generation;
        // Disable stall detection if the last restart after a stall found no new lines. That stall was a false alarm,
        // which would only repeat.
        let detects_stalls = self.stalled_at.is_none() || self.stalled_at != self.position;
        let mut lines = stall::read(&self.logs, self.handle.id(), read_options, detects_stalls);
        let mut resume = Resume::new(self.position, window.tail);
        let mut batch = Vec::new();
        let mut bytes = 0;
        let mut position = self.position;
        let mut has_gap = self.position.is_none() && window.tail.is_some();
        let mut last_lines = LastLines::default();
        let mut flush_at = Instant::now();
        let outcome = loop {
            let wait_started_ms = self.logs.parts().clock.now_ms();
            let next = if batch.is_empty() {
                let first = self.next_line(&mut lines, generation).await;
                flush_at = Instant::now() + LINGER;
                Ok(first)
            } else {
                timeout_at(flush_at, lines.next()).await
            };
            let is_due = next.is_err();
            match next {
                Ok(None) if resume.is_seeking() => break Ok(ReadOutcome::NotFound),
                Ok(None) => break Ok(ReadOutcome::Closed),
                Ok(Some(Err(ReadError::Failed(error)))) => break Err(error),
                Ok(Some(Err(ReadError::NoTail))) => break Ok(ReadOutcome::NoTail),
                Ok(Some(Err(ReadError::Stalled))) => {
                    self.stalled_at = position;
                    break Ok(ReadOutcome::Uncertain);
                }
                Ok(Some(Ok(line))) if line.time_ns == 0 => break Ok(ReadOutcome::Corrupt),
                Ok(Some(Ok(line))) => {
                    match resume.classify(line.time_ns) {
                        Step::Skip => continue,
                        Step::Missed if window.can_widen => break Ok(ReadOutcome::WindowTooSmall),
                        Step::Missed => has_gap = true,
                        Step::Take => {}
                    }
                    let mut reason = NOT_IN_ENGINE;
                    if let Some(earlier) = abandoned.take().filter(|_| has_gap) {
                        // The abandoned read may have skipped a whole file, so the gap is still recorded.
                        if self.drain_abandoned(earlier, line.time_ns).await? {
                            reason = ROTATED;
                        }
                        position = self.position;
                    }
                    if window.follows
                        && !has_gap
                        && position.is_some_and(|before| may_have_skipped_lines(before.time_ns, &line, wait_started_ms))
                    {
                        *abandoned = Some(stream::iter([Ok(line)]).chain(lines).boxed());
                        break Ok(ReadOutcome::Uncertain);
                    }
                    match last_lines.compare(&line) {
                        LineOrder::New => {}
                        LineOrder::Earlier if skip_replay(&mut lines, position).await => continue,
                        LineOrder::Earlier | LineOrder::Same => break Ok(ReadOutcome::Uncertain),
                    }
                    if std::mem::take(&mut has_gap) {
                        batch.push(LogLine { time_ns: line.time_ns, stream: LogStream::Lost, text: reason.to_owned() });
                    }
                    position = Some(advanced(position, line.time_ns));
                    bytes += line.text.len() + 1;
                    batch.push(line);
                }
                Err(_) => {}
            }
            if is_due || bytes >= BATCH_BYTES {
                self.store(std::mem::take(&mut batch), position).await?;
                bytes = 0;
            }
        };
        self.store(batch, position).await?;
        outcome
    }

    /// Waits for a line. Returns `None` at the end of the read, or if the read hangs although a newer one was requested
    /// after `generation`.
    async fn next_line(&self, lines: &mut Lines, generation: u64) -> Option<Result<LogLine, ReadError>> {
        let mut requests = self.handle.requests.subscribe();
        tokio::select! {
            biased;
            line = lines.next() => return line,
            _ = requests.wait_for(|request| request.generation > generation || request.is_gone) => {}
        }
        timeout(FINAL_READ_TIMEOUT, lines.next()).await.ok().flatten()
    }

    async fn store(&mut self, lines: Vec<LogLine>, position: Option<Position>) -> Result<(), UserError> {
        if lines.is_empty() {
            return Ok(());
        }
        self.append(self.line_batch(lines, position)).await
    }

    async fn append(&mut self, line_batch: LineBatch) -> Result<(), UserError> {
        let position = line_batch.position.as_ref().map(|(_, position)| *position);
        self.logs.disk().append(line_batch).await?;
        self.set_position(position);
        Ok(())
    }

    /// Sets the stored position. `Position::default()` means that no line is stored yet.
    fn set_position(&mut self, position: Option<Position>) {
        self.position = position.filter(|position| position.time_ns != 0);
        let latest_ns = self.position.map_or(0, |position| position.latest_ns);
        self.handle.progress.send_modify(|progress| progress.latest_ns = latest_ns);
    }

    fn log_stream(&self) -> LogStreamId {
        let LoggedContainer { deployment, service, .. } = self.handle.requests.borrow().container.clone();
        LogStreamId { deployment, service, origin: self.logs.parts().node }
    }

    fn line_batch(&self, lines: Vec<LogLine>, position: Option<Position>) -> LineBatch {
        let parts = self.logs.parts();
        let container = self.handle.requests.borrow().container.clone();
        let revision = container.revision.or(self.position.map(|position| position.revision)).unwrap_or(0);
        let source = Source { replica: container.replica.to_string(), revision, host: parts.hostname.to_string() };
        LineBatch {
            log_stream: self.log_stream(),
            source: Arc::new(source),
            lines,
            gap_since_ns: self
                .position
                .map_or(container.started_at_ms.saturating_mul(1_000_000), |stored| stored.time_ns),
            position: position.map(|position| (container.id, Position { revision, ..position })),
        }
    }
}

/// Skips lines up to the one at `position`. Returns whether that line arrived, which proves that the lines were a
/// replay.
async fn skip_replay(lines: &mut Lines, position: Option<Position>) -> bool {
    let mut resume = Resume::new(position, None);
    let found = async {
        while resume.is_seeking() {
            let Some(Ok(line)) = lines.next().await else { return false };
            if resume.classify(line.time_ns) == Step::Missed {
                return false;
            }
        }
        true
    };
    timeout(REPLAY_TIMEOUT, found).await.unwrap_or(false)
}
