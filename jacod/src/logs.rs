//! Reads logs of containers, on this node and on others.

use std::sync::Arc;

use futures_util::StreamExt;
use jaco_api::{AnswerStream, LogOptions, LogSource, NodeLogs, ReplicaLogLine};
use jaco_client::NodeClient;
use jaco_proto::{to_status, v1};
use jaco_runtime::{OutputStream, Runtime};
use jaco_state::{BoxFuture, Store};
use jaco_types::{ErrorCode, Node, NodeId, UserError};
use tokio::sync::mpsc;

use crate::other_nodes::unreachable;

/// Most lines of a log that wait for the network.
const LOG_LINES: usize = 16;

/// Serves the logs of this node's containers to other nodes. The source only reads containers of this cluster.
pub(crate) struct OwnLogs {
    pub(crate) source: Arc<dyn LogSource>,
    pub(crate) node: NodeId,
    pub(crate) host: String,
}

impl NodeLogs for OwnLogs {
    fn logs(&self, request: v1::NodeLogsRequest) -> AnswerStream<v1::LogsResponse> {
        let options = LogOptions { follow: request.follow, since_ms: request.since_ms, tail: request.tail };
        let (sender, lines) = mpsc::channel(LOG_LINES);
        let reading = self.source.read(self.node, request.container_id, options, sender);
        let (replica_id, host) = (request.replica_id, self.host.clone());
        let lines =
            tokio_stream::wrappers::ReceiverStream::new(lines).map(move |line| Ok(message(line, &replica_id, &host)));
        // The stream polls the reading, so that both end together. A failed reading ends the stream with its error.
        let failure = futures_util::stream::once(reading)
            .filter_map(|read| async move { read.err().map(|error| Err(to_status(&error))) });
        Box::pin(futures_util::stream::select(lines, failure))
    }
}

fn message(line: ReplicaLogLine, replica_id: &str, host: &str) -> v1::LogsResponse {
    v1::LogsResponse {
        event: Some(v1::logs_response::Event::Line(v1::LogLine {
            replica_id: replica_id.to_owned(),
            host: host.to_owned(),
            stream: line.stream.to_owned(),
            ts_ms: line.ts_ms,
            line: line.line,
        })),
    }
}

/// Reads logs of any container in the cluster: on this node from the engine, on other nodes through their daemons.
pub(crate) struct ClusterLogs {
    pub(crate) own: NodeId,
    pub(crate) local: Arc<dyn LogSource>,
    pub(crate) node_client: Option<NodeClient>,
    pub(crate) store: Arc<dyn Store>,
}

impl LogSource for ClusterLogs {
    fn read(
        &self,
        node: NodeId,
        container_id: String,
        options: LogOptions,
        lines: mpsc::Sender<ReplicaLogLine>,
    ) -> BoxFuture<'static, Result<(), UserError>> {
        if node == self.own {
            return self.local.read(node, container_id, options, lines);
        }
        let member = self.store.view().get::<Node>(&node.to_string()).cloned();
        let node_client = self.node_client.clone();
        Box::pin(async move {
            let (Some(member), Some(node_client)) = (member, node_client) else {
                return Err(UserError::new(ErrorCode::NodeNotFound, "the node that ran it is no member any more"));
            };
            let request = v1::NodeLogsRequest {
                container_id,
                replica_id: String::new(),
                follow: options.follow,
                since_ms: options.since_ms,
                tail: options.tail,
            };
            let opened = node_client.logs(node, &member.cluster_address, request).await;
            let mut stream = opened.map_err(|error| unreachable(&member, error))?;
            loop {
                let next = tokio::select! {
                    () = lines.closed() => return Ok(()),
                    next = stream.next() => next.transpose(),
                };
                let line = match next.map_err(|status| jaco_proto::from_status(&status))? {
                    None => return Ok(()),
                    Some(v1::LogsResponse { event: Some(v1::logs_response::Event::Line(line)) }) => line,
                    Some(_) => continue,
                };
                let stream = if line.stream == "stderr" { "stderr" } else { "stdout" };
                let line = ReplicaLogLine { stream, ts_ms: line.ts_ms, line: line.line };
                if lines.send(line).await.is_err() {
                    return Ok(());
                }
            }
        })
    }
}

/// Reads logs of containers on this node. The node in the request is ignored.
pub(crate) struct RuntimeLogs(pub(crate) Arc<Runtime>);

impl LogSource for RuntimeLogs {
    fn read(
        &self,
        _node: NodeId,
        container_id: String,
        options: LogOptions,
        lines: mpsc::Sender<ReplicaLogLine>,
    ) -> BoxFuture<'static, Result<(), UserError>> {
        let options = jaco_runtime::LogOptions {
            follow: options.follow,
            since: options.since_ms.map(|ms| ms / 1000),
            tail: options.tail.map(u64::from),
        };
        let mut stream = self.0.logs(&container_id, options);
        Box::pin(async move {
            loop {
                let next = tokio::select! {
                    () = lines.closed() => return Ok(()),
                    next = stream.next() => next,
                };
                let line = match next {
                    None => return Ok(()),
                    Some(Err(error)) => return Err(UserError::new(ErrorCode::DockerError, error.to_string())),
                    Some(Ok(line)) => line,
                };
                let line = ReplicaLogLine {
                    stream: match line.stream {
                        OutputStream::Stdout => "stdout",
                        OutputStream::Stderr => "stderr",
                    },
                    ts_ms: millis_of(&line.ts),
                    line: line.line,
                };
                if lines.send(line).await.is_err() {
                    return Ok(());
                }
            }
        })
    }
}

/// The engine's time stamp as milliseconds since the Unix epoch; 0 without one.
fn millis_of(timestamp: &str) -> u64 {
    humantime::parse_rfc3339_weak(timestamp)
        .ok()
        .and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok())
        .and_then(|since| u64::try_from(since.as_millis()).ok())
        .unwrap_or_default()
}
