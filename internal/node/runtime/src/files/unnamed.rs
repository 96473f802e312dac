//! Maintains the records of this node's anonymous volumes and modified files, and deletes anonymous volumes that were
//! left empty.
//!
//! The rule: **written data is deleted only on request.** An anonymous volume counts as written from its first start
//! until it is found empty while its containers are stopped. No container is removed before its data has a record.

use std::time::Duration;

use jaco_types::{OwnedData, ReplicaDesired, UserError, VolumeCopy};

use super::Files;
use super::holding::{Holding, is_passed_over};
use super::layout::Location;
use super::ledger::{Ledger, Look};

/// A volume that takes longer to measure is listed without its size.
pub(super) const MEASURE_LIMIT: Duration = Duration::from_secs(30);

impl Files {
    /// Updates the records of one container's data.
    pub(crate) async fn report_holding(&self, holding: &Holding) -> Result<(), UserError> {
        let layout = &self.options.layout;
        let first = |name: &str, data: OwnedData| {
            let owner = holding.owner(data);
            let copy = VolumeCopy::unnamed(name.to_owned(), self.node, holding.deployment.clone(), owner);
            VolumeCopy { is_written: true, ..copy }
        };
        for (path, name) in &holding.mounted {
            let _writing = self.writing.lock(name).await;
            let location = Location::Volume(name.clone());
            let ledger = Ledger::read(layout, &location).await?;
            if let Some(ledger) = ledger.filter(|ledger| holding.is_up && ledger.look.is_some()) {
                Ledger { look: None, ..ledger }.write(layout, &location).await?;
            }
            self.report_own(holding, first(name, OwnedData::AnonymousVolume(path.clone())).attached()).await?;
        }
        for (path, name) in &holding.remembered {
            let _writing = self.writing.lock(name).await;
            self.report_own(holding, first(name, OwnedData::AnonymousVolume(path.clone()))).await?;
        }
        for directory in &holding.files {
            let Some((name, path)) = self.name_changed_file(holding, directory).await? else { continue };
            let _writing = self.writing.lock(&name).await;
            self.report_own(holding, first(&name, OwnedData::File(path)).attached()).await?;
        }
        for directory in &holding.left_files {
            let Some((name, path)) = self.name_changed_file(holding, directory).await? else { continue };
            let _writing = self.writing.lock(&name).await;
            self.report_own(holding, first(&name, OwnedData::File(path))).await?;
            // Park the file, because it belongs to no replica's directory.
            self.move_file(directory, &layout.parked_file(&name)).await?;
        }
        Ok(())
    }

    async fn report_own(&self, holding: &Holding, own: VolumeCopy) -> Result<(), UserError> {
        let view = self.store.view();
        let name = own.volume.clone();
        let Some(record) = holding.record(view.copy_on(&name, self.node), own) else { return Ok(()) };
        // The container and its volume may have been removed in the meantime.
        if record.is_file() || self.engine.volume(&name).await?.is_some() {
            self.commit_record(&view, &name, Some(record)).await?;
        }
        Ok(())
    }

    /// Updates the records for all containers on the node. A failure for one does not block the others.
    pub(crate) async fn report_holdings(&self, holdings: &[Holding]) -> Result<(), UserError> {
        let mut result = Ok(());
        for holding in holdings {
            result = result.and(self.report_holding(holding).await);
        }
        let view = self.store.view();
        for copy in view.on_node::<VolumeCopy>(self.node).filter(|copy| !copy.writers.is_empty()) {
            if is_passed_over(&view, holdings, copy) {
                let detached = VolumeCopy { writers: Default::default(), ..copy.clone() };
                result = result.and(self.commit_record(&view, &copy.volume, Some(detached)).await);
            }
        }
        result
    }

