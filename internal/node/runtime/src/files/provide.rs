//! Updates a replica's project files and volumes before its container is created or started.
//!
//! A *state file* is the file on this node's disk that describes a volume or directory: what was unpacked into it, and
//! its *phase* (new, in use, being received, or moved).

use std::collections::BTreeMap;

use jaco_file_copy::helper::Operation;
use jaco_types::{BlobId, ContainerSpec, DeploymentSpec, ProjectContent, ReplicaDesired, SeedChoice, UserError};

use super::Files;
use super::helper::{empty_body, file_chunks};
use super::layout::{Location, is_copied};
use super::state_file::{Phase, StateFile, create_private_dir, stamp};
use crate::error::{FileError, ReplicationError};

/// The point in a container's lifecycle at which files are provided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LifecycleStage {
    /// Before the container is created. Its predecessor may still run, so nothing in use is changed.
    Create,
    /// Before each start.
    Start,
}

/// The content that a location (a directory or volume) must have.
#[derive(Debug, Clone, Copy)]
enum Content<'a> {
    /// Exactly this archive, written once: read-only files, and data from `--copy-data`.
    Once(&'a BlobId),
    /// This archive is the initial content. The [`SeedChoice`] determines whether a later archive is merged with the
    /// containers' changes.
    Seed(&'a BlobId, Option<SeedChoice>),
    /// Whatever containers write.
    Any,
}

/// An archive to unpack into a location.
struct PendingWrite {
    location: Location,
    /// The location's new state, which already refers to the archive.
    state_file: StateFile,
    operation: Operation,
    archive: std::fs::File,
}

/// Returns the operation that a location needs, with its archive. Does no I/O.
fn next_write<'a>(
    state_file: &StateFile,
    content: Content<'a>,
    stage: LifecycleStage,
) -> Result<Option<(Operation, &'a BlobId)>, FileError> {
    let is_new = state_file.phase == Phase::New;
    Ok(match content {
        Content::Any => None,
        Content::Once(blob) | Content::Seed(blob, _) if state_file.blob.as_ref() == Some(blob) => None,
        Content::Once(blob) if is_new => Some((Operation::Fill, blob)),
        Content::Once(_) => return Err(FileError::ExistingData { path: state_file.path.clone() }),
        Content::Seed(blob, _) if is_new => Some((Operation::Seed(None), blob)),
        Content::Seed(blob, choice) => {
            // If `seeds` in jaco.yaml makes no choice, merge only an archive that this volume has had before. The
            // volume may be a restored or outdated copy whose initial files were never compared with this archive.
            let may_merge =
                choice.map_or(state_file.earlier_blobs.contains(blob), |choice| choice == SeedChoice::Merge);
            (may_merge && stage == LifecycleStage::Start)
                .then(|| (Operation::Seed(Some(state_file.seeded.clone())), blob))
        }
    })
}

impl Files {
    /// Prepares all files of a replica. If they are up to date, this only reads the state files.
    pub(crate) async fn provide(
        &self,
        replica: &ReplicaDesired,
        spec: &DeploymentSpec,
        stage: LifecycleStage,
    ) -> Result<(), UserError> {
        let Some(service) = spec.services.get(&replica.service) else { return Ok(()) };
        self.check_copies(&self.store.view(), spec, replica).await?;
        self.place_files(replica, spec).await?;
        let mut writes = Vec::new();
        let mut locks = Vec::new();
        // Locks are taken in map order, so two replicas cannot deadlock.
        for (location, (path, content)) in self.contents(replica, spec, &service.container) {
            if let (Content::Once(blob) | Content::Seed(blob, _), Location::Volume(_), LifecycleStage::Create) =
                (content, &location, stage)
            {
                // Fetch the archive to this node before the previous container is stopped.
                self.open_blob(blob).await?;
            }
            if stage == LifecycleStage::Create && matches!(location, Location::Volume(_)) {
                continue;
            }
            locks.push(self.write_locks.lock(&location.source()).await);
            let state_file =
                StateFile { path: path.to_owned(), ..self.recover_state_file(replica, spec, &location).await? };
            match next_write(&state_file, content, stage)? {
                Some((operation, blob)) => {
                    let archive = self.open_blob(blob).await?;
                    writes.push(PendingWrite { location, state_file: state_file.with_blob(blob), operation, archive });
                }
                None if state_file.phase == Phase::InUse && !state_file.is_from_compose => {}
                None => {
                    self.write_state(
                        &location,
                        StateFile { phase: Phase::InUse, is_from_compose: false, ..state_file },
                    )
                    .await?;
                }
            }
        }
        self.write_all(writes).await?;
        // Check that each single-file mount is still a regular file, because Docker would follow a symlink to any host
        // path.
        let mut single_files =
            service.container.project_mounts().filter(|mount| matches!(mount.content, Some(ProjectContent::File(_))));
        if let Some(mount) =
            single_files.find(|mount| stamp(&self.options.layout.project_directory(replica, mount)).is_none())
        {
            return Err(FileError::NotRegularFile { path: mount.source.clone() }.into());
        }
        drop(locks);
        if stage == LifecycleStage::Start {
            for key in service.container.volumes() {
                // A node without a leader must still start its containers. It reports the volume once there is a
                // leader.
                if let Err(error) = self.report_volume(&spec.engine_volume(key)).await {
                    tracing::debug!(replica = %replica.id, %error, "cannot record the volume as written yet");
                }
            }
        }
        self.write_secrets(replica, spec, None).await
    }

