//! Replaces the records of a removed node by its tombstone.

use jaco_state::Transaction;
use jaco_types::{Node, NodeOperation, NodeSchedulability, NodeStatus, Tombstone};

/// Maximum number of keys in a tombstone, the newest ones. A node has one key, but an old record may have two.
const BURIED_KEYS: usize = 2;

/// Replaces the records of a node by its tombstone.
pub fn replace_by_tombstone(transaction: &mut Transaction, node: &Node, now_ms: u64) {
    let key = node.id.to_string();
    let older_keys = node.public_keys.len().saturating_sub(BURIED_KEYS);
    transaction
        .delete::<Node>(key.clone())
        .delete::<NodeStatus>(key.clone())
        .delete::<NodeSchedulability>(key.clone())
        .delete::<NodeOperation>(key)
        .put(Tombstone {
            node: node.id,
            hostname: node.hostname.clone(),
            public_keys: node.public_keys.iter().skip(older_keys).cloned().collect(),
            removed_at_ms: now_ms,
        });
}