    /// Measures, once, each anonymous volume that no running container mounts.
    pub(crate) async fn look_into_idle(&self, holdings: &[Holding]) -> Result<(), UserError> {
        let view = self.store.view();
        let mut result = Ok(());
        for copy in view.on_node::<VolumeCopy>(self.node).filter(|copy| copy.owner().is_some() && !copy.is_file()) {
            let mounts_it = |holding: &&Holding| holding.mounted.values().any(|own| *own == copy.volume);
            let users = Vec::from_iter(holdings.iter().filter(mounts_it));
            let is_wanted = |replica: &ReplicaDesired| {
                view.spec(&replica.deployment, replica.revision).is_some_and(|spec| copy.is_taken_by(spec, replica))
            };
            let is_mounted = !users.is_empty();
            let is_awaited = || !copy.writers.is_empty() && view.on_node::<ReplicaDesired>(self.node).any(is_wanted);
            let is_needed = is_mounted || is_awaited();
            if !users.iter().any(|holding| holding.is_up) {
                result = result.and(self.look_into(&copy.volume, is_needed).await);
            }
        }
        result
    }

    /// Records the size of a volume. An empty volume no longer counts as written, and is deleted unless it `is_needed`.
    async fn look_into(&self, name: &str, is_needed: bool) -> Result<(), UserError> {
        let layout = &self.options.layout;
        let location = Location::Volume(name.to_owned());
        if self.engine.volume(name).await?.is_none() {
            return if is_needed { Ok(()) } else { self.forget_unwritten(name).await };
        }
        let is_busy = || self.volume_commands.try_lock(name).is_none();
        let before = Ledger::read(layout, &location).await?.unwrap_or_default();
        let is_known = before.look.is_some_and(|look| is_needed || !look.is_empty);
        // A copy imported from Compose must survive until its first apply.
        let awaits_first_apply = before.is_from_compose;
        let is_incomplete = !before.phase.has_content() || before.restore_pending;
        if is_known || awaits_first_apply || is_incomplete || is_busy() {
            return Ok(());
        }
        // Measure without a lock, to avoid delaying a start or making a command fail.
        let mut helper = self.start_helper(vec![location.clone()]).await?;
        let mut room = tokio::time::timeout(MEASURE_LIMIT, helper.measure(0)).await.ok().transpose()?;
        // A removal holds the lock until no container mounts the volume, so waiting for it while the helper is running
        // would deadlock.
        let Some(writing) = self.writing.try_lock(name) else { return Ok(()) };
        if room.is_some_and(|room| room.is_empty) {
            room = Some(helper.measure(0).await?);
        }
        drop(helper);
        let ledger = Ledger::read(layout, &location).await?.unwrap_or_default();
        let has_changed_meanwhile = ledger != before;
        if has_changed_meanwhile || is_busy() {
            return Ok(());
        }
        let look = Look { is_empty: room.is_some_and(|room| room.is_empty), bytes: room.map(|room| room.used_bytes) };
        Ledger { look: Some(look), ..ledger }.write(layout, &location).await?;
        // Update the record first: a missing volume that is recorded as written would block its replica.
        self.report_locked(name).await?;
        let is_disposable = look.is_empty && !is_needed;
        if !is_disposable {
            return Ok(());
        }
        // The removal waits for the helper to exit. A replica may have been created during the measurement, and its
        // start needs the lock.
        tokio::select! {
            deleted = self.delete_data(&location) => deleted?,
            mounted = self.until_mounted(name) => return mounted,
        }
        drop(writing);
        self.forget_unwritten(name).await
    }

    /// Completes once a container other than a helper mounts the volume. It polls, because container creation takes no
    /// lock.
    async fn until_mounted(&self, name: &str) -> Result<(), UserError> {
        let mut looks = tokio::time::interval(Duration::from_millis(250));
        loop {
            looks.tick().await;
            if !self.users_of(name).await?.is_empty() {
                return Ok(());
            }
        }
    }

    async fn forget_unwritten(&self, name: &str) -> Result<(), UserError> {
        let view = self.store.view();
        if view.copy_on(name, self.node).is_some_and(|copy| copy.is_superseded() || !copy.is_written) {
            self.commit_record(&view, name, None).await?;
        }
        Ok(())
    }
}
