//! Limits the anonymous volumes that runs leave behind: a job may write to a new one every minute.

use std::collections::BTreeMap;

use jaco_types::{UserError, VolumeCopy};

use super::Files;
use super::layout::Location;
use super::ledger::Ledger;

/// So many stay for one path of one service.
const KEPT_RUNS: usize = 10;
/// The room for all of them but the newest, which stays whatever its size.
const KEPT_BYTES: u64 = 1 << 30;

/// How many of the volumes with these sizes stay, the newest first. One that has too many files to measure counts as large. Pure.
fn kept(sizes: &[Option<u64>]) -> usize {
    let mut total = 0_u64;
    let fits = |size: &&Option<u64>| {
        total = total.saturating_add(size.unwrap_or(u64::MAX));
        total <= KEPT_BYTES
    };
    1 + sizes.iter().take(KEPT_RUNS).skip(1).take_while(fits).count()
}

impl Files {
    /// Deletes the oldest volumes of runs beyond the limits. One counts only when a look has found data in it.
    pub(crate) async fn limit_volumes_of_runs(&self) -> Result<(), UserError> {
        let (view, mut groups) = (self.store.view(), BTreeMap::<_, Vec<_>>::new());
        for copy in view.on_node::<VolumeCopy>(self.node).filter(|copy| copy.writers.is_empty()) {
            let Some(owner) = copy.owner.as_ref().filter(|owner| owner.is_run()) else { continue };
            let ledger = Ledger::read(&self.options.layout, &Location::Volume(copy.volume.clone())).await?;
            if let Some(look) = ledger.and_then(|ledger| ledger.look).filter(|look| !look.is_empty) {
                groups.entry((&copy.deployment, &owner.service, &owner.path)).or_default().push((copy, look.bytes));
            }
        }
        for mut group in groups.into_values() {
            group.sort_by(|(one, _), (other, _)| other.owner.cmp(&one.owner));
            let sizes = Vec::from_iter(group.iter().map(|(_, bytes)| *bytes));
            for (copy, _) in group.into_iter().skip(kept(&sizes)) {
                let Some(_command) = self.volume_commands.try_lock(&copy.volume) else { continue };
                let writing = self.writing.lock(&copy.volume).await;
                tracing::info!(volume = copy.name(), "newer runs have taken the place of this volume");
                // The record comes first: a written volume that is gone would be listed as missing.
                self.commit_record(&view, &copy.volume, Some(VolumeCopy { is_written: false, ..copy.clone() })).await?;
                self.delete_data(&Location::Volume(copy.volume.clone())).await?;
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
        let half = Some(KEPT_BYTES / 2);
        assert_eq!(kept(&[None, half, half, Some(1)]), 3);
        assert_eq!(kept(&[Some(1), None, Some(1)]), 1);
        assert_eq!(kept(&[Some(1); 30]), KEPT_RUNS);
    }
}
