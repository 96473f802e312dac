//! Implements the commands that run an operation on the backup repository: `backup init`, `now`, `list`, `prune`,
//! `verify` without a path, and `cluster rotate-recovery-key`.

use std::path::{Path, PathBuf};

use clap::Args;
use jaco_proto::v1::backup_event::Event;
use jaco_proto::v1::backup_task_request::{Backup, Drill, Prune, RotateRecoveryKey, Task};
use jaco_proto::v1::{BackupTaskRequest, InitRepositoryRequest, ListBackupsRequest};

use super::credentials::Login;
use super::events::{follow, report};
use crate::command::NORMAL_TIMEOUT;
use crate::confirmation::confirm;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::secret::read_file;
use crate::view::repository::Backups;

/// Arguments of `backup init`.
#[derive(Debug, Args)]
pub(super) struct Init {
    /// s3:https://HOST/BUCKET, sftp:USER@HOST:PATH, or a directory on a node.
    #[arg(value_name = "REPOSITORY")]
    address: String,
    /// Recovery key file; the key becomes the repository password.
    #[arg(long, value_name = "PATH")]
    recovery_key_file: PathBuf,
    /// Node that holds the repository directory.
    #[arg(long)]
    node: Option<String>,
    #[command(flatten)]
    login: Login,
    /// Create an empty repository if the cluster's repository is lost.
    #[arg(long)]
    anew: bool,
}

pub(super) async fn init(arguments: &Init, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let request = InitRepositoryRequest {
        address: arguments.address.clone(),
        node: arguments.node.clone().unwrap_or_default(),
        login: Some(arguments.login.read()?),
        recovery_key: read_file(&arguments.recovery_key_file)?,
        anew: arguments.anew,
    };
    let events = invocation.connect().await?.init_repository(request, invocation.deadline(NORMAL_TIMEOUT)).await?;
    report(events, "init", invocation).await?;
    invocation.note("Run `jaco backup status` to see the schedule, or `jaco backup now` to create a backup.");
    Ok(())
}

pub(super) async fn now(deployments: &[String], invocation: &Invocation<'_>) -> Result<(), Failure> {
    run(Task::Backup(Backup { deployments: deployments.to_vec() }), "backup", invocation).await
}

pub(super) async fn verify(recovery_key_file: Option<&Path>, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let recovery_key = recovery_key_file.map(read_file).transpose()?;
    if recovery_key.as_ref().is_some_and(String::is_empty) {
        return Err(jaco_types::UserError::new(jaco_types::ErrorCode::Usage, "the recovery key file is empty").into());
    }
    run(Task::Drill(Drill { recovery_key: recovery_key.unwrap_or_default() }), "verify", invocation).await
}

pub(super) async fn prune(invocation: &Invocation<'_>) -> Result<(), Failure> {
    run(Task::Prune(Prune {}), "prune", invocation).await
}

/// The arguments of `cluster rotate-recovery-key`.
#[derive(Debug, Args)]
pub struct RotateArguments {
    /// File for the new key; it is generated unless the file exists.
    file: PathBuf,
    /// Discard the settings, credentials and password of a backup repository that is lost.
    #[arg(long)]
    forget_repository: bool,
    /// Do not prompt for confirmation.
    #[arg(long)]
    yes: bool,
}

/// The key is saved before the cluster uses it, so that an interruption cannot lose it.
pub async fn rotate_recovery_key(arguments: &RotateArguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let (file, forget_repository) = (arguments.file.as_path(), arguments.forget_repository);
    if forget_repository && !arguments.yes {
        invocation.note("The cluster will forget the repository's password. Only the old key opens it afterward.");
        confirm("Forget the repository?").await?;
    }
    let is_new = !file.exists() && file != "-";
    if is_new {
        crate::private_file::write(file, format!("{}\n", jaco_client::secrets::new_recovery_key()?.reveal().as_str()))?;
    }
    let request = RotateRecoveryKey { new_key: read_file(file)?, forget_repository };
    let result = run(Task::RotateRecoveryKey(request), "rotate", invocation).await;
    if result.is_err() && is_new {
        invocation.note(&format!(
            "The key in {} may not be in use yet. Keep both keys, and retry with this file.",
            file.display()
        ));
    }
    result
}

async fn run(task: Task, name: &str, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let request = BackupTaskRequest { task: Some(task), identity: String::new() };
    let events = invocation.connect().await?.run_backup_task(request, invocation.deadline(NORMAL_TIMEOUT)).await?;
    report(events, name, invocation).await
}

pub(super) async fn list(deployment: Option<&str>, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let request = ListBackupsRequest { deployment: deployment.unwrap_or_default().to_owned() };
    let events = invocation.connect().await?.list_backups(request, invocation.deadline(NORMAL_TIMEOUT)).await?;
    let mut backups = Vec::new();
    let collect = |event| {
        if let Event::Listed(listed) = event {
            backups.push(listed.into());
        }
    };
    follow(events, "", invocation, collect).await?;
    invocation.printer().show(&Backups { backups })
}
