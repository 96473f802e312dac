//! Finds the copies of project files that containers have modified, and moves the current copy (the one that the
//! cluster state selects) to where its replica mounts it.
//!
//! Each copy is a directory with a single file, and its state file contains the name of its record. A copy that just
//! arrived or was displaced by another is *parked*: it is stored under the record name instead of in the replica's
//! directory.
//!
//! A *state file* is the file on this node's disk that describes a volume or directory: what was unpacked into it, and
//! its *phase* (new, in use, being received, or moved).

use std::path::{Path, PathBuf};

use jaco_state::View;
use jaco_types::{DataOwner, DeploymentSpec, OwnedData, ProjectMount, ReplicaDesired, UserError, VolumeCopy};

use super::Files;
use super::data_mounts::DataMounts;
use super::layout::{Location, is_copied};
use super::state_file::StateFile;
use crate::error::FileError;

impl Files {
    async fn state_file_of(&self, directory: &Path) -> Result<Option<StateFile>, UserError> {
        let state_file = StateFile::read(&self.options.layout, &Location::Directory(directory.to_owned())).await?;
        Ok(if directory.is_dir() { state_file } else { None })
    }

    /// Returns the directory of the file with this name, if this node has it.
    pub(super) async fn find_file(&self, view: &View, name: &str) -> Result<Option<PathBuf>, UserError> {
        let layout = &self.options.layout;
        let owner_dirs =
            view.copies_of(name).filter_map(|copy| Some(layout.owned_file(&copy.deployment, copy.owner()?)));
        let directories = Vec::from_iter(owner_dirs.chain([layout.parked_file(name)]));
        for directory in directories {
            if self.state_file_of(&directory).await?.is_some_and(|state_file| state_file.name.as_deref() == Some(name))
            {
                return Ok(Some(directory));
            }
        }
        Ok(None)
    }

    /// Returns the record name and project path of a container's copy, if the copy must be preserved because a
    /// container has modified it. The name is assigned when the modification is first detected.
    pub(super) async fn name_changed_file(
        &self,
        data_mounts: &DataMounts,
        directory: &Path,
    ) -> Result<Option<(String, String)>, UserError> {
        let location = Location::Directory(directory.to_owned());
        let _lock = self.write_locks.lock(&location.source()).await;
        let changed = self.state_file_of(directory).await?.filter(|state_file| state_file.is_changed_copy(directory));
        let Some(state_file) = changed else { return Ok(None) };
        let path = state_file.path.clone();
        if let Some(name) = state_file.name {
            return Ok(Some((name, path)));
        }
        // Reuse the replica's existing record, if any. `jaco volume start-empty` reserves one for its next file.
        let view = self.store.view();
        let owner = data_mounts.owner(OwnedData::File(path.clone()));
        let is_reserved = |copy: &&VolumeCopy| {
            copy.deployment == data_mounts.deployment && copy.owner() == Some(&owner) && !copy.is_superseded()
        };
        let reserved_name = view.on_node::<VolumeCopy>(self.node).find(is_reserved).map(|copy| copy.volume.clone());
        let name =
            reserved_name.unwrap_or_else(|| format!("{:032x}{:032x}", rand::random::<u128>(), rand::random::<u128>()));
        StateFile { name: Some(name.clone()), ..state_file }.write(&self.options.layout, &location).await?;
        Ok(Some((name, path)))
    }

    /// Moves the current copy of each file into the replica's own directory.
    pub(super) async fn place_files(&self, replica: &ReplicaDesired, spec: &DeploymentSpec) -> Result<(), UserError> {
        let Some(service) = spec.services.get(&replica.service) else { return Ok(()) };
        let mounts = Vec::from_iter(service.container.project_mounts().filter(|mount| is_copied(mount)));
        for mount in mounts {
            self.place_file(replica, spec, mount).await?;
        }
        Ok(())
    }

    async fn place_file(
        &self,
        replica: &ReplicaDesired,
        spec: &DeploymentSpec,
        mount: &ProjectMount,
    ) -> Result<(), UserError> {
        let view = self.store.view();
        let layout = &self.options.layout;
        let replica_dir = layout.project_directory(replica, mount);
        let _lock = self.write_locks.lock(&Location::Directory(replica_dir.clone()).source()).await;
        match self.state_file_of(&replica_dir).await? {
            Some(StateFile { name: Some(name), .. }) if view.is_superseded(&name, self.node) => {
                self.move_file(&replica_dir, &layout.parked_file(&name)).await?;
            }
            Some(state_file) if state_file.is_changed_copy(&replica_dir) => return Ok(()),
            Some(_) | None => {}
        }
        let is_same_service = |owner: &DataOwner| owner.service == replica.service;
        let owned =
            self.anonymous_data_of(&view, spec, replica).into_iter().filter_map(|copy| Some((copy, copy.owner()?)));
        let valid = owned
            .filter(|(_, owner)| matches!(&owner.data, OwnedData::File(path) if *path == mount.source))
            .max_by_key(|(_, owner)| is_same_service(owner));
        let Some((valid, owner)) = valid else { return Ok(()) };
        let Some(found) = self.find_file(&view, &valid.volume).await?.filter(|found| *found != replica_dir) else {
            return Ok(());
        };
        // Park the directory while its owner changes: commands locate a directory through its owner, but a parked one
        // by name alone.
        let parked = layout.parked_file(&valid.volume);
        if found != parked {
            self.move_file(&found, &parked).await?;
        }
        if !is_same_service(owner) {
            let new_owner = DataOwner { service: replica.service.clone(), ..owner.clone() };
            let record =
                VolumeCopy::unnamed(valid.volume.clone(), self.node, valid.deployment.clone(), new_owner).attached();
            let record = VolumeCopy { is_written: true, generation: valid.generation, ..record };
            self.commit_record(&view, &valid.volume, Some(record)).await?;
        }
        if replica_dir.exists() {
            self.delete_data(&Location::Directory(replica_dir.clone())).await?;
        }
        self.move_file(&parked, &replica_dir).await
    }

    /// Moves a file's directory. The state file is written first, so that a crash never leaves data without one.
    pub(super) async fn move_file(&self, from: &Path, to: &Path) -> Result<(), UserError> {
        let layout = &self.options.layout;
        let state_file = self.state_file_of(from).await?.unwrap_or_default();
        state_file.write(layout, &Location::Directory(to.to_owned())).await?;
        tokio::fs::rename(from, to).await.map_err(jaco_file_copy::at_path(from)).map_err(FileError::Io)?;
        StateFile::remove(layout, &Location::Directory(from.to_owned()))
    }
}
