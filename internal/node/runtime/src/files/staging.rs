//! Manages the staging copy of a volume on the node's disk, from which a backup is read after the services have
//! resumed.
//!
//! A staging copy is disposable. Its state file marks it as having no content, so nothing lists, mounts or restores it.

use std::collections::BTreeSet;
use std::time::Duration;

use jaco_file_copy::helper::Operation;
use jaco_file_copy::{DiskUsage, SyncPass};
use jaco_types::{UserError, label, store_key};

use super::Files;
use super::cached::{CachedCopy, free_bytes_at};
use super::helper::{Chunks, Helper, empty_body, mount_path};
use super::layout::Location;
use super::state_file::{Phase, StateFile};
use crate::engine::{NewVolume, Volume};
use crate::error::VolumeError;

const PREFIX: &str = "jaco-staged-";
const LABEL: &str = "jaco.staged";
/// The indexes of the helper's mounts.
const COPY_MOUNT: usize = 0;
const SOURCE_MOUNT: usize = 1;

/// Whether a volume is a staging copy. This checks the label, because a compose file can give a volume any name.
pub(crate) fn is_staging_copy(volume: &Volume) -> bool {
    volume.labels.contains_key(LABEL)
}

pub(crate) fn staging_name(volume: &str) -> String {
    format!("{PREFIX}{}", store_key(volume))
}

/// A staging copy. After it is dropped, [`Files::remove_leftover_staging`] deletes it.
pub(crate) struct StagingCopy {
    /// The name of the source volume.
    volume: String,
    location: Location,
    has_source: bool,
    helper: Helper,
    _command_lock: tokio::sync::OwnedMutexGuard<()>,
}

impl Files {
    /// Starts a copy of the volume at `source`, based on the cached copy if there is one. Without a source, the copy is
    /// empty, for another process to write to.
    pub(crate) async fn begin_staging(&self, volume: &str, source: Option<Location>) -> Result<StagingCopy, UserError> {
        let name = staging_name(volume);
        let has_source = source.is_some();
        let _command_lock = self.command_locks.lock(&name).await;
        let location = Location::Volume(name.clone());
        let is_cached = self.cached_copies.take(&name) && has_source;
        let view = self.store.view();
        let cluster = view.cluster().map(|cluster| (label::CLUSTER_ID.to_owned(), cluster.cluster_id.clone()));
        let labels = cluster.into_iter().chain([(LABEL.to_owned(), "true".to_owned())]).collect();
        match self.engine.volume(&name).await? {
            Some(leftover) if is_staging_copy(&leftover) && is_cached => {}
            // The helper of a crashed daemon may still be writing to the previous copy.
            Some(leftover) if is_staging_copy(&leftover) => self.delete_leftover(&location).await?,
            Some(_) => return Err(VolumeError::StagingNameTaken { name }.into()),
            None => {}
        }
        StateFile::in_phase(Phase::New).write(&self.options.layout, &location).await?;
        self.engine.create_volume(NewVolume { name, labels, options: None }).await?;
        let helper = self.start_helper(std::iter::once(location.clone()).chain(source).collect()).await?;
        Ok(StagingCopy { volume: volume.to_owned(), location, has_source, helper, _command_lock })
    }

    /// Evicts stale cached copies, so that [`Files::remove_leftover_staging`] deletes them. `now` is on the monotonic clock.
    pub(crate) fn evict_stale_copies(&self, now: Duration) {
        self.cached_copies.evict_stale(&self.store.view(), self.node, now, free_bytes_at);
    }

    /// Deletes all cached copies to free disk space. Returns whether there were any.
    pub(crate) async fn remove_cached(&self) -> bool {
        let had_any = self.cached_copies.evict_all();
        if had_any {
            // Ignore a failure: the caller checks the free space itself, and the node retries the deletion.
            drop(self.remove_leftover_staging().await);
        }
        had_any
    }

    /// Deletes the cached copy of one volume, now or later.
    pub(crate) async fn remove_cached_of(&self, volume: &str) {
        if self.cached_copies.take(&staging_name(volume)) {
            // The node retries the deletion, and reports a failure then.
            drop(self.remove_leftover_staging().await);
        }
    }

