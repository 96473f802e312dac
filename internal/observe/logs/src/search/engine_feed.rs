//! Reads a container's log from Docker on a node without stored logs, and filters it with the search.

use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt};
use jaco_proto::v1;
use jaco_proto::v1::logs_response::Event;
use jaco_state::View;
use jaco_types::{LogStream, Node, ReplicaDesired, ReplicaObserved, UserError};

use super::SearchContext;
use crate::block::{Candidate, Source};
use crate::{ReadOptions, ResponseStream};

/// Returns the same messages as a node search, but without cursors from which to resume, or `None` if the replica has
/// no container.
pub(super) fn open(
    context: &SearchContext,
    view: &View,
    (node, replica): (&Node, &ReplicaObserved),
    read_options: ReadOptions,
) -> Option<ResponseStream<v1::LogsResponse>> {
    let request = v1::NodeLogsRequest {
        container_id: replica.container_id.clone()?,
        replica_id: replica.id.to_string(),
        follow: read_options.follow,
        since_ms: read_options.since_ms,
        tail: read_options.tail,
    };
    let parts = context.logs.parts();
    let lines =
        if node.id == parts.node { context.logs.read_engine(&request) } else { parts.peers.read_engine(node, request) };
    let revision = view.get::<ReplicaDesired>(replica.id.as_str()).map_or(0, |desired| desired.revision);
    let source = Source { replica: replica.id.to_string(), revision, host: node.hostname.to_string() };
    let query = Arc::clone(&context.query);
    let service = replica.service.to_string();
    let id = replica.id.clone();
    let apply_query = move |message: v1::LogsResponse| {
        let mut lines = Vec::new();
        // Docker rounds `since` to whole seconds.
        if let Some(Event::Line(line)) = message.event
            && read_options.since_ms.is_none_or(|since_ms| line.ts_ms >= since_ms)
        {
            let ts_ns = line.ts_ns.max(line.ts_ms.saturating_mul(1_000_000));
            if query.matches(&Candidate {
                source: &source,
                since_ns: ts_ns,
                time_ns: ts_ns,
                stream: LogStream::Stdout,
                text: &line.line,
            }) {
                let (replica_id, host) = (source.replica.clone(), source.host.clone());
                lines.push(v1::LogLine { replica_id, host, service: service.clone(), revision, ts_ns, ..line });
            }
        }
        v1::LogsResponse { event: Some(Event::Lines(v1::LogLines { lines, cursor: None })) }
    };
    let add_replica_id = move |error: UserError| UserError {
        message: format!("cannot read the logs of {id}: {}", error.message),
        ..error
    };
    Some(lines.map_ok(apply_query).map_err(add_replica_id).boxed())
}
