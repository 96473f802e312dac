//! Switches the data directory between the roles of manager and worker.
//!
//! The join record holds the role, and is replaced atomically. The files of the other role are deleted afterwards, at
//! every start, so a crash in between leaves nothing behind.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use jaco_identity::{JoinRecord, NodeDirectory};
use jaco_state::{Store, View};

/// A worker's assignment is in this directory.
const ASSIGNMENT: &str = "assignment";
/// The directories with the cluster state, the checkouts of Git sources, and backups in progress.
const MANAGER_DIRECTORIES: [&str; 3] = ["raft", "git", "backup"];
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Records that the node has the other role. `view` is its last one, from which it learns whom to contact.
pub(crate) fn switch(data_dir: &Path, view: &View) -> anyhow::Result<()> {
    let directory = NodeDirectory::open(data_dir)?;
    let record = directory.read_join()?.context("the join record is missing")?;
    let mut nodes = jaco_controlplane::nodes_for_joiner(view, record.node_id);
    if nodes.is_empty() {
        nodes.clone_from(&record.nodes);
    }
    let peers = nodes.iter().map(|node| node.address.clone()).collect();
    Ok(directory.write_join(&JoinRecord { is_worker: !record.is_worker, nodes, peers, ..record })?)
}

/// Deletes what only a manager may have, and returns the file for the assignment.
pub(crate) fn prepare_worker(data_dir: &Path) -> io::Result<PathBuf> {
    for name in MANAGER_DIRECTORIES {
        jaco_fs::if_present(std::fs::remove_dir_all(data_dir.join(name)))?;
    }
    jaco_fs::create_private_directory(&data_dir.join(ASSIGNMENT))?;
    Ok(data_dir.join(ASSIGNMENT).join("records"))
}

/// If the node has just been promoted, waits until it has the whole log. It already has containers, and would otherwise
/// reconfigure their network for every state that the cluster has been in.
pub(crate) async fn finish_promotion(data_dir: &Path, store: &dyn Store) {
    let assignment = data_dir.join(ASSIGNMENT);
    if !assignment.exists() {
        return;
    }
    while !store.linearizable_view().await.is_ok_and(|view| view.cluster().is_some()) {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    if let Err(error) = std::fs::remove_dir_all(&assignment) {
        tracing::warn!(%error, "cannot delete the assignment that this node had as a worker");
    }
}
