//! Maintains the cluster state records of this node's anonymous volumes and of the project files that containers have
//! modified, and deletes anonymous volumes that were left empty.
//!
//! The rule: **written data is deleted only on request.** An anonymous volume counts as written from its first start
//! until it is found empty while its containers are stopped. No container is removed before its data has a record.
//!
//! The `writers` of a volume copy (a volume on one node) are the replicas that own its data, running or not.
//!
//! A *state file* is the file on this node's disk that describes a volume or directory: what was unpacked into it, and
//! its *phase* (new, in use, being received, or moved).

use std::time::Duration;

use jaco_types::{OwnedData, ReplicaDesired, UserError, VolumeCopy};

use super::Files;
use super::data_mounts::{DataMounts, is_unused_by_owner};
use super::layout::Location;
use super::state_file::{Measurement, StateFile};

/// A volume that takes longer to measure is listed without its size.
pub(super) const MEASURE_TIMEOUT: Duration = Duration::from_secs(30);

impl Files {
    /// Updates the records of one container's data.
    pub(crate) async fn report_data_mounts(&self, data_mounts: &DataMounts) -> Result<(), UserError> {
        let layout = &self.options.layout;
        let initial_record = |name: &str, data: OwnedData| {
            let owner = data_mounts.owner(data);
            let copy = VolumeCopy::unnamed(name.to_owned(), self.node, data_mounts.deployment.clone(), owner);
            VolumeCopy { is_written: true, ..copy }
        };
        for (path, name) in &data_mounts.mounted {
            let _lock = self.write_locks.lock(name).await;
            let location = Location::Volume(name.clone());
            let state_file = StateFile::read(layout, &location).await?;
            // A running container may write to the volume, which invalidates its last size measurement (`look`).
            if let Some(state_file) = state_file.filter(|state_file| data_mounts.is_up && state_file.look.is_some()) {
                StateFile { look: None, ..state_file }.write(layout, &location).await?;
            }
            self.report_record(data_mounts, initial_record(name, OwnedData::AnonymousVolume(path.clone())).attached())
                .await?;
        }
        for (path, name) in &data_mounts.unmounted {
            let _lock = self.write_locks.lock(name).await;
            self.report_record(data_mounts, initial_record(name, OwnedData::AnonymousVolume(path.clone()))).await?;
        }
        for directory in &data_mounts.files {
            let Some((name, path)) = self.name_changed_file(data_mounts, directory).await? else { continue };
            let _lock = self.write_locks.lock(&name).await;
            self.report_record(data_mounts, initial_record(&name, OwnedData::File(path)).attached()).await?;
        }
        for directory in &data_mounts.orphaned_files {
            let Some((name, path)) = self.name_changed_file(data_mounts, directory).await? else { continue };
            let _lock = self.write_locks.lock(&name).await;
            self.report_record(data_mounts, initial_record(&name, OwnedData::File(path))).await?;
            // Park the file (store it under its record name), because it belongs to no replica's directory.
            self.move_file(directory, &layout.parked_file(&name)).await?;
        }
        Ok(())
    }

    async fn report_record(&self, data_mounts: &DataMounts, reported: VolumeCopy) -> Result<(), UserError> {
        let view = self.store.view();
        let name = reported.volume.clone();
        let Some(record) = data_mounts.record(view.copy_on(&name, self.node), reported) else { return Ok(()) };
        // The container and its volume may have been removed in the meantime.
        if record.is_file() || self.engine.volume(&name).await?.is_some() {
            self.commit_record(&view, &name, Some(record)).await?;
        }
        Ok(())
    }

    /// Updates the records for all containers on the node. A failure for one does not block the others.
    pub(crate) async fn report_all_mounts(&self, all_mounts: &[DataMounts]) -> Result<(), UserError> {
        let mut result = Ok(());
        for data_mounts in all_mounts {
            result = result.and(self.report_data_mounts(data_mounts).await);
        }
        let view = self.store.view();
        for copy in view.on_node::<VolumeCopy>(self.node).filter(|copy| !copy.writers.is_empty()) {
            if is_unused_by_owner(&view, all_mounts, copy) {
                let detached = VolumeCopy { writers: Default::default(), ..copy.clone() };
                result = result.and(self.commit_record(&view, &copy.volume, Some(detached)).await);
            }
        }
        result
    }

