//! Restores a backup into an empty data directory.
//!
//! That directory's node becomes the only member of the restored cluster.

use std::io::Read;
use std::path::Path;

use jaco_consensus::{DataDirLock, read_state};
use jaco_identity::{NodeDirectory, RecoveryKey, load_node_id, load_or_create_node_id};
use jaco_types::{ErrorCode, Node, UserError};

use super::first_node::{FirstNode, lock};
use super::new_incarnation::{NewIncarnation, Origin, SourceRepository, decrypt_data_keys};
use super::staging::{OldStatePolicy, Staging};
use crate::backup::{BackupMeta, ReaderVersion, read_backup};
use crate::error::{RestoreError, Step};

/// The parameters of a restore.
pub struct Restore<'a> {
    /// The target directory. It must not contain cluster state yet.
    pub data_dir: &'a Path,
    /// Describes this JACO version, which must support the backup's format.
    pub reader: ReaderVersion<'a>,
    /// The key that `jaco cluster init` printed.
    pub recovery_key: &'a RecoveryKey,
    /// The new node's record. Its ID and keys are generated here.
    pub node: Node,
    /// Milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// Whether the operator confirmed that no other node of the cluster is running, so exclusive replicas (which must
    /// never run twice) may start.
    pub old_nodes_are_off: bool,
    /// The repository that the backup was read from.
    pub repository: Option<SourceRepository>,
}

impl Restore<'_> {
    /// Runs the restore. Verifies the entire backup and the recovery key before changing anything. Blocks.
    ///
    /// # Errors
    /// `backup_incompatible`; `restore_not_empty`; `validation_failed` for a wrong recovery key; `conflict` while the
    /// daemon is running. In these cases nothing has changed on disk.
    pub fn run(self, backup: impl Read) -> Result<BackupMeta, UserError> {
        self.run_with_images(backup, |_| Ok(()))
    }

    /// Like [`Restore::run`], for a backup set (a directory that `jaco backup export --dir` wrote). `add_images`
    /// populates the image store in the staging directory.
    ///
    /// # Errors
    /// Those of [`Restore::run`] and `add_images`.
    pub fn run_with_images(
        self,
        backup: impl Read,
        add_images: impl FnOnce(&Path) -> Result<(), UserError>,
    ) -> Result<BackupMeta, UserError> {
        let backup = read_backup(backup, self.reader).map_err(|error| error.user_error())?;
        let data_keys = decrypt_data_keys(&backup.machine.view(), self.recovery_key)?;
        let lock = lock(self.data_dir)?;
        check_no_cluster_state(&lock)?;
        let staging =
            Staging::begin(&lock, OldStatePolicy::Discard).map_err(|error| Step::DataDirectory.failed(error))?;
        let id =
            load_or_create_node_id(staging.path(), rand::random()).map_err(|error| Step::NodeIdentity.failed(error))?;
        let directory = NodeDirectory::open(staging.path()).map_err(|error| Step::NodeDirectory.failed(error))?;
        let key = directory.pending_key().map_err(|error| Step::NodeKey.failed(error))?;
        let first_node = FirstNode {
            directory: &directory,
            key: &key,
            data_keys: &data_keys,
            incarnation: NewIncarnation {
                origin: Origin::Backup,
                feature_level: self.reader.feature_level,
                node: Node { id, ..self.node },
                incarnation: rand::random(),
                now_ms: self.now_ms,
                old_nodes_are_off: self.old_nodes_are_off,
                repository: self.repository,
            },
        };
        let blobs = jaco_project_store::BlobDisk::new(staging.path());
        backup.blobs.iter().try_for_each(|chunk| chunk.restore(&blobs, &data_keys))?;
        add_images(staging.path())?;
        first_node.build(staging.path(), backup.machine)?;
        staging.commit().map_err(|error| Step::InstallRestoredState.failed(error))?;
        Ok(backup.meta)
    }
}

/// Checks in advance whether existing state in the data directory would prevent a restore. Blocks.
///
/// A directory that cannot be inspected, such as that of a running daemon, passes this check. The restore itself
/// reports the error.
///
/// # Errors
/// `restore_not_empty`.
pub fn precheck_empty(data_dir: &Path) -> Result<(), UserError> {
    // Locking would create the directory.
    if !data_dir.exists() {
        return Ok(());
    }
    match lock(data_dir).and_then(|lock| check_no_cluster_state(&lock)) {
        Err(error) if error.code == ErrorCode::RestoreNotEmpty => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Checks in advance whether a daemon that uses the data directory would prevent a restore. Blocks.
///
/// # Errors
/// `conflict`. The restore itself reports other locking errors.
pub fn precheck_not_in_use(data_dir: &Path) -> Result<(), UserError> {
    // Locking would create the directory.
    if !data_dir.exists() {
        return Ok(());
    }
    match lock(data_dir) {
        Err(error) if error.code == ErrorCode::Conflict => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Rejects a data directory that contains cluster state.
fn check_no_cluster_state(lock: &DataDirLock) -> Result<(), UserError> {
    let data_dir = lock.path();
    let not_empty = || Err(RestoreError::NotEmpty { data_dir: data_dir.to_owned() }.into());
    let exists = |name: &str| data_dir.join(name).try_exists().map_err(|error| Step::DataDirectory.failed(error));
    if exists("node/join.json")? {
        let directory = NodeDirectory::open(data_dir).map_err(|error| Step::NodeDirectory.failed(error))?;
        let join_record = directory.read_join().map_err(|error| Step::JoinRecord.failed(error))?;
        if join_record.is_some_and(|record| !record.peers.is_empty()) {
            return not_empty();
        }
    }
    // A daemon that ran here without an init or join leaves an empty state, which may be replaced.
    if !exists("raft")? {
        return Ok(());
    }
    let id = load_node_id(data_dir).map_err(|error| Step::NodeIdentity.failed(error))?;
    let Some(id) = id else { return not_empty() };
    let state = read_state(data_dir, id).map_err(|error| Step::ExistingState.failed(error))?;
    if state.is_some_and(|state| state.machine.view().cluster().is_some()) { not_empty() } else { Ok(()) }
}
