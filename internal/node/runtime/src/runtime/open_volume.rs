//! Opens a volume for a backup, restore or move, and reads and writes it through a helper container.
//!
//! A *state file* is the file on this node's disk that describes a volume or directory: what was unpacked into it, and
//! its *phase* (new, in use, being received, or moved).

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use jaco_file_copy::DiskUsage;
use jaco_file_copy::helper::Operation;
use jaco_types::{DeploymentSpec, Node, UserError, VolumeCopy};
use tokio::sync::OwnedMutexGuard;

use super::{Runtime, Shared};
use crate::engine::NewVolume;
use crate::error::{FileError, VolumeError};
use crate::files::helper::{Chunks, Helper, empty_body};
use crate::files::layout::Location;
use crate::files::replaced::SavedCopy;
use crate::files::staging::StagingCopy;
use crate::files::state_file::{Phase, StateFile, create_private_dir};

/// A volume that a helper container has mounted. Only one command can have a volume open at a time.
pub struct OpenVolume {
    shared: Arc<Shared>,
    name: String,
    location: Location,
    helper: Helper,
    saved_copy: Option<SavedCopy>,
    _command_lock: OwnedMutexGuard<()>,
}

impl Runtime {
    /// Creates an empty volume, or the directory for a file, unless it exists on this node. No container starts on it.
    async fn create_if_missing(&self, spec: &DeploymentSpec, name: &str) -> Result<(), UserError> {
        let files = &self.shared.runner.files;
        let view = self.shared.store.view();
        let Some(copy) = view.anonymous_copy(name) else {
            let key = spec.volumes.keys().find(|key| spec.engine_volume(key) == name);
            let key = key.ok_or_else(|| VolumeError::NotInSpec { volume: name.to_owned() })?;
            return self.shared.runner.ensure_volume(&self.cluster_id(), spec, key).await?;
        };
        let _lock = files.write_locks.lock(name).await;
        let layout = &files.options.layout;
        if files.find(name).await?.is_some() {
            return Ok(());
        }
        if copy.is_file() {
            let state_file = StateFile { name: Some(name.to_owned()), ..StateFile::in_phase(Phase::Receiving) };
            state_file.write(layout, &Location::Directory(layout.parked_file(name))).await?;
            Ok(create_private_dir(&layout.parked_file(name)).map_err(FileError::Io)?)
        } else {
            StateFile::in_phase(Phase::New).write(layout, &Location::Volume(name.to_owned())).await?;
            Ok(self.engine().create_volume(NewVolume { name: name.to_owned(), ..Default::default() }).await?)
        }
    }

    /// Opens a cluster-managed volume by its Docker name.
    pub async fn open_volume(&self, name: &str) -> Result<OpenVolume, UserError> {
        self.open_locked(name, self.lock_volume(name)?).await
    }

    async fn open_locked(&self, name: &str, _command_lock: OwnedMutexGuard<()>) -> Result<OpenVolume, UserError> {
        let location = self.locate(name).await?;
        let mut helper = self.shared.runner.files.start_helper(vec![location.clone()]).await?;
        if self.shared.state_file(&location).await?.restore_pending {
            helper.write(0, Operation::FinishRestore, empty_body()).await?;
        }
        Ok(OpenVolume {
            shared: Arc::clone(&self.shared),
            name: name.to_owned(),
            location,
            helper,
            saved_copy: None,
            _command_lock,
        })
    }

    /// Creates an empty destination volume for a move. Only the leftovers of an earlier move are replaced.
    pub async fn open_for_move(&self, spec: &DeploymentSpec, name: &str) -> Result<OpenVolume, UserError> {
        self.remove_cached_copies().await;
        self.check_not_mounted(name)?;
        let view = self.shared.store.view();
        let command_lock = self.lock_volume(name)?;
        // Detect a missing image before the services are stopped.
        for (service_name, service) in &spec.services {
            if view.has_data_in(spec, service_name, name) {
                self.pull((&spec.name, service_name), service).await?;
            }
        }
        self.create_if_missing(spec, name).await?;
        let mut volume = self.open_locked(name, command_lock).await?;
        let write_lock = self.shared.runner.files.write_locks.lock(name).await;
        let state_file = self.shared.state_file(&volume.location).await?;
        match state_file.phase {
            Phase::New | Phase::Receiving | Phase::Moved => {
                volume
                    .write_state(StateFile { name: state_file.name, ..StateFile::in_phase(Phase::Receiving) })
                    .await?;
            }
            Phase::InUse => {
                let display_name = view.copies_of(name).next().map_or_else(|| name.to_owned(), VolumeCopy::name);
                let node = view.get::<Node>(&self.shared.node.to_string());
                let host = node.map_or("NODE", |node| node.hostname.as_str());
                return Err(VolumeError::ExistingData { volume: display_name, host: host.to_owned() }.into());
            }
        }
        drop(write_lock);
        volume.helper.write(0, Operation::Clear, empty_body()).await.map(|_| volume)
    }

    /// Opens a volume, and creates it if necessary. A newly created volume counts as missing until a restore has filled
    /// it.
    pub async fn open_for_restore(&self, spec: &DeploymentSpec, name: &str) -> Result<OpenVolume, UserError> {
        self.remove_cached_copies().await;
        let files = &self.shared.runner.files;
        let command_lock = self.lock_volume(name)?;
        let key = spec.volumes.keys().find(|key| spec.engine_volume(key) == name && spec.is_self_contained_volume(key));
        let can_be_created = key.is_some() || self.shared.store.view().anonymous_copy(name).is_some();
        if !can_be_created || files.has_content(name).await? {
            return self.open_locked(name, command_lock).await;
        }
        self.create_if_missing(spec, name).await?;
        let mut volume = self.open_locked(name, command_lock).await?;
        let write_lock = files.write_locks.lock(name).await;
        let state_file = self.shared.state_file(&volume.location).await?;
        if !state_file.phase.has_content() {
            // Record the archive from `--copy-data` or the project files as already unpacked, because the restored
            // content takes its place.
            let copied = key.and_then(|key| spec.volumes.get(key)?.project.as_ref()?.copied_data.as_ref());
            let seed = spec.services.values().find_map(|service| service.container.seeds.get(key?));
            let blob = copied.or(seed).cloned();
            volume
                .write_state(StateFile { blob, name: state_file.name, ..StateFile::in_phase(Phase::Receiving) })
                .await?;
        }
        drop(write_lock);
        Ok(volume)
    }
}