    /// Measures, once, each anonymous volume that no running container mounts.
    pub(crate) async fn measure_idle(&self, all_mounts: &[DataMounts]) -> Result<(), UserError> {
        let view = self.store.view();
        let mut result = Ok(());
        for copy in view.on_node::<VolumeCopy>(self.node).filter(|copy| copy.owner().is_some() && !copy.is_file()) {
            let mounts_volume =
                |data_mounts: &&DataMounts| data_mounts.mounted.values().any(|reported| *reported == copy.volume);
            let users = Vec::from_iter(all_mounts.iter().filter(mounts_volume));
            let is_wanted = |replica: &ReplicaDesired| {
                view.spec(&replica.deployment, replica.revision).is_some_and(|spec| copy.is_mounted_by(spec, replica))
            };
            let is_mounted = !users.is_empty();
            let is_expected = || !copy.writers.is_empty() && view.on_node::<ReplicaDesired>(self.node).any(is_wanted);
            let is_needed = is_mounted || is_expected();
            if !users.iter().any(|data_mounts| data_mounts.is_up) {
                result = result.and(self.measure_volume(&copy.volume, is_needed).await);
            }
        }
        result
    }

    /// Records the size of a volume. An empty volume no longer counts as written, and is deleted unless it `is_needed`.
    async fn measure_volume(&self, name: &str, is_needed: bool) -> Result<(), UserError> {
        let layout = &self.options.layout;
        let location = Location::Volume(name.to_owned());
        if self.engine.volume(name).await?.is_none() {
            return if is_needed { Ok(()) } else { self.delete_unwritten_record(name).await };
        }
        let is_busy = || self.command_locks.try_lock(name).is_none();
        let before = StateFile::read(layout, &location).await?.unwrap_or_default();
        let is_measured = before.look.is_some_and(|measurement| is_needed || !measurement.is_empty);
        // A copy imported from Compose must survive until its first apply.
        let awaits_first_apply = before.is_from_compose;
        let is_incomplete = !before.phase.has_content() || before.restore_pending;
        if is_measured || awaits_first_apply || is_incomplete || is_busy() {
            return Ok(());
        }
        // Measure without a lock, to avoid delaying a start or making a command fail.
        let mut helper = self.start_helper(vec![location.clone()]).await?;
        let mut usage = tokio::time::timeout(MEASURE_TIMEOUT, helper.measure(0)).await.ok().transpose()?;
        // A removal holds the lock until no container mounts the volume, so waiting for it while the helper is running
        // would deadlock.
        let Some(write_lock) = self.write_locks.try_lock(name) else { return Ok(()) };
        if usage.is_some_and(|usage| usage.is_empty) {
            usage = Some(helper.measure(0).await?);
        }
        drop(helper);
        let state_file = StateFile::read(layout, &location).await?.unwrap_or_default();
        let has_changed_meanwhile = state_file != before;
        if has_changed_meanwhile || is_busy() {
            return Ok(());
        }
        let measurement = Measurement {
            is_empty: usage.is_some_and(|usage| usage.is_empty),
            bytes: usage.map(|usage| usage.used_bytes),
        };
        StateFile { look: Some(measurement), ..state_file }.write(layout, &location).await?;
        // Update the record first: a missing volume that is recorded as written would block its replica.
        self.report_locked(name).await?;
        let is_disposable = measurement.is_empty && !is_needed;
        if !is_disposable {
            return Ok(());
        }
        // Deleting the volume waits until no container mounts it. Abort if a replica was created during the
        // measurement, because its start needs the lock.
        tokio::select! {
            deleted = self.delete_data(&location) => deleted?,
            mounted = self.until_mounted(name) => return mounted,
        }
        drop(write_lock);
        self.delete_unwritten_record(name).await
    }

    /// Completes once a container other than a helper mounts the volume. It polls, because container creation takes no
    /// lock.
    async fn until_mounted(&self, name: &str) -> Result<(), UserError> {
        let mut ticks = tokio::time::interval(Duration::from_millis(250));
        loop {
            ticks.tick().await;
            if !self.users_of(name).await?.is_empty() {
                return Ok(());
            }
        }
    }

    async fn delete_unwritten_record(&self, name: &str) -> Result<(), UserError> {
        let view = self.store.view();
        if view.copy_on(name, self.node).is_some_and(|copy| copy.is_superseded() || !copy.is_written) {
            self.commit_record(&view, name, None).await?;
        }
        Ok(())
    }
}
