//! Selects the volume copies that a backup must include, and matches backed-up volumes to copies. Does no I/O.
//!
//! A *copy* is one node's instance of a volume. It is *lost* if its node is down or was removed. Its *writers* are the
//! replicas that own its data, and its *creator* is the deployment that created it.

use std::collections::BTreeMap;

use jaco_scheduler::intent::{
    dependent_deployment, is_awaited_by, is_per_host, may_use_foreign_volume, needs_copy, owning_deployment,
    sole_claimant, spec_creates_volume,
};
use jaco_state::View;
use jaco_types::{
    BackupSettings, DeploymentName, DeploymentRevision, Divergence, Node, NodeId, Reschedule, SavedVolume, ServiceName,
    ServiceSpec, Tombstone, VolumeCopy,
};

use crate::catalog::{Catalog, SavedDeployment};

/// Returns the copies that have been written to, except those that are external or that another copy has superseded.
/// Includes copies that the backup settings exclude. Skips the disposable data of previews (temporary copies of a
/// deployment).
pub(crate) fn with_data(view: &View) -> impl Iterator<Item = &VolumeCopy> {
    view.list::<VolumeCopy>().filter(move |copy| has_data(view, copy))
}

/// Whether [`with_data`] includes this copy.
pub(crate) fn has_data(view: &View, copy: &VolumeCopy) -> bool {
    copy.is_written
        && !copy.is_superseded()
        && !copy.is_external()
        && view.preview(owning_deployment(view, copy)).is_none()
}

/// Returns the copies to back up, by deployment. A copy that was lost with its node is included only while a replica
/// waits for it.
pub(crate) fn to_back_up<'v>(
    view: &'v View,
    settings: &BackupSettings,
) -> BTreeMap<&'v DeploymentName, Vec<&'v VolumeCopy>> {
    let mut found: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for copy in with_data(view).filter(|copy| !settings.left_out.contains(&copy.name())) {
        // A global service has independent data on each host, so the backup is complete without a host's copy that
        // still awaits its restore.
        let is_redundant_per_host = copy.awaits_restore() && is_per_host(view, copy);
        if !view.is_lost(copy.node) || (is_needed(view, copy) && !is_redundant_per_host) {
            found.entry(listed_under(view, copy)).or_default().push(copy);
        }
    }
    found
}

/// Returns the deployment whose backups must include a copy. A lost copy counts toward the deployment that waits for
/// it, so that its backups are marked partial.
pub(crate) fn listed_under<'c>(view: &View, copy: &'c VolumeCopy) -> &'c DeploymentName {
    if view.is_lost(copy.node) { dependent_deployment(view, copy) } else { owning_deployment(view, copy) }
}

/// Returns the hostname of a current or former node.
pub(crate) fn host_of(view: &View, node: NodeId) -> String {
    let key = node.to_string();
    let member = view.get::<Node>(&key).map(|node| &node.hostname);
    member.or(view.get::<Tombstone>(&key).map(|tombstone| &tombstone.hostname)).map_or(key.clone(), ToString::to_string)
}

/// Whether a service in the active revision mounts this copy.
pub(crate) fn is_used(view: &View, copy: &VolumeCopy) -> bool {
    let Some(spec) = view.active_spec(owning_deployment(view, copy)) else { return false };
    let is_left_by_one_off = copy.owner().is_some() && copy.writers.is_empty();
    !is_left_by_one_off && spec.services.keys().any(|service| view.has_data_in(spec, service, &copy.volume))
}

/// Whether a replica cannot start while this copy is missing.
pub(crate) fn is_needed(view: &View, copy: &VolumeCopy) -> bool {
    let Some(spec) = view.active_spec(dependent_deployment(view, copy)) else { return false };
    spec.services.iter().any(|(name, service)| match copy.owner() {
        Some(_) if copy.awaits_restore() => is_awaited_by(view, spec, name, copy),
        Some(owner) => {
            let has_replica = owner.index.number().is_some_and(|number| number < replicas_of(service));
            has_replica
                && !copy.writers.is_empty()
                && service.reschedule != Reschedule::Always
                && copy.belongs_to_service(spec, name)
        }
        None => {
            let mut keys = service.container.volumes().filter(|key| spec.is_volume_of(key, &copy.volume));
            keys.any(|key| needs_copy(view, spec, name, key, copy.node))
        }
    })
}

fn replicas_of(service: &ServiceSpec) -> u32 {
    service.stopped.as_ref().map_or(service.replicas, |stopped| stopped.replicas)
}

pub(crate) fn saved(view: &View, copy: &VolumeCopy, bytes: u64, saved_at_ms: u64) -> SavedVolume {
    SavedVolume {
        volume: copy.volume.clone(),
        source: copy.source.clone(),
        host: host_of(view, copy.node),
        writers: copy.writers.iter().map(|writer| (writer.service.clone(), writer.number)).collect(),
        bytes,
        saved_at_ms,
    }
}

/// How well a backed-up volume matches a copy. The fields are in order of priority.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct MatchScore {
    has_same_replica: bool,
    has_same_name: bool,
    is_same_node: bool,
}

