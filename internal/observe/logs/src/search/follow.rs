//! Forwards new log lines from all nodes as they arrive, and resumes a node's stream when it ends, from that node's
//! cursor (the next sequence number to read in each log stream).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream, SelectAll};
use jaco_proto::v1;
use jaco_proto::v1::logs_response::Event;
use jaco_state::View;
use jaco_types::{Deployment, ErrorCode, Node, NodeId, ReplicaObserved, ReplicaState, UserError};
use tokio::time::{MissedTickBehavior, interval};

use super::client::Client;
use super::{SearchContext, engine_feed, has_no_stored_logs};
use crate::{ReadOptions, ResponseStream, is_down};

/// How often streams are opened to new nodes and containers, and reopened after they end.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);

/// Where a stream comes from.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Origin {
    node: NodeId,
    /// The container, on a node without stored logs.
    container: Option<String>,
}

/// A message, or the end of its stream.
type StreamEvent = (Origin, Option<Result<v1::LogsResponse, UserError>>);

struct Follower {
    context: SearchContext,
    streams: SelectAll<BoxStream<'static, StreamEvent>>,
    open_origins: BTreeSet<Origin>,
    /// The nodes whose log store is unavailable (old version, full disk or internal error). Their logs are read from
    /// the Docker engine.
    engine_nodes: BTreeSet<NodeId>,
    /// The time just after each node's latest line. Reading from that node's Docker daemon resumes there.
    received_until_ms: BTreeMap<NodeId, u64>,
    /// For each container that was read from Docker, the time from which its lines are new.
    containers: BTreeMap<String, Option<u64>>,
    /// The failed nodes that have sent nothing since the client was warned.
    warned_nodes: BTreeSet<NodeId>,
}

/// Sends new log lines to the client until the deployment is deleted and its containers are gone.
pub(super) async fn send_new(context: SearchContext, warned_nodes: BTreeSet<NodeId>, client: &Client) {
    let (streams, open_origins, engine_nodes, received_until_ms, containers) = Default::default();
    let mut follower =
        Follower { context, streams, open_origins, engine_nodes, received_until_ms, containers, warned_nodes };
    let mut tick = interval(RECONNECT_INTERVAL);
    let mut was_deleted = false;
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            Some(stream_event) = follower.streams.next() => follower.handle(stream_event, client).await,
            _ = tick.tick() => {
                // Stop one interval after the deletion was noticed, so that the last lines have had time to arrive.
                if was_deleted {
                    return;
                }
                let view = follower.context.logs.parts().store.view();
                was_deleted = is_deleted(&view, &client.deployment);
                follower.open_missing(&view);
            }
        }
    }
}

fn is_deleted(view: &View, deployment: &str) -> bool {
    view.get::<Deployment>(deployment).is_none()
        && view.list::<ReplicaObserved>().all(|replica| replica.deployment.as_str() != deployment)
}

impl Follower {
    fn open_missing(&mut self, view: &View) {
        let local_node = self.context.logs.parts().node;
        for node in view.list::<Node>().filter(|node| node.id == local_node || !is_down(view, node.id)) {
            let origin = Origin { node: node.id, container: None };
            if self.engine_nodes.contains(&node.id) {
                self.open_containers(view, node);
            } else if !self.open_origins.contains(&origin) {
                let request = v1::NodeLogSearch { follow: true, ..self.context.request.clone() };
                self.add(origin, self.context.query_node(node, request));
            }
        }
    }

    fn open_containers(&mut self, view: &View, node: &Node) {
        let from_ms = self.context.request.search.as_ref().and_then(|search| search.from_ms);
        let from_ms = from_ms.max(self.received_until_ms.get(&node.id).copied());
        for replica in self.context.replicas_on(view, node) {
            let Some(container) = &replica.container_id else { continue };
            let origin = Origin { node: node.id, container: Some(container.clone()) };
            let is_running = matches!(replica.state, ReplicaState::Running | ReplicaState::Degraded);
            if self.open_origins.contains(&origin) || (self.containers.contains_key(container) && !is_running) {
                continue;
            }
            let since_ms = *self.containers.entry(container.clone()).or_insert(from_ms);
            let read_options = ReadOptions { follow: true, since_ms, tail: None };
            if let Some(responses) = engine_feed::open(&self.context, view, (node, replica), read_options) {
                self.add(origin, responses);
            }
        }
    }

    fn add(&mut self, origin: Origin, responses: ResponseStream<v1::LogsResponse>) {
        self.open_origins.insert(origin.clone());
        let stream_events = responses.map(Some).chain(stream::iter([None]));
        self.streams.push(stream_events.map(move |stream_event| (origin.clone(), stream_event)).boxed());
    }

    async fn handle(&mut self, (origin, stream_event): StreamEvent, client: &Client) {
        match stream_event.map(|result| result.map(|message| message.event)) {
            None => drop(self.open_origins.remove(&origin)),
            Some(Ok(Some(Event::Lines(batch)))) => {
                self.warned_nodes.remove(&origin.node);
                let until_ms = batch.lines.last().map(|last| last.ts_ms.saturating_add(1));
                match (origin.container, until_ms) {
                    (Some(container), Some(_)) => drop(self.containers.insert(container, until_ms)),
                    (None, Some(until_ms)) => drop(self.received_until_ms.insert(origin.node, until_ms)),
                    (_, None) => {}
                }
                let new_positions = batch.cursor.map(|cursor| cursor.next);
                let after = self.context.request.search.get_or_insert_default().after.get_or_insert_default();
                after.next.extend(new_positions.iter().flatten().map(|(log_stream, next)| (log_stream.clone(), *next)));
                client.send(batch.lines, new_positions).await;
            }
            Some(Ok(Some(Event::Line(_) | Event::Warning(_)) | None)) => {}
            Some(Err(error)) if origin.container.is_none() && has_no_stored_logs(&error) => {
                self.engine_nodes.insert(origin.node);
            }
            Some(Err(error)) => self.warn_once(origin.node, error, client).await,
        }
    }

    async fn warn_once(&mut self, node: NodeId, error: UserError, client: &Client) {
        let view = self.context.logs.parts().store.view();
        let Some(node) = view.get::<Node>(&node.to_string()) else { return };
        if self.context.replicas_on(&view, node).is_empty() || !self.warned_nodes.insert(node.id) {
            return;
        }
        let warning = if error.code == ErrorCode::Unreachable {
            "the node is not responding; its lines will be shown when it responds again".to_owned()
        } else {
            error.message
        };
        client.outbox.warn(node.hostname.as_str(), warning).await;
    }
}
