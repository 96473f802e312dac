//! Builds the transaction that records a node's sequence number.

use jaco_state::{Transaction, View};
use jaco_types::{Actor, Node, NodeId, NodeMark, ReplicatedVolume, SequenceNumber, Stored, Tombstone};

use super::rules;

/// Returns the transaction that records a sequence number which `node` has written to its disk. If the node was restored
/// from a snapshot, it also marks the node's data as outdated.
pub fn record_sequence_number(
    view: &View,
    node: NodeId,
    mark: SequenceNumber,
    address: &str,
    is_restored: bool,
) -> Transaction {
    let mut transaction = Transaction::new(Actor::Runtime);
    transaction.check_absent::<Tombstone>(node.to_string());
    let has_reverted_data = is_restored && rules::has_data(view, node);
    update_mark(&mut transaction, view, node, |before| NodeMark {
        mark,
        address: address.to_owned(),
        data_waits: before.data_waits || has_reverted_data,
        ..before
    });
    if is_restored {
        for record in view.list::<ReplicatedVolume>().filter(|record| record.has_role(node)) {
            transaction
                .check_unchanged::<ReplicatedVolume>(record.key(), view.version::<ReplicatedVolume>(&record.key()));
            transaction.put(ReplicatedVolume { pair: record.pair.after_restore_of(node), ..record.clone() });
        }
        let hostname = view.get::<Node>(&node.to_string()).map(|node| node.hostname.to_string()).unwrap_or_default();
        transaction.audit("node_put_back", [("hostname", hostname), ("has_data", has_reverted_data.to_string())]);
    }
    transaction
}

pub(crate) fn update_mark(
    transaction: &mut Transaction,
    view: &View,
    node: NodeId,
    update: impl FnOnce(NodeMark) -> NodeMark,
) {
    let key = node.to_string();
    let before = view.get::<NodeMark>(&key).cloned().unwrap_or(NodeMark::initial(node));
    transaction.check_unchanged::<NodeMark>(&key, view.version::<NodeMark>(&key)).put(update(before));
}