/// Finds a copy's data among the volumes in one backup of its deployment.
///
/// Each replica may have its own copy, and copies move between nodes. The match is therefore by replica, and by node
/// only if the replica is unknown.
pub(crate) fn find_saved<'a, T>(
    view: &View,
    copy: &VolumeCopy,
    candidates: impl Iterator<Item = &'a T>,
    volume_of: impl Fn(&T) -> &SavedVolume,
) -> Option<&'a T> {
    let host = host_of(view, copy.node);
    let valid = || view.copies_of(&copy.volume).filter(|other| !other.is_superseded());
    let has_entry = |copy: &VolumeCopy, (service, number): &(ServiceName, u32)| {
        copy.writers.iter().any(|writer| writer.service == *service && writer.number == *number)
    };
    let is_same_replica = |saved: &(ServiceName, u32)| {
        // The service may have been renamed since the backup, unless another copy still lists the old name.
        let is_renamed =
            copy.writers.iter().any(|writer| writer.number == saved.1) && !valid().any(|other| has_entry(other, saved));
        has_entry(copy, saved) || is_renamed
    };
    let score = |saved: &SavedVolume| {
        // An anonymous volume that was replaced with an empty one has a different Docker volume name.
        if saved.volume != copy.volume && saved.source != copy.source {
            return None;
        }
        let has_same_replica = saved.writers.iter().any(is_same_replica);
        let is_same_node = saved.host == host;
        let is_match = match (copy.writers.is_empty(), saved.writers.is_empty()) {
            (false, false) => has_same_replica,
            // The backed-up volume may have been a stale copy that no replica used.
            (false, true) => is_same_node,
            (true, _) => is_same_node || valid().count() == 1,
        };
        is_match.then_some(MatchScore { has_same_replica, has_same_name: saved.volume == copy.volume, is_same_node })
    };
    let ranked = Vec::from_iter(candidates.filter_map(|candidate| Some((score(volume_of(candidate))?, candidate))));
    let best = ranked.iter().map(|(score, _)| *score).max()?;
    let mut found = ranked.into_iter().filter(|(score, _)| *score == best).map(|(_, candidate)| candidate);
    match (found.next(), found.next()) {
        (Some(only), None) => Some(only),
        // Several matches are ambiguous.
        (Some(_), Some(_)) | (None, _) => None,
    }
}

/// The data of a copy in a backup.
pub(crate) struct BackupMatch<'c> {
    /// The deployment under which the volume was backed up.
    pub(crate) deployment: &'c DeploymentName,
    /// See [`SavedDeployment::revision`].
    pub(crate) revision: u64,
    pub(crate) snapshot: &'c String,
    pub(crate) saved: &'c SavedVolume,
}

/// Finds a copy's data in one backup of its owning deployment.
pub(crate) fn find_in<'c>(
    view: &View,
    copy: &VolumeCopy,
    deployment: &'c DeploymentName,
    backup: &'c SavedDeployment,
) -> Option<BackupMatch<'c>> {
    let (snapshot, saved) = find_saved(view, copy, backup.volumes.iter(), |(_, volume)| volume)?;
    Some(BackupMatch { deployment, revision: backup.revision, snapshot, saved })
}

/// Returns the copy's record with a corrected creator: the only deployment that still uses the volume name, if the
/// newest backup has the volume under that deployment. Use this only if the volume's label is unknown.
pub(crate) fn corrected_by_backup(view: &View, catalog: &Catalog, copy: &VolumeCopy) -> Option<VolumeCopy> {
    let claimant = sole_claimant(view, copy)?;
    let all = catalog.backups.iter().flat_map(|backup| &backup.deployments);
    let newest = all
        .filter(|(name, _)| *name == claimant || **name == copy.deployment)
        .filter_map(|(name, backup)| find_in(view, copy, name, backup))
        .find(|found| found.saved.volume == copy.volume)?;
    let has_other_creator = catalog.creator(newest.snapshot, &copy.volume).is_some_and(|creator| creator != claimant);
    if newest.deployment != claimant || has_other_creator {
        return None;
    }
    Some(VolumeCopy { deployment: claimant.clone(), ..copy.clone() })
}

/// Finds the newest backup of a copy, no later than `at_ms`.
///
/// A volume may have been backed up under a deployment other than its creator. That deployment either used it as an
/// external volume at the time, or was mistaken for the creator because the backup could not read the label.
pub(crate) fn find_newest<'c>(
    view: &View,
    catalog: &'c Catalog,
    copy: &VolumeCopy,
    at_ms: Option<u64>,
) -> Option<BackupMatch<'c>> {
    let owner = owning_deployment(view, copy);
    let is_writer = |name: &DeploymentName| copy.writers.iter().any(|writer| writer.deployment == *name);
    for run in &catalog.backups {
        let mut backups = Vec::from_iter(&run.deployments);
        backups.retain(|(_, backup)| at_ms.is_none_or(|at_ms| backup.taken_at_ms() <= at_ms));
        backups.sort_by_key(|(deployment, _)| *deployment != owner);
        for (deployment, backup) in backups {
            let found = if deployment == owner {
                find_in(view, copy, deployment, backup)
            } else if is_writer(deployment) && *owner == copy.deployment {
                let revision = backup.revision;
                let mut all = backup.volumes.iter().map(|(snapshot, saved)| BackupMatch {
                    deployment,
                    revision,
                    snapshot,
                    saved,
                });
                all.find(|found| may_belong_to_creator(view, catalog, copy, found))
            } else {
                None
            };
            if found.is_some() {
                return found;
            }
        }
    }
    None
}

