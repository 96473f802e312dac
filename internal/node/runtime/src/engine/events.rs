//! Defines the Docker calls that report container events.

use futures_util::stream::BoxStream;

use super::{Call, EngineError};

/// An event of one of this cluster's containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerEvent {
    /// The container ID.
    pub container: String,
    /// Docker's name for the event, such as `start`, `die` or `health_status: healthy`.
    pub action: String,
    /// For a `kill` event, the signal that Docker sent to the container.
    pub signal: Option<SentSignal>,
    /// For an `oom` event, when the kernel killed one of the container's processes.
    pub oom_kill_ms: Option<u64>,
}

/// A signal that Docker sent to a container, for `docker stop`, `docker kill` or its own shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SentSignal {
    /// The signal number, or 0 if Docker reports none.
    pub number: i32,
    /// Milliseconds since the Unix epoch, on Docker's clock.
    pub at_ms: u64,
}

/// Docker's history from before `jacod` connected.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EngineHistory {
    /// When Docker started, in milliseconds since the Unix epoch, if known.
    pub started_at_ms: Option<u64>,
    /// Recent `kill` events. Docker keeps its last 256 events of all kinds in memory.
    pub signals: Vec<ContainerEvent>,
}

/// The part of [`super::Engine`] that reports container events.
pub trait EngineEvents {
    /// Streams the events of containers with this label value, starting at `since` (seconds since the Unix epoch).
    /// Health check exec events are excluded. When the connection breaks, the stream ends, possibly after an error.
    fn events<'a>(
        &'a self,
        label: &'a str,
        value: &'a str,
        since: u64,
    ) -> BoxStream<'a, Result<ContainerEvent, EngineError>>;
    /// Returns the history that Docker still has for containers with this label value.
    fn history<'a>(&'a self, label: &'a str, value: &'a str) -> Call<'a, EngineHistory>;
}
