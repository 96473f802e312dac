//! Implements `jacod verify-backup`, which restores a backup into a temporary directory and reports its contents.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use jaco_consensus::FEATURE_LEVEL;
use jaco_controlplane::{ReaderVersion, dry_run_restore};
use jaco_types::{CustomCertificate, Deployment, ManagedCertificate, Node, Route, Secret, Token, UserError};
use serde::Serialize;

use crate::VERSION;
use crate::restore::{open_backup, read_recovery_key};

/// The flags of `jacod verify-backup`.
#[derive(Debug, clap::Args)]
pub(crate) struct VerifyArguments {
    #[arg(long)]
    input: PathBuf,
    #[arg(long)]
    recovery_key_file: Option<PathBuf>,
    /// Print the result or error to stdout as one JSON object.
    #[arg(long)]
    pub(crate) json: bool,
}

/// The contents of a successfully restored backup.
#[derive(Debug, Serialize)]
pub(crate) struct Content {
    cluster_id: String,
    cluster_name: String,
    taken_at: String,
    jaco_version: String,
    nodes: Vec<String>,
    /// The active revision of each deployment.
    deployments: BTreeMap<String, u64>,
    counts: BTreeMap<&'static str, usize>,
    recovery_key_checked: bool,
}

impl std::fmt::Display for Content {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the backup of {} from {} can be restored", self.cluster_name, self.taken_at)
    }
}

pub(crate) fn run(arguments: &VerifyArguments) -> Result<Content, UserError> {
    let recovery_key = arguments.recovery_key_file.as_deref().map(read_recovery_key).transpose()?;
    let directory = tempfile::Builder::new()
        .prefix("jaco-verify-")
        .permissions(PermissionsExt::from_mode(0o700))
        .tempdir()
        .map_err(|error| {
            UserError::internal("cannot create a temporary directory; set TMPDIR to another location", error)
        })?;
    let reader = ReaderVersion { version: VERSION, feature_level: FEATURE_LEVEL };
    let backup = dry_run_restore(open_backup(&arguments.input)?, reader, recovery_key.as_ref(), directory.path())?;
    let view = backup.machine.view();
    let mut nodes: Vec<String> = view.list::<Node>().map(|node| node.hostname.to_string()).collect();
    nodes.sort();
    Ok(Content {
        cluster_id: backup.meta.cluster_id,
        cluster_name: view.cluster().map(|cluster| cluster.name.clone()).unwrap_or_default(),
        taken_at: backup.meta.taken_at,
        jaco_version: backup.meta.jaco_version,
        nodes,
        deployments: view
            .list::<Deployment>()
            .map(|record| (record.name.to_string(), record.active_revision))
            .collect(),
        counts: BTreeMap::from([
            ("routes", view.count::<Route>()),
            ("certificates", view.count::<ManagedCertificate>() + view.count::<CustomCertificate>()),
            ("secrets", view.count::<Secret>()),
            ("operators", view.count::<Token>()),
        ]),
        recovery_key_checked: recovery_key.is_some(),
    })
}