/// Whether a volume that was backed up under another deployment may be this copy. That deployment may once have had its
/// own volume of the same name, which the current label cannot reveal.
fn may_belong_to_creator(view: &View, catalog: &Catalog, copy: &VolumeCopy, found: &BackupMatch<'_>) -> bool {
    let creator = &copy.deployment;
    let saved = found.saved;
    if saved.volume != copy.volume || saved.host != host_of(view, copy.node) {
        return false;
    }
    if let Some(tagged) = catalog.creator(found.snapshot, &saved.volume) {
        return tagged == creator;
    }
    let spec_at_backup = view.spec(found.deployment, found.revision);
    if spec_at_backup.is_some() && may_use_foreign_volume(view, spec_at_backup, &copy.volume, creator) {
        return true;
    }
    // A global service is not recorded as a writer, so a backup cannot list its replicas.
    let replicas = Vec::from_iter(copy.writers.iter().filter(|writer| writer.deployment == *creator));
    let lists_creator_replica = replicas.is_empty()
        || replicas.iter().any(|writer| saved.writers.contains(&(writer.service.clone(), writer.number)));
    // A backup lists a replica without its deployment, and two deployments may use the same service name.
    lists_creator_replica && !claimed_after_backup(view, creator, saved)
}

/// Whether a deployment's revisions prove that it started using a volume name only after the backup.
fn claimed_after_backup(view: &View, name: &DeploymentName, saved: &SavedVolume) -> bool {
    let revisions = Vec::from_iter(view.of_deployment::<DeploymentRevision>(name));
    let are_all_retained = revisions.last().is_some_and(|last| last.revision == revisions.len() as u64);
    let mut earlier = revisions.iter().filter(|revision| revision.applied_at_ms <= saved.saved_at_ms);
    are_all_retained && !earlier.any(|revision| spec_creates_volume(&revision.spec, &saved.volume))
}

/// Returns a note that helps the operator decide whether the outdated copy that a move left on `host` is newer than a
/// backup. Only the audit log records when a move started, and it may no longer have the event.
pub(crate) fn move_time_note(view: &View, copy: &VolumeCopy, host: &str, saved_at_ms: u64) -> String {
    let saved = crate::time_text(saved_at_ms);
    let last_move = view.audit().rfind(|event| {
        let has_entry = |key: &str, value: &str| event.payload.get(key).is_some_and(|found| found == value);
        event.event == "volume_move" && has_entry("volume", &copy.volume) && has_entry("host", host)
    });
    let times = match last_move {
        Some(event) => format!(", and the last move off {host} started at {}", crate::time_text(event.time_ms)),
        None => format!("; compare that with when the volume was moved off {host}, which the audit log does not show"),
    };
    format!("The backup is from {saved}{times}. If the move finished after the backup, the copy on {host} is newer")
}

/// Returns a note about the first of these nodes that has a diverged copy: one that was replaced, but holds writes that
/// no other copy has.
pub(crate) fn diverged_note(view: &View, lost: &VolumeCopy, nodes: &[NodeId]) -> Option<String> {
    let (node, writes) =
        nodes.iter().find_map(|node| Some((*node, view.copy_on(&lost.volume, *node)?.divergence()?)))?;
    let (name, host) = (lost.name(), host_of(view, node));
    Some(format!("{host} has a diverged copy of {name} with {writes}; {}", Divergence::advice(&name, &host)))
}

#[cfg(test)]
mod tests {
    use jaco_state::Store;
    use jaco_testkit::{backup_settings, cluster_store, deployment_name};

    use super::*;

    #[test]
    fn backups_skip_a_preview_but_not_a_deployment_named_like_one() {
        let (cluster, [name, namesake]) = (cluster_store(&["a"]), ["shop--pr-1", "shop--eu"].map(deployment_name));
        let copy = |of: &DeploymentName| VolumeCopy {
            is_written: true,
            ..VolumeCopy::new(of.to_string(), NodeId(1), of.clone(), "data".into())
        };
        let (copies, original) = ([copy(&name), copy(&namesake)], deployment_name("shop"));
        let preview = jaco_types::Preview {
            name,
            original,
            slot: 0,
            expires_at_ms: 9,
            began_empty_on: [].into(),
            has_ended: false,
            cleared_by: [].into(),
        };
        cluster
            .write(|transaction| _ = transaction.put(preview).put(copies[0].clone()).put(copies[1].clone()))
            .unwrap();
        assert!(to_back_up(&cluster.store.view(), &backup_settings("/backups")).into_keys().eq([&namesake]));
    }
}
