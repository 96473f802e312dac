//! Raises the cluster's feature level (the version of its stored formats) to the highest one that every node supports.
//! Performs no I/O.
//!
//! The level never decreases. A node that supports only a lower level cannot join or send heartbeats to the leader, and
//! its own store stops working.

use std::collections::BTreeMap;

use jaco_state::{Transaction, View};
use jaco_types::{Actor, CLUSTER_KEY, ClusterMeta, DataKey, Node, NodeId, NodeStatus, Stored, Upgrade};

use crate::sessions::NodeReport;

/// Returns the transaction that raises the level, once every node has reported in this term that it supports a higher
/// one. Returns `None` until then, while an upgrade is in progress, and while a node is unresponsive.
///
/// The transaction conflicts with a concurrent join: every join writes the data keys and checks the cluster record,
/// while this transaction checks the data keys and writes the cluster record.
pub(super) fn raise(view: &View, term: u64, reports: &BTreeMap<NodeId, NodeReport>) -> Option<Transaction> {
    let cluster = view.cluster()?;
    let levels = view.list::<Node>().map(|node| reports.get(&node.id).map(|report| report.hello.feature_level));
    let level = levels.collect::<Option<Vec<u32>>>()?.into_iter().min()?;
    // The last node of an upgrade must be able to roll back to its old version.
    if level <= cluster.feature_level || view.get::<Upgrade>(CLUSTER_KEY).is_some_and(Upgrade::is_open) {
        return None;
    }
    // A node that lost power during its upgrade rolls back when it boots, even after its upgrade lock has expired.
    if view.list::<NodeStatus>().any(NodeStatus::is_unresponsive) {
        return None;
    }
    let key = cluster.key();
    let mut transaction = Transaction::new(Actor::System);
    transaction.check_term(term).check_unchanged::<ClusterMeta>(key.clone(), view.version::<ClusterMeta>(&key));
    if cluster.feature_level >= ClusterMeta::UPGRADES_LEVEL {
        transaction.check_unchanged::<Upgrade>(CLUSTER_KEY, view.version::<Upgrade>(CLUSTER_KEY));
    }
    for data_key in view.list::<DataKey>() {
        let key = DataKey::key_of(data_key.epoch);
        transaction.check_unchanged::<DataKey>(key.clone(), view.version::<DataKey>(&key));
    }
    let from = cluster.feature_level.to_string();
    let to = level.to_string();
    transaction.audit("feature_level_raised", [("from", from), ("to", to)]);
    transaction.put(ClusterMeta { feature_level: level, ..cluster.clone() });
    Some(transaction)
}
