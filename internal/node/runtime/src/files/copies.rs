//! Reconciles this node's volumes with their records: blocks containers from starting on an invalid copy, and reports
//! which volumes were written to.
//!
//! A *copy* is one node's instance of a volume. It is *outdated* (superseded) if another copy has replaced it, for
//! example after the volume was moved or restored to another node. Two things describe a copy:
//! - Its *record* in the cluster state. The record's *writers* are the replicas that own the data, running or not.
//! - Its *state file* on the node's disk. The file's *phase* says whether the copy is new, in use, being received from
//!   a move or restore, or moved (the source or destination of a move).
//!
//! *Project files* are the sources of bind mounts with relative paths, which `jaco apply` uploads. A *recorded file* is
//! a project file that a container has modified. It has a record and a state file, like a volume.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use jaco_state::{Transaction, View};
use jaco_types::{
    Actor, CopyState, DeploymentName, DeploymentSpec, ReplicaDesired, Reschedule, UserError, VolumeCopy,
    declared_volume_name, label,
};

use super::Files;
use super::layout::Location;
use super::state_file::{Phase, StateFile};
use crate::engine::Volume;
use crate::error::MissingData;

impl Volume {
    /// Returns the deployment and the volume's name within it, as used by commands in `DEPLOYMENT/NAME`.
    pub fn qualified_name(&self) -> (&str, &str) {
        let deployment = self.labels.get(label::DEPLOYMENT).map_or("", String::as_str);
        let key = self.name.strip_prefix(&format!("jaco_{deployment}_")).unwrap_or(declared_volume_name(&self.name));
        (deployment, self.labels.get(label::PROJECT_PATH).map_or(key, String::as_str))
    }
}

/// A volume or recorded file that exists on this node.
pub(crate) struct FoundVolume {
    pub(crate) location: Location,
    pub(crate) volume: Volume,
    pub(crate) state_file: StateFile,
}

impl Files {
    /// Finds a volume or recorded file by name. Returns `None` if this node does not have it.
    pub(crate) async fn find(&self, name: &str) -> Result<Option<FoundVolume>, UserError> {
        let view = self.store.view();
        let found = if view.anonymous_copy(name).is_some_and(VolumeCopy::is_file) {
            self.find_file(&view, name).await?.map(|directory| {
                let mountpoint = directory.display().to_string();
                let labels = Default::default();
                let options = Default::default();
                (Location::Directory(directory), Volume { name: name.to_owned(), mountpoint, labels, options })
            })
        } else {
            self.engine.volume(name).await?.map(|volume| (Location::Volume(name.to_owned()), volume))
        };
        let Some((location, volume)) = found else { return Ok(None) };
        let state_file = StateFile::read(&self.options.layout, &location).await?.unwrap_or_default();
        Ok((!self.is_unusable(&volume, &state_file)).then_some(FoundVolume { location, volume, state_file }))
    }

    /// Whether the volume exists on this node and is not still waiting for its content to arrive.
    pub(crate) async fn has_content(&self, name: &str) -> Result<bool, UserError> {
        Ok(self.find(name).await?.is_some_and(|found| found.state_file.phase.has_content()))
    }

