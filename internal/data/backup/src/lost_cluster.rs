//! Reads a repository for a full cluster restore, using only its address, its credentials and the recovery key.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use jaco_controlplane::SourceRepository;
use jaco_identity::RecoveryKey;
use jaco_proto::v1;
use jaco_scheduler::intent::copies_to_await;
use jaco_state::View;
use jaco_types::{SavedVolume, UserError};

use crate::address::{Address, Secrets};
use crate::catalog::{Backup, Catalog};
use crate::error::BackupError;
use crate::launch::InProcess;
use crate::restic::{Access, CLUSTER_PATH, Command, Restic, ResticBinary, ResticOutput};
use crate::{copies, time_text};

/// The repository of a cluster that no longer exists.
pub struct LostCluster {
    access: Access,
    /// The settings with which the restored cluster will access the repository.
    pub repository: SourceRepository,
    catalog: Catalog,
    key_id: String,
}

async fn restic(access: &Access, command: &Command) -> Result<ResticOutput, UserError> {
    ResticBinary { launcher: Arc::new(InProcess), tunnels: None }.run(access, command, &|_| {}).await
}

impl LostCluster {
    /// Opens the repository and lists its backups. This type never writes to the repository.
    pub async fn open(
        address: &str,
        credentials: v1::RepositoryLogin,
        key: &RecoveryKey,
    ) -> Result<LostCluster, UserError> {
        let address = Address::parse(address)?;
        let secrets = Secrets::from_credentials(&address, credentials)?;
        let cluster_secrets = secrets.with_password(&key.repository_password()).to_text()?;
        let access = Access { address, other_node: None, secrets: secrets.with_password(&key.reveal()) };
        // Probe first: `Open` times out on an unresponsive server much sooner than the listing would.
        restic(&access, &Command::Open).await?;
        let key_id = jaco_types::RecoveryRecipient::new(key.public()).id();
        let catalog = Catalog::read(restic(&access, &Command::Snapshots).await?, &key_id)?;
        let saved = catalog.backups.iter().flat_map(|backup| backup.deployments.values());
        let repository = SourceRepository {
            address: access.address.to_string(),
            is_directory: access.address.is_directory(),
            secrets: cluster_secrets,
            volumes: saved.flat_map(|saved| &saved.volumes).map(|(_, saved)| saved.volume.clone()).collect(),
        };
        Ok(LostCluster { access, repository, catalog, key_id })
    }

    /// Returns the newest backup that had finished by `at_ms`.
    ///
    /// Errors: `backup_not_found`; `validation_failed` if it needs another recovery key.
    pub fn newest(&self, at_ms: Option<u64>) -> Result<&Backup, UserError> {
        let found = self.catalog.backups.iter().find(|backup| at_ms.is_none_or(|at_ms| backup.ended_at_ms() <= at_ms));
        let not_found = || match self.catalog.backups.last() {
            Some(oldest) => BackupError::BeforeOldestBackup { oldest: time_text(oldest.ended_at_ms()) },
            None => BackupError::NoBackupsOfCluster { repository: self.access.name() },
        };
        let found = found.ok_or_else(|| self.catalog.add_warning(not_found().into()))?;
        // An older backup that this key decrypts would silently lose the newer data.
        if found.key_id != self.key_id {
            let (time, needed, given) = (time_text(found.ended_at_ms()), found.key_id.clone(), self.key_id.clone());
            return Err(BackupError::NeedsOtherKey { time, needed, given }.into());
        }
        Ok(found)
    }

    /// Returns a warning if the repository may contain backups that could not be listed.
    pub fn warning(&self) -> Option<String> {
        self.catalog.warning()
    }

    /// Downloads only the cluster state file.
    pub async fn fetch_store(&self, backup: &Backup, file: &Path) -> Result<(), UserError> {
        restic(&self.access, &Command::DumpStore(backup.snapshot.clone(), file.to_owned())).await.map(drop)
    }

    /// Returns the volumes that replicas will wait for after the restore, each with its node and its newest backup, if
    /// any.
    pub fn needed_volumes(&self, view: &View, at_ms: Option<u64>) -> Vec<(String, String, Option<&SavedVolume>)> {
        let mut volumes = Vec::new();
        let awaited = copies_to_await(view, &self.repository.volumes);
        for copy in copies::with_data(view).filter(|copy| copies::is_needed(view, copy) || awaited.contains(copy)) {
            let corrected = copies::corrected_by_backup(view, &self.catalog, copy);
            let copy = corrected.as_ref().unwrap_or(copy);
            let found = copies::find_newest(view, &self.catalog, copy, at_ms);
            volumes.push((copy.name(), copies::host_of(view, copy.node), found.map(|found| found.saved)));
        }
        volumes
    }

    /// Downloads the cluster state and the images under `dir`, and returns the directory that contains them.
    pub async fn fetch(&self, backup: &Backup, dir: &Path) -> Result<PathBuf, UserError> {
        restic(&self.access, &Command::Unpack(backup.snapshot.clone(), dir.to_owned())).await?;
        Ok(dir.join(CLUSTER_PATH.trim_start_matches('/')))
    }
}
