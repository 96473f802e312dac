//! Turns requests to join, drain and remove nodes into transactions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::node_operations::{assigned_replicas, check_drain, check_stopped_data};
use crate::tombstone::replace_by_tombstone;
use jaco_state::{Growth, Transaction, View};
use jaco_types::{
    Actor, ClusterMeta, DataKey, ErrorCode, Hostname, JoinToken, Joiner, Node, NodeId, NodeOperation,
    NodeOperationKind, NodeSchedulability, NodeState, NodeStatus, Stored, Tombstone, UserError,
};

/// Longest lifetime of a join token.
pub const MAX_JOIN_TOKEN_LIFE: Duration = Duration::from_secs(7 * 24 * 3600);

/// Issues a join token whose secret has this hash.
///
/// Errors: `validation_failed` for a lifetime of zero or more than seven days.
pub fn issue_join_token(
    view: &View,
    hash: String,
    lifetime: Duration,
    now_ms: u64,
    actor: &str,
) -> Result<(Transaction, JoinToken), UserError> {
    if lifetime.is_zero() || lifetime > MAX_JOIN_TOKEN_LIFE {
        return Err(UserError::new(
            ErrorCode::ValidationFailed,
            "a join token lives for more than nothing and at most 7 days (168h)",
        )
        .with("field", "ttl"));
    }
    let token = JoinToken {
        hash: hash.clone(),
        issued_by: actor.to_owned(),
        issued_at_ms: now_ms,
        expires_at_ms: now_ms.saturating_add(u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX)),
        used_by: None,
    };
    let mut transaction = Transaction::new(actor);
    transaction.within_quota(Growth::default());
    transaction.check_absent::<JoinToken>(hash);
    // Expired tokens are deleted here, because nothing else does it.
    for expired in view.list::<JoinToken>().filter(|token| token.expires_at_ms <= now_ms) {
        transaction.delete::<JoinToken>(expired.hash.clone());
    }
    transaction.audit("join_token_issued", [("expires_at_ms", token.expires_at_ms.to_string())]);
    transaction.put(token.clone());
    Ok((transaction, token))
}

/// The request of a node to join.
#[derive(Debug, Clone)]
pub struct Joining {
    /// SHA-256 of the token's secret, lower-case hex.
    pub token_hash: String,
    /// The record that the node will get. `public_keys` has one key: the one that the node wants a certificate for.
    pub node: Node,
}

/// How a node is admitted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Admission {
    /// The node may join.
    New,
    /// The node has joined with this token before. Its answer may have been lost, so it gets the same answer again.
    Again(Joiner),
}

/// Judges a request to join.
///
/// Errors: `join_token_invalid`, `join_token_expired`, `join_token_consumed`, `node_already_member`.
pub fn admit(view: &View, joining: &Joining, now_ms: u64) -> Result<Admission, UserError> {
    let refused = |code, text: &str| Err(UserError::new(code, text));
    let Some(token) = view.get::<JoinToken>(&joining.token_hash) else {
        return refused(
            ErrorCode::JoinTokenInvalid,
            "this join token is not known; issue one with `jaco node issue-join-token`",
        );
    };
    if now_ms >= token.expires_at_ms {
        return refused(
            ErrorCode::JoinTokenExpired,
            "this join token has expired; issue another one with `jaco node issue-join-token`",
        );
    }
    match &token.used_by {
        Some(joiner) if joining.node.public_keys.contains(&joiner.public_key) => {
            return Ok(Admission::Again(joiner.clone()));
        }
        Some(_) => {
            return refused(
                ErrorCode::JoinTokenConsumed,
                "this join token was used by another node; issue another one with `jaco node issue-join-token`",
            );
        }
        None => {}
    }
    let id = joining.node.id.to_string();
    let hostname = &joining.node.hostname;
    let taken = view.list::<Node>().any(|node| node.hostname == *hostname && !is_replaceable(view, node.id));
    if taken || view.get::<Node>(&id).is_some() || view.get::<Tombstone>(&id).is_some() {
        return Err(UserError::new(
            ErrorCode::NodeAlreadyMember,
            format!(
                "a member is named {hostname} already: give this node another `hostname` in jacod.yaml, or remove the \
                 other one first with `jaco node remove {hostname}`"
            ),
        )
        .with("hostname", hostname));
    }
    Ok(Admission::New)
}

/// Whether a node has joined and never reported since. A new node with its name may then replace it.
fn is_replaceable(view: &View, node: NodeId) -> bool {
    view.get::<NodeSchedulability>(&node.to_string()).is_none()
}

