//! Implements `jacod restore`, which restores a cluster from a backup with this node as its only member.
//!
//! The node gives the cluster a new incarnation ID. The old nodes still have the previous ID, so they are rejected
//! until they rejoin. The daemon must be stopped.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use jaco_controlplane::{ReaderVersion, Restore, SourceRepository};
use jaco_identity::RecoveryKey;
use jaco_state::{Clock, SystemClock};
use jaco_types::{ErrorCode, Hostname, Node, NodeId, UserError};
use serde::Serialize;

use crate::VERSION;
use crate::config::Config;
use crate::node_record::local_node_record;

/// The flags of `jacod restore`.
#[derive(Debug, clap::Args)]
pub(crate) struct RestoreArguments {
    /// Backup file to restore.
    #[arg(long, value_name = "PATH")]
    pub(crate) input: PathBuf,
    /// `images` directory of the backup set.
    #[arg(long, value_name = "PATH")]
    pub(crate) images: Option<PathBuf>,
    /// Name of this node in the restored cluster.
    #[arg(long, value_name = "HOSTNAME")]
    pub(crate) name: String,
    /// File with the recovery key from `jaco cluster init`.
    #[arg(long, value_name = "PATH")]
    pub(crate) recovery_key_file: PathBuf,
    /// Confirm that all other nodes are off, so exclusive replicas may start.
    ///
    /// The other nodes must stay off until they rejoin the cluster.
    #[arg(long)]
    pub(crate) old_nodes_are_off: bool,
    /// Print the result or error to stdout as one JSON object.
    #[arg(long, hide = true)]
    pub(crate) json: bool,
}

/// A restored cluster.
#[derive(Debug, Serialize)]
pub(crate) struct Restored {
    data_dir: PathBuf,
    cluster_id: String,
    snapshot_index: u64,
    hostname: String,
    /// Set if the configured hostname differs from the name of the restored node.
    #[serde(skip_serializing_if = "Option::is_none")]
    configured_hostname: Option<String>,
}

impl std::fmt::Display for Restored {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Restored { data_dir, cluster_id, snapshot_index, hostname, configured_hostname } = self;
        write!(f, "restored cluster {cluster_id} at index {snapshot_index} into {} as {hostname}", data_dir.display())?;
        if let Some(configured) = configured_hostname {
            write!(
                f,
                "\nset `hostname: {hostname}` in jacod.yaml before the first start; the configured name is \
                 {configured}"
            )?;
        }
        write!(f, "\nnext: systemctl start jaco; then rejoin the other nodes")
    }
}

/// Restores the cluster. Blocks.
///
/// # Errors
/// Returns the errors of [`Restore::run`], and `validation_failed` for an invalid name or an unreadable file.
pub(crate) fn run(arguments: &RestoreArguments, config: &Config) -> Result<Restored, UserError> {
    run_from(arguments, config, None)
}

/// Like [`run`], but also for files that were fetched from a repository.
pub(crate) fn run_from(
    arguments: &RestoreArguments,
    config: &Config,
    repository: Option<SourceRepository>,
) -> Result<Restored, UserError> {
    let hostname = Hostname::new(arguments.name.as_str())
        .map_err(|error| UserError::new(ErrorCode::ValidationFailed, error.to_string()).with("field", "name"))?;
    let recovery_key = read_recovery_key(&arguments.recovery_key_file)?;
    let input = open_backup(&arguments.input)?;
    let now_ms = SystemClock::new().now_ms();
    let restore = Restore {
        data_dir: &config.data_dir,
        reader: ReaderVersion { version: VERSION, feature_level: config.feature_level },
        recovery_key: &recovery_key,
        node: Node { hostname: hostname.clone(), ..local_node_record(config, NodeId(0), now_ms) },
        now_ms,
        old_nodes_are_off: arguments.old_nodes_are_off,
        repository,
    };
    let add_images = |data_dir: &Path| {
        let Some(dir) = &arguments.images else { return Ok(()) };
        jaco_image_store::restore_blobs(dir, data_dir).map_err(|error| {
            let dir = dir.display();
            let state = arguments.input.display();
            let text =
                format!("cannot restore {dir}: {error}; use `--input {state}` to restore everything except the images");
            UserError { message: text, ..error.into() }
        })
    };
    let backup = restore.run_with_images(input, add_images)?;
    Ok(Restored {
        data_dir: config.data_dir.clone(),
        cluster_id: backup.cluster_id,
        snapshot_index: backup.snapshot_index,
        configured_hostname: (config.hostname != hostname).then(|| config.hostname.to_string()),
        hostname: hostname.to_string(),
    })
}

pub(crate) fn open_backup(path: &Path) -> Result<File, UserError> {
    File::open(path).map_err(|error| {
        let text = format!("cannot open the backup {}: {error}", path.display());
        UserError::new(ErrorCode::ValidationFailed, text).with("field", "input")
    })
}

pub(crate) fn read_recovery_key(path: &Path) -> Result<RecoveryKey, UserError> {
    let invalid = |reason: String| {
        UserError::new(ErrorCode::ValidationFailed, format!("{}: {reason}", path.display()))
            .with("field", "recovery-key-file")
    };
    let text = fs::read_to_string(path).map_err(|error| invalid(error.to_string()))?;
    let text = zeroize::Zeroizing::new(text);
    RecoveryKey::parse(&text).map_err(|error| invalid(error.to_string()))
}

#[cfg(test)]
mod tests;
