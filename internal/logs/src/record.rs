//! Stores lines that no container has printed: those of builds, and the failed requests of the ingress.

use std::sync::Arc;

use jaco_types::{DeploymentName, LogLine, ReplicaId, ServiceName, UserError};

use crate::Logs;
use crate::block::Source;
use crate::disk::{Printed, SeriesName};

/// What a line is about.
pub struct Subject {
    /// The deployment.
    pub deployment: DeploymentName,
    /// The service, among whose lines it is stored.
    pub service: ServiceName,
    /// Without one, the name of the line's stream takes its place.
    pub replica: Option<ReplicaId>,
    /// 0 if there is none.
    pub revision: u64,
}

impl Logs {
    /// Stores lines of one stream, of some hundred kilobytes at most.
    ///
    /// Errors: `disk_full`, or `internal` for another error of the disk.
    pub async fn record(&self, subject: Subject, lines: Vec<LogLine>) -> Result<(), UserError> {
        let (parts, Subject { deployment, service, replica, revision }) = (self.parts(), subject);
        let Some(first) = lines.first() else { return Ok(()) };
        let replica = replica.map_or_else(|| first.stream.as_str().to_owned(), |replica| replica.to_string());
        let source = Arc::new(Source { replica, revision, host: parts.hostname.to_string() });
        let series = SeriesName { deployment, service, origin: parts.node };
        self.disk().append(Printed { series, source, lines, gap_since_ns: 0, position: None }).await
    }
}
