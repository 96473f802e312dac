//! Writes structured logs: to the journal under systemd, as text on a terminal, and otherwise as JSON lines.
//!
//! The level can be changed while the daemon runs. The newest lines are kept in memory, and repeated library messages
//! are suppressed.

mod journal;
mod recent;
mod repeats;
mod traces;

use std::io::IsTerminal;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Mutex, PoisonError};

use jaco_data_plane::{Log, LogRecord, LogSender};
use jaco_types::{ErrorCode, TRACE_TARGET, UserError};
use tracing::Subscriber;
use tracing_subscriber::layer::{Layered, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry, reload};

use crate::config::{Config, LogLevel};

use journal::Journal;
pub(crate) use recent::RecentLines;
use recent::RecentLinesOfDaemon;
use repeats::RepeatFilter;

/// The subscriber below the filter: all outputs that receive the events that pass it.
type Outputs = Layered<Box<dyn Layer<Registry> + Send + Sync>, Registry>;

/// Where log lines go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    Journal,
    Json,
    Text,
}

/// The current log level, and the handle for changing it.
#[derive(Clone)]
pub(crate) struct Logging {
    level: Arc<Mutex<LogLevel>>,
    filter: reload::Handle<EnvFilter, Outputs>,
    recent: RecentLines,
    has_traces: bool,
}

impl Logging {
    /// Initializes logging for the process. Must be called once, inside the Tokio runtime and before anything else.
    pub(crate) fn start(config: &Config) -> Result<Logging, anyhow::Error> {
        let level = config.log_level;
        let traces = traces::layer(config)?;
        let has_traces = traces.is_some();
        let recent = RecentLines::default();
        let in_memory = tracing_subscriber::fmt::layer().json().flatten_event(true).with_writer(recent.clone());
        let outputs = RepeatFilter::default().and_then(in_memory).and_then(traces).and_then(output(None)?);
        let (subscriber, handle) = filtered(outputs.boxed(), filter(level, has_traces));
        subscriber.try_init()?;
        Ok(Logging { level: Arc::new(Mutex::new(level)), filter: handle, recent, has_traces })
    }

    /// Returns the newest log lines.
    pub(crate) fn recent(&self) -> &RecentLines {
        &self.recent
    }

    /// Returns a function that writes the data plane's records to this process's outputs.
    pub(crate) fn data_plane_writer(&self) -> impl Fn(LogRecord) + Send + Sync + use<> {
        let (recent, journal) = (self.recent.clone(), Journal::open(None).ok());
        move |record| match record {
            LogRecord::Json(line) => recent.push(&line),
            LogRecord::Journal(entry) => journal.iter().for_each(|journal| journal.write(&entry)),
        }
    }
}

/// Initializes logging for a helper process, which exports no traces.
pub(crate) fn start_for_helper(config: &Config) -> Result<(), anyhow::Error> {
    let (subscriber, _) = filtered(output(None)?, filter(config.log_level, false));
    Ok(subscriber.try_init()?)
}

/// Initializes logging for the data plane process.
pub(crate) fn start_for_data_plane() -> Result<Log, anyhow::Error> {
    let mut log = Log::default();
    let daemon = log.sender.clone();
    let in_memory = tracing_subscriber::fmt::layer().json().flatten_event(true);
    let in_memory = in_memory.with_writer(move || RecentLinesOfDaemon(daemon.clone()));
    let outputs = RepeatFilter::default().and_then(in_memory).and_then(output(Some(log.sender.clone()))?);
    let (subscriber, handle) = filtered(outputs.boxed(), filter(LogLevel::Info, false));
    subscriber.try_init()?;
    log.set_level = Box::new(move |name| {
        let _best_effort = LogLevel::parse(name).map(|level| handle.reload(filter(level, false)));
    });
    Ok(log)
}

/// `daemon` writes journal entries on behalf of this process.
fn output(daemon: Option<LogSender>) -> std::io::Result<Box<dyn Layer<Registry> + Send + Sync>> {
    Ok(match target(stderr_is_the_journal(), std::io::stderr().is_terminal()) {
        Target::Journal => Journal::open(daemon)?.boxed(),
        Target::Json => {
            tracing_subscriber::fmt::layer().json().flatten_event(true).with_writer(std::io::stderr).boxed()
        }
        Target::Text => tracing_subscriber::fmt::layer().with_writer(std::io::stderr).boxed(),
    })
}

