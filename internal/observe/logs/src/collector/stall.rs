//! Detects when a read in follow mode stops receiving lines that Docker has.
//!
//! If Docker 20.10 rotates a log while sending the first lines, it stays on the old file until the next rotation, and
//! then skips a whole file. Whenever the read is idle, Docker is therefore queried for its last line, until the read
//! has once been seen to include that line.
//!
//! On any Docker version, a read also stalls when an operator truncates the log file, so the query is repeated after
//! longer idle periods from then on. After a truncation, and until the next rotation, Docker hangs on every tail
//! request and serves only reads of the whole log.

use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use jaco_types::{LogLine, LogStream, UserError};
use tokio::time::timeout;

use super::replay::{LONG_LINE_BYTES, SHORTEST_FILE_NS};
use crate::{Answers, Logs, Reading};

const SILENCE: Duration = Duration::from_nanos(SHORTEST_FILE_NS);
/// How long Docker may take to send a line that it is known to have.
const PATIENCE: Duration = Duration::from_secs(1);
/// The initial and the maximum idle time after which a live read is checked.
const MIN_LIVE_SILENCE: Duration = Duration::from_secs(10);
const MAX_LIVE_SILENCE: Duration = Duration::from_secs(60);

/// Why a read cannot continue.
pub(super) enum Broken {
    Failed(UserError),
    Stalled,
    /// Docker has not started sending the tail.
    NoTail,
}

pub(super) type Lines = BoxStream<'static, Result<LogLine, Broken>>;

pub(super) fn read(logs: &Logs, container: String, reading: Reading, is_watched: bool) -> Lines {
    let lines = read_watched(logs, container, reading, is_watched);
    if reading.tail.is_none_or(|tail| tail == 0) {
        return lines;
    }
    // A tail is requested only if the log has had lines, so the first line is due immediately.
    let begun = async move {
        match timeout(MIN_LIVE_SILENCE, StreamExt::into_future(lines)).await {
            Ok((Some(first), rest)) => stream::iter([first]).chain(rest).boxed(),
            Ok((None, _)) => stream::empty().boxed(),
            Err(_) => stream::iter([Err(Broken::NoTail)]).boxed(),
        }
    };
    stream::once(begun).flatten().boxed()
}

fn read_watched(logs: &Logs, container: String, reading: Reading, is_watched: bool) -> Lines {
    let lines = logs.parts().engine.read(&container, reading);
    if !reading.follow || !is_watched {
        return lines.map_err(Broken::Failed).boxed();
    }
    let watched = Watched {
        logs: logs.clone(),
        container,
        lines,
        last_ns: None,
        owed_ns: None,
        unfinished_on: None,
        patience: SILENCE,
        is_live: false,
    };
    stream::unfold(watched, async |mut watched| Some((watched.next().await?, watched))).boxed()
}

/// Returns the last line in Docker's log, or its last chunk.
pub(super) async fn engines_last(logs: &Logs, container: &str) -> Result<Option<LogLine>, UserError> {
    let last = logs.parts().engine.read(container, Reading { follow: false, since_ms: None, tail: Some(1) });
    last.try_fold(None, async |_, line| Ok(Some(line))).await
}

struct Watched {
    logs: Logs,
    container: String,
    lines: Answers<LogLine>,
    /// The timestamp of the last received line.
    last_ns: Option<u64>,
    /// The timestamp of a line that Docker has but has not sent yet.
    owed_ns: Option<u64>,
    /// The output stream of that line, if the line may be incomplete. A read withholds a long line until it is
    /// complete, while the other output stream continues.
    unfinished_on: Option<LogStream>,
    /// How long to wait for the next line.
    patience: Duration,
    /// Whether the read was seen to include Docker's last line.
    is_live: bool,
}

impl Watched {
    async fn next(&mut self) -> Option<Result<LogLine, Broken>> {
        let mut live_silence = MIN_LIVE_SILENCE;
        let mut was_unanswered = false;
        let line = loop {
            if self.last_ns.is_none() {
                break self.lines.next().await;
            }
            match timeout(if self.is_live { live_silence } else { self.patience }, self.lines.next()).await {
                Ok(line) => break line,
                Err(_) if self.owed_ns.is_some() => return Some(Err(Broken::Stalled)),
                Err(_) if self.is_live => live_silence = MAX_LIVE_SILENCE,
                Err(_) => {}
            }
            let Ok(Ok(last)) = timeout(PATIENCE, engines_last(&self.logs, &self.container)).await else {
                // A busy Docker daemon is no reason to abandon a working read, so retry once.
                if self.is_live && !was_unanswered {
                    (was_unanswered, live_silence) = (true, MIN_LIVE_SILENCE);
                    continue;
                }
                return Some(Err(Broken::Stalled));
            };
            was_unanswered = false;
            let owed = last.filter(|last| Some(last.time_ns) > self.last_ns);
            self.unfinished_on =
                owed.as_ref().filter(|last| last.text.len() >= LONG_LINE_BYTES - 1).map(|last| last.stream);
            self.patience = if self.unfinished_on.is_some() { Duration::MAX } else { PATIENCE };
            (self.is_live, self.owed_ns) = (owed.is_none(), owed.map(|last| last.time_ns));
        };
        let line = match line? {
            Ok(line) => line,
            Err(error) => return Some(Err(Broken::Failed(error))),
        };
        if self.unfinished_on.is_some_and(|stream| stream != line.stream) {
            return Some(Ok(line));
        }
        self.last_ns = Some(line.time_ns);
        match self.owed_ns.take_if(|owed_ns| line.time_ns >= *owed_ns) {
            Some(owed_ns) if line.time_ns > owed_ns => Some(Err(Broken::Stalled)),
            Some(_) => {
                (self.patience, self.unfinished_on) = (SILENCE, None);
                Some(Ok(line))
            }
            None => Some(Ok(line)),
        }
    }
}
