//! Replaces the records of a removed node with a tombstone, the record of its removal.

use jaco_state::{Transaction, View};
use jaco_types::{
    AddressBlock, ClusterMeta, HostPaths, MeshPeer, Node, NodeMark, NodeOperation, NodeSchedulability, NodeStatus,
    Stored, Tombstone,
};

/// Maximum number of public keys in a tombstone, which keeps the newest. A node has one key, but an old record may have
/// two.
const MAX_TOMBSTONE_KEYS: usize = 2;

/// Replaces a node's records with a tombstone.
pub fn replace_with_tombstone(transaction: &mut Transaction, view: &View, node: &Node, now_ms: u64) {
    let key = node.id.to_string();
    for peer in view.on_node::<MeshPeer>(node.id) {
        transaction
            .check_unchanged::<MeshPeer>(peer.key(), view.version::<MeshPeer>(&peer.key()))
            .delete::<MeshPeer>(peer.key());
    }
    for block in view.on_node::<AddressBlock>(node.id) {
        transaction
            .check_unchanged::<AddressBlock>(block.key(), view.version::<AddressBlock>(&block.key()))
            .delete::<AddressBlock>(block.key());
    }
    if view.version::<HostPaths>(&key).is_some() {
        transaction.delete::<HostPaths>(key.clone());
    }
    // Delete the node's sequence number record (`NodeMark`) even if the view has none, because the node's first write
    // of it may be in flight.
    if view.cluster().is_some_and(ClusterMeta::has_sequence_numbers) {
        transaction.delete::<NodeMark>(key.clone());
    }
    let older_keys = node.public_keys.len().saturating_sub(MAX_TOMBSTONE_KEYS);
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
