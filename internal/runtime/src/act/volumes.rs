//! Creates the named volumes of a deployment, and refuses those of others.

use jaco_types::{DeploymentSpec, ErrorCode, PERMANENT_DETAIL, UserError, VolumeName, VolumeSpec, label};

use super::StepRunner;
use crate::engine::{EngineError, NewVolume, Volume};
use crate::files::layout::Location;
use crate::files::ledger::{Ledger, Phase};

/// Why an existing volume cannot be used. A volume outlives its deployment, and another deployment can give the same name.
fn objection(found: &Volume, cluster_id: &str, deployment: &str, spec: &VolumeSpec) -> Option<String> {
    let name = &found.name;
    if found.labels.get(label::CLUSTER_ID).is_none_or(|id| id != cluster_id) {
        Some(format!(
            "a volume {name:?} exists that is not this cluster's; declare it external to use its data, or rename yours"
        ))
    } else if let Some(owner) = found.labels.get(label::DEPLOYMENT).filter(|owner| *owner != deployment) {
        Some(format!("the volume {name:?} belongs to deployment {owner:?}; declare it external to use it here"))
    } else {
        // The options may bind a path of the host, which the author of this spec need not have the right to mount.
        (found.options != spec.driver_opts).then(|| {
            format!("the volume {name:?} was made with other driver_opts; rename it, or run `jaco volume remove`")
        })
    }
}

impl StepRunner {
    /// Makes sure that a volume of an opened spec exists. The inner error needs an operator; the outer one may pass.
    pub(crate) async fn ensure_volume(
        &self,
        cluster_id: &str,
        deployment: &DeploymentSpec,
        key: &VolumeName,
    ) -> Result<Result<(), UserError>, EngineError> {
        let name = deployment.engine_volume(key);
        let spec = deployment.volumes.get(key).cloned().unwrap_or_default();
        let refused = |text: String| Err(UserError::new(ErrorCode::DockerError, text).with(PERMANENT_DETAIL, true));
        let _writing = self.files.writing.lock(&name).await;
        match self.engine.volume(&name).await? {
            Some(_) if spec.external => return Ok(Ok(())),
            Some(found) => {
                return Ok(objection(&found, cluster_id, deployment.name.as_str(), &spec).map_or(Ok(()), refused));
            }
            None if spec.external => {
                return Ok(refused(format!("the external volume {name:?} does not exist on this node")));
            }
            None => {}
        }
        let layout = &self.files.options.layout;
        if layout.files.is_absolute()
            && let Err(error) = Ledger::in_phase(Phase::New).write(layout, &Location::Volume(name.clone())).await
        {
            return Ok(Err(error));
        }
        let own = [(label::CLUSTER_ID, cluster_id.to_owned()), (label::DEPLOYMENT, deployment.name.to_string())];
        let own = own.into_iter().chain(spec.project.map(|project| (label::PROJECT_PATH, project.path)));
        let labels = spec.labels.into_iter().chain(own.map(|(key, value)| (key.to_owned(), value))).collect();
        self.engine.create_volume(NewVolume { name, labels, options: Some(spec.driver_opts) }).await.map(Ok)
    }
}
