//! Implements `jaco cluster rotate-recovery-key`.
//!
//! Invariant: the cluster's recovery key opens its repository. The new key is therefore added to the repository first,
//! and the old one is not removed, because earlier backups need it.

use jaco_controlplane::rotate_recovery_key;
use jaco_identity::RecoveryKey;
use jaco_proto::v1::{self, backup_task_request::RotateRecoveryKey};
use jaco_state::{Retry, UpdateError, View, update};
use jaco_types::{BackupSettings, CLUSTER_KEY, ClusterMeta, Hostname, RecoveryRecipient, UserError};

use crate::error::{InitError, TaskError};
use crate::init::delete_results;
use crate::restic::{Access, Command, failure};
use crate::{Backups, done, recovery_recipient};

/// restic tries no more of a repository's keys than this.
const MAX_PASSWORDS: usize = 20;

/// Runs on the leader. It excludes backups, whose tags would otherwise name the wrong key.
pub(crate) async fn rotate(
    backups: &Backups,
    request: &RotateRecoveryKey,
    actor: &str,
) -> Result<v1::BackupEvent, UserError> {
    let key = RecoveryKey::parse(&request.new_key).map_err(|error| InitError::MalformedKey(error.to_string()))?;
    let _lock = backups.0.task_lock.try_lock().map_err(|_| TaskError::AlreadyRunning)?;
    let view = backups.current_view().await?;
    if view.cluster().is_none_or(|cluster| cluster.feature_level < ClusterMeta::RECOVERY_ROTATION_LEVEL) {
        return Err(InitError::RotationUnsupported.into());
    }
    let (old, id) = (recovery_recipient(&view), RecoveryRecipient::new(key.public()).id());
    if old.id() == id && request.forget_repository && repository(&view).is_some() {
        return Err(InitError::ReusedKey(id).into());
    }
    if old.id() == id {
        return Ok(done(vec![format!("This file already has the cluster's recovery key, {id}.")], Vec::new()));
    }
    if old.previous_ids.contains(&id) {
        return Err(InitError::ReusedKey(id).into());
    }
    if request.forget_repository
        && let Ok(access) = backups.access(&view)
        && backups.restic(&access, &Command::Open).await.is_ok()
    {
        return Err(InitError::RepositoryNotLost.into());
    }
    let has_repository = !request.forget_repository && add_to_repository(backups, &view, &key).await?;
    // restic has taken seconds, in which a node may have joined or the data key may have been rotated.
    let plan = |current: &View| {
        if recovery_recipient(current).id() != old.id() || repository(current) != repository(&view) {
            return Err(InitError::ChangedDuringRotation.into());
        }
        let mut transaction = rotate_recovery_key(current, &backups.parts().encryption, &key.public(), actor)?;
        transaction.check_unchanged::<BackupSettings>(CLUSTER_KEY, current.version::<BackupSettings>(CLUSTER_KEY));
        if let Some((address, ..)) = repository(current).filter(|_| request.forget_repository) {
            transaction.audit("backup_repository_set", [("repository", ""), ("forgotten", address)]);
            delete_results(&mut transaction, current)?;
            transaction.delete::<BackupSettings>(CLUSTER_KEY);
        }
        Ok::<_, UserError>(Some(transaction))
    };
    update(&*backups.parts().store, Retry::default(), plan).await.map_err(UpdateError::into_user_error)?;
    let mut lines = vec![
        format!("The recovery key is now {id}. Store its file outside the cluster."),
        format!("Keep the old key, {}: restoring the cluster from an earlier backup needs it.", old.id()),
    ];
    lines.push(String::from(if has_repository {
        "The old key still opens the repository. If it has leaked, run `jaco backup init` with a new repository. \
         Then make a backup."
    } else {
        "The cluster has no backup repository. Set one up with `jaco backup init`, or make a backup set."
    }));
    Ok(done(lines, Vec::new()))
}

/// Identifies the cluster's repository. One that is created anew at the same location has another start time.
fn repository(view: &View) -> Option<(&str, Option<&Hostname>, u64)> {
    let settings = view.get::<BackupSettings>(CLUSTER_KEY)?;
    Some((&settings.repository, settings.node.as_ref(), settings.since_ms))
}

/// Adds the key, and the password that a cluster derives from it after a restore. Returns `false` without a repository.
async fn add_to_repository(backups: &Backups, view: &View, key: &RecoveryKey) -> Result<bool, UserError> {
    let Some(settings) = view.get::<BackupSettings>(CLUSTER_KEY) else { return Ok(false) };
    if settings.is_paused {
        return Err(TaskError::Paused.into());
    }
    let access = backups.access(view)?;
    for password in [&key.reveal(), &key.repository_password()] {
        let listed = backups.write(&access, &Command::Lock, &|_| {}).await?;
        let new = Access { secrets: access.secrets.with_password(password), ..access.clone() };
        match backups.restic(&new, &Command::Open).await {
            Err(error) if failure::has_reason(&error, "wrong_key") => {}
            // An interrupted rotation has added it.
            Ok(_) => continue,
            Err(error) => return Err(error),
        }
        if serde_json::from_slice::<Vec<serde::de::IgnoredAny>>(&listed).is_ok_and(|all| all.len() >= MAX_PASSWORDS) {
            return Err(InitError::TooManyPasswords.into());
        }
        backups.restic(&access, &Command::AddKey(new.secrets.password)).await?;
    }
    Ok(true)
}