impl OpenVolume {
    async fn write_state(&mut self, state_file: StateFile) -> Result<(), UserError> {
        self.shared.runner.files.write_state(&self.location, state_file).await
    }

    fn is_file(&self) -> bool {
        matches!(self.location, Location::Directory(_))
    }

    /// Returns the volume's disk usage, and the free space on its disk.
    pub async fn measure(&mut self) -> Result<DiskUsage, UserError> {
        self.helper.measure(0).await
    }

    /// Starts a staging copy of the volume on the node's disk.
    pub(super) async fn begin_staging(&mut self) -> Result<StagingCopy, UserError> {
        self.shared.runner.files.begin_staging(&self.name, Some(self.location.clone())).await
    }

    /// Streams the content as a tar archive.
    pub async fn pack(&mut self) -> Result<Chunks<'_>, UserError> {
        self.helper.read(0, Operation::Pack).await
    }

    /// Saves the content in a separate volume, which is kept for a week. The volume must be write-locked.
    pub async fn save_content(&mut self) -> Result<(), UserError> {
        self.saved_copy =
            self.shared.runner.files.save_content(&self.name, &mut self.helper, self.shared.clock.now_ms()).await?;
        Ok(())
    }

    /// Replaces the content atomically. The volume must be write-locked.
    pub async fn restore(&mut self, archive: Chunks<'_>) -> Result<(), UserError> {
        let state_file =
            StateFile { look: None, is_from_compose: false, ..self.shared.state_file(&self.location).await? };
        // An interrupted restore may be completed later, so a new volume leaves `Phase::New`, in which it could be
        // cleared. The phases that protect a move are kept.
        let phase = if state_file.phase == Phase::New { Phase::InUse } else { state_file.phase };
        self.write_state(StateFile { phase, restore_pending: true, ..state_file.clone() }).await?;
        let operation = if self.is_file() { Operation::RestoreFile } else { Operation::Restore };
        // The helper replaces nothing before EOF on its input. Confirm the saved copy just before EOF, so that `--undo`
        // finds no copy from a restore that failed earlier.
        let saved_copy = self.saved_copy.take();
        let files = &self.shared.runner.files;
        let confirm = async move {
            if let Some(saved_copy) = saved_copy {
                saved_copy.confirm(files).await?;
            }
            Ok(bytes::Bytes::new())
        };
        self.helper.write(0, operation, archive.chain(stream::once(confirm)).boxed()).await?;
        self.write_state(StateFile { phase: Phase::InUse, restore_pending: false, ..state_file }).await?;
        // Report the volume now. Without a record in the cluster state, its replicas would not be scheduled on this
        // node.
        self.shared.runner.files.report_volume(&self.name).await
    }

    /// If the volume was created for a restore, empties it and returns true, so that another process may write to it.
    /// Returns false for a file, which cannot be mounted by name.
    pub async fn begin_fill(&mut self) -> Result<bool, UserError> {
        if self.is_file() || self.shared.state_file(&self.location).await?.phase != Phase::Receiving {
            return Ok(false);
        }
        self.helper.write(0, Operation::Clear, empty_body()).await.map(|_| true)
    }

    /// Syncs the data written since [`OpenVolume::begin_fill`] to disk, and then allows containers to start on the
    /// volume.
    pub async fn end_fill(&mut self) -> Result<(), UserError> {
        self.helper.write(0, Operation::Sync, empty_body()).await?;
        let state_file = self.shared.state_file(&self.location).await?;
        self.write_state(StateFile { phase: Phase::InUse, ..state_file }).await?;
        self.shared.runner.files.report_volume(&self.name).await
    }

    /// Streams the changes since the last call. The first call streams everything.
    pub async fn changes(&mut self) -> Result<Chunks<'_>, UserError> {
        self.helper.read(0, Operation::SendChanges).await
    }

    /// Writes the [`OpenVolume::changes`] of another node's volume, and returns once they are on disk.
    pub async fn receive(&mut self, changes: Chunks<'_>) -> Result<(), UserError> {
        let operation = if self.is_file() { Operation::ReceiveFileChanges } else { Operation::ReceiveChanges };
        self.helper.write(0, operation, changes).await.map(drop)
    }

    /// Prepares the source node for the commit of a move. If the volume has data, a container then starts on it only
    /// after a leader has confirmed that it should. Returns the state file for [`OpenVolume::take_over`].
    pub async fn hand_over(&mut self) -> Result<Vec<u8>, UserError> {
        let mut state_file = self.shared.state_file(&self.location).await?;
        if state_file.phase != Phase::New {
            state_file.phase = Phase::Moved;
        }
        self.write_state(state_file.clone()).await?;
        Ok(serde_json::to_vec(&state_file).map_err(FileError::StateFile)?)
    }

    /// Prepares the destination node for the commit of a move.
    pub async fn take_over(&mut self, state_file: &[u8]) -> Result<(), UserError> {
        self.write_state(serde_json::from_slice(state_file).map_err(FileError::StateFile)?).await
    }
}
