//! Finds the volumes that Docker Compose created on this node, and imports copies of them into the cluster. The
//! originals are left unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use jaco_types::{DataOwner, DeploymentName, RegistryCredential, UserError, VolumeCopy, label};

use super::Runtime;
use crate::engine::{Container, NewVolume, Volume};
use crate::error::VolumeError;
use crate::files::host_paths::{COMPOSE_PROJECT, COMPOSE_SERVICE};
use crate::files::layout::Location;
use crate::files::state_file::{Phase, StateFile};

const VOLUME_LABEL: &str = "com.docker.compose.volume";
/// Only containers have this label. Symlinks in its path are not resolved.
const WORKING_DIR_LABEL: &str = "com.docker.compose.project.working_dir";
/// Numbering starts at 1.
const CONTAINER_NUMBER_LABEL: &str = "com.docker.compose.container-number";
/// `True` on the containers of `docker compose run`.
const ONE_OFF_LABEL: &str = "com.docker.compose.oneoff";

/// A volume of a compose project.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ComposeVolume {
    /// The Docker volume name.
    pub name: String,
    /// How the project uses the volume.
    pub used_as: ComposeUse,
    /// Whether a running container mounts it, including containers of other projects.
    pub is_in_use: bool,
}

/// How a compose project refers to a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ComposeUse {
    /// As a named volume with this key.
    Named(String),
    /// As an anonymous volume of a container that still exists.
    Anonymous {
        /// The container's service.
        service: String,
        /// The container's replica index, starting at 0.
        number: u32,
        /// The volume's mount path.
        path: String,
    },
}

/// Whether a path resolves to this directory. This is best effort: `jacod`'s systemd sandboxing hides some symlinks,
/// such as those in `/home`, and another user's directory may be on a mount that hangs.
async fn resolves_to(path: &str, dir: &str) -> bool {
    let real = tokio::time::timeout(Duration::from_millis(500), tokio::fs::canonicalize(path)).await;
    real.is_ok_and(|real| real.is_ok_and(|real| real == Path::new(dir)))
}

impl Runtime {
    /// Lists the Compose containers with this label. The cluster's own containers are excluded, because they inherit
    /// the project label from an image that Compose built.
    async fn compose_containers(&self, key: &str, value: &str) -> Result<Vec<Container>, UserError> {
        let mut containers = Vec::new();
        for id in self.engine().list(key, value).await? {
            containers
                .extend(self.engine().inspect(&id).await?.filter(|found| found.label(label::CLUSTER_ID).is_empty()));
        }
        Ok(containers)
    }

    /// Returns the project for which Compose created a volume, if any.
    pub async fn compose_project_of(&self, volume: &str) -> Result<Option<String>, UserError> {
        Ok(self.engine().volume(volume).await?.and_then(|mut found| found.labels.remove(COMPOSE_PROJECT)))
    }

    /// Returns the projects that have a container that Compose created from the files in this directory, directly or
    /// through a symlink.
    pub async fn compose_projects_from(&self, dir: &str) -> Result<BTreeSet<String>, UserError> {
        let mut projects = BTreeSet::new();
        for working_dir in self.engine().label_values(WORKING_DIR_LABEL).await? {
            if working_dir == dir || resolves_to(&working_dir, dir).await {
                let containers = self.compose_containers(WORKING_DIR_LABEL, &working_dir).await?;
                projects.extend(containers.iter().map(|container| container.label(COMPOSE_PROJECT).to_owned()));
            }
        }
        Ok(projects)
    }

    /// Returns the volumes that Compose created for this key of a compose file's `volumes`, each with its project.
    pub async fn compose_volumes_with_key(&self, key: &str) -> Result<BTreeMap<String, String>, UserError> {
        let mut volumes = self.engine().volumes(VOLUME_LABEL, key).await?;
        volumes.retain(|volume| !volume.labels.contains_key(label::CLUSTER_ID));
        let with_project = |mut volume: Volume| Some((volume.name, volume.labels.remove(COMPOSE_PROJECT)?));
        Ok(volumes.into_iter().filter_map(with_project).collect())
    }

    /// Maps each tag to the digest of the image that these Compose projects use on this node. If one of their
    /// containers was created from the tag, that is the container's image. Otherwise, it is the local image with that
    /// tag, which `docker compose up` would use.
    ///
    /// `has_volumes` is whether the projects have volumes on this node. If they have neither volumes nor containers
    /// here, the result is empty.
    pub async fn compose_images(
        &self,
        projects: &[String],
        tags: &[String],
        has_volumes: bool,
    ) -> Result<BTreeMap<String, String>, UserError> {
        let mut containers = Vec::new();
        for project in projects.iter().filter(|_| !tags.is_empty()) {
            containers.extend(self.compose_containers(COMPOSE_PROJECT, project).await?);
        }
        let mut digests = BTreeMap::new();
        for tag in tags.iter().filter(|_| has_volumes || !containers.is_empty()) {
            let container = containers.iter().find(|found| found.image == *tag && found.label(ONE_OFF_LABEL) != "True");
            let Some(image) = self.engine().image(container.map_or(tag, |container| &container.image_id)).await? else {
                continue;
            };
            let is_same_repository =
                |name: &&String| RegistryCredential::repository_of(name) == RegistryCredential::repository_of(tag);
            let digest = image.digests.iter().filter(is_same_repository).find_map(|name| name.split_once('@'));
            digests.extend(digest.map(|(_, digest)| (tag.clone(), digest.to_owned())));
        }
        Ok(digests)
    }

