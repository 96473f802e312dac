//! Updates the secrets of running containers, and deletes files that no container needs anymore.
//!
//! A *state file* is the file on this node's disk that describes a volume or directory: what was unpacked into it, and
//! its *phase* (new, in use, being received, or moved).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jaco_file_copy::helper::Operation;
use jaco_types::{ReplicaState, UserError, label};

use super::Files;
use super::helper::empty_body;
use super::layout::Location;
use super::state_file::{Phase, StateFile};
use crate::engine::{EngineError, ProcessState};
use crate::error::FileError;
use crate::plan::NodeRecords;

/// A helper that has not started within this time was left behind by a crashed daemon.
const ABANDONED_AFTER_MS: u64 = 300_000;

fn children(directory: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(directory).into_iter().flatten().flatten().map(|child| child.path()).collect()
}

fn volume_of_state_file(path: &Path) -> Option<String> {
    path.file_name()?.to_str()?.strip_suffix(".volume").map(str::to_owned)
}

impl Files {
    /// Returns the Docker names of the volumes that have a state file.
    pub(crate) fn volumes_with_state_file(&self) -> impl Iterator<Item = String> + use<> {
        children(&self.options.layout.files).into_iter().filter_map(|path| volume_of_state_file(&path))
    }

    /// Writes changed secrets for running replicas. A failure for one replica does not block the others.
    pub(crate) async fn refresh_secrets(&self) -> Result<(), UserError> {
        let view = self.store.view();
        let records = NodeRecords::read(&view, self.node);
        let mut result = Ok(());
        for (id, wanted) in &records.wanted {
            let Some(observed) =
                records.committed.get(id).filter(|observed| observed.generation == wanted.desired.generation)
            else {
                continue;
            };
            if matches!(observed.state, ReplicaState::Running | ReplicaState::Degraded) {
                result = result
                    .and(self.write_secrets(wanted.desired, wanted.deployment, observed.container_id.as_deref()).await);
            }
        }
        result
    }

    /// Returns the directories of the replicas that should run on this node, or `None` while a spec is missing.
    fn wanted_directories(&self) -> Option<BTreeSet<PathBuf>> {
        let view = self.store.view();
        let layout = &self.options.layout;
        let records = NodeRecords::read(&view, self.node);
        if !records.blocked.is_empty() {
            return None;
        }
        let directories = records.wanted.values().flat_map(|wanted| {
            let files =
                wanted.service.container.project_mounts().map(|mount| layout.project_directory(wanted.desired, mount));
            files.chain([layout.secrets_directory(wanted.desired)])
        });
        Some(directories.collect())
    }

    /// Deletes unused directories. `is_mounted` returns whether a container might mount a directory. A copy of a
    /// project file is kept if a container has modified it.
    pub(crate) async fn remove_unused(&self, is_mounted: impl Fn(&Path) -> bool) -> Result<(), UserError> {
        let layout = &self.options.layout;
        let mut result = Ok(());
        for path in [children(&layout.secrets), children(&layout.files)].concat() {
            let is_mounted = is_mounted(&path);
            result = result.and(self.remove_if_unused(path, is_mounted).await);
        }
        result
    }

    async fn remove_if_unused(&self, path: PathBuf, is_mounted: bool) -> Result<(), UserError> {
        let layout = &self.options.layout;
        if let Some(volume) = volume_of_state_file(&path) {
            self.clear_partial_move(&volume).await?;
        }
        let location = Location::Directory(path.clone());
        let Some(_lock) = self.write_locks.try_lock(&location.source()) else { return Ok(()) };
        if !path.is_dir() || is_mounted {
            return Ok(());
        }
        // While a replica's spec is missing, any directory might belong to that replica.
        let may_be_wanted = self.wanted_directories().is_none_or(|wanted| wanted.contains(&path));
        if may_be_wanted {
            return Ok(());
        }
        let state_file = StateFile::read(layout, &location).await?.unwrap_or_default();
        let is_being_received =
            || state_file.name.as_ref().is_some_and(|name| self.command_locks.try_lock(name).is_none());
        if state_file.is_changed_copy(&path) || is_being_received() {
            return Ok(());
        }
        self.delete_data(&location).await
    }

    /// Deletes a directory or volume, and its state file. The caller must hold its lock.
    pub(crate) async fn delete_data(&self, location: &Location) -> Result<(), UserError> {
        let layout = &self.options.layout;
        match location {
            Location::Directory(path) => {
                StateFile::remove(layout, location)?;
                if tokio::fs::remove_dir_all(path).await.is_err() {
                    self.start_helper(vec![location.clone()]).await?.write(0, Operation::Clear, empty_body()).await?;
                    std::fs::remove_dir(path).map_err(FileError::Io)?;
                }
                Ok(())
            }
            Location::Volume(name) => {
                self.remove_docker_volume(name).await?;
                StateFile::remove(layout, location)
            }
        }
    }

    /// Polls, because a replica or helper container that just exited is removed a moment later, and helpers generate no
    /// events. A helper that is measuring the volume may run for longer.
    pub(crate) async fn remove_docker_volume(&self, name: &str) -> Result<(), UserError> {
        let mut attempts = tokio::time::interval(Duration::from_millis(250));
        let deadline = tokio::time::Instant::now()
            + crate::container::DEFAULT_GRACE_PERIOD * 2
            + super::anonymous_data::MEASURE_TIMEOUT;
        while let Err(error) = self.engine.remove_volume(name).await {
            let is_still_mounted = matches!(error, EngineError::Conflict { .. });
            if !is_still_mounted || attempts.tick().await > deadline {
                return Err(error.into());
            }
        }
        Ok(())
    }

    /// Clears the partial copy that a failed move left on this node.
    async fn clear_partial_move(&self, volume: &str) -> Result<(), UserError> {
        let layout = &self.options.layout;
        let location = Location::Volume(volume.to_owned());
        let is_partial = || async {
            StateFile::read(layout, &location)
                .await
                .is_ok_and(|state_file| state_file.is_some_and(|state_file| state_file.phase == Phase::Receiving))
        };
        // Check before locking, because locking a volume that is in use would make an operator's command fail.
        if is_partial().await
            && let Some(_command_lock) = self.command_locks.try_lock(volume)
            && is_partial().await
        {
            self.start_helper(vec![location.clone()]).await?.write(0, Operation::Clear, empty_body()).await?;
            self.write_state(&location, StateFile::in_phase(Phase::New)).await?;
        }
        Ok(())
    }

    pub(crate) async fn remove_abandoned_helpers(&self, now_ms: u64) -> Result<(), UserError> {
        for id in self.engine.list(label::HELPER, &self.node.to_string()).await? {
            let found = self.engine.inspect(&id).await?;
            let Some(helper) = found else { continue };
            let is_running = helper.state == ProcessState::Running;
            let is_overdue = helper.created_at_ms + ABANDONED_AFTER_MS < now_ms;
            if is_overdue && !is_running {
                self.engine.remove(&id, &BTreeSet::new()).await?;
            }
        }
        Ok(())
    }
}