    /// Returns a container's locations, each with its project path and required content.
    fn contents<'a>(
        &self,
        replica: &ReplicaDesired,
        spec: &'a DeploymentSpec,
        container: &'a ContainerSpec,
    ) -> BTreeMap<Location, (&'a str, Content<'a>)> {
        let files = container.project_mounts().filter_map(|mount| {
            let blob = mount.content.as_ref()?.blob();
            let content =
                if is_copied(mount) { Content::Seed(blob, Some(SeedChoice::Merge)) } else { Content::Once(blob) };
            Some((
                Location::Directory(self.options.layout.project_directory(replica, mount)),
                (mount.source.as_str(), content),
            ))
        });
        let view = self.store.view();
        let supports_seed_choices = view.records_volumes();
        let volumes = container.volumes().map(|key| {
            let project = spec.volumes.get(key).and_then(|volume| volume.project.as_ref());
            let copied = project.and_then(|project| project.copied_data.as_ref()).map(Content::Once);
            let choice =
                if supports_seed_choices { container.seed_choices.get(key).copied() } else { Some(SeedChoice::Merge) };
            let seed = container.seeds.get(key).map(|seed| Content::Seed(seed, choice));
            let content = copied.or(seed).unwrap_or(Content::Any);
            (Location::Volume(spec.engine_volume(key)), (project.map_or("", |project| project.path.as_str()), content))
        });
        let anonymous = self.anonymous_data_of(&view, spec, replica).into_iter().filter(|copy| !copy.is_file());
        let anonymous = anonymous.map(|copy| (Location::Volume(copy.volume.clone()), ("", Content::Any)));
        files.chain(volumes).chain(anonymous).collect()
    }

    async fn open_blob(&self, blob: &BlobId) -> Result<std::fs::File, UserError> {
        self.options.blobs.as_ref().ok_or(FileError::NoBlobStore)?.open(blob).await
    }

    /// Returns a location's state after recovering from any interrupted restore or move.
    async fn recover_state_file(
        &self,
        replica: &ReplicaDesired,
        spec: &DeploymentSpec,
        location: &Location,
    ) -> Result<StateFile, UserError> {
        let mut state_file = match (StateFile::read(&self.options.layout, location).await?, location) {
            (state_file, Location::Volume(_)) => state_file.unwrap_or_default(),
            (Some(state_file), Location::Directory(path)) if path.try_exists().map_err(FileError::Io)? => state_file,
            (_, Location::Directory(path)) => {
                StateFile::remove(&self.options.layout, location)?;
                create_private_dir(path).map_err(FileError::Io)?;
                StateFile::in_phase(Phase::New)
            }
        };
        if state_file.converting.is_some() {
            return Err(ReplicationError::Unavailable(location.source()).into());
        }
        if std::mem::take(&mut state_file.restore_pending) {
            self.start_helper(vec![location.clone()]).await?.write(0, Operation::FinishRestore, empty_body()).await?;
            self.write_state(location, state_file.clone()).await?;
        }
        match state_file.phase {
            Phase::New | Phase::InUse => {}
            Phase::Receiving => {
                return Err(FileError::TransferIncomplete { volume: location.source() }.into());
            }
            Phase::Moved => {
                let view = self.store.linearizable_view().await.map_err(|error| error.user_error())?;
                self.check_copies(&view, spec, replica).await?;
                if !view.on_node::<ReplicaDesired>(self.node).any(|local_replica| {
                    local_replica.deployment == replica.deployment && local_replica.service == replica.service
                }) {
                    return Err(FileError::MovedAway { volume: location.source() }.into());
                }
            }
        }
        Ok(state_file)
    }

    async fn write_all(&self, writes: Vec<PendingWrite>) -> Result<(), UserError> {
        if writes.is_empty() {
            return Ok(());
        }
        let mut helper = self.start_helper(writes.iter().map(|write| write.location.clone()).collect()).await?;
        for (index, PendingWrite { location, state_file, operation, archive }) in writes.into_iter().enumerate() {
            let is_seed = matches!(operation, Operation::Seed(_));
            let written = helper.write(index, operation, file_chunks(archive)).await;
            let seeded = written.map_err(|error| UserError {
                message: format!("cannot write {}: {}", state_file.path, error.message),
                ..error
            })?;
            let copy_stamp =
                if let (Location::Directory(path), true) = (&location, is_seed) { stamp(path) } else { None };
            self.write_state(&location, StateFile { phase: Phase::InUse, seeded, copy_stamp, ..state_file }).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_is_merged_into_a_used_volume_only_by_choice_or_on_rollback() {
        let [first, second, other] = [1, 2, 3].map(|number| BlobId::of([number; 32], 1));
        let merges = |state_file: &StateFile, seed| {
            [None, Some(SeedChoice::Merge), Some(SeedChoice::Keep)].map(|choice| {
                next_write(state_file, Content::Seed(seed, choice), LifecycleStage::Start).unwrap().is_some()
            })
        };
        let merged = StateFile::default().with_blob(&first).with_blob(&second);
        assert_eq!(merges(&merged, &second), [false; 3]);
        assert_eq!(merges(&merged, &first), [true, true, false]);
        assert_eq!(merges(&merged, &other), [false, true, false]);
        assert_eq!(merges(&StateFile::default(), &first), [false, true, false], "a volume without a ledger");
        assert_eq!(merges(&StateFile::in_phase(Phase::New), &first), [true; 3]);
    }
}