    /// Deletes the copies that are neither in use nor cached, such as those of interrupted backups.
    pub(crate) async fn remove_leftover_staging(&self) -> Result<(), UserError> {
        for name in self.volumes_with_state_file().filter(|name| name.starts_with(PREFIX)) {
            let location = Location::Volume(name.clone());
            let Some(_command_lock) = self.command_locks.try_lock(&name) else { continue };
            if self.cached_copies.has(&name) {
                continue;
            }
            let is_staging = self.engine.volume(&name).await?.as_ref().is_some_and(is_staging_copy);
            if is_staging {
                self.delete_leftover(&location).await?;
            }
        }
        Ok(())
    }

    /// Deletes a copy that no backup uses. A backup that was canceled between creating and starting a helper leaves
    /// that helper behind, and it would never exit.
    async fn delete_leftover(&self, location: &Location) -> Result<(), UserError> {
        for id in self.engine.containers_mounting(&location.source()).await? {
            let found = self.engine.inspect(&id).await?;
            let Some(helper) = found.filter(|found| !found.label(label::HELPER).is_empty()) else { continue };
            let helper_volumes =
                BTreeSet::from_iter(helper.sources.into_iter().chain(helper.anonymous_volumes.into_values()));
            // Docker may already be removing it automatically.
            drop(self.engine.remove(&id, &helper_volumes).await);
        }
        self.delete_data(location).await
    }
}

impl StagingCopy {
    pub(crate) fn name(&self) -> String {
        self.location.source()
    }

    /// Returns the disk usage of the source, if there is one, and the free space on the copy's disk.
    pub(crate) async fn measure(&mut self) -> Result<DiskUsage, UserError> {
        let copy_usage = self.helper.measure(COPY_MOUNT).await?;
        if !self.has_source {
            return Ok(copy_usage);
        }
        // The space that a cached copy occupies is available to this one.
        Ok(DiskUsage {
            free_bytes: copy_usage.free_bytes + copy_usage.used_bytes,
            ..self.helper.measure(SOURCE_MOUNT).await?
        })
    }

    pub(crate) async fn refresh(&mut self, pass: SyncPass) -> Result<(), UserError> {
        self.helper
            .write(SOURCE_MOUNT, Operation::Stage { target: mount_path(COPY_MOUNT).into(), round: pass }, empty_body())
            .await
            .map(drop)
    }

    pub(crate) async fn pack(&mut self) -> Result<Chunks<'_>, UserError> {
        self.helper.read(COPY_MOUNT, Operation::Pack).await
    }

    pub(crate) async fn unpack(&mut self, archive: Chunks<'_>) -> Result<(), UserError> {
        self.helper.write(COPY_MOUNT, Operation::Restore, archive).await.map(drop)
    }

    /// Caches the copy for the next backup if there is plenty of disk space, and deletes it otherwise. `now` is on the
    /// monotonic clock.
    pub(crate) async fn cache(mut self, files: &Files, now: Duration) -> Result<(), UserError> {
        let name = self.name();
        let usage = self.helper.measure(COPY_MOUNT).await?;
        let mountpoint = files.engine.volume(&name).await?.map(|found| found.mountpoint).unwrap_or_default();
        // Cache the copy only if the daemon and the helper see about the same free space. Otherwise the daemon measures
        // a different disk, and would not notice this one filling up.
        let is_same_disk = free_bytes_at(&mountpoint).abs_diff(usage.free_bytes) < usage.free_bytes / 10;
        let copy = CachedCopy { volume: self.volume.clone(), mountpoint, bytes: usage.used_bytes, cached_at: now };
        if is_same_disk && files.cached_copies.add(name, copy, usage.free_bytes) {
            return Ok(());
        }
        self.discard(files).await
    }

    pub(crate) async fn discard(self, files: &Files) -> Result<(), UserError> {
        // Kill the helper, which would notice EOF on its input only after the current sync pass. The kill fails if it
        // has already exited.
        drop(files.engine.kill(&self.helper.container, "SIGKILL").await);
        files.delete_data(&self.location).await
    }
}
