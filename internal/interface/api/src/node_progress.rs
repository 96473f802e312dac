//! Reports the progress of a node drain or removal, once or as a stream.

use std::collections::BTreeSet;

use futures_util::stream;
use jaco_proto::v1;
use jaco_state::{View, WatchFrom};
use jaco_types::{
    Component, Hostname, Node, NodeOperation, NodeState, NodeStatus, ReplicaDesired, ReplicaObserved, UserError,
};

use crate::Api;
use crate::caller::Identity;
use crate::response_stream::ResponseStream;

impl Api {
    /// Streams the current progress, and then every change. Unlike status updates, changes are not batched, because the
    /// list of rescheduled replicas is deleted with the node, moments after its last entry is added.
    ///
    /// Errors: `request_too_large` if there are too many watches.
    pub(crate) fn open_progress_watch(
        &self,
        caller: &Identity,
        host: Hostname,
    ) -> Result<ResponseStream<v1::NodeProgressResponse>, UserError> {
        let permit = self.call_limits().watches.take(caller)?;
        let store = self.parts().store.clone();
        let watcher = store.watch_client(WatchFrom::Now).map_err(|error| error.user_error())?;
        Ok(Box::pin(stream::unfold((watcher, None, permit), move |(mut watcher, sent, permit)| {
            let (store, host) = (store.clone(), host.clone());
            async move {
                loop {
                    // The progress depends on the same records as the control loop that performs the drain.
                    if watcher.next().await?.wakes(Component::Membership) {
                        let current = progress(&store.view(), &host);
                        if sent.as_ref() != Some(&current) {
                            return Some((Ok(current.clone()), (watcher, Some(current), permit)));
                        }
                    }
                }
            }
        })))
    }
}

/// Returns the progress of this node's drain or removal, as of this view.
pub(crate) fn progress(view: &View, host: &Hostname) -> v1::NodeProgressResponse {
    let node = view.list::<Node>().find(|node| node.hostname == *host);
    let operation = node.and_then(|node| view.get::<NodeOperation>(&node.id.to_string()));
    let remaining = node.map(|node| remaining(view, node)).unwrap_or_default();
    let drain = operation.filter(|operation| operation.kind == jaco_types::NodeOperationKind::Drain);
    let unmovable = drain.map(|drain| jaco_controlplane::unmovable_replicas(view, drain.node)).unwrap_or_default();
    let migrated = operation.iter().flat_map(|operation| &operation.migrated).map(|moved| v1::MigratedReplica {
        replica_id: moved.replica.to_string(),
        from: moved.from.to_string(),
        to: moved.to.to_string(),
    });
    // Also list replicas that have moved but are not recorded as moved yet. The leader records a move shortly
    // afterward, by which time the client may have stopped waiting.
    let unrecorded = operation.iter().flat_map(|operation| &operation.replicas).filter_map(|id| {
        let replica = view
            .get::<ReplicaDesired>(id.as_str())
            .filter(|replica| replica.hostname != *host && remaining.len() == unmovable.len())?;
        Some(v1::MigratedReplica {
            replica_id: id.to_string(),
            from: host.to_string(),
            to: replica.hostname.to_string(),
        })
    });
    let migrated = migrated.chain(unrecorded).collect();
    v1::NodeProgressResponse {
        hostname: host.to_string(),
        member: node.is_some(),
        staying: unmovable.into_iter().map(|(id, reason)| (id.into(), reason)).collect(),
        under_way: operation.is_some_and(|operation| !operation.timed_out),
        timed_out: operation.is_some_and(|operation| operation.timed_out),
        remaining: remaining.into_iter().collect(),
        migrated,
        dropped: operation.iter().flat_map(|operation| &operation.dropped).map(ToString::to_string).collect(),
    }
}

/// Returns the replicas that block a drain: those still assigned to the node, or not yet reported as removed. An
/// unreachable or down node cannot report, so only its assigned replicas count.
fn remaining(view: &View, node: &Node) -> BTreeSet<String> {
    let is_unavailable = match view.get::<NodeStatus>(&node.id.to_string()).map(|status| status.state) {
        Some(NodeState::Down | NodeState::Unreachable) | None => true,
        Some(
            NodeState::Joining
            | NodeState::Ready
            | NodeState::IsolationUnavailable
            | NodeState::DrainTimeout
            | NodeState::Draining,
        ) => false,
    };
    let desired = view.on_node::<ReplicaDesired>(node.id);
    let desired = desired.map(|replica| replica.id.to_string());
    if is_unavailable {
        return desired.collect();
    }
    let observed = view.on_node::<ReplicaObserved>(node.id);
    desired.chain(observed.map(|replica| replica.id.to_string())).collect()
}
