//! Builds the first transaction of a new cluster.

use jaco_state::{Transaction, View};
use jaco_types::{ClusterMeta, Node, NodeSchedulability, NodeState, NodeStatus, UserError};

use crate::error::JoinError;

/// Maximum length of a cluster name, in bytes.
const MAX_NAME_BYTES: usize = 128;

/// Returns a cluster's first transaction, which creates the cluster record and the first node. The node is `joining`
/// until it reports that it is ready.
///
/// Errors: `cluster_already_initialized`; `validation_failed` for a name that cannot be displayed in lists.
pub fn init(view: &View, cluster: ClusterMeta, node: Node, identity: &str) -> Result<Transaction, UserError> {
    if let Some(existing) = view.cluster() {
        return Err(JoinError::AlreadyInitialized {
            name: existing.name.clone(),
            cluster_id: existing.cluster_id.clone(),
        }
        .into());
    }
    // The name is displayed in lists, so it must be short and printable.
    if cluster.name.len() > MAX_NAME_BYTES || cluster.name.chars().any(char::is_control) {
        return Err(JoinError::BadClusterName { max_bytes: MAX_NAME_BYTES }.into());
    }
    let id = node.id;
    let mut transaction = Transaction::new(identity);
    transaction.audit("node_join", [("hostname", node.hostname.to_string())]);
    // The key of the only record of this kind.
    transaction.check_absent::<ClusterMeta>("cluster");
    transaction.put(cluster);
    transaction.put(node);
    transaction.put(NodeStatus {
        id,
        state: NodeState::Joining,
        details: std::collections::BTreeMap::new(),
        short_silences: Default::default(),
    });
    transaction.put(NodeSchedulability { id, schedulable: true });
    Ok(transaction)
}
