//! Issues join tokens, and turns a node's join request into a transaction.

use std::collections::BTreeMap;
use std::time::Duration;

use jaco_state::{Growth, Transaction, View};
use jaco_types::{
    Actor, ClusterMeta, DataKey, JoinToken, Joiner, Node, NodeId, NodeRole, NodeSchedulability, NodeState, NodeStatus,
    Stored, Tombstone, UserError,
};

use crate::error::{JoinError, MissingFeature};
use crate::tombstone::replace_with_tombstone;

/// Maximum lifetime of a join token.
pub const MAX_JOIN_TOKEN_TTL: Duration = Duration::from_secs(7 * 24 * 3600);

/// Issues a join token whose secret has this hash.
///
/// Errors: `validation_failed` for a lifetime of zero or more than seven days.
pub fn issue_join_token(
    view: &View,
    hash: String,
    (lifetime, role): (Duration, NodeRole),
    now_ms: u64,
    actor: &str,
) -> Result<(Transaction, JoinToken), UserError> {
    if lifetime.is_zero() || lifetime > MAX_JOIN_TOKEN_TTL {
        return Err(JoinError::BadLifetime.into());
    }
    if role == NodeRole::Worker && !view.cluster().is_some_and(ClusterMeta::has_workers) {
        return Err(MissingFeature::Workers.into());
    }
    let token = JoinToken {
        hash: hash.clone(),
        issued_by: actor.to_owned(),
        issued_at_ms: now_ms,
        expires_at_ms: now_ms.saturating_add(u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX)),
        used_by: None,
        role,
    };
    let mut transaction = Transaction::new(actor);
    transaction.within_quota(Growth::default());
    transaction.check_absent::<JoinToken>(hash);
    // Delete expired tokens here, because nothing else does.
    for expired in view.list::<JoinToken>().filter(|token| token.expires_at_ms <= now_ms) {
        transaction.delete::<JoinToken>(expired.hash.clone());
    }
    let worker = (role == NodeRole::Worker).then(|| ("role", role.to_string()));
    transaction
        .audit("join_token_issued", [("expires_at_ms", token.expires_at_ms.to_string())].into_iter().chain(worker));
    transaction.put(token.clone());
    Ok((transaction, token))
}

/// A node's request to join the cluster.
#[derive(Debug, Clone)]
pub struct JoiningNode {
    /// The SHA-256 hash of the token's secret, in lowercase hex.
    pub token_hash: String,
    /// The node's future record. `public_keys` contains one key, for which the node requests a certificate.
    pub node: Node,
}

/// How a node is admitted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Admission {
    /// The node may join.
    New,
    /// The node has already joined with this token. The response may have been lost, so it receives the same response
    /// again.
    AlreadyJoined(Joiner),
}

/// Validates a join request.
///
/// Errors: `join_token_invalid`, `join_token_expired`, `join_token_consumed`, `node_already_member`.
pub fn admit(view: &View, joining_node: &JoiningNode, now_ms: u64) -> Result<Admission, UserError> {
    let Some(token) = view.get::<JoinToken>(&joining_node.token_hash) else {
        return Err(JoinError::UnknownToken.into());
    };
    if now_ms >= token.expires_at_ms {
        return Err(JoinError::ExpiredToken.into());
    }
    match &token.used_by {
        Some(joiner) if joining_node.node.public_keys.contains(&joiner.public_key) => {
            return Ok(Admission::AlreadyJoined(joiner.clone()));
        }
        Some(_) => return Err(JoinError::UsedToken.into()),
        None => {}
    }
    let id = joining_node.node.id.to_string();
    let hostname = &joining_node.node.hostname;
    let may_replace = |node: &Node| is_replaceable(view, node.id) && node.role == joining_node.node.role;
    let is_name_taken = view.list::<Node>().any(|node| node.hostname == *hostname && !may_replace(node));
    if is_name_taken || view.get::<Node>(&id).is_some() || view.get::<Tombstone>(&id).is_some() {
        return Err(JoinError::AlreadyMember(hostname.clone()).into());
    }
    Ok(Admission::New)
}

/// Whether a node joined but has never reported its status. A new node with the same name may then replace it.
fn is_replaceable(view: &View, node: NodeId) -> bool {
    view.get::<NodeSchedulability>(&node.to_string()).is_none()
}

/// Returns the transaction for a join that was admitted as new. It adds the node and marks the token as used.
/// `data_keys` lists the data keys, each with a copy for the new node if it is a manager.
///
/// Every join writes the data keys and checks that they are unchanged. Of two concurrent joins with the same name or
/// token, one is therefore rejected and must be validated again.
pub fn join(view: &View, joining_node: &JoiningNode, certificate: String, data_keys: Vec<DataKey>) -> Transaction {
    let node = joining_node.node.clone();
    let id = node.id;
    let mut transaction = Transaction::new(Actor::System);
    transaction.check_unchanged::<JoinToken>(
        joining_node.token_hash.as_str(),
        view.version::<JoinToken>(&joining_node.token_hash),
    );
    transaction.check_absent::<Node>(id.to_string()).check_absent::<Tombstone>(id.to_string());
    // The caller has compared the new node's supported feature level with the level in this record.
    if let Some(cluster) = view.cluster() {
        let key = cluster.key();
        transaction.check_unchanged::<ClusterMeta>(key.clone(), view.version::<ClusterMeta>(&key));
    }
    if let Some(token) = view.get::<JoinToken>(&joining_node.token_hash) {
        let public_key = node.public_keys.first().cloned().unwrap_or_default();
        transaction.put(JoinToken { used_by: Some(Joiner { public_key, node: id, certificate }), ..token.clone() });
    }
    for copy in data_keys {
        let key = DataKey::key_of(copy.epoch);
        transaction.check_unchanged::<DataKey>(key.clone(), view.version::<DataKey>(&key)).put(copy);
    }
    for replaced in view.list::<Node>().filter(|existing| existing.hostname == node.hostname) {
        replace_with_tombstone(&mut transaction, view, replaced, view.now_ms());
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