    /// Fails with `data_missing` if one of the replica's volumes is outdated, is on another node, or had data and no
    /// longer exists.
    pub(super) async fn check_copies(
        &self,
        view: &View,
        spec: &DeploymentSpec,
        replica: &ReplicaDesired,
    ) -> Result<(), UserError> {
        let Some(service) = spec.services.get(&replica.service) else { return Ok(()) };
        let local_copies = self.anonymous_data_of(view, spec, replica);
        // A replicated volume is never promoted with data from a snapshot.
        if service.container.volumes().all(|key| view.primary_of(&spec.engine_volume(key)).is_none()) {
            crate::restored_node::check_data(view, self.node, service, !local_copies.is_empty())?;
        }
        let named = service.container.volumes().filter_map(|key| {
            Some((view.copy_on(&spec.engine_volume(key), self.node)?, spec.is_self_contained_volume(key)))
        });
        let copies = Vec::from_iter(named.chain(local_copies.iter().map(|copy| (*copy, true))));
        for (copy, is_self_contained) in copies {
            let may_be_new = service.reschedule == Reschedule::Always || !is_self_contained;
            if let Some(reason) = copy.unusable_reason(may_be_new || self.has_content(&copy.volume).await?) {
                return Err(MissingData::InvalidCopy { reason }.into());
            }
        }
        if service.reschedule == Reschedule::Always {
            return Ok(());
        }
        // The replica may have been scheduled here while its anonymous volume or file was being moved to another node.
        // The loop above checks only this node's copies, so the replica would pass it and start with an empty volume.
        let path = |copy: &VolumeCopy| copy.owner().map(|owner| owner.data.path().to_owned());
        let is_missing_locally = |copy: &&VolumeCopy| {
            copy.is_written
                && !copy.writers.is_empty()
                && copy.is_mounted_by(spec, replica)
                && local_copies.iter().all(|local| path(local) != path(copy))
        };
        match view.list::<VolumeCopy>().find(is_missing_locally) {
            Some(copy) => {
                Err(MissingData::OnOtherNode { volume: copy.name(), recovery_options: copy.recovery_options() }.into())
            }
            None => Ok(()),
        }
    }

    /// Like `check_copies`, for an anonymous volume that a container is about to inherit. `check_copies` skips a volume
    /// that the previous container did not mount. Whether the new container mounts it depends on the image's `VOLUME`
    /// paths, which are read only when the container is created.
    pub(crate) async fn check_inherited(&self, name: &str, service: &jaco_types::ServiceSpec) -> Result<(), UserError> {
        let view = self.store.view();
        let Some(copy) = view.copy_on(name, self.node) else { return Ok(()) };
        let reason = copy.unusable_reason(service.reschedule == Reschedule::Always || self.has_content(name).await?);
        reason.map_or(Ok(()), |reason| Err(MissingData::InvalidCopy { reason }.into()))
    }

