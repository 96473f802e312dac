//! Serves a client's search with the log lines of all nodes.
//!
//! Each responding node returns its own lines, and its copies of the lines of nodes that do not respond. A node that
//! runs an older release, or whose disk is full, does not store logs. It returns the Docker logs of its current
//! containers instead.

mod client;
mod engine_feed;
mod follow;
mod merge;
mod opening;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{DeploymentName, Node, NodeId, ReplicaDesired, ReplicaObserved, UserError};

use crate::query::Query;
use crate::responses::response_stream;
use crate::{Logs, ResponseStream};
use client::Client;

/// How far back a search goes by default.
const DEFAULT_SINCE: Duration = Duration::from_secs(300);
/// A node counts as missing unless it sends its first response within this time.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The state that all parts of one search share.
struct SearchContext {
    logs: Logs,
    /// The request sent to each node.
    request: v1::NodeLogSearch,
    query: Arc<Query>,
    /// The node of the requested job run. No other node has its lines, except as a copy.
    only_node: Option<NodeId>,
}

/// A search whose nodes have started responding.
pub struct Search {
    context: SearchContext,
    stored_lines: Option<opening::OpenedSearch>,
    follows: bool,
    supports_batches: bool,
    started_ms: u64,
}

impl Logs {
    /// Starts a search. The caller must have checked the client's permissions.
    ///
    /// Errors: `validation_failed` for an invalid text or field.
    pub async fn search(&self, request: v1::LogsRequest) -> Result<Search, UserError> {
        let follows = request.follow;
        let supports_batches = request.search.is_some();
        let started_ms = self.parts().clock.now_ms();
        let view = self.parts().store.view();
        let only_node = run_of(&view, &request.replica_id).map(|run| run.node);
        let request = node_request(&view, request, started_ms);
        let context = SearchContext { logs: self.clone(), query: Arc::new(Query::new(&request)?), request, only_node };
        let is_resumed = follows && context.request.search.as_ref().is_some_and(|search| search.after.is_some());
        let stored_lines = if is_resumed { None } else { Some(opening::open(&context).await) };
        Ok(Search { context, stored_lines, follows, supports_batches, started_ms })
    }
}

impl Search {
    /// Returns whether any node has stored lines for the deployment or service.
    pub fn has_stored_logs(&self) -> bool {
        self.stored_lines.as_ref().is_some_and(opening::OpenedSearch::has_stored_logs)
    }

    /// Returns the stored lines in chronological order. With `follow`, then streams new lines until the deployment is
    /// deleted.
    pub fn responses(self) -> ResponseStream<v1::LogsResponse> {
        let Search { mut context, stored_lines, follows, supports_batches, started_ms } = self;
        response_stream(move |outbox| async move {
            let client = Client { outbox, supports_batches, deployment: context.request.deployment.clone() };
            let mut missing = BTreeSet::new();
            if let Some(opened) = stored_lines {
                for (host, warning) in opened.warnings {
                    client.outbox.warn(&host, warning).await;
                }
                let last_ms = merge::send_in_order(opened.feeds, &context.query, &client).await;
                client.send(Vec::new(), Some(opened.cursor.clone())).await;
                let search = context.request.search.get_or_insert_default();
                search.after = Some(v1::LogCursor { next: opened.cursor });
                // Lines that are read directly from Docker have no sequence numbers, so follow mode resumes them from
                // this time.
                search.from_ms = search.from_ms.max(Some(started_ms.max(last_ms.saturating_add(1))));
                missing = opened.warned_nodes;
            }
            if follows {
                context.request.tail = None;
                context.query = Arc::new(Query::new(&context.request)?);
                follow::send_new(context, missing, &client).await;
            }
            Ok(())
        })
    }
}

/// Builds the per-node request: resolves the search's start time, and lists the replicas that the tail limit applies
/// to.
fn node_request(view: &View, request: v1::LogsRequest, now_ms: u64) -> v1::NodeLogSearch {
    let mut search = request.search.unwrap_or_default();
    let since_ms = request.since_ms.unwrap_or(DEFAULT_SINCE.as_millis() as u64);
    search.from_ms = search.from_ms.max(Some(now_ms.saturating_sub(since_ms)));
    // Search a job run's logs only from its start time. After a deployment is deleted and applied again, its job runs
    // reuse the IDs of earlier runs.
    search.from_ms = search.from_ms.max(run_of(view, &request.replica_id).and_then(earliest_line_ms));
    let current = || view.list::<ReplicaObserved>().filter(|replica| replica.deployment.as_str() == request.deployment);
    // The lines of a container that is being replaced keep its original replica ID.
    let replaced = current().find(|replica| replica.id.old_copy().is_ok_and(|old| old.as_str() == request.replica_id));
    let spec = DeploymentName::new(&request.deployment).ok().and_then(|name| view.active_spec(&name));
    let services = spec.into_iter().flat_map(|spec| spec.services.keys());
    v1::NodeLogSearch {
        replica_id: replaced.map_or_else(|| request.replica_id.clone(), |replica| replica.id.to_string()),
        replicas: current().map(|replica| (replica.id.to_string(), replica.service.to_string())).collect(),
        services_without_replica: services
            .filter(|service| current().all(|replica| replica.service != **service))
            .map(ToString::to_string)
            .collect(),
        deployment: request.deployment.clone(),
        service: match current().find(|replica| replica.id.as_str() == request.replica_id) {
            Some(replica) if request.service.is_empty() => replica.service.to_string(),
            Some(_) | None => request.service,
        },
        tail: request.tail,
        search: Some(search),
        answering: Vec::new(),
        follow: false,
    }
}

/// Returns the replica with this ID, if it is a job run.
fn run_of<'v>(view: &'v View, replica: &str) -> Option<&'v ReplicaObserved> {
    if view.get::<ReplicaDesired>(replica)?.is_run() { view.get::<ReplicaObserved>(replica) } else { None }
}

/// Returns a lower bound for the timestamps of a run's lines. It includes a margin, because Docker records the start
/// time after the process has printed its first lines.
fn earliest_line_ms(run: &ReplicaObserved) -> Option<u64> {
    let first_ms = run.history.iter().map(|change| change.at_ms).chain(run.started_at_ms).min()?;
    Some(first_ms.saturating_sub(2000))
}

impl SearchContext {
    /// Queries one node, which may be this one.
    fn query_node(&self, node: &Node, request: v1::NodeLogSearch) -> ResponseStream<v1::LogsResponse> {
        if node.id == self.logs.parts().node {
            return self.logs.search_node(request);
        }
        self.logs.parts().peers.search(node, request)
    }

    /// Returns the replicas on a node that the search selects.
    fn replicas_on<'v>(&self, view: &'v View, node: &Node) -> Vec<&'v ReplicaObserved> {
        let is_wanted = |replica: &&ReplicaObserved| {
            self.query.matches_service(replica.deployment.as_str(), replica.service.as_str())
                && self.query.matches_replica(replica.id.as_str())
        };
        view.on_node::<ReplicaObserved>(node.id).filter(is_wanted).collect()
    }
}

/// Returns whether a node's first response means that its logs must be read from Docker.
fn has_no_stored_logs(error: &UserError) -> bool {
    use jaco_types::ErrorCode::{DiskFull, Internal, VersionIncompatible};
    matches!(error.code, VersionIncompatible | DiskFull | Internal)
}