    /// Lists the volumes of a compose project.
    pub async fn compose_volumes(&self, project: &str) -> Result<Vec<ComposeVolume>, UserError> {
        let mut containers = self.compose_containers(COMPOSE_PROJECT, project).await?;
        let mut uses = BTreeMap::new();
        for volume in self.engine().volumes(COMPOSE_PROJECT, project).await? {
            let is_managed = volume.labels.contains_key(label::CLUSTER_ID);
            if let Some(key) = volume.labels.get(VOLUME_LABEL)
                && !is_managed
            {
                uses.insert(volume.name.clone(), ComposeUse::Named(key.clone()));
            }
        }
        // A volume belongs to the container that declares it, not to those that mount it through `volumes_from`.
        containers.sort_by_key(|container| container.has_volumes_from);
        for container in containers.iter().filter(|container| container.label(ONE_OFF_LABEL) != "True") {
            let Some(number) =
                container.label(CONTAINER_NUMBER_LABEL).parse::<u32>().ok().and_then(|number| number.checked_sub(1))
            else {
                continue;
            };
            for (path, name) in &container.anonymous_volumes {
                let service = container.label(COMPOSE_SERVICE).to_owned();
                let path = path.clone();
                uses.entry(name.clone()).or_insert(ComposeUse::Anonymous { service, number, path });
            }
        }
        let mut volumes = Vec::new();
        for (name, used_as) in uses {
            let is_in_use = self.shared.runner.files.users_of(&name).await?.iter().any(Container::is_up);
            volumes.push(ComposeVolume { name, used_as, is_in_use });
        }
        Ok(volumes)
    }

    /// Returns the latest start time of any container that mounts a volume. Fails with `conflict` while one is running.
    async fn last_start(&self, volume: &str) -> Result<Option<u64>, UserError> {
        let containers = self.shared.runner.files.users_of(volume).await?;
        match containers.iter().find(|container| container.is_up()) {
            Some(running) => {
                Err(VolumeError::ComposeRunning { volume: volume.to_owned(), container: running.name.clone() }.into())
            }
            None => Ok(containers.iter().filter_map(|container| container.started_at_ms).max()),
        }
    }

    /// Copies the volume `source` of the Compose project `project` into the deployment's volume `name`, and records the
    /// copy. `owner` is set for an anonymous volume.
    ///
    /// An earlier copy is replaced only if no container has started on it.
    pub async fn copy_from_compose(
        &self,
        (project, source): (&str, &str),
        name: &str,
        deployment: &DeploymentName,
        owner: Option<DataOwner>,
    ) -> Result<(), UserError> {
        let files = &self.shared.runner.files;
        let location = Location::Volume(name.to_owned());
        let _command_lock = self.lock_volume(name)?;
        if self.compose_volumes(project).await?.iter().all(|volume| volume.name != source) {
            return Err(
                VolumeError::NotInComposeProject { project: project.to_owned(), volume: source.to_owned() }.into()
            );
        }
        let started_at_ms = self.last_start(source).await?;
        let write_lock = files.write_locks.lock(name).await;
        let existing = files.find(name).await?.map(|found| found.state_file);
        let has_new_data =
            existing.is_some_and(|state_file| state_file.phase.has_content() && !state_file.is_from_compose);
        if has_new_data {
            let view = self.shared.store.view();
            let name = view.copy_on(name, self.shared.node).map_or_else(|| name.to_owned(), VolumeCopy::name);
            return Err(VolumeError::AlreadyWritten { volume: name }.into());
        }
        StateFile::in_phase(Phase::Receiving).write(&files.options.layout, &location).await?;
        let labels =
            [(label::CLUSTER_ID.to_owned(), self.cluster_id()), (label::DEPLOYMENT.to_owned(), deployment.to_string())];
        let labels = if owner.is_none() { labels.into() } else { BTreeMap::new() };
        self.engine().create_volume(NewVolume { name: name.to_owned(), labels, options: None }).await?;
        drop(write_lock);
        let mut reader = files.start_helper(vec![Location::Volume(source.to_owned())]).await?;
        let usage = reader.measure(0).await?;
        files.copy_into(&location, &mut reader, usage).await?;
        if self.last_start(source).await? > started_at_ms {
            return Err(VolumeError::UsedDuringCopy { volume: source.to_owned() }.into());
        }
        let _lock = files.write_locks.lock(name).await;
        StateFile { is_from_compose: true, ..StateFile::default() }.write(&files.options.layout, &location).await?;
        let Some(owner) = owner else { return files.report_locked(name).await };
        let record = VolumeCopy::unnamed(name.to_owned(), self.shared.node, deployment.clone(), owner).attached();
        files.commit_record(&self.shared.store.view(), name, Some(VolumeCopy { is_written: true, ..record })).await
    }
}
