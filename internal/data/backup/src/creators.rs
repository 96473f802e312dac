//! Queries the nodes for their volume labels before a backup, and corrects records that name the wrong creating
//! deployment. See [`crate::ownership`] for the reason.

use std::time::Duration;

use futures_util::future::join_all;
use jaco_proto::v1;
use jaco_state::{Retry, Transaction, UpdateError, View, update};
use jaco_types::{Actor, Node, Stored, UserError, VolumeCopy};

use crate::Backups;
use crate::ownership::{Labels, has_label};

/// An unresponsive node must not delay the backups of the others for longer than this.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the labels. The volumes of an unresponsive node are backed up according to their records, without the
/// snapshot tag that names the creating deployment.
pub(crate) async fn correct_records(backups: &Backups) -> Result<Labels, UserError> {
    let view = backups.current_view().await?;
    let should_query = |node: &&Node| {
        // Ignore the labels of a node that was restored from a disk snapshot, because they are as old as its data.
        let is_current = !view.is_lost(node.id) && !view.awaits_data_acceptance(node.id);
        is_current && view.on_node::<VolumeCopy>(node.id).any(has_label)
    };
    let mut lists = Vec::new();
    for node in view.list::<Node>().filter(should_query) {
        lists.push(volumes_of(backups, node));
    }
    let labels = Labels::of(&join_all(lists).await.concat());
    let plan = |view: &View| Ok::<_, UserError>(corrections(view, &labels));
    update(&*backups.parts().store, Retry::default(), plan).await.map_err(UpdateError::into_user_error)?;
    Ok(labels)
}

/// Returns an empty list if the node does not respond.
async fn volumes_of(backups: &Backups, node: &Node) -> Vec<v1::Volume> {
    let parts = backups.parts();
    let list =
        if node.id == parts.node { parts.volumes.disk().list() } else { parts.peers.volumes(node, LIST_TIMEOUT) };
    let Ok(Ok(volumes)) = tokio::time::timeout(LIST_TIMEOUT, list).await else {
        tracing::warn!(host = %node.hostname, "node did not list its volumes; the backup will not include their labels");
        return Vec::new();
    };
    volumes.into_iter().map(|volume| v1::Volume { host: node.hostname.to_string(), ..volume }).collect()
}

fn corrections(view: &View, labels: &Labels) -> Option<Transaction> {
    let mut transaction = Transaction::new(Actor::System);
    for copy in view.list::<VolumeCopy>().filter_map(|copy| labels.correction(view, copy)) {
        transaction.check_unchanged::<VolumeCopy>(copy.key(), view.version::<VolumeCopy>(&copy.key())).put(copy);
    }
    if transaction.is_empty() { None } else { Some(transaction) }
}
