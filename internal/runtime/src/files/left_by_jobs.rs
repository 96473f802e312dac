//! Limits the anonymous volumes and changed files that jobs leave behind: a job may write to new ones every minute.

use std::collections::BTreeMap;

use jaco_types::{UserError, VolumeCopy};

use super::Files;
use super::layout::Location;
use super::ledger::{Ledger, stamp};

/// So many stay for one path of one job.
const KEPT_RUNS: usize = 10;
/// The room for all of them but the newest, which stays whatever its size.
const KEPT_BYTES: u64 = 1 << 30;

/// Whether each piece of data with these sizes stays, the newest first. Pure.
fn stays(sizes: impl Iterator<Item = u64>) -> Vec<bool> {
    let mut room = KEPT_BYTES;
    let fits = |(age, size): (usize, u64)| {
        let fits = (1..KEPT_RUNS).contains(&age) && size <= room;
        if fits {
            room -= size;
        }
        age == 0 || fits
    };
    sizes.enumerate().map(fits).collect()
}

impl Files {
    /// The place and the size of data; `None` until a look has found something in it. Too many files to measure count as large.
    async fn measured(&self, copy: &VolumeCopy) -> Result<Option<(Location, u64)>, UserError> {
        if copy.is_file() {
            let directory = self.options.layout.parked_file(&copy.volume);
            return Ok(stamp(&directory).map(|[bytes, ..]| (Location::Directory(directory), bytes.unsigned_abs())));
        }
        let location = Location::Volume(copy.volume.clone());
        let look = Ledger::read(&self.options.layout, &location).await?.and_then(|ledger| ledger.look);
        Ok(look.filter(|look| !look.is_empty).map(|look| (location, look.bytes.unwrap_or(u64::MAX))))
    }

    /// Deletes the data of a job's earlier runs beyond the limits.
    pub(crate) async fn limit_data_of_jobs(&self) -> Result<(), UserError> {
        let (view, mut groups) = (self.store.view(), BTreeMap::<_, Vec<_>>::new());
        for copy in view.on_node::<VolumeCopy>(self.node).filter(|copy| copy.writers.is_empty()) {
            let Some(owner) = copy.owner.as_ref().filter(|owner| owner.is_job()) else { continue };
            if let Some((location, bytes)) = self.measured(copy).await? {
                groups
                    .entry((&copy.deployment, &owner.service, &owner.path))
                    .or_default()
                    .push((copy, location, bytes));
            }
        }
        for mut group in groups.into_values() {
            group.sort_by(|(one, ..), (other, ..)| other.owner.cmp(&one.owner));
            let stays = stays(group.iter().map(|(.., bytes)| *bytes));
            for ((copy, location, _), _) in group.into_iter().zip(stays).filter(|(_, stays)| !stays) {
                let Some(_command) = self.volume_commands.try_lock(&copy.volume) else { continue };
                let writing = self.writing.lock(&copy.volume).await;
                tracing::info!(volume = copy.name(), "newer runs have taken the place of this data");
                // The record comes first: written data that is gone would be listed as missing.
                self.commit_record(&view, &copy.volume, Some(VolumeCopy { is_written: false, ..copy.clone() })).await?;
                self.delete_data(&location).await?;
                drop(writing);
                self.forget_unwritten(&copy.volume).await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_stays_whatever_its_size_and_the_others_within_the_room() {
        let half = KEPT_BYTES / 2;
        assert_eq!(stays([u64::MAX, half, half + 1, half, 1].into_iter()), [true, true, false, true, false]);
        assert_eq!(stays([1; 30].into_iter()).iter().position(|stays| !stays), Some(KEPT_RUNS));
    }
}
