//! Defines log lines and the containers that produce them.

use crate::{DeploymentName, ReplicaId, ServiceName};

/// The source of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogStream {
    /// Standard output, or all output if the container has a TTY.
    Stdout,
    /// Standard error.
    Stderr,
    /// A gap marker that replaces missing lines. Its text gives the reason.
    Lost,
    /// A request that the ingress (the built-in reverse proxy) responded to with a 5xx status, as a JSON object.
    Ingress,
    /// The output of an image build.
    Build,
}

impl LogStream {
    /// Returns the name used in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            LogStream::Stdout => "stdout",
            LogStream::Stderr => "stderr",
            LogStream::Lost => "lost",
            LogStream::Ingress => "ingress",
            LogStream::Build => "build",
        }
    }
}

/// A log line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLine {
    /// Docker's timestamp, in nanoseconds since the Unix epoch. It is 0 for an error from Docker itself. Timestamps are
    /// not monotonic.
    pub time_ns: u64,
    /// The source of the line.
    pub stream: LogStream,
    /// The text, without its newline. Invalid UTF-8 is replaced.
    pub text: String,
}

/// A replica's container that has been started at least once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoggedContainer {
    /// The Docker container ID.
    pub id: String,
    /// The deployment.
    pub deployment: DeploymentName,
    /// The service or job.
    pub service: ServiceName,
    /// The replica.
    pub replica: ReplicaId,
    /// The revision that the container belongs to. `None` if it can no longer be determined from the cluster state.
    pub revision: Option<u64>,
    /// When the container last started, in milliseconds since the Unix epoch.
    pub started_at_ms: u64,
    /// Whether the container's process exists.
    pub is_up: bool,
    /// False if the log driver is `none`.
    pub has_log: bool,
}
