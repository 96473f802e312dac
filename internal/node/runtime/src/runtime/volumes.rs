//! Lists, finds and removes this node's volumes, for operator commands.
//!
//! A *state file* is the file on this node's disk that describes a volume or directory: what was unpacked into it, and
//! its *phase* (new, in use, being received, or moved).

use std::collections::BTreeSet;
use std::time::Duration;

use jaco_types::{Node, UserError, VolumeCopy, label};
use tokio::sync::OwnedMutexGuard;

use super::{Runtime, Shared};
use crate::engine::Volume;
use crate::error::VolumeError;
use crate::files::layout::Location;
use crate::files::staging::is_staging_copy;
use crate::files::state_file::StateFile;
use crate::plan::NodeRecords;

/// How long a restore waits for the backup of a large volume. The restore may have other volumes open in the meantime.
const LOCK_TIMEOUT: Duration = Duration::from_hours(1);

/// A volume, or a project file that a container has modified, on this node.
pub struct ListedVolume {
    /// The volume. Only a named volume has labels.
    pub volume: Volume,
    /// The project files that were not updated because containers had modified them.
    pub preserved_files: Vec<String>,
    /// The disk usage, if known.
    pub bytes: Option<u64>,
}

impl Runtime {
    pub(super) fn cluster_id(&self) -> String {
        self.shared.store.view().cluster().map(|cluster| cluster.cluster_id.clone()).unwrap_or_default()
    }

    /// Lists the cluster's volumes and recorded files on this node.
    pub async fn volumes(&self) -> Result<Vec<ListedVolume>, UserError> {
        const MAX_LISTED_FILES: usize = 100;
        let view = self.shared.store.view();
        let files = &self.shared.runner.files;
        let mut listed = Vec::new();
        let mut found = Vec::new();
        for volume in self.engine().volumes(label::CLUSTER_ID, &self.cluster_id()).await? {
            let state_file = self.shared.state_file(&Location::Volume(volume.name.clone())).await?;
            if !is_staging_copy(&volume) && !files.is_unusable(&volume, &state_file) {
                found.push((volume, state_file));
            }
        }
        let with_state_file: BTreeSet<String> = files.volumes_with_state_file().collect();
        // Also consider the records of other nodes. A copy that was moved here has no record of its own until it
        // becomes current, and a removed node's copy may be on this host.
        let may_be_local = |copy: &&VolumeCopy| {
            copy.node == self.shared.node
                || copy.is_file()
                || with_state_file.contains(&copy.volume)
                || view.version::<Node>(&copy.node.to_string()).is_none()
        };
        let anonymous = view.list::<VolumeCopy>().filter(|copy| copy.owner().is_some()).filter(may_be_local);
        let names = BTreeSet::from_iter(anonymous.map(|copy| &copy.volume));
        for name in names {
            let local = files.find(name).await?.filter(|local| local.state_file.phase.has_content());
            found.extend(local.map(|local| (local.volume, local.state_file)));
        }
        for (volume, state_file) in found {
            let had_data = view.copy_on(&volume.name, self.shared.node).is_some_and(|copy| copy.is_written);
            // Omit an empty volume that took the place of one with data, so that it is reported as missing.
            if state_file.phase.has_content() || !(had_data || volume.replaced_at_ms().is_some()) {
                let preserved_files = state_file.kept_paths().take(MAX_LISTED_FILES).collect();
                let bytes = state_file.look.and_then(|measurement| measurement.bytes);
                listed.push(ListedVolume { volume, preserved_files, bytes });
            }
        }
        Ok(listed)
    }

    /// Returns the deployment that created a volume on this node, from its label. Returns `None` if the volume or the
    /// label is missing.
    pub async fn deployment_of_volume(&self, name: &str) -> Result<Option<String>, UserError> {
        let volume = self.engine().volume(name).await?;
        Ok(volume.and_then(|volume| volume.labels.get(label::DEPLOYMENT).cloned()))
    }

    pub(super) fn lock_volume(&self, name: &str) -> Result<OwnedMutexGuard<()>, VolumeError> {
        let lock = self.shared.runner.files.command_locks.try_lock(name);
        lock.ok_or_else(|| VolumeError::Busy { volume: name.to_owned() })
    }

    /// Waits until no command has the volume open. `report` is called if it has to wait.
    ///
    /// Errors: `conflict` after an hour.
    pub async fn until_volume_is_free(&self, name: &str, report: impl Fn(&str)) -> Result<(), UserError> {
        let Err(busy) = self.lock_volume(name) else { return Ok(()) };
        report("waiting for a backup or another command that is using the volume");
        let free = tokio::time::timeout(LOCK_TIMEOUT, self.shared.runner.files.command_locks.lock(name)).await;
        free.map(drop).map_err(|_| busy.into())
    }

    /// Returns a volume's location. Fails with `volume_not_found` unless it exists on this node and belongs to the
    /// cluster.
    pub(super) async fn locate(&self, name: &str) -> Result<Location, UserError> {
        let is_recorded = self.shared.store.view().anonymous_copy(name).is_some();
        let found = self.shared.runner.files.find(name).await?;
        let has_cluster_label = |volume: &Volume| volume.labels.get(label::CLUSTER_ID) == Some(&self.cluster_id());
        let found = found.filter(|found| is_recorded || has_cluster_label(&found.volume));
        found.map(|found| found.location).ok_or_else(|| VolumeError::NotFound { volume: name.to_owned() }.into())
    }

    pub(super) fn check_not_mounted(&self, volume: &str) -> Result<(), VolumeError> {
        let view = self.shared.store.view();
        let Some(wanted) = NodeRecords::read(&view, self.shared.node).mounting(volume).pop() else { return Ok(()) };
        Err(VolumeError::Mounted { volume: volume.to_owned(), replica: wanted.desired.id.clone() })
    }

    /// Deletes a volume that no replica mounts.
    pub async fn remove_volume(&self, name: &str) -> Result<(), UserError> {
        let _command_lock = self.lock_volume(name)?;
        let location = self.locate(name).await?;
        self.check_not_mounted(name)?;
        self.shared.runner.files.remove_cached_of(name).await;
        let _lock = self.shared.runner.files.write_locks.lock(&location.source()).await;
        self.shared.runner.files.delete_data(&location).await
    }
}

impl Shared {
    pub(super) async fn state_file(&self, location: &Location) -> Result<StateFile, UserError> {
        Ok(StateFile::read(&self.runner.files.options.layout, location).await?.unwrap_or_default())
    }
}
