//! Coordinates a restore test: restores the newest backup of the cluster state and of each deployment to a temporary
//! location.

use std::collections::{BTreeMap, BTreeSet};

use jaco_identity::RecoveryKey;
use jaco_proto::v1::part_order::{Fetch, Order, fetch};
use jaco_state::View;
use jaco_types::{BackupSubject, DeploymentName, NodeId, SavedVolume, UserError, size_text};

use crate::catalog::{DAMAGED_TAG, SavedDeployment};
use crate::error::BackupError;
use crate::lockstep::PartCall;
use crate::restic::failure::is_damage;
use crate::restic::{Access, CLUSTER_PATH, Command, STORE_FILE};
use crate::{Backups, Report, copies, join_errors, settings, time_text};

/// Returns one output line per checked item. If a recovery key is given, it is used instead of the cluster's own
/// password.
pub(crate) async fn run_restore_test(
    backups: &Backups,
    view: &View,
    key: Option<RecoveryKey>,
    report: Report<'_>,
) -> Result<Vec<String>, UserError> {
    let mut access = backups.access(view)?;
    if let Some(key) = &key {
        access.secrets = access.secrets.with_password(&key.reveal());
    }
    report("repository", "checking", 0);
    let catalog = backups.catalog(view, &access).await?;
    let newest = catalog.backups.first().ok_or_else(|| catalog.add_warning(BackupError::NoBackups.into()))?;
    backups.restic(&access, &Command::Check).await?;
    catalog.check_complete()?;
    report("cluster state", "test-restoring", 0);
    // Such a backup is intact, although the current key cannot decrypt it.
    let predates_key = key.is_some() && crate::recovery_recipient(view).previous_ids.contains(&newest.key_id);
    let key = key.filter(|_| !predates_key);
    let with_key = if key.is_some() { " with the recovery key" } else { "" };
    restore_cluster_state(backups, &access, &newest.snapshot, key).await?;
    let mut lines = vec![format!(
        "Checked the cluster state backup from {}{with_key}; live data is unchanged.",
        time_text(newest.taken_at_ms)
    )];
    if predates_key {
        lines.push(format!(
            "The recovery key opens the repository, but that backup needs the earlier key {}. To test the new key \
             fully, run `jaco backup now` and verify again.",
            newest.key_id
        ));
    }

    let mut errors = Vec::new();
    let mut not_saved = Vec::new();
    for name in copies::to_back_up(view, settings::settings(view)?).into_keys() {
        let Some(saved) = catalog.backups_of(name).next() else {
            not_saved.push(format!("{name} has no backup yet."));
            continue;
        };
        let time = time_text(saved.taken_at_ms());
        for (node, volumes) in by_node(backups, view, saved) {
            match restore_volumes(backups, view, (name, node), &volumes, report).await {
                Ok(restored) => lines.extend(restored),
                Err(error) => {
                    let message = format!("the backup of {name} from {time} could not be restored {}", error.message);
                    errors.push(UserError { message, ..error });
                }
            }
        }
        if !saved.is_complete {
            errors.push(BackupError::LacksVolume { name: name.clone(), time }.into());
        }
    }
    if !newest.is_complete {
        errors.push(BackupError::LacksImage.into());
    }
    // Put errors about repository damage first. The first error determines the `reason` detail, from which later
    // backups learn of the damage.
    errors.sort_by_key(|error| !is_damage(error));
    join_errors(errors).map_or(Ok([lines, not_saved].concat()), Err)
}