/// Adds the filter as the outermost layer. If an output has its own filter, only the outermost layer can disable a
/// callsite permanently. Anywhere else, the filter would be evaluated for each of the many debug statements in Raft and
/// HTTP/2.
fn filtered(
    outputs: Box<dyn Layer<Registry> + Send + Sync>,
    filter: EnvFilter,
) -> (impl Subscriber + Send + Sync, reload::Handle<EnvFilter, Outputs>) {
    let (filter, handle) = reload::Layer::new(filter);
    (tracing_subscriber::registry().with(outputs).with(filter), handle)
}

/// Whether stderr is connected to the journal. The environment variable alone does not prove that, because every
/// process that a unit starts inherits it.
fn stderr_is_the_journal() -> bool {
    let stream = std::env::var("JOURNAL_STREAM").unwrap_or_default();
    std::fs::metadata("/proc/self/fd/2").is_ok_and(|stderr| stream == format!("{}:{}", stderr.dev(), stderr.ino()))
}

/// Prefers the journal, because it preserves an event's fields. A terminal gets text, and anything else gets JSON.
fn target(journal: bool, terminal: bool) -> Target {
    match (journal, terminal) {
        (true, _) => Target::Journal,
        (false, true) => Target::Text,
        (false, false) => Target::Json,
    }
}

/// JACO's crates log at this level, and libraries at `warn` at most, because their debug output would drown out ours.
fn filter(level: LogLevel, has_traces: bool) -> EnvFilter {
    let level = level.as_str();
    let library_level = if level == "error" { "error" } else { "warn" };
    let traces = if has_traces { "info" } else { library_level };
    // A directive applies to all targets that start with its name.
    EnvFilter::new(format!("{library_level},jaco={level},{TRACE_TARGET}={traces}"))
}

impl Logging {
    pub(crate) fn level(&self) -> String {
        self.level.lock().unwrap_or_else(PoisonError::into_inner).as_str().to_owned()
    }

    pub(crate) fn set_level(&self, text: &str) -> Result<(), UserError> {
        let level = LogLevel::parse(text).ok_or_else(|| {
            UserError::new(
                ErrorCode::ValidationFailed,
                format!("{text:?} is not a log level; use debug, info, warn or error"),
            )
            .with("field", "level")
        })?;
        self.filter
            .reload(filter(level, self.has_traces))
            .map_err(|error| UserError::internal("cannot change the log level", error))?;
        *self.level.lock().unwrap_or_else(PoisonError::into_inner) = level;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    #[test]
    fn the_journal_comes_first_then_the_terminal() {
        assert_eq!(target(true, true), Target::Journal);
        assert_eq!(target(false, true), Target::Text);
        assert_eq!(target(false, false), Target::Json);
    }

    #[test]
    fn debug_callsite_stays_disabled_until_the_level_changes() {
        let span = tracing::subscriber::with_default(tracing_subscriber::registry(), || tracing::debug_span!("step"));
        let debug_line = span.metadata().unwrap();
        let with_own_filter = tracing_subscriber::fmt::layer().with_filter(tracing::metadata::LevelFilter::TRACE);
        let (subscriber, handle) = filtered(with_own_filter.boxed(), filter(LogLevel::Info, false));
        assert!(subscriber.register_callsite(debug_line).is_never());
        handle.reload(filter(LogLevel::Debug, false)).unwrap();
        assert!(!subscriber.register_callsite(debug_line).is_never());
    }

    #[test]
    fn libraries_are_quieter_than_our_own_crates() {
        let subscriber = |level| tracing_subscriber::registry().with(filter(level, false));
        tracing::subscriber::with_default(subscriber(LogLevel::Debug), || {
            assert!(tracing::enabled!(target: "jacod::daemon", Level::DEBUG));
            assert!(tracing::enabled!(target: "jaco_certificates::work", Level::DEBUG));
            assert!(!tracing::enabled!(target: TRACE_TARGET, Level::INFO));
            assert!(!tracing::enabled!(target: "h2", Level::INFO));
            assert!(tracing::enabled!(target: "h2", Level::WARN));
        });
        tracing::subscriber::with_default(subscriber(LogLevel::Error), || {
            assert!(!tracing::enabled!(target: "h2", Level::WARN));
        });
    }
}
