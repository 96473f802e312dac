//! Decides whether the leader accepts a node's session (its heartbeat stream). Performs no I/O.

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{ErrorCode, Node, NodeId, NodeMark, NodeText, Tombstone};

/// Returns why the leader of this term rejects a node's session, or `None` if it accepts the session.
pub(super) fn rejection_for(
    view: &View,
    term: u64,
    node: NodeId,
    hello: &v1::SessionHello,
) -> Option<v1::SessionRefused> {
    let cluster = view.cluster()?;
    if hello.node_id != node.0 {
        let text = "a node can open a heartbeat connection only for itself";
        return Some(reject(ErrorCode::PermissionDenied, text.to_owned()));
    }
    // Check the incarnation ID, which changes with each restore or recovery, before the record of the node's removal
    // (its tombstone). A cluster restored from a backup has tombstones for nodes that still belong to the original
    // cluster.
    if hello.incarnation != cluster.incarnation {
        let text = "this node predates a restore or recovery of the cluster and must rejoin";
        return Some(reject(ErrorCode::ClusterIncarnationMismatch, text.to_owned()));
    }
    let key = node.to_string();
    if view.get::<Tombstone>(&key).is_some() {
        let text = "this node was removed from the cluster";
        let incarnation = cluster.incarnation;
        return Some(v1::SessionRefused { term, incarnation, ..reject(ErrorCode::NodeRemoved, text.to_owned()) });
    }
    // Reject a node that applied changes which the only voter has since lost. It no longer receives log entries, so it
    // must not count as schedulable.
    if view.get::<NodeMark>(&key).is_some_and(|record| record.is_ahead) {
        let hostname = view.get::<Node>(&key).map_or("this node", |node| node.hostname.as_str());
        return Some(reject(ErrorCode::Conflict, NodeMark::excluded_message(hostname)));
    }
    if hello.feature_level < cluster.feature_level {
        let text = format!(
            "this node (version {}) supports feature level {}, but the cluster is at level {}; install a newer jacod",
            hello.version, hello.feature_level, cluster.feature_level
        );
        return Some(reject(ErrorCode::VersionIncompatible, text));
    }
    // The node acts on this, so the view must not predate the election.
    if view.term() >= term && view.get::<Node>(&key).is_some_and(|node| node.is_manager() == hello.is_worker) {
        let rejection = reject(ErrorCode::Conflict, "this node's role has changed".to_owned());
        return Some(v1::SessionRefused { has_other_role: true, ..rejection });
    }
    let texts = [
        ("address", NodeText::Address, &hello.address),
        ("grpc_address", NodeText::Endpoint, &hello.grpc_address),
        ("cluster_address", NodeText::Endpoint, &hello.cluster_address),
        ("version", NodeText::Version, &hello.version),
    ];
    // An empty value leaves the node record unchanged.
    texts.into_iter().filter(|(_, _, text)| !text.is_empty()).find_map(|(field, kind, text)| {
        let error = kind.check(text).err()?;
        Some(reject(ErrorCode::ValidationFailed, format!("{field}: {error}")))
    })
}

pub(super) fn reject(code: ErrorCode, message: String) -> v1::SessionRefused {
    v1::SessionRefused { code: code.as_str().to_owned(), message, ..Default::default() }
}