/// Test-restores what a run just uploaded, and tags the damaged snapshots. Returns what could not be restored (the
/// cluster state, or a deployment's volumes), each with its error.
///
/// restic does not upload data that the repository index already lists, so a new backup may reference damaged data.
pub(crate) async fn verify_run(
    backups: &Backups,
    view: &View,
    run: &str,
    report: Report<'_>,
) -> Result<Vec<(BackupSubject, UserError)>, UserError> {
    let access = backups.access(view)?;
    let catalog = backups.catalog(view, &access).await?;
    let backup = catalog.backups.iter().find(|backup| backup.run == run).ok_or(BackupError::NotListed)?;
    let mut failures = Vec::new();
    let mut damaged = BTreeSet::new();
    report("cluster state", "test-restoring", 0);
    if let Err(error) = restore_cluster_state(backups, &access, &backup.snapshot, None).await {
        if is_damage(&error) {
            damaged.insert(backup.snapshot.clone());
        }
        failures.push((BackupSubject::Store, error));
    }
    for (name, saved) in &backup.deployments {
        for (node, volumes) in by_node(backups, view, saved) {
            let Err(error) = restore_volumes(backups, view, (name, node), &volumes, report).await else { continue };
            if is_damage(&error) {
                damaged.extend(volumes.iter().map(|(snapshot, _)| snapshot.clone()));
            }
            failures.push((BackupSubject::Volumes(name.clone()), error));
        }
    }
    if !damaged.is_empty() {
        backups.write(&access, &Command::Tag(Vec::from_iter(damaged), DAMAGED_TAG), &|_| {}).await?;
    }
    for (_, error) in &mut failures {
        error.message.insert_str(0, "the backup was uploaded but cannot be restored: ");
    }
    Ok(failures)
}

/// restic verifies the digest of everything that it reads, so the images need no separate check.
async fn restore_cluster_state(
    backups: &Backups,
    access: &Access,
    snapshot: &str,
    key: Option<RecoveryKey>,
) -> Result<(), UserError> {
    let scratch = backups.parts().volumes.disk().scratch("/drill").await?;
    let fetch = Command::Fetch(snapshot.to_owned(), vec![(scratch.name(), CLUSTER_PATH.to_owned())]);
    let fetched = backups.restic(access, &fetch).await;
    // The node retries a failed cleanup on its own.
    drop(scratch.discard().await);
    fetched?;
    let dir = backups.clear_work_dir().await?;
    backups.restic(access, &Command::DumpStore(snapshot.to_owned(), dir.join(STORE_FILE))).await?;
    backups.parts().files.test_restore(dir, key).await
}

/// A backed-up volume with its snapshot ID.
type Saved = (String, SavedVolume);

/// Assigns each volume to the node that backed it up, which had enough disk space at the time.
fn by_node<'s>(backups: &Backups, view: &View, saved: &'s SavedDeployment) -> BTreeMap<NodeId, Vec<&'s Saved>> {
    let mut by_node: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for entry in &saved.volumes {
        let node = view.managers().find(|node| node.hostname.as_str() == entry.1.host && !view.is_lost(node.id));
        by_node.entry(node.map_or(backups.parts().node, |node| node.id)).or_default().push(entry);
    }
    by_node
}

async fn restore_volumes(
    backups: &Backups,
    view: &View,
    (name, node): (&DeploymentName, NodeId),
    volumes: &[&Saved],
    report: Report<'_>,
) -> Result<Vec<String>, UserError> {
    let wanted = |(snapshot, volume): &&Saved| fetch::Volume {
        snapshot: snapshot.clone(),
        saved_name: volume.volume.clone(),
        engine_name: String::new(),
        bytes: volume.bytes,
        deployment: String::new(),
    };
    let order = Order::Drill(Fetch { volumes: volumes.iter().map(wanted).collect(), discards_content: false });
    let reached = PartCall::open(backups, view, node, name.as_str()).await?.step(order, report).await?;
    let line = |(_, volume): &&Saved| {
        let size = size_text(reached.bytes.get(&volume.volume).copied().unwrap_or(0));
        format!(
            "Checked the backup of {name}/{} on {} from {} ({size}); live data is unchanged.",
            volume.source,
            volume.host,
            time_text(volume.saved_at_ms)
        )
    };
    Ok(volumes.iter().map(line).collect())
}
