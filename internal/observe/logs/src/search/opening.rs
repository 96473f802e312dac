//! Queries all nodes for their stored log lines, and determines which nodes are missing.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::StreamExt;
use futures_util::future::join_all;
use jaco_proto::v1;
use jaco_proto::v1::logs_response::Event;
use jaco_state::View;
use jaco_types::{ErrorCode, Node, NodeId, UserError};
use tokio::time::timeout;

use super::merge::Feed;
use super::{FIRST_RESPONSE_TIMEOUT, SearchContext, engine_feed, has_no_stored_logs};
use crate::disk::LogStreamId;
use crate::error::LogError;
use crate::shared_disk::Cursor;
use crate::{ReadOptions, ResponseStream, is_down};

#[derive(Default)]
pub(super) struct OpenedSearch {
    pub(super) feeds: Vec<Feed>,
    /// For each log stream, the sequence number that follows all lines in `feeds`.
    pub(super) cursor: Cursor,
    /// The warnings, each with its hostname.
    pub(super) warnings: Vec<(String, String)>,
    /// The missing nodes that the warnings mention.
    pub(super) warned_nodes: BTreeSet<NodeId>,
}

impl OpenedSearch {
    pub(super) fn has_stored_logs(&self) -> bool {
        self.origins().next().is_some()
    }

    fn origins(&self) -> impl Iterator<Item = NodeId> {
        self.cursor.keys().filter_map(|log_stream| LogStreamId::parse(log_stream)).map(|log_stream| log_stream.origin)
    }
}

type FirstResponse = Result<(Cursor, ResponseStream<v1::LogsResponse>), UserError>;

pub(super) async fn open(context: &SearchContext) -> OpenedSearch {
    let view = context.logs.parts().store.view();
    let local_node = context.logs.parts().node;
    let down = view.list::<Node>().filter(|node| node.id != local_node && is_down(&view, node.id));
    let mut missing = BTreeMap::from_iter(down.map(|node| (node.id, "the node is down".to_owned())));
    // Each node returns its copies of the missing nodes' lines, so all nodes are queried again whenever another one
    // turns out to be missing.
    let responses = loop {
        let mut nodes = Vec::from_iter(view.list::<Node>().filter(|node| !missing.contains_key(&node.id)));
        let request =
            v1::NodeLogSearch { answering: nodes.iter().map(|node| node.id.0).collect(), ..context.request.clone() };
        if let Some(only) = context.only_node.filter(|only| nodes.iter().any(|node| node.id == *only)) {
            nodes.retain(|node| node.id == only);
        }
        let mut first_responses = Vec::new();
        for node in &nodes {
            first_responses.push(first_response(context.query_node(node, request.clone())));
        }
        let responses = Vec::from_iter(nodes.into_iter().zip(join_all(first_responses).await));
        let known = missing.len();
        for (node, response) in &responses {
            if let Some(error) = response.as_ref().err().filter(|error| !has_no_stored_logs(error)) {
                let reason =
                    if error.code == ErrorCode::Unreachable { "the node is not responding" } else { &error.message };
                missing.insert(node.id, reason.to_owned());
            }
        }
        if missing.len() == known {
            break responses;
        }
    };
    let mut opened = OpenedSearch::default();
    for (node, response) in responses {
        match response {
            Ok((cursor, responses)) => {
                for (log_stream, next) in cursor {
                    let known = opened.cursor.entry(log_stream).or_default();
                    *known = next.max(*known);
                }
                opened.feeds.push(Feed::new(node, responses));
            }
            Err(error) => read_engine(context, &view, node, &error, &mut opened),
        }
    }
    for node in view.list::<Node>() {
        if let Some(reason) = missing.get(&node.id) {
            warn_about_missing(context, &view, node, reason, missing.len() > 1, &mut opened);
        }
    }
    opened
}

async fn first_response(mut responses: ResponseStream<v1::LogsResponse>) -> FirstResponse {
    let first = timeout(FIRST_RESPONSE_TIMEOUT, responses.next()).await.ok().flatten().transpose()?;
    match first.and_then(|message| message.event) {
        Some(Event::Lines(v1::LogLines { cursor: Some(cursor), .. })) => Ok((cursor.next, responses)),
        Some(_) | None => Err(LogError::NodeUnresponsive.into()),
    }
}

fn includes_removed(context: &SearchContext) -> bool {
    context.request.search.as_ref().is_some_and(|search| search.includes_removed)
}

fn read_engine(context: &SearchContext, view: &View, node: &Node, error: &UserError, opened: &mut OpenedSearch) {
    let is_older = error.code == ErrorCode::VersionIncompatible;
    if !is_older || includes_removed(context) {
        let reason = if is_older { "the node runs a release that does not store logs" } else { &error.message };
        opened.warnings.push((node.hostname.to_string(), format!("only existing containers are searched: {reason}")));
    }
    let since_ms = context.request.search.as_ref().and_then(|search| search.from_ms);
    // Do not pass `tail` to Docker for a text search, because Docker would apply it before the search has filtered the
    // lines.
    let tail = if context.query.filters_by_text() { None } else { context.query.tail };
    for replica in context.replicas_on(view, node) {
        let responses =
            engine_feed::open(context, view, (node, replica), ReadOptions { follow: false, since_ms, tail });
        opened.feeds.extend(responses.map(|responses| Feed::new(node, responses)));
    }
}

/// Warns about a missing node if it may have relevant lines. A long-dead node usually has none. If a second node is
/// also missing, the lack of a copy proves nothing, because that node may store the copy.
fn warn_about_missing(
    context: &SearchContext,
    view: &View,
    node: &Node,
    reason: &str,
    is_another_missing: bool,
    opened: &mut OpenedSearch,
) {
    let has_copy = opened.origins().any(|origin| origin == node.id);
    let spans_replicas = context.request.replica_id.is_empty();
    let may_have_lines = spans_replicas && (has_copy || is_another_missing);
    if !(includes_removed(context) || may_have_lines || !context.replicas_on(view, node).is_empty()) {
        return;
    }
    let warning = if has_copy {
        format!("{reason}; its lines come from copies on other nodes, so the last few seconds may be missing")
    } else {
        format!("{reason}; any lines stored on it are missing")
    };
    opened.warnings.push((node.hostname.to_string(), warning));
    opened.warned_nodes.insert(node.id);
}
