//! Coordinates one backup: copies the cluster state, has the nodes upload their volumes, and finally uploads a snapshot
//! of the cluster state that lists those uploads, which makes them valid.
//!
//! The volumes that a deployment's services use are crash-consistent, even across nodes: no node unfreezes its
//! containers until all have finished copying. If a node fails, the backup continues without it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use jaco_proto::v1::part_answer::Reached;
use jaco_proto::v1::part_order::{Freeze, Order, Save, Upload};
use jaco_state::View;
use jaco_types::{BackupResult, BackupSubject, Deployment, DeploymentName, NodeId, SavedVolume, UserError, VolumeCopy};
use tokio::sync::SetOnce;
use tokio::time::Instant;

use crate::catalog::{Tags, creator_tag};
use crate::error::BackupError;
use crate::ownership::Labels;
use crate::part::SETTLED_TIMEOUT;
use crate::relay::RelayedPart;
use crate::restic::{Command, SnapshotMetadata, failure};
use crate::{Backups, Report, added_bytes, copies, join_errors, recovery_recipient, restore_test, settings};

/// Batch size for volumes that no service uses. Jobs may have left hundreds of them.
const UNUSED_BATCH_SIZE: usize = 16;
/// Maximum number of attempts to settle the volumes on all nodes at the same time. A volume is *settled* while no job
/// runs on it and no container can start or stop on it.
const MAX_ATTEMPTS: usize = 3;
/// A staging copy (the local copy of a volume that restic reads) older than this is synced again before the containers
/// are frozen, to keep the freeze short.
const STAGING_FRESH_PERIOD: Duration = Duration::from_secs(1);

/// The backup result for the cluster state, or for one deployment's volumes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Outcome {
    pub(crate) errors: Vec<UserError>,
    pub(crate) volumes: Vec<SavedVolume>,
    pub(crate) duration: Duration,
    pub(crate) frozen_ms: u64,
    pub(crate) added_bytes: u64,
    /// The IDs of the uploaded parts. There is one part per node and consistency group.
    pub(crate) parts: Vec<u32>,
}

impl Outcome {
    /// Records a failed test restore. A damaged backup does not count as the newest backup of its volumes.
    fn reject(&mut self, error: UserError) {
        if failure::is_damage(&error) {
            self.volumes.clear();
        }
        self.errors.insert(0, error);
    }
}

/// A deployment's volumes that are captured at the same point in time, by node.
type ConsistencyGroup<'v> = BTreeMap<NodeId, Vec<&'v VolumeCopy>>;

fn consistency_groups<'v>(view: &View, all: &[&'v VolumeCopy]) -> Vec<ConsistencyGroup<'v>> {
    let (used, unused): (Vec<&VolumeCopy>, Vec<_>) = all.iter().partition(|copy| copies::is_used(view, copy));
    let by_node = |group: &[&'v VolumeCopy]| {
        let mut node_copies = ConsistencyGroup::new();
        group.iter().for_each(|copy| node_copies.entry(copy.node).or_default().push(copy));
        node_copies
    };
    // Volumes in use come last: a backup's timestamp is that of its last group, and operators select backups by
    // timestamp.
    unused
        .chunks(UNUSED_BATCH_SIZE)
        .chain([&used[..]])
        .map(by_node)
        .filter(|node_copies| !node_copies.is_empty())
        .collect()
}

fn has_pre_backup(view: &View, name: &DeploymentName) -> bool {
    let mut services = view.active_spec(name).into_iter().flat_map(|spec| spec.services.values());
    services.any(|service| !service.container.hooks.pre_backup.is_empty())
}

