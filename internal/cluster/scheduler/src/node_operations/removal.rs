//! Deletes the records of a node that leaves the cluster, and replaces them with a tombstone, the record of its
//! removal.

use std::collections::BTreeSet;

use jaco_state::{Transaction, View};
use jaco_types::{
    Actor, Claim, ClaimKind, MigratedReplica, Node, NodeOperation, NodeSchedulability, NodeState, NodeStatus,
    ReplicaId, ReplicaObserved, Subnet,
};

use super::{MAX_LISTED_REPLICAS, join_names, with_moves};
use crate::tombstone::replace_with_tombstone;

/// Maximum number of records of one kind that a transaction deletes. Far below the transaction size limit.
const MAX_DELETES_PER_KIND: usize = 400;

/// Returns the final transaction of a removal, which replaces the node's records with a tombstone and frees its
/// subnets. If the node has too many records for one transaction, only some are deleted and the next pass continues.
pub(super) fn finish_removal(
    view: &View,
    mut transaction: Transaction,
    node: &Node,
    operation: &NodeOperation,
) -> Transaction {
    let observed = view.on_node::<ReplicaObserved>(node.id);
    let observed: Vec<&ReplicaId> = observed.map(|observed| &observed.id).take(MAX_DELETES_PER_KIND).collect();
    let subnets = view.on_node::<Subnet>(node.id);
    let subnets: Vec<&Subnet> = subnets.take(MAX_DELETES_PER_KIND).collect();
    let is_last = observed.len() < MAX_DELETES_PER_KIND && subnets.len() < MAX_DELETES_PER_KIND;
    for id in observed {
        transaction.delete::<ReplicaObserved>(id.as_str());
    }
    for subnet in subnets {
        transaction.delete::<Subnet>(Subnet::key_of(&subnet.scope, subnet.node));
        transaction.delete::<Claim>(Claim::key_of(ClaimKind::Subnet, &subnet.cidr.to_string()));
    }
    if !is_last {
        return transaction;
    }
    let key = node.id.to_string();
    transaction.check_unchanged::<Node>(key.clone(), view.version::<Node>(&key));
    let updated = with_moves(view, operation);
    let dropped: BTreeSet<&ReplicaId> = updated.dropped.iter().chain(&updated.replicas).collect();
    let describe = |migrated: &MigratedReplica| format!("{}:{}", migrated.replica, migrated.to);
    let migrated: Vec<String> = updated.migrated.iter().take(MAX_LISTED_REPLICAS).map(describe).collect();
    transaction.audit(
        "node_remove",
        [
            ("hostname", node.hostname.to_string()),
            ("requested_by", operation.requested_by.clone()),
            ("forced", operation.force.to_string()),
            ("migrated", migrated.join(",")),
            ("migrated_count", updated.migrated.len().to_string()),
            ("dropped", join_names(dropped.into_iter().map(ReplicaId::as_str))),
        ],
    );
    replace_with_tombstone(&mut transaction, view, node, view.now_ms());
    transaction
}

/// Returns the transaction that removes a node that joined but never reported, which frees its name. Returns `None` for
/// any other node. The caller decides when this is due, because it has the clock.
pub fn remove_never_reported(view: &View, term: u64, node: &Node) -> Option<Transaction> {
    let key = node.id.to_string();
    let is_joining = view.get::<NodeStatus>(&key).is_none_or(|status| status.state == NodeState::Joining);
    if !is_joining || view.get::<NodeSchedulability>(&key).is_some() {
        return None;
    }
    let mut transaction = Transaction::new(Actor::System);
    transaction.check_term(term).check_unchanged::<Node>(key.clone(), view.version::<Node>(&key));
    transaction.check_absent::<NodeSchedulability>(key);
    let payload =
        [("hostname", node.hostname.to_string()), ("reason", "the node never reported after joining".to_owned())];
    transaction.audit("node_remove", payload);
    replace_with_tombstone(&mut transaction, view, node, view.now_ms());
    Some(transaction)
}