    /// Returns the anonymous volumes and writable files on this node that a replica mounts.
    pub(super) fn anonymous_data_of<'v>(
        &self,
        view: &'v View,
        spec: &DeploymentSpec,
        replica: &ReplicaDesired,
    ) -> Vec<&'v VolumeCopy> {
        let copies = view.on_node::<VolumeCopy>(self.node);
        copies.filter(|copy| !copy.writers.is_empty() && copy.is_mounted_by(spec, replica)).collect()
    }

    /// Updates the records of all volumes. This also creates the missing records of volumes from before the cluster was
    /// upgraded to a version that keeps such records.
    pub(crate) async fn report_volumes(&self) -> Result<(), UserError> {
        let view = self.store.view();
        let mut names: BTreeSet<String> = view
            .on_node::<VolumeCopy>(self.node)
            .filter(|copy| !copy.is_host_path())
            .map(|copy| copy.volume.clone())
            .chain(self.volumes_with_state_file())
            .collect();
        // A node that rejoined has volumes without state files, which only Docker's volume list reveals. Reading that
        // list once is enough, because no more such volumes can appear while the daemon runs.
        let unlisted = view
            .cluster()
            .filter(|cluster| cluster.records_volumes() && !self.has_listed_volumes.load(Ordering::Relaxed));
        if let Some(cluster) = unlisted {
            names.extend(
                self.engine
                    .volumes(label::CLUSTER_ID, &cluster.cluster_id)
                    .await?
                    .into_iter()
                    .map(|volume| volume.name),
            );
        }
        let mut result = Ok(());
        // Skip a current copy that is already recorded as written, unless it is filled from an archive of project files
        // (its `seed`). The node may have merged a newer archive into it and then failed to record that.
        let is_final = |name: &String| {
            view.copy_on(name, self.node)
                .is_some_and(|copy| copy.is_written && !copy.is_superseded() && copy.seed.is_none())
        };
        for name in names.into_iter().filter(|name| !is_final(name)) {
            result = result.and(self.report_volume(&name).await);
        }
        self.has_listed_volumes.fetch_or(unlisted.is_some() && result.is_ok(), Ordering::Relaxed);
        result
    }

    pub(crate) async fn report_volume(&self, name: &str) -> Result<(), UserError> {
        if !self.store.view().records_volumes() {
            return Ok(());
        }
        // The volume must not be removed between the check and the commit.
        let _writing = self.write_locks.lock(name).await;
        self.report_locked(name).await
    }

    /// Updates a volume's record. The caller must hold the volume's lock.
    pub(crate) async fn report_locked(&self, name: &str) -> Result<(), UserError> {
        let view = self.store.view();
        let found = self.find(name).await?;
        let before = view.copy_on(name, self.node);
        let after = match (before, found.map(|found| (found.volume, found.state_file))) {
            // The data of an outdated copy is gone, so delete the record.
            (Some(before), None | Some((_, StateFile { phase: Phase::New, .. }))) if before.is_superseded() => None,
            (Some(before), Some((_, state_file))) if state_file.phase.has_content() => {
                // The copy counts as written unless its last size measurement (`look`) found it empty.
                let is_written = state_file.look.is_none_or(|measurement| !measurement.is_empty);
                let is_named = before.owner().is_none();
                // `blob` is the archive of project files that was last unpacked into the volume.
                let seed = if is_named { state_file.blob } else { None };
                Some(VolumeCopy { is_written, seed, ..before.clone() })
            }
            (None, Some((volume, state_file))) => self.initial_record(&view, &volume, state_file),
            // Keep the record of a current copy even if its data is missing, so that no replica starts without it.
            (before, _) => before.cloned(),
        };
        if after.as_ref() == before {
            return Ok(());
        }
        self.commit_record(&view, name, after).await
    }

    /// Writes or deletes this node's record of a volume, unless the record has changed since `view`.
    pub(crate) async fn commit_record(
        &self,
        view: &View,
        name: &str,
        after: Option<VolumeCopy>,
    ) -> Result<(), UserError> {
        let mut transaction = Transaction::new(Actor::Runtime);
        let key = VolumeCopy::key_of(name, self.node);
        transaction.check_unchanged::<VolumeCopy>(&key, view.version::<VolumeCopy>(&key));
        match after {
            Some(after) => transaction.put(after),
            None => transaction.delete::<VolumeCopy>(key),
        };
        jaco_state::commit(&*self.store, transaction).await.map(drop).map_err(|error| error.user_error())
    }

    /// Returns the initial record for a cluster-managed volume that has none, if it may contain data.
    fn initial_record(&self, view: &View, volume: &Volume, state_file: StateFile) -> Option<VolumeCopy> {
        let is_managed =
            view.cluster().is_some_and(|cluster| volume.labels.get(label::CLUSTER_ID) == Some(&cluster.cluster_id));
        if !is_managed {
            return None;
        }
        let state = match state_file.phase {
            // A volume with a size measurement (`look`) but no record holds the old content that a restore set aside.
            // It is not a copy of any volume, so it needs no record.
            Phase::InUse if state_file.look.is_some() => return None,
            Phase::InUse => CopyState::Valid,
            // The source and destination of a move have the same phase. If replicas own a copy on another node, this
            // one is the source, which the move left outdated.
            Phase::Moved if view.copies_of(&volume.name).any(|copy| !copy.writers.is_empty()) => CopyState::Outdated,
            Phase::Moved | Phase::New | Phase::Receiving => return None,
        };
        let (deployment, source) = volume.qualified_name();
        let copy =
            VolumeCopy::new(volume.name.clone(), self.node, DeploymentName::new(deployment).ok()?, source.to_owned());
        let generation = if state_file.is_from_compose { VolumeCopy::COMPOSE_IMPORT_GENERATION } else { 0 };
        // A worker that has rejoined may have volumes that the leader would not let it record.
        let is_permitted = view.worker(self.node).is_none_or(|worker| view.may_have_copy(worker, &copy));
        is_permitted.then_some(VolumeCopy { state, is_written: true, generation, seed: state_file.blob, ..copy })
    }
}
