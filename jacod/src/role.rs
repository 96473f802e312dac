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
/// The cluster state, the checkouts of Git sources, and backups in progress. `raft/mark` stays: without its sequence
/// number, the node would look restored from a snapshot after its next promotion.
const MANAGER_DIRECTORIES: [&str; 4] = ["raft/log", "raft/snapshots", "git", "backup"];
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
    // A worker that has just joined has the incarnation ID of its empty store in this file.
    jaco_fs::if_present(std::fs::remove_file(data_dir.join("raft/identity")))?;
    jaco_fs::create_private_directory(&data_dir.join(ASSIGNMENT))?;
    Ok(data_dir.join(ASSIGNMENT).join("records"))
}

/// Whether a manager was a worker, and has not caught up yet.
pub(crate) fn is_promoting(data_dir: &Path) -> bool {
    data_dir.join(ASSIGNMENT).exists()
}

/// If the node has just been promoted, waits until it has the whole log. It already has containers, and would otherwise
/// reconfigure their network for every state that the cluster has been in.
pub(crate) async fn finish_promotion(data_dir: &Path, store: &dyn Store) {
    if !is_promoting(data_dir) {
        return;
    }
    while !store.linearizable_view().await.is_ok_and(|view| view.cluster().is_some()) {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    if let Err(error) = std::fs::remove_dir_all(data_dir.join(ASSIGNMENT)) {
        tracing::warn!(%error, "cannot delete the assignment that this node had as a worker");
    }
}
