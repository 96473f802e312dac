//! Accepts the data of a node that was restored from a snapshot.

use jaco_state::{Transaction, View};
use jaco_types::{Hostname, NodeMark, UserError};

use super::membership::find_node;

/// Allows a node's replicas to start on the node's current data. Returns `None` if no replica is waiting for that.
///
/// Errors: `node_not_found`.
pub fn accept_data(view: &View, hostname: &Hostname, actor: &str) -> Result<Option<Transaction>, UserError> {
    let key = find_node(view, hostname)?.id.to_string();
    let Some(record) = view.get::<NodeMark>(&key).filter(|record| record.data_waits) else { return Ok(None) };
    let mut transaction = Transaction::new(actor);
    transaction
        .check_unchanged::<NodeMark>(&key, view.version::<NodeMark>(&key))
        .put(NodeMark { data_waits: false, ..record.clone() })
        .audit("node_accept_data", [("hostname", hostname.to_string())]);
    Ok(Some(transaction))
}
