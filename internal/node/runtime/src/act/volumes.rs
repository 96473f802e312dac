//! Creates a deployment's named volumes, and rejects existing volumes that belong to someone else.

use jaco_types::{DeploymentSpec, UserError, VolumeName, VolumeSpec, label};

use super::StepRunner;
use crate::engine::{EngineError, NewVolume, Volume};
use crate::error::{ReplicationError, UnusableVolume};
use crate::files::layout::Location;
use crate::files::state_file::{Phase, StateFile};

/// Returns why an existing volume cannot be used. A volume outlives its deployment, and another deployment can declare
/// the same name.
fn unusable_reason(found: &Volume, cluster_id: &str, deployment: &str, spec: &VolumeSpec) -> Option<UnusableVolume> {
    let name = found.name.clone();
    if found.labels.get(label::CLUSTER_ID).is_none_or(|id| id != cluster_id) {
        return Some(UnusableVolume::Unmanaged { name });
    }
    if let Some(owner) = found.labels.get(label::DEPLOYMENT)
        && owner != deployment
    {
        return Some(UnusableVolume::OwnedByOtherDeployment { name, owner: owner.clone() });
    }
    // The options may bind mount a host path that the author of this spec is not permitted to mount.
    let is_link = found.link_target().is_some() && spec.driver_opts.is_empty();
    if found.options != spec.driver_opts && !is_link {
        return Some(UnusableVolume::OptionsMismatch { name });
    }
    None
}

impl StepRunner {
    /// Ensures that a volume of a decrypted spec exists. The inner error requires an operator; the outer one may be
    /// transient.
    pub(crate) async fn ensure_volume(
        &self,
        cluster_id: &str,
        deployment: &DeploymentSpec,
        key: &VolumeName,
    ) -> Result<Result<(), UserError>, EngineError> {
        let name = deployment.engine_volume(key);
        let spec = deployment.volumes.get(key).cloned().unwrap_or_default();
        let reject = |reason: UnusableVolume| Err(UserError::from(reason));
        let _writing = self.files.write_locks.lock(&name).await;
        match self.engine.volume(&name).await? {
            Some(_) if spec.external => return Ok(Ok(())),
            Some(found) => {
                return Ok(unusable_reason(&found, cluster_id, deployment.name.as_str(), &spec).map_or(Ok(()), reject));
            }
            None if spec.external => {
                return Ok(reject(UnusableVolume::ExternalMissing { name }));
            }
            None => {}
        }
        let layout = &self.files.options.layout;
        let state_file = StateFile::read(layout, &Location::Volume(name.clone())).await.ok().flatten();
        let is_converting = state_file.is_some_and(|state_file| state_file.converting.is_some());
        if is_converting || self.files.store.view().primary_of(&name) == Some(self.files.node) {
            return Ok(Err(ReplicationError::Unavailable(name).into()));
        }
        if layout.files.is_absolute()
            && let Err(error) = StateFile::in_phase(Phase::New).write(layout, &Location::Volume(name.clone())).await
        {
            return Ok(Err(error));
        }
        let managed_labels =
            [(label::CLUSTER_ID, cluster_id.to_owned()), (label::DEPLOYMENT, deployment.name.to_string())];
        let managed_labels =
            managed_labels.into_iter().chain(spec.project.map(|project| (label::PROJECT_PATH, project.path)));
        let labels =
            spec.labels.into_iter().chain(managed_labels.map(|(key, value)| (key.to_owned(), value))).collect();
        self.engine.create_volume(NewVolume { name, labels, options: Some(spec.driver_opts) }).await.map(Ok)
    }
}
