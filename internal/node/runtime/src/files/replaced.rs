//! Saves the content that a restore replaces in a separate volume, and deletes it after a week.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use jaco_file_copy::Room;
use jaco_file_copy::helper::Operation;
use jaco_types::{UserError, label, store_key};

use super::Files;
use super::helper::Helper;
use super::layout::Location;
use super::ledger::{Ledger, Look, Phase};
use crate::engine::{NewVolume, Volume};
use crate::error::VolumeError;

const PREFIX: &str = "jaco-replaced-";
const KEPT_HOURS: u32 = 7 * 24;

/// Returns when the content in this volume was saved, or `None` for any other volume.
pub(super) fn replaced_at_ms(name: &str) -> Option<u64> {
    let (time, key) = name.strip_prefix(PREFIX)?.split_once('-')?;
    // A compose file may give its volume a similar name.
    let is_store_key = key.len() == store_key("").len() && key.bytes().all(|byte| byte.is_ascii_hexdigit());
    if !is_store_key {
        return None;
    }
    time.parse().ok()
}

/// Counts hours of daemon uptime. The wall clock may jump weeks ahead, so it must not trigger a deletion.
#[derive(Default)]
pub(crate) struct RunningHours {
    /// The monotonic time at which the current hour began.
    begun: Mutex<Option<Duration>>,
}

impl RunningHours {
    /// Returns true once per elapsed hour, provided that it is called at least that often.
    fn has_one_ended(&self, now: Duration) -> bool {
        let mut begun = self.begun.lock().unwrap_or_else(PoisonError::into_inner);
        let has_ended = now.saturating_sub(*begun.get_or_insert(now)) >= Duration::from_hours(1);
        if has_ended {
            *begun = Some(now);
        }
        has_ended
    }
}

impl Volume {
    /// Returns when a restore saved this volume's content, or `None` for any other volume.
    pub fn replaced_at_ms(&self) -> Option<u64> {
        replaced_at_ms(&self.name)
    }
}

/// A saved copy of a volume's content. If it is dropped unconfirmed, it is deleted later, because the volume still has
/// that content.
pub(crate) struct Aside {
    location: Location,
    bytes: u64,
    _command: tokio::sync::OwnedMutexGuard<()>,
}

impl Aside {
    /// Keeps the saved copy. Must be called immediately before the content is replaced.
    pub(crate) async fn confirm(self, files: &Files) -> Result<(), UserError> {
        let look = Some(Look { is_empty: false, bytes: Some(self.bytes) });
        Ledger { look, ..Ledger::in_phase(Phase::InUse) }.write(&files.options.layout, &self.location).await
    }
}

impl Files {
    /// Saves a copy of a volume's content, if it has any. `source` is a helper that mounts the volume.
    pub(crate) async fn keep_aside(
        &self,
        name: &str,
        source: &mut Helper,
        now_ms: u64,
    ) -> Result<Option<Aside>, UserError> {
        let Some(found) = self.find(name).await?.filter(|found| found.ledger.phase.has_content()) else {
            return Ok(None);
        };
        let room = source.measure(0).await?;
        if room.is_empty {
            return Ok(None);
        }
        let view = self.store.view();
        let (deployment, path) = match view.unnamed_copy(name) {
            Some(copy) => (copy.deployment.as_str(), copy.source.as_str()),
            None => found.volume.origin(),
        };
        let cluster = view.cluster().map_or("", |cluster| cluster.cluster_id.as_str());
        let labels = [(label::CLUSTER_ID, cluster), (label::DEPLOYMENT, deployment), (label::PROJECT_PATH, path)];
        let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let aside = format!("{PREFIX}{now_ms}-{}", store_key(name));
        let _command = self.volume_commands.lock(&aside).await;
        let location = Location::Volume(aside.clone());
        Ledger::in_phase(Phase::Receiving).write(&self.options.layout, &location).await?;
        self.engine.create_volume(NewVolume { name: aside, labels, options: None }).await?;
        self.copy_into(&location, source, room).await.map_err(|error| UserError {
            message: format!(
                "cannot save the current content, so nothing was changed: {}; use `--discard` to restore without \
                 saving it",
                error.message
            ),
            ..error
        })?;
        Ok(Some(Aside { location, bytes: room.used_bytes, _command }))
    }

    /// Fills a location with the content of another, whose disk usage is given.
    pub(crate) async fn copy_into(
        &self,
        location: &Location,
        source: &mut Helper,
        room: Room,
    ) -> Result<(), UserError> {
        let mut target = self.start_helper(vec![location.clone()]).await?;
        let needed = Room::needed_for(room.used_bytes);
        let free = target.measure(0).await?.free_bytes;
        if needed > free {
            return Err(VolumeError::NoRoom { needed_bytes: needed, free_bytes: free }.into());
        }
        target.write(0, Operation::Fill, source.read(0, Operation::Pack).await?).await.map(drop)
    }

    async fn count_hour(&self, location: &Location) -> Result<(), UserError> {
        let _writing = self.writing.lock(&location.source()).await;
        let layout = &self.options.layout;
        match Ledger::read(layout, location).await?.filter(|ledger| ledger.phase.has_content()) {
            Some(ledger) => Ledger { hours_aside: ledger.hours_aside + 1, ..ledger }.write(layout, location).await,
            None => Ok(()),
        }
    }

    /// Whether replaced content may be deleted. It may not if it has no state file.
    async fn is_spent(&self, location: &Location) -> Result<bool, UserError> {
        let Some(ledger) = Ledger::read(&self.options.layout, location).await? else { return Ok(false) };
        // The first hour that was counted was only a partial one.
        let has_had_its_week = ledger.hours_aside > KEPT_HOURS;
        let was_cut_off = !ledger.phase.has_content();
        Ok(has_had_its_week || was_cut_off)
    }

    /// Deletes replaced content that is older than a week, and interrupted copies. `now` is on the monotonic clock.
    pub(crate) async fn remove_expired(&self, now: Duration) -> Result<(), UserError> {
        let has_hour_ended = self.running_hours.has_one_ended(now);
        let names = Vec::from_iter(self.volumes_with_ledger().filter(|name| replaced_at_ms(name).is_some()));
        for name in names {
            let location = Location::Volume(name.clone());
            if has_hour_ended {
                self.count_hour(&location).await?;
            }

            // Check before locking, because holding the lock would make an operator's command fail.
            if self.is_spent(&location).await?
                && let Some(_command) = self.volume_commands.try_lock(&name)
                && self.is_spent(&location).await?
            {
                let _writing = self.writing.lock(&name).await;
                self.delete_data(&location).await?;
            }
        }
        Ok(())
    }
}
