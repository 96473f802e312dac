//! Creates a replicated volume's [link](crate::files::links) on its primary, and removes it from other nodes.

use std::collections::BTreeMap;

use jaco_types::{ReplicatedVolume, UserError, VolumeName, label};

use super::worker::Worker;
use crate::engine::{EngineError, NewVolume, Volume};
use crate::error::{FileError, ReplicationError};
use crate::files::data_mounts::DataMounts;
use crate::files::gates::Access;
use crate::files::layout::Location;
use crate::files::links::link_options;
use crate::files::state_file::{Phase, StateFile};

impl Worker {
    pub(super) fn location(&self) -> Location {
        Location::Volume(self.volume.clone())
    }

    /// Returns the Docker volume with this volume's name, and notes in the gate whether it is the link.
    pub(super) async fn find_docker_volume(&self) -> Result<Option<Volume>, UserError> {
        let resource = self.resource(&self.record().ok_or(ReplicationError::Changed)?);
        let found = self.files().engine.volume(&self.volume).await?;
        self.update_gate(|gate| gate.is_linked = found.as_ref().is_some_and(|found| found.links_to(&resource)));
        Ok(found)
    }

    pub(super) async fn update_link(&self, record: &ReplicatedVolume) -> Result<(), UserError> {
        let gate = self.gate();
        let is_primary = record.holds_data() && record.pair.primary.node == self.shared.node;
        if is_primary && gate.access == Access::Open {
            self.create_link(record).await
        } else if !is_primary && gate.is_linked {
            self.update_gate(|gate| gate.is_ready = false);
            self.remove_link().await
        } else {
            Ok(())
        }
    }

    async fn create_link(&self, record: &ReplicatedVolume) -> Result<(), UserError> {
        let (files, resource) = (self.files(), self.resource(record));
        // `docker volume prune` removes the link of a stopped service.
        if self.find_docker_volume().await?.is_some() && self.gate().is_linked && self.gate().is_ready {
            return Ok(());
        }
        let _lock = files.write_locks.lock(&self.volume).await;
        match self.find_docker_volume().await? {
            Some(found) if found.links_to(&resource) => {}
            Some(found)
                if found.link_target().is_none()
                    && self.shared.state_file(&self.location()).await?.phase != Phase::New =>
            {
                return Err(ReplicationError::NameTaken(found.name).into());
            }
            Some(_) => self.delete_docker_volume().await?,
            None => {}
        }
        let stored = files.with_storage(|storage| storage.read_metadata(&resource)).await?;
        let state_file = stored.map(|json| serde_json::from_str(&json)).transpose().map_err(FileError::StateFile)?;
        state_file.unwrap_or(StateFile::in_phase(Phase::New)).write(&files.options.layout, &self.location()).await?;
        self.update_gate(|gate| gate.is_linked = true);
        let (name, options) = (self.volume.clone(), Some(link_options(&resource)));
        files.engine.create_volume(NewVolume { name, labels: self.labels(record), options }).await?;
        self.update_gate(|gate| gate.is_ready = gate.access == Access::Open);
        Ok(())
    }

    /// The reconciler removes the containers first, once their replicas have been rescheduled.
    async fn remove_link(&self) -> Result<(), UserError> {
        let files = self.files();
        let _lock = files.write_locks.lock(&self.volume).await;
        self.find_docker_volume().await?;
        if !self.gate().is_linked {
            return Ok(());
        }
        match files.engine.remove_volume(&self.volume).await {
            Err(EngineError::Conflict { .. }) => return Ok(()),
            removed => removed?,
        }
        self.update_gate(|gate| gate.is_linked = false);
        StateFile::remove(&files.options.layout, &self.location())
    }

    /// Deletes the Docker volume and its stopped containers, which the reconciler then creates again. The caller must
    /// hold the volume's lock.
    pub(super) async fn delete_docker_volume(&self) -> Result<(), UserError> {
        let (files, runner) = (self.files(), &self.shared.runner);
        for mut container in files.users_of(&self.volume).await? {
            if container.is_up() || !self.shared.belongs_to_cluster(&container.id).await? {
                return Err(ReplicationError::InUse(container.name).into());
            }
            files.describe(&mut container).await;
            runner.logs.read_to_end(&container.id).await;
            if let Some(mounts) = DataMounts::at_removal(&files.store.view(), files.node, &container) {
                files.report_data_mounts(&mounts).await?;
            }
            let kept = container.kept_volumes().into_values().cloned().collect();
            files.engine.remove(&container.id, &kept).await?;
        }
        files.remove_docker_volume(&self.volume).await?;
        self.update_gate(|gate| gate.is_linked = false);
        Ok(())
    }

    /// Returns the labels that a plain volume of this name would have.
    pub(super) fn labels(&self, record: &ReplicatedVolume) -> BTreeMap<String, String> {
        let view = self.shared.store.view();
        let spec = view.active_spec(&record.deployment);
        let declared =
            spec.and_then(|spec| spec.volumes.iter().find(|(key, _)| spec.engine_volume(key) == self.volume));
        let mut labels = declared.map(|(_, volume)| volume.labels.clone()).unwrap_or_default();
        labels.extend(view.cluster().map(|cluster| (label::CLUSTER_ID.to_owned(), cluster.cluster_id.clone())));
        labels.insert(label::DEPLOYMENT.to_owned(), record.deployment.to_string());
        if VolumeName::new(&record.source).is_err() {
            labels.insert(label::PROJECT_PATH.to_owned(), record.source.clone());
        }
        labels
    }
}
