//! Recovers a cluster that has permanently lost its quorum: one node continues alone, as a new incarnation (generation)
//! of the cluster.
//!
//! The node's own state is authoritative, including log entries that may never have been committed. Changes that
//! reached only the lost nodes are discarded. The replaced state is kept next to the new one.

use std::error::Error;
use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use jaco_consensus::{has_reverted_data, read_state};
use jaco_identity::{NodeDirectory, load_node_id};
use jaco_types::{Hostname, Node, UserError};

use super::first_node::{FirstNode, lock};
use super::new_incarnation::{NewIncarnation, Origin};
use super::staging::{OldStatePolicy, Staging};
use crate::encryption::Encryption;
use crate::error::{ClusterError, RestoreError, Step};

/// The parameters of a recovery.
pub struct Recovery<'a> {
    /// The data directory of a cluster member.
    pub data_dir: &'a Path,
    /// The highest feature level that this node supports.
    pub feature_level: u32,
    /// Milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// Whether the operator confirmed that no other node of the cluster is running, so exclusive replicas (which must
    /// never run twice) may start.
    pub old_nodes_are_off: bool,
}

/// The result of a recovery.
#[derive(Debug)]
pub struct Recovered {
    /// UUID of the cluster.
    pub cluster_id: String,
    /// The last log index of the old incarnation on this node.
    pub state_index: u64,
    /// This node's hostname.
    pub hostname: Hostname,
    /// The other nodes of the old incarnation. They must rejoin.
    pub old_nodes: Vec<Hostname>,
}

impl Recovery<'_> {
    /// Runs the recovery. Calls `before_change` once all checks have passed. Blocks.
    ///
    /// # Errors
    /// `cluster_uninitialized` if the node has no cluster; `node_removed` if it was removed; `conflict` while the
    /// daemon is running. In these cases nothing has changed on disk.
    pub fn run(self, before_change: impl FnOnce()) -> Result<Recovered, UserError> {
        let lock = lock(self.data_dir)?;
        let uninitialized = || ClusterError::Uninitialized;
        let id = load_node_id(self.data_dir).map_err(|error| Step::NodeIdentity.failed(error))?;
        let id = id.ok_or_else(uninitialized)?;
        let current_directory =
            NodeDirectory::open(self.data_dir).map_err(|error| Step::NodeDirectory.failed(error))?;
        let installed =
            current_directory.load().map_err(|error| Step::ReadCertificate.failed(error))?.ok_or_else(uninitialized)?;
        let state = read_state(self.data_dir, id).map_err(|error| Step::NodeState.failed(error))?;
        let state = state.ok_or_else(uninitialized)?;
        let view = state.machine.view();
        let cluster = view.cluster().ok_or_else(uninitialized)?;
        let node = view.get::<Node>(&id.to_string()).ok_or(RestoreError::NodeRemoved)?;
        let encryption_key = current_directory.encryption_key().map_err(|error| Step::EncryptionKey.failed(error))?;
        let data_keys = Encryption::new(id, encryption_key).keyring(&view)?;
        let has_old_data = has_reverted_data(self.data_dir, id, &view).map_err(|error| {
            // The cause explains what to do about a corrupt file.
            let cause = error.source().map(ToString::to_string).unwrap_or_default();
            Step::CheckSnapshotRestore.failed(format!("{error}: {cause}"))
        })?;

        before_change();
        let staging_error = |error: io::Error| Step::StageIncarnation.failed(error);
        let staging = Staging::begin(&lock, OldStatePolicy::Keep).map_err(staging_error)?;
        copy_directory(current_directory.path(), &staging.path().join("node")).map_err(staging_error)?;
        let directory = NodeDirectory::open(staging.path()).map_err(|error| Step::NodeDirectory.failed(error))?;
        let first_node = FirstNode {
            directory: &directory,
            key: &installed.key,
            data_keys: &data_keys,
            incarnation: NewIncarnation {
                feature_level: self.feature_level,
                origin: if has_old_data { Origin::NodeWithOldData } else { Origin::Node },
                node: node.clone(),
                incarnation: rand::random(),
                now_ms: self.now_ms,
                old_nodes_are_off: self.old_nodes_are_off,
                repository: None,
            },
        };
        first_node.build(staging.path(), state.machine)?;
        staging.commit().map_err(|error| Step::InstallRecoveredState.failed(error))?;
        let old_nodes = view.list::<Node>().filter(|old| old.id != id);
        Ok(Recovered {
            cluster_id: cluster.cluster_id.clone(),
            state_index: view.index(),
            hostname: node.hostname.clone(),
            old_nodes: old_nodes.map(|old| old.hostname.clone()).collect(),
        })
    }
}

/// Copies the files in a directory, preserving their modes.
fn copy_directory(from: &Path, to: &Path) -> io::Result<()> {
    fs::DirBuilder::new().mode(0o700).create(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            fs::copy(entry.path(), to.join(entry.file_name()))?;
        }
    }
    Ok(())
}
