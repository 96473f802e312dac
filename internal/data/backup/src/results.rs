//! Builds backup result records from the previous records and from a run or the repository.

use jaco_state::{Retry, Transaction, UpdateError, View, update};
use jaco_types::{
    Actor, BackupResult, BackupSettings, BackupSubject, CLUSTER_KEY, SavedVolume, Stored, UserError, VolumeCopy,
};

use crate::catalog::Catalog;
use crate::{Backups, copies, settings};

pub(crate) fn result_of(view: &View, subject: &BackupSubject) -> BackupResult {
    view.get(&subject.key()).cloned().unwrap_or_else(|| BackupResult::new(subject.clone()))
}

/// Returns the newest backup of each copy that a service uses. Only these are displayed, and there may be many others.
pub(crate) fn newest_volumes(view: &View, current: &[SavedVolume], previous: &[SavedVolume]) -> Vec<SavedVolume> {
    let is_known = |copy: &&VolumeCopy| current.iter().chain(previous).any(|saved| saved.volume == copy.volume);
    let is_shown = |copy: &&VolumeCopy| copies::is_used(view, copy) || copies::is_needed(view, copy);
    let mut newest: Vec<SavedVolume> = Vec::new();
    for copy in copies::with_data(view).filter(is_known).filter(is_shown) {
        let found = [current, previous]
            .into_iter()
            .find_map(|saved| copies::find_saved(view, copy, saved.iter(), |saved| saved));
        newest.extend(found.filter(|found| !newest.contains(found)).cloned());
    }
    newest
}

/// Records backups that are in the repository but not in the cluster state. This happens because a restored cluster
/// state dates from the start of its backup, and because a reused repository contains earlier backups.
///
/// `catalog_view` is the view whose repository settings were used to read the catalog.
pub(crate) async fn import_from_catalog(
    backups: &Backups,
    catalog_view: &View,
    catalog: &Catalog,
) -> Result<(), UserError> {
    let version = catalog_view.version::<BackupSettings>(CLUSTER_KEY);
    let plan = |view: &View| -> Result<_, UserError> {
        if view.version::<BackupSettings>(CLUSTER_KEY) != version {
            return Ok(None);
        }
        let mut transaction = Transaction::new(Actor::System);
        for result in newer_results(view, settings::settings(view)?, catalog) {
            transaction.check_unchanged::<BackupResult>(&result.key(), view.version::<BackupResult>(&result.key()));
            transaction.put(result);
        }
        if transaction.is_empty() {
            return Ok(None);
        }
        transaction.check_unchanged::<BackupSettings>(CLUSTER_KEY, version);
        Ok(Some(transaction))
    };
    update(&*backups.parts().store, Retry::default(), plan).await.map(drop).map_err(UpdateError::into_user_error)
}

fn newer_results(view: &View, settings: &BackupSettings, catalog: &Catalog) -> Vec<BackupResult> {
    let store = catalog.backups.iter().find(|backup| backup.is_complete);
    let mut found = Vec::from_iter(store.map(|backup| (BackupSubject::Store, backup.taken_at_ms, Vec::new())));
    for name in copies::to_back_up(view, settings).into_keys() {
        found.extend(catalog.backups.iter().find_map(|backup| {
            let saved = backup.deployments.get(name).filter(|saved| saved.is_complete)?;
            let volumes = saved.volumes.iter().map(|(_, volume)| volume.clone()).collect();
            Some((BackupSubject::Volumes(name.clone()), backup.taken_at_ms, volumes))
        }));
    }
    let mut results = Vec::new();
    for (subject, taken_at_ms, volumes) in found {
        let previous = result_of(view, &subject);
        // restic stores whole seconds.
        let is_of_later_run = previous.started_at_ms >= taken_at_ms + 1000;
        if previous.is_running || is_of_later_run || previous.succeeded_at_ms == Some(previous.started_at_ms) {
            continue;
        }
        let started_at_ms = previous.started_at_ms.max(taken_at_ms);
        results.push(BackupResult {
            started_at_ms,
            succeeded_at_ms: Some(started_at_ms),
            volumes: newest_volumes(view, &volumes, &previous.volumes),
            ..BackupResult::new(subject)
        });
    }
    results
}
