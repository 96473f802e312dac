//! Saves the content that a restore replaces in a separate volume, and deletes it after a week.
//!
//! A *state file* is the file on this node's disk that describes a volume or directory: what was unpacked into it, and
//! its *phase* (new, in use, being received, or moved).

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use jaco_file_copy::DiskUsage;
use jaco_file_copy::helper::Operation;
use jaco_types::{UserError, label, store_key};

use super::Files;
use super::helper::Helper;
use super::layout::Location;
use super::state_file::{Measurement, Phase, StateFile};
use crate::engine::{NewVolume, Volume};
use crate::error::VolumeError;

const PREFIX: &str = "jaco-replaced-";
const RETENTION_HOURS: u32 = 7 * 24;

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
pub(crate) struct UptimeHours {
    /// The monotonic time at which the current hour began.
    hour_start: Mutex<Option<Duration>>,
}

impl UptimeHours {
    /// Returns true once per elapsed hour, provided that it is called at least that often.
    fn has_hour_elapsed(&self, now: Duration) -> bool {
        let mut hour_start = self.hour_start.lock().unwrap_or_else(PoisonError::into_inner);
        let has_elapsed = now.saturating_sub(*hour_start.get_or_insert(now)) >= Duration::from_hours(1);
        if has_elapsed {
            *hour_start = Some(now);
        }
        has_elapsed
    }
}

impl Volume {
    /// Returns when a restore saved this volume's content, or `None` for any other volume.
    pub fn replaced_at_ms(&self) -> Option<u64> {
        replaced_at_ms(&self.name)
    }
}

/// A saved copy of a volume's content. A copy that is dropped without confirmation is deleted later, because the
/// original content was not replaced.
pub(crate) struct SavedCopy {
    location: Location,
    bytes: u64,
    _command_lock: tokio::sync::OwnedMutexGuard<()>,
}

impl SavedCopy {
    /// Keeps the saved copy. Must be called immediately before the content is replaced.
    pub(crate) async fn confirm(self, files: &Files) -> Result<(), UserError> {
        // The size measurement (`look`) also keeps `initial_record` from recording this volume as a copy.
        let measurement = Some(Measurement { is_empty: false, bytes: Some(self.bytes) });
        StateFile { look: measurement, ..StateFile::in_phase(Phase::InUse) }
            .write(&files.options.layout, &self.location)
            .await
    }
}

impl Files {
    /// Saves a copy of a volume's content, if it has any. `source` is a helper that mounts the volume.
    pub(crate) async fn save_content(
        &self,
        name: &str,
        source: &mut Helper,
        now_ms: u64,
    ) -> Result<Option<SavedCopy>, UserError> {
        let Some(found) = self.find(name).await?.filter(|found| found.state_file.phase.has_content()) else {
            return Ok(None);
        };
        let usage = source.measure(0).await?;
        if usage.is_empty {
            return Ok(None);
        }
        let view = self.store.view();
        let (deployment, path) = match view.anonymous_copy(name) {
            Some(copy) => (copy.deployment.as_str(), copy.source.as_str()),
            None => found.volume.qualified_name(),
        };
        let cluster = view.cluster().map_or("", |cluster| cluster.cluster_id.as_str());
        let labels = [(label::CLUSTER_ID, cluster), (label::DEPLOYMENT, deployment), (label::PROJECT_PATH, path)];
        let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let saved_name = format!("{PREFIX}{now_ms}-{}", store_key(name));
        let _command_lock = self.command_locks.lock(&saved_name).await;
        let location = Location::Volume(saved_name.clone());
        StateFile::in_phase(Phase::Receiving).write(&self.options.layout, &location).await?;
        self.engine.create_volume(NewVolume { name: saved_name, labels, options: None }).await?;
        self.copy_into(&location, source, usage).await.map_err(|error| UserError {
            message: format!(
                "cannot save the current content, so nothing was changed: {}; use `--discard` to restore without \
                 saving it",
                error.message
            ),
            ..error
        })?;
        Ok(Some(SavedCopy { location, bytes: usage.used_bytes, _command_lock }))
    }

    /// Fills a location with the content of another, whose disk usage is given.
    pub(crate) async fn copy_into(
        &self,
        location: &Location,
        source: &mut Helper,
        usage: DiskUsage,
    ) -> Result<(), UserError> {
        let mut target = self.start_helper(vec![location.clone()]).await?;
        let needed = DiskUsage::needed_for(usage.used_bytes);
        let free = target.measure(0).await?.free_bytes;
        if needed > free {
            return Err(VolumeError::NoSpace { needed_bytes: needed, free_bytes: free }.into());
        }
        target.write(0, Operation::Fill, source.read(0, Operation::Pack).await?).await.map(drop)
    }

    async fn count_hour(&self, location: &Location) -> Result<(), UserError> {
        let _lock = self.write_locks.lock(&location.source()).await;
        let layout = &self.options.layout;
        match StateFile::read(layout, location).await?.filter(|state_file| state_file.phase.has_content()) {
            Some(state_file) => {
                StateFile { hours_aside: state_file.hours_aside + 1, ..state_file }.write(layout, location).await
            }
            None => Ok(()),
        }
    }

    /// Whether the retention of replaced content has ended, or saving it was interrupted. False if it has no state
    /// file.
    async fn is_expired(&self, location: &Location) -> Result<bool, UserError> {
        let Some(state_file) = StateFile::read(&self.options.layout, location).await? else { return Ok(false) };
        // The first hour that was counted was only a partial one.
        let is_past_retention = state_file.hours_aside > RETENTION_HOURS;
        let was_interrupted = !state_file.phase.has_content();
        Ok(is_past_retention || was_interrupted)
    }

    /// Deletes replaced content that is older than a week, and interrupted copies. `now` is on the monotonic clock.
    pub(crate) async fn remove_expired(&self, now: Duration) -> Result<(), UserError> {
        let has_hour_elapsed = self.uptime_hours.has_hour_elapsed(now);
        let names = Vec::from_iter(self.volumes_with_state_file().filter(|name| replaced_at_ms(name).is_some()));
        for name in names {
            let location = Location::Volume(name.clone());
            if has_hour_elapsed {
                self.count_hour(&location).await?;
            }

            // Check before locking, because holding the lock would make an operator's command fail.
            if self.is_expired(&location).await?
                && let Some(_command_lock) = self.command_locks.try_lock(&name)
                && self.is_expired(&location).await?
            {
                let _lock = self.write_locks.lock(&name).await;
                self.delete_data(&location).await?;
            }
        }
        Ok(())
    }
}
