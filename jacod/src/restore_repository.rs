//! Implements `jacod restore-repository`, which fetches the cluster state and the images from a repository and restores
//! them as `jacod restore` does.
//!
//! The credentials arrive as a `RepositoryLogin` on stdin, so that they appear in no argument. The volumes are restored
//! once the daemon runs.

use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use jaco_backup::{IMAGES_DIR, LostCluster, STORE_FILE};
use jaco_controlplane::{ReaderVersion, decrypt_data_keys, precheck_empty, precheck_not_in_use, read_backup};
use jaco_proto::v1::RepositoryLogin;
use jaco_types::{ErrorCode, UserError};
use prost::Message;
use serde::Serialize;

use crate::VERSION;
use crate::config::Config;
use crate::restore::{self, RestoreArguments, Restored, open_backup, read_recovery_key};

/// The flags of `jacod restore-repository`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Address of the repository.
    #[arg(long)]
    repository: String,
    /// Name of this node in the restored cluster (default: configured name).
    #[arg(long)]
    name: Option<String>,
    /// File with the recovery key.
    #[arg(long)]
    recovery_key_file: PathBuf,
    /// Use the newest backup up to this Unix time, in milliseconds.
    #[arg(long)]
    at_ms: Option<u64>,
    /// Confirm that all other nodes are off.
    #[arg(long)]
    old_nodes_are_off: bool,
    /// Only print what would be restored.
    #[arg(long)]
    dry_run: bool,
    /// Fail early if the data directory already holds a cluster.
    ///
    /// For a dry run that is followed by a restore.
    #[arg(long)]
    check_data_dir: bool,
    /// Fail early if a daemon is using the data directory.
    ///
    /// For a restore that does not stop the daemon first.
    #[arg(long)]
    check_lock: bool,
    /// Print the result or error to stdout as one JSON object.
    #[arg(long)]
    pub(crate) json: bool,
}

/// The plan of a dry run, or the restored cluster.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(crate) enum Outcome {
    Plan {
        cluster_name: String,
        hostname: String,
        ended_at_ms: u64,
        is_whole: bool,
        volumes: Vec<PlannedVolume>,
        warning: Option<String>,
    },
    Restored(Restored),
}

#[derive(Debug, Serialize)]
pub(crate) struct PlannedVolume {
    name: String,
    node: String,
    saved_at_ms: Option<u64>,
    bytes: u64,
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Outcome::Plan { cluster_name, ended_at_ms, .. } => {
                write!(f, "the newest backup of {cluster_name} is from {}", jaco_types::time_text(*ended_at_ms))
            }
            Outcome::Restored(restored) => restored.fmt(f),
        }
    }
}

pub(crate) async fn run(arguments: &Arguments, config: &Config) -> Result<Outcome, UserError> {
    if arguments.check_lock {
        precheck_not_in_use(&config.data_dir)?;
    }
    if arguments.check_data_dir {
        precheck_empty(&config.data_dir)?;
    }
    let key = read_recovery_key(&arguments.recovery_key_file)?;
    let credentials = read_credentials()?;
    let lost = LostCluster::open(&arguments.repository, credentials, &key).await?;
    let backup = lost.newest(arguments.at_ms)?;
    let dir = temp_dir_beside(&config.data_dir)?;
    let hostname = arguments.name.clone().unwrap_or_else(|| config.hostname.to_string());
    if !arguments.dry_run {
        let fetched = lost.fetch(backup, dir.path()).await?;
        let files = RestoreArguments {
            input: fetched.join(STORE_FILE),
            images: Some(fetched.join(IMAGES_DIR)),
            name: hostname,
            recovery_key_file: arguments.recovery_key_file.clone(),
            old_nodes_are_off: arguments.old_nodes_are_off,
            json: arguments.json,
        };
        return restore::run_from(&files, config, Some(lost.repository.clone())).map(Outcome::Restored);
    }
    jaco_types::Hostname::new(hostname.as_str())?;
    let file = dir.path().join(STORE_FILE);
    lost.fetch_store(backup, &file).await?;
    let reader = ReaderVersion { version: VERSION, feature_level: config.feature_level };
    let view = read_backup(open_backup(&file)?, reader).map_err(|error| error.user_error())?.machine.view();
    decrypt_data_keys(&view, &key)?;
    let volumes = lost.needed_volumes(&view, arguments.at_ms).into_iter().map(|(name, node, saved)| PlannedVolume {
        name,
        node,
        saved_at_ms: saved.map(|saved| saved.saved_at_ms),
        bytes: saved.map_or(0, |saved| saved.bytes),
    });
    Ok(Outcome::Plan {
        cluster_name: view.cluster().map(|cluster| cluster.name.clone()).unwrap_or_default(),
        hostname,
        ended_at_ms: backup.ended_at_ms(),
        is_whole: backup.is_complete,
        volumes: volumes.collect(),
        warning: lost.warning(),
    })
}

/// Creates a temporary directory next to the data directory, because the images may not fit into a tmpfs.
fn temp_dir_beside(data_dir: &Path) -> Result<tempfile::TempDir, UserError> {
    let absolute = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
    let parent = absolute.ancestors().skip(1).find(|dir| dir.is_dir()).unwrap_or(Path::new("/"));
    let created = tempfile::Builder::new()
        .prefix(".jaco-restore-")
        .permissions(PermissionsExt::from_mode(0o700))
        .tempdir_in(parent);
    created.map_err(|error| {
        UserError::new(
            ErrorCode::PermissionDenied,
            format!("cannot create a directory in {}: {error}; run the command with sudo", parent.display()),
        )
    })
}

fn read_credentials() -> Result<RepositoryLogin, UserError> {
    let mut bytes = Vec::new();
    let credentials = std::io::stdin().read_to_end(&mut bytes).ok().and_then(|_| RepositoryLogin::decode(&*bytes).ok());
    credentials.ok_or_else(|| {
        UserError::new(ErrorCode::Usage, "no repository credentials on standard input; run `jaco restore --repository`")
    })
}
