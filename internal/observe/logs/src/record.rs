//! Stores log lines that do not come from a container: build output and failed ingress requests.

use std::sync::Arc;

use jaco_types::{DeploymentName, LogLine, LogStream, ReplicaId, ServiceName, UserError};

use crate::Logs;
use crate::block::Source;
use crate::disk::{LineBatch, LogStreamId};

/// The service, replica and revision that recorded lines are attributed to.
pub struct Subject {
    /// The deployment.
    pub deployment: DeploymentName,
    /// The service whose logs the line is stored with.
    pub service: ServiceName,
    /// The replica. If `None`, the name of the line's output stream is used instead.
    pub replica: Option<ReplicaId>,
    /// The revision, or 0 if there is none.
    pub revision: u64,
}

impl Logs {
    /// Stores lines from one output stream, at most a few hundred kilobytes in total.
    ///
    /// Errors: `disk_full`, or `internal` for any other disk error. A gap (a marker for missing lines) is later stored
    /// in their place.
    pub async fn record(&self, subject: Subject, lines: Vec<LogLine>) -> Result<(), UserError> {
        let (parts, Subject { deployment, service, replica, revision }) = (self.parts(), subject);
        let (Some(first), Some(last)) = (lines.first(), lines.last()) else { return Ok(()) };
        let stream = first.stream;
        let since_ns = first.time_ns;
        let time_ns = last.time_ns;
        let replica = replica.map_or_else(|| stream.as_str().to_owned(), |replica| replica.to_string());
        let source = Arc::new(Source { replica, revision, host: parts.hostname.to_string() });
        let log_stream = LogStreamId { deployment, service, origin: parts.node };
        let batch = LineBatch { log_stream: log_stream.clone(), source, lines, gap_since_ns: 0, position: None };
        self.disk().append(batch).await.inspect_err(|error| {
            let description = if stream == LogStream::Build { "build output" } else { "failed requests" };
            let text = format!("{description} could not be stored: {}", error.message);
            let lines = vec![LogLine { time_ns, stream: LogStream::Lost, text }];
            // The gap applies to the whole service, so that a search finds it regardless of the requested source.
            self.0.gaps.add(&LineBatch {
                log_stream,
                source: Arc::default(),
                lines,
                gap_since_ns: since_ns,
                position: None,
            });
        })
    }
}