/// The transaction of a join that was admitted as new. It adds the node and marks the token as used. `copies` are the
/// data keys, each with a copy for the new node.
///
/// Every join writes the data keys, and checks that they are unchanged. So of two joins at the same time, with one name
/// or with one token, one is refused and must be judged again.
pub fn join(view: &View, joining: &Joining, certificate: String, copies: Vec<DataKey>) -> Transaction {
    let node = joining.node.clone();
    let id = node.id;
    let mut transaction = Transaction::new(Actor::System);
    transaction
        .check_unchanged::<JoinToken>(joining.token_hash.as_str(), view.version::<JoinToken>(&joining.token_hash));
    transaction.check_absent::<Node>(id.to_string()).check_absent::<Tombstone>(id.to_string());
    // The caller has compared the feature level that the new node supports with the level in this record.
    if let Some(cluster) = view.cluster() {
        let key = cluster.key();
        transaction.check_unchanged::<ClusterMeta>(key.clone(), view.version::<ClusterMeta>(&key));
    }
    if let Some(token) = view.get::<JoinToken>(&joining.token_hash) {
        let public_key = node.public_keys.first().cloned().unwrap_or_default();
        transaction.put(JoinToken { used_by: Some(Joiner { public_key, node: id, certificate }), ..token.clone() });
    }
    for copy in copies {
        let key = DataKey::key_of(copy.epoch);
        transaction.check_unchanged::<DataKey>(key.clone(), view.version::<DataKey>(&key)).put(copy);
    }
    for replaced in view.list::<Node>().filter(|known| known.hostname == node.hostname) {
        replace_by_tombstone(&mut transaction, view, replaced, view.now_ms());
    }
    transaction.audit("node_join", [("hostname", node.hostname.to_string())]);
    transaction.put(node);
    transaction.put(NodeStatus {
        id,
        state: NodeState::Joining,
        details: BTreeMap::new(),
        short_silences: Default::default(),
    });
    transaction
}

/// Requests that a node is drained, or drained and removed. A repeated request continues the operation under way. It
/// may add `force`, and turn a drain into a removal.
///
/// Errors: `node_not_found`; `conflict` for the removal of the last node; `drain_no_placement` when replicas cannot
/// move, unless `force` accepts that.
pub fn operate(
    view: &View,
    hostname: &Hostname,
    kind: NodeOperationKind,
    force: bool,
    now_ms: u64,
    actor: &str,
) -> Result<Transaction, UserError> {
    let node = find_node(view, hostname)?;
    let key = node.id.to_string();
    let mut transaction = Transaction::new(actor);
    transaction.check_unchanged::<NodeOperation>(key.clone(), view.version::<NodeOperation>(&key));
    transaction.check_unchanged::<Node>(key.clone(), view.version::<Node>(&key));
    if kind == NodeOperationKind::Remove {
        check_node_remains(view, node, &mut transaction)?;
    }
    let known = view.get::<NodeOperation>(&key);
    // The same operation was judged when it was first requested. A drain that becomes a removal is judged again.
    if kind == NodeOperationKind::Remove && known.is_none_or(|known| known.timed_out || known.kind < kind) {
        check_drain(view, node, force)?;
        if !force {
            check_stopped_data(view, node)?;
        }
    }
    let is_repeated = known.is_some_and(|known| !known.timed_out && known.kind >= kind && (known.force || !force));
    if !is_repeated {
        let removes = (kind == NodeOperationKind::Remove).to_string();
        let payload = [("hostname", hostname.to_string()), ("remove", removes), ("forced", force.to_string())];
        transaction.audit("node_drain", payload);
    }
    let replicas = assigned_replicas(view, node.id);
    let operation = match known {
        Some(known) => NodeOperation {
            kind: known.kind.max(kind),
            // A forced drain leaves the data on the node. It is no consent to a forced removal.
            force: force || (known.force && known.kind >= kind),
            timed_out: false,
            requested_by: if is_repeated { known.requested_by.clone() } else { actor.to_owned() },
            requested_at_ms: if known.timed_out { now_ms } else { known.requested_at_ms },
            replicas: known.replicas.iter().cloned().collect::<BTreeSet<_>>().union(&replicas).cloned().collect(),
            ..known.clone()
        },
        None => NodeOperation {
            node: node.id,
            kind,
            force,
            requested_by: actor.to_owned(),
            requested_at_ms: now_ms,
            replicas: replicas.into_iter().collect(),
            migrated: Vec::new(),
            dropped: Vec::new(),
            timed_out: false,
        },
    };
    transaction.put(operation);
    // A node without this record has never reported. Its name becomes free again after a while.
    if view.get::<NodeSchedulability>(&key).is_some() {
        transaction.put(NodeSchedulability { id: node.id, schedulable: false });
    }
    if let Some(status) = view.get::<NodeStatus>(&key) {
        let state = match status.state {
            NodeState::Unreachable | NodeState::Down | NodeState::Joining => status.state,
            NodeState::Ready | NodeState::IsolationUnavailable | NodeState::DrainTimeout | NodeState::Draining => {
                NodeState::Draining
            }
        };
        transaction.check_unchanged::<NodeStatus>(key.clone(), view.version::<NodeStatus>(&key));
        transaction.put(NodeStatus { state, ..status.clone() });
    }
    Ok(transaction)
}

