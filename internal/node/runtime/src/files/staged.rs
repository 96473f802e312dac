//! Manages the staging copy of a volume on the node's disk, from which a backup is read after the services have
//! resumed.
//!
//! A staging copy never counts as data. Its state file marks it as having no content, so nothing lists, mounts or
//! restores it.

use std::collections::BTreeSet;
use std::time::Duration;

use jaco_file_copy::helper::Operation;
use jaco_file_copy::{Room, Round};
use jaco_types::{UserError, label, store_key};

use super::Files;
use super::cached::{CachedCopy, free_at};
use super::helper::{Helper, Pieces, nothing, root};
use super::layout::Location;
use super::ledger::{Ledger, Phase};
use crate::engine::{NewVolume, Volume};
use crate::error::VolumeError;

const PREFIX: &str = "jaco-staged-";
const LABEL: &str = "jaco.staged";
/// The indexes of the helper's mounts.
const COPY: usize = 0;
const SOURCE: usize = 1;

/// Whether a volume is a staging copy. This checks the label, because a compose file can give a volume any name.
pub(crate) fn is_staged(volume: &Volume) -> bool {
    volume.labels.contains_key(LABEL)
}

pub(crate) fn staged_name(volume: &str) -> String {
    format!("{PREFIX}{}", store_key(volume))
}

/// A staging copy. After it is dropped, [`Files::remove_left_staged`] deletes it.
pub(crate) struct Staged {
    /// The name of the source volume.
    volume: String,
    location: Location,
    has_source: bool,
    helper: Helper,
    _command: tokio::sync::OwnedMutexGuard<()>,
}

impl Files {
    /// Starts a copy of the volume at `source`, based on the cached copy if there is one. Without a source, the copy is
    /// empty, for another process to write to.
    pub(crate) async fn begin_staged(&self, volume: &str, source: Option<Location>) -> Result<Staged, UserError> {
        let name = staged_name(volume);
        let has_source = source.is_some();
        let _command = self.volume_commands.lock(&name).await;
        let location = Location::Volume(name.clone());
        let is_cached = self.cached.take(&name) && has_source;
        let view = self.store.view();
        let cluster = view.cluster().map(|cluster| (label::CLUSTER_ID.to_owned(), cluster.cluster_id.clone()));
        let labels = cluster.into_iter().chain([(LABEL.to_owned(), "true".to_owned())]).collect();
        match self.engine.volume(&name).await? {
            Some(left) if is_staged(&left) && is_cached => {}
            // The helper of a crashed daemon may still be writing to the previous copy.
            Some(left) if is_staged(&left) => self.delete_left(&location).await?,
            Some(_) => return Err(VolumeError::StagedNameTaken { name }.into()),
            None => {}
        }
        Ledger::in_phase(Phase::New).write(&self.options.layout, &location).await?;
        self.engine.create_volume(NewVolume { name, labels, options: None }).await?;
        let helper = self.start_helper(std::iter::once(location.clone()).chain(source).collect()).await?;
        Ok(Staged { volume: volume.to_owned(), location, has_source, helper, _command })
    }

    /// Evicts stale cached copies, so that [`Files::remove_left_staged`] deletes them. `now` is on the monotonic clock.
    pub(crate) fn forget_spent_copies(&self, now: Duration) {
        self.cached.forget_spent(&self.store.view(), self.node, now, free_at);
    }

    /// Deletes all cached copies to free disk space. Returns whether there were any.
    pub(crate) async fn remove_cached(&self) -> bool {
        let had_any = self.cached.forget_all();
        if had_any {
            // Ignore a failure: the caller checks the free space itself, and the node retries the deletion.
            drop(self.remove_left_staged().await);
        }
        had_any
    }

    /// Deletes the cached copy of one volume, now or later.
    pub(crate) async fn remove_cached_of(&self, volume: &str) {
        if self.cached.take(&staged_name(volume)) {
            // The node retries the deletion, and reports a failure then.
            drop(self.remove_left_staged().await);
        }
    }

    /// Deletes the copies that are neither in use nor cached, such as those of interrupted backups.
    pub(crate) async fn remove_left_staged(&self) -> Result<(), UserError> {
        for name in self.volumes_with_ledger().filter(|name| name.starts_with(PREFIX)) {
            let location = Location::Volume(name.clone());
            let Some(_no_backup) = self.volume_commands.try_lock(&name) else { continue };
            if self.cached.has(&name) {
                continue;
            }
            let is_our_copy = self.engine.volume(&name).await?.as_ref().is_some_and(is_staged);
            if is_our_copy {
                self.delete_left(&location).await?;
            }
        }
        Ok(())
    }

    /// Deletes a copy that no backup uses. A backup that was canceled between creating and starting a helper leaves
    /// that helper behind, and it would never exit.
    async fn delete_left(&self, location: &Location) -> Result<(), UserError> {
        for id in self.engine.containers_on(&location.source()).await? {
            let found = self.engine.inspect(&id).await?;
            let Some(helper) = found.filter(|found| !found.label(label::HELPER).is_empty()) else { continue };
            let its_volumes = BTreeSet::from_iter(helper.sources.into_iter().chain(helper.anonymous.into_values()));
            // Docker may already be removing it automatically.
            drop(self.engine.remove(&id, &its_volumes).await);
        }
        self.delete_data(location).await
    }
}

impl Staged {
    pub(crate) fn name(&self) -> String {
        self.location.source()
    }

    /// Returns the disk usage of the source, if there is one, and the free space on the copy's disk.
    pub(crate) async fn measure(&mut self) -> Result<Room, UserError> {
        let of_copy = self.helper.measure(COPY).await?;
        if !self.has_source {
            return Ok(of_copy);
        }
        // The space that a cached copy occupies is available to this one.
        Ok(Room { free_bytes: of_copy.free_bytes + of_copy.used_bytes, ..self.helper.measure(SOURCE).await? })
    }

    pub(crate) async fn refresh(&mut self, round: Round) -> Result<(), UserError> {
        self.helper.write(SOURCE, Operation::Stage { target: root(COPY).into(), round }, nothing()).await.map(drop)
    }

    pub(crate) async fn pack(&mut self) -> Result<Pieces<'_>, UserError> {
        self.helper.read(COPY, Operation::Pack).await
    }

    /// Caches the copy for the next backup if there is plenty of disk space, and deletes it otherwise. `now` is on the
    /// monotonic clock.
    pub(crate) async fn cache(mut self, files: &Files, now: Duration) -> Result<(), UserError> {
        let name = self.name();
        let room = self.helper.measure(COPY).await?;
        let mountpoint = files.engine.volume(&name).await?.map(|found| found.mountpoint).unwrap_or_default();
        // If the results differ, the daemon measures a different disk than the helper, and would not notice this one
        // filling up.
        let is_watched = free_at(&mountpoint).abs_diff(room.free_bytes) < room.free_bytes / 10;
        let copy = CachedCopy { volume: self.volume.clone(), mountpoint, bytes: room.used_bytes, since: now };
        if is_watched && files.cached.add(name, copy, room.free_bytes) {
            return Ok(());
        }
        self.discard(files).await
    }

    pub(crate) async fn discard(self, files: &Files) -> Result<(), UserError> {
        // A helper notices EOF on its input only after the current sync pass. The kill fails if it has already exited.
        drop(files.engine.kill(&self.helper.container, "SIGKILL").await);
        files.delete_data(&self.location).await
    }
}
