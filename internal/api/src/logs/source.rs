//! Reads the log of one container from the node that has it, and serves the logs of this node to other nodes.

use futures_util::{StreamExt, stream};
use jaco_proto::{to_status, v1};
use jaco_types::{NodeId, UserError};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::Api;
use crate::answer_stream::AnswerStream;
use crate::daemon::{LogOptions, ReplicaLogLine};
use crate::node::Target;

/// Maximum number of lines of a log that wait for another node to take them.
const LINES_FOR_NODE: usize = 16;

impl Api {
    /// Sends the log of a container into `lines`, until it ends or the receiver is dropped.
    pub(super) async fn read_log(
        &self,
        node: NodeId,
        container_id: String,
        options: LogOptions,
        lines: mpsc::Sender<ReplicaLogLine>,
    ) -> Result<(), UserError> {
        match self.target_by_id(node)? {
            Target::Own => self.parts().containers.logs(container_id, options, lines).await,
            Target::Other(node) => self.parts().other_nodes.logs(*node, container_id, options, lines).await,
        }
    }

    /// The log of a container of this node, for an operator who called another node.
    pub(crate) fn logs_for_node(&self, request: v1::NodeLogsRequest) -> AnswerStream<v1::LogsResponse> {
        let v1::NodeLogsRequest { container_id, replica_id, follow, since_ms, tail } = request;
        let (containers, host) = (self.parts().containers.clone(), self.parts().hostname.clone());
        let (sender, lines) = mpsc::channel(LINES_FOR_NODE);
        let reading = async move { containers.logs(container_id, LogOptions { follow, since_ms, tail }, sender).await };
        let lines = ReceiverStream::new(lines).map(move |line| {
            let event = v1::logs_response::Event::Line(to_wire(line, &replica_id, host.as_str()));
            Ok(v1::LogsResponse { event: Some(event) })
        });
        // The stream polls the reading, so that both end together. A failed reading ends the stream with its error.
        let failure =
            stream::once(reading).filter_map(|read| async move { read.err().map(|error| Err(to_status(&error))) });
        Box::pin(stream::select(lines, failure))
    }
}

pub(super) fn to_wire(line: ReplicaLogLine, replica_id: &str, host: &str) -> v1::LogLine {
    v1::LogLine {
        replica_id: replica_id.to_owned(),
        host: host.to_owned(),
        stream: line.stream.to_owned(),
        ts_ms: line.ts_ms,
        line: line.line,
        ..Default::default()
    }
}
