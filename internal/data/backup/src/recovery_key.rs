//! Implements `jaco cluster rotate-recovery-key`.
//!
//! Invariant: the cluster's recovery key opens its repository. The new key is therefore added to the repository first,
//! and the old one is not removed, because earlier backups need it.

use jaco_controlplane::rotate_recovery_key;
use jaco_identity::RecoveryKey;
use jaco_proto::v1;
use jaco_state::{View, commit};
use jaco_types::{BackupSettings, CLUSTER_KEY, ClusterMeta, RecoveryRecipient, UserError};

use crate::error::{InitError, TaskError};
use crate::restic::{Access, Command, failure};
use crate::{Backups, done, recovery_recipient};

/// restic tries no more of a repository's keys than this.
const MAX_PASSWORDS: usize = 20;

/// Runs on the leader. It excludes backups, whose tags would otherwise name the wrong key.
pub(crate) async fn rotate(backups: &Backups, new_key: &str, actor: &str) -> Result<v1::BackupEvent, UserError> {
    let key = RecoveryKey::parse(new_key).map_err(|error| InitError::MalformedKey(error.to_string()))?;
    let _lock = backups.0.task_lock.try_lock().map_err(|_| TaskError::AlreadyRunning)?;
    let view = backups.current_view().await?;
    if view.cluster().is_none_or(|cluster| cluster.feature_level < ClusterMeta::RECOVERY_ROTATION_LEVEL) {
        return Err(InitError::RotationUnsupported.into());
    }
    let (old, id) = (recovery_recipient(&view), RecoveryRecipient::new(key.public()).id());
    if old.id() == id {
        return Ok(done(vec![format!("This file already has the cluster's recovery key, {id}.")], Vec::new()));
    }
    if old.previous_ids.contains(&id) {
        return Err(InitError::ReusedKey(id).into());
    }
    let has_repository = add_to_repository(backups, &view, &key).await?;
    let mut transaction = rotate_recovery_key(&view, &backups.parts().encryption, &key.public(), actor)?;
    transaction.check_unchanged::<BackupSettings>(CLUSTER_KEY, view.version::<BackupSettings>(CLUSTER_KEY));
    commit(&*backups.parts().store, transaction).await.map_err(|error| error.user_error())?;
    let mut lines = vec![
        format!("The recovery key is now {id}. Store its file outside the cluster, and make a backup."),
        format!("Keep the old key, {}: restoring the cluster from an earlier backup needs it.", old.id()),
    ];
    lines.extend(has_repository.then(|| {
        "The old key still opens the repository. If it has leaked, run `jaco backup init` with a new one.".to_owned()
    }));
    Ok(done(lines, Vec::new()))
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