/// Refuses to remove the last node. The transaction checks that another node stays, as that one could be removed at the
/// same time.
fn check_node_remains(view: &View, node: &Node, transaction: &mut Transaction) -> Result<(), UserError> {
    let is_removed = |other: &Node| {
        let operation = view.get::<NodeOperation>(&other.id.to_string());
        operation.is_some_and(|operation| operation.kind == NodeOperationKind::Remove && !operation.timed_out)
    };
    let Some(remaining) = view.list::<Node>().find(|other| other.id != node.id && !is_removed(other)) else {
        let hostname = &node.hostname;
        return Err(UserError::new(
            ErrorCode::Conflict,
            format!(
                "{hostname} is the last member: a cluster cannot lose it; to end the cluster, stop jacod and move its \
                 data directory away"
            ),
        )
        .with("hostname", hostname));
    };
    let key = remaining.id.to_string();
    transaction.check_unchanged::<Node>(key.clone(), view.version::<Node>(&key));
    transaction.check_unchanged::<NodeOperation>(key.clone(), view.version::<NodeOperation>(&key));
    Ok(())
}

/// Keeps new replicas off a node, and leaves those that it has.
///
/// Errors: `node_not_found`, `version_incompatible`.
pub fn cordon(view: &View, hostname: &Hostname, actor: &str) -> Result<Transaction, UserError> {
    super::rollouts::check_level(view)?;
    let node = find_node(view, hostname)?;
    let mut transaction = Transaction::new(actor);
    let key = node.id.to_string();
    transaction
        .check_unchanged::<Node>(key.as_str(), view.version::<Node>(&key))
        .put(Node { cordoned: true, ..node.clone() });
    // Placements check this record, so none that was planned before can follow.
    if let Some(record) = view.get::<NodeSchedulability>(&key) {
        transaction
            .check_unchanged::<NodeSchedulability>(key.as_str(), view.version::<NodeSchedulability>(&key))
            .put(record.clone());
    }
    transaction.audit("node_cordon", [("hostname", hostname.to_string())]);
    Ok(transaction)
}

/// Lets a node take replicas again after a cordon or a drain. Any other node stays as it is.
///
/// Errors: `node_not_found`; `conflict` for a node that is being removed.
pub fn uncordon(view: &View, hostname: &Hostname, actor: &str) -> Result<Transaction, UserError> {
    let node = find_node(view, hostname)?;
    let key = node.id.to_string();
    let mut transaction = Transaction::new(actor);
    let operation = view.get::<NodeOperation>(&key);
    if node.cordoned || operation.is_some() {
        transaction.audit("node_uncordon", [("hostname", hostname.to_string())]);
    }
    if node.cordoned {
        transaction
            .check_unchanged::<Node>(key.as_str(), view.version::<Node>(&key))
            .put(Node { cordoned: false, ..node.clone() });
    }
    let Some(operation) = operation else { return Ok(transaction) };
    if operation.kind == NodeOperationKind::Remove && !operation.timed_out {
        return Err(UserError::new(
            ErrorCode::Conflict,
            format!("{hostname} is being removed; once it is gone it can join again"),
        )
        .with("hostname", hostname));
    }
    transaction.check_unchanged::<NodeOperation>(key.clone(), view.version::<NodeOperation>(&key));
    transaction.delete::<NodeOperation>(key.clone());

    if let Some(status) = view.get::<NodeStatus>(&key)
        && matches!(status.state, NodeState::Draining | NodeState::DrainTimeout)
    {
        transaction.check_unchanged::<NodeStatus>(key.clone(), view.version::<NodeStatus>(&key));
        // The node itself reports when it is ready.
        transaction.put(NodeStatus { state: NodeState::Joining, ..status.clone() });
    }
    Ok(transaction)
}

/// The node with this name, letter case ignored.
///
/// Errors: `node_not_found`.
pub fn find_node<'a>(view: &'a View, hostname: &Hostname) -> Result<&'a Node, UserError> {
    let is_named = |node: &&Node| node.hostname.as_str().eq_ignore_ascii_case(hostname.as_str());
    view.list::<Node>().find(is_named).ok_or_else(|| {
        UserError::new(
            ErrorCode::NodeNotFound,
            format!("there is no node {hostname}; `jaco node list` shows those there are"),
        )
        .with("hostname", hostname)
    })
}
