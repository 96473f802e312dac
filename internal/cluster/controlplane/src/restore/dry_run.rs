//! Restores a backup into a temporary directory to verify that it can be restored.

use std::io::{Read, Seek};
use std::path::Path;

use jaco_consensus::{read_state, write_state};
use jaco_identity::{RecoveryKey, load_node_id};
use jaco_types::UserError;

use super::Restore;
use crate::backup::{Backup, ReaderVersion, read_backup};
use crate::error::Step;

/// Restores a backup into the empty `data_dir`, and opens the result as a daemon would. Blocks.
///
/// With the recovery key, this is exactly the restore used in an emergency. Without it, the state is written with its
/// secrets still encrypted.
///
/// # Errors
/// `backup_incompatible`; `validation_failed` for a wrong recovery key.
pub fn dry_run_restore(
    mut file: impl Read + Seek,
    reader: ReaderVersion<'_>,
    recovery_key: Option<&RecoveryKey>,
    data_dir: &Path,
) -> Result<Backup, UserError> {
    let backup = read_backup(&mut file, reader).map_err(|error| error.user_error())?;
    let view = backup.machine.view();
    let node = view.managers().next().cloned().ok_or_else(|| Step::ReadBackup.failed("the backup contains no node"))?;
    let id = match recovery_key {
        Some(recovery_key) => {
            file.rewind().map_err(|error| Step::ReadBackup.failed(error))?;
            Restore {
                data_dir,
                reader,
                recovery_key,
                node,
                now_ms: view.now_ms(),
                old_nodes_are_off: false,
                repository: None,
            }
            .run(file)?;
            load_node_id(data_dir).map_err(|error| Step::NodeIdentity.failed(error))?
        }
        None => {
            write_state(data_dir, &backup.machine, node.id, &node.cluster_address)
                .map_err(|error| Step::WriteDryRun.failed(error))?;
            Some(node.id)
        }
    };
    let open_error = |reason: &dyn std::fmt::Display| Step::OpenDryRun.failed(reason);
    let opened = id.map(|id| read_state(data_dir, id)).transpose().map_err(|error| open_error(&error))?;
    opened.flatten().map(|_| backup).ok_or_else(|| open_error(&"the state is empty").into())
}