/// Runs one backup and returns the outcome for the cluster state and for each deployment.
///
/// Errors: only failures of the entire run.
pub(crate) async fn back_up(
    backups: &Backups,
    view: &View,
    deployments: &BTreeSet<DeploymentName>,
    labels: &Labels,
    report: Report<'_>,
) -> Result<BTreeMap<BackupSubject, Outcome>, UserError> {
    let settings = settings::settings(view)?;
    let access = backups.access(view)?;
    let started = Instant::now();
    let started_ms = backups.now_ms();
    report("cluster state", "copying", 0);
    let dir = backups.clear_work_dir().await?;
    let omitted = backups.parts().files.write(view, dir).await?;
    let mut store_outcome = Outcome { duration: started.elapsed(), ..Outcome::default() };
    store_outcome.errors.extend(omitted.into_iter().map(|text| UserError::from(BackupError::ItemOmitted(text))));

    let tags = Tags::new(&recovery_recipient(view), format!("{:016x}", rand::random::<u64>()));
    let is_writable = SetOnce::new();
    let mut run = BackupRun { backups, view, labels, tags, report, next_part: 0, is_writable: &is_writable };
    let mut outcomes = BTreeMap::new();
    let check_writable =
        async { backups.write(&access, &Command::Lock, &|_| {}).await.map(|_| drop(is_writable.set(()))) };
    let save_volumes = async {
        let to_save = copies::to_back_up(view, settings);
        for (name, mut all) in to_save.into_iter().filter(|(name, _)| deployments.contains(*name)) {
            all.retain(|copy| !labels.belongs_to_preview(view, copy));
            let started = Instant::now();
            let mut outcome = Outcome::default();
            for node_copies in consistency_groups(view, &all) {
                run.save(name, node_copies, settings.policy(Some(name)).freeze_limit, &mut outcome).await;
            }
            outcomes.insert(name, Outcome { duration: started.elapsed(), ..outcome });
        }
        Ok(())
    };
    tokio::try_join!(check_writable, save_volumes)?;

    let started = Instant::now();
    report("cluster state", "sending", 0);
    let parts = outcomes.iter().map(|(name, outcome)| (*name, outcome.errors.is_empty(), &outcome.parts[..]));
    let metadata = SnapshotMetadata {
        host: backups.local_hostname(),
        time_ms: started_ms,
        tags: run.tags.for_cluster_state(store_outcome.errors.is_empty(), parts),
    };
    let command = Command::SaveCluster(dir.to_owned(), metadata);
    let sent = backups.write(&access, &command, &|counters| report("cluster state", "sending", counters.read)).await;
    if sent.as_ref().is_err_and(|error| failure::has_reason(error, "unread")) {
        // restic could not read every file but kept the snapshot, whose tags claim that it is complete. Delete it.
        let catalog = backups.catalog(view, &access).await?;
        let run_backups = catalog.backups.into_iter().filter(|backup| backup.run == run.tags.run);
        backups.write(&access, &Command::Forget(run_backups.map(|backup| backup.snapshot).collect()), &|_| {}).await?;
    }
    let part_errors = || outcomes.values().flat_map(|outcome| outcome.errors.iter().cloned());
    // Include the errors of the volume uploads, which may show the root cause, such as a full repository.
    let output =
        sent.map_err(|error| join_errors([error.clone()].into_iter().chain(part_errors())).unwrap_or(error))?;
    store_outcome.added_bytes = added_bytes(&output);
    store_outcome.duration += started.elapsed();
    let volume_outcomes = outcomes.into_iter().map(|(name, outcome)| (BackupSubject::Volumes(name.clone()), outcome));
    let mut outcomes = BTreeMap::from_iter(volume_outcomes.chain([(BackupSubject::Store, store_outcome)]));
    if view.list::<BackupResult>().any(|result| result.has_met_damage) {
        for (subject, error) in restore_test::verify_run(backups, view, &run.tags.run, report).await? {
            outcomes.entry(subject).and_modify(|outcome| outcome.reject(error));
        }
    }
    Ok(outcomes)
}

struct BackupRun<'a> {
    backups: &'a Backups,
    view: &'a View,
    labels: &'a Labels,
    tags: Tags,
    report: Report<'a>,
    next_part: u32,
    /// Set once the repository has proved writable. The first staging copies are created in the meantime.
    is_writable: &'a SetOnce<()>,
}

/// One node's share of a consistency group.
struct Part<'v> {
    number: u32,
    call: RelayedPart,
    copies: Vec<&'v VolumeCopy>,
    /// The node's response to the last command.
    reached: Reached,
    volumes: Vec<SavedVolume>,
}

impl<'a> BackupRun<'a> {
    async fn save(
        &mut self,
        name: &DeploymentName,
        node_copies: ConsistencyGroup<'a>,
        freeze_limit: Duration,
        outcome: &mut Outcome,
    ) {
        if has_pre_backup(self.view, name) {
            // Wait until the repository has proved writable. A repository error aborts the run immediately, which would
            // interrupt a running `pre_backup` hook, such as a database dump.
            self.is_writable.wait().await;
        }
        let mut parts = Vec::new();
        for (node, copies) in node_copies {
            match RelayedPart::open(self.backups, self.view, node, name.as_str()).await {
                Ok(call) => parts.push(Part {
                    number: self.next_part,
                    call,
                    copies,
                    reached: Reached::default(),
                    volumes: Vec::new(),
                }),
                Err(error) => outcome.errors.push(error),
            }
            self.next_part += 1;
        }
        let freeze_limit_ms = u64::try_from(freeze_limit.as_millis()).unwrap_or(u64::MAX);
        let save = |part: &Part<'_>| {
            Order::Save(Save {
                engine_names: part.copies.iter().map(|copy| copy.volume.clone()).collect(),
                freeze_limit_ms,
            })
        };
        self.step(&mut parts, outcome, save).await;
        parts.iter_mut().for_each(|part| self.record_volumes(part, outcome));
        parts.retain(|part| !part.volumes.is_empty());

        // Do not freeze any service until the repository is known to be writable.
        let staged_at = Instant::now();
        self.is_writable.wait().await;
        let waits = parts.len() > 1;
        let must_catch_up = waits || staged_at.elapsed() > STAGING_FRESH_PERIOD;
        for _ in 0..if must_catch_up { MAX_ATTEMPTS } else { 0 } {
            // The staging copies of the node that finished first are stale by now, and its volumes are no longer
            // settled. Sync and settle them again.
            self.step(&mut parts, outcome, |_| Order::CatchUp(Default::default())).await;
            let started = Instant::now();
            self.step(&mut parts, outcome, |_| Order::Settle(Default::default())).await;
            if started.elapsed() < SETTLED_TIMEOUT / 2 {
                break;
            }
        }
        self.step(&mut parts, outcome, |_| Order::Freeze(Freeze { waits })).await;
        // restic stores whole seconds. Rounding up ensures that a backup contains nothing newer than its timestamp.
        let time_ms = self.backups.now_ms().next_multiple_of(1000);
        let revision = self.view.get::<Deployment>(name.as_str()).map_or(0, |deployment| deployment.active_revision);
        let upload = |part: &Part<'_>| {
            let mut tags = self.tags.for_part(part.number, name, revision, &part.volumes);
            let confirmed = part.copies.iter().filter(|copy| self.labels.confirms_owner(self.view, copy));
            tags.extend(confirmed.map(|copy| creator_tag(&copy.volume, &copy.deployment)));
            Order::Upload(Upload { tags, time_ms })
        };
        self.step(&mut parts, outcome, upload).await;
        for Part { number, reached, volumes, .. } in parts {
            outcome.parts.push(number);
            outcome.volumes.extend(volumes.into_iter().map(|volume| SavedVolume { saved_at_ms: time_ms, ..volume }));
            outcome.added_bytes += reached.added_bytes;
            outcome.frozen_ms = outcome.frozen_ms.max(reached.frozen_ms);
        }
    }

    /// Sends the next command to all parts concurrently, and drops the parts that fail.
    async fn step(&self, parts: &mut Vec<Part<'a>>, outcome: &mut Outcome, command: impl Fn(&Part<'_>) -> Order) {
        let mut steps = Vec::new();
        for mut part in parts.drain(..) {
            let command = command(&part);
            steps.push(
                async move { part.call.step(command, self.report).await.map(|reached| Part { reached, ..part }) },
            );
        }
        for stepped in join_all(steps).await {
            match stepped {
                Ok(part) => parts.push(part),
                Err(error) => outcome.errors.push(error),
            }
        }
    }

    /// Records the volumes that the node found. One that was deleted outside JACO fails the backup only if a replica
    /// needs it.
    fn record_volumes(&self, part: &mut Part<'_>, outcome: &mut Outcome) {
        for copy in &part.copies {
            match part.reached.bytes.get(&copy.volume) {
                Some(bytes) => part.volumes.push(copies::saved(self.view, copy, *bytes, 0)),
                None if copies::is_needed(self.view, copy) => {
                    let name = copy.name();
                    let host = copies::host_of(self.view, copy.node);
                    outcome.errors.push(BackupError::VolumeMissing { name, host }.into());
                }
                None => {}
            }
        }
    }
}
