//! Creates a replica's container, together with its networks and volumes.

use std::sync::Arc;

use jaco_types::{DeploymentSpec, ErrorCode, HostAccess, ServiceSpec, label};

use super::error::{create_error, network_error, permanent_problem, problem, step_error};
use super::{Job, StepError, StepRunner, Target};
use crate::anonymous_volumes;
use crate::container::{self, CreateInput, CreateRequest};
use crate::engine::{EngineError, Image, NewContainer};
use crate::progress::count;

impl StepRunner {
    pub(super) async fn create(&self, job: &Job, touched: &mut Vec<String>) -> Result<(), StepError> {
        let Some(target) = &job.target else { return Ok(()) };
        let spec = self.decrypted_spec(target)?;
        let Some(service) = spec.services.get(&target.desired.service) else { return Ok(()) };
        if target.limited_binds {
            self.check_binds(target, service)?;
        }
        self.files.create_host_paths(&spec, service).await?;
        self.prepare_networks(job).await?;
        let addressing =
            self.networks.assign(&target.desired, &target.spec).map_err(|error| network_error(job, error))?;
        let request = container::config(CreateInput {
            cluster_id: &job.cluster.cluster_id,
            desired: &target.desired,
            raft_index: target.raft_index,
            deployment: &spec,
            service,
            epoch: target.epoch,
            peers: &target.peers,
            addressing: &addressing,
            api: job.api,
        })
        .map_err(|error| create_error(&error))?;
        if !request.omitted.is_empty() {
            tracing::warn!(replica = %job.id, fields = ?request.omitted, api = %job.api, "ignoring settings that this Docker API version does not support");
        }
        for key in service.container.volumes() {
            self.ensure_volume(&job.cluster.cluster_id, &spec, key)
                .await
                .map_err(|error| step_error(job, &error))??;
        }
        let CreateRequest { name, platform, mut body, connect, .. } = request;
        let view = self.files.store.view();
        if let Some(stored) = target.stored_service(&view) {
            let names = (&target.desired.deployment, &target.desired.service);
            body.image = view.with_late_pin(names, stored).container.engine_image();
        }
        self.clear_command(job, &mut body).await?;
        let mut managed_files = Vec::from_iter(addressing.resolv_conf.clone());
        for mount in self.files.options.layout.mounts(&target.desired, &service.container) {
            managed_files.extend(mount.source.name().map(str::to_owned));
            body.host.file_systems.mounts.get_or_insert_default().push(mount);
        }
        body.stdin_once = target.one_off.is_some();
        if !target.volumes.is_empty() {
            let image = self.image_of(job, &body).await?;
            let unmounted = anonymous_volumes::inherit(&mut body, &image.volumes, &target.volumes);
            for (_, volume) in target.volumes.iter().filter(|(path, _)| !unmounted.contains_key(path)) {
                self.files.check_inherited(volume, service).await?;
            }
            if !job.cluster.records_volumes() {
                anonymous_volumes::track_unmounted(&mut body, unmounted);
            }
        }
        if self.engine.has_selinux().await.map_err(|error| step_error(job, &error))? {
            container::selinux::label(&mut body.host.file_systems, &managed_files);
        }
        let id = match self.engine.create_container(&name, platform.as_deref(), body).await {
            Ok(id) => id,
            Err(error) => return Err(self.creation_failed(job, &name, error, touched).await),
        };
        count(&self.stats.container_creates);
        touched.push(id.clone());
        for (network, endpoint) in connect {
            if let Err(error) = self.engine.connect(&network, &id, endpoint).await {
                // A container that lacks one of its networks is unusable. The next attempt creates a new one.
                let kept = target.volumes.values().cloned().collect();
                if let Err(remove_error) = self.engine.remove(&id, &kept).await {
                    tracing::warn!(replica = %job.id, error = %remove_error, "cannot remove a partially created container");
                }
                return Err(step_error(job, &error));
            }
        }
        Ok(())
    }

    /// Checks the bind mounts against this node's `allowed_binds`. The leader checked them at apply time, but this node
    /// may have joined or changed its list since.
    fn check_binds(&self, target: &Target, service: &ServiceSpec) -> Result<(), StepError> {
        let access = HostAccess::of(service, &target.spec, &self.allowed_binds);
        let Some(denied) = access.host.get("volumes") else { return Ok(()) };
        let message = format!(
            "this node does not allow bind mounting {} without host access; add it to `allowed_binds` in the node's \
             jacod.yaml, or apply as an admin",
            denied.join(", ")
        );
        Err(StepError::Problem(problem(ErrorCode::PrivilegeDenied, message)))
    }

    /// Returns the target's spec with its encrypted parts, such as the environment, decrypted. The replica waits until
    /// this node can decrypt them, because a container must not run without its environment.
    pub(super) fn decrypted_spec(&self, target: &Target) -> Result<Arc<DeploymentSpec>, StepError> {
        if target.spec.services.values().all(|service| service.sealed_hash.is_none()) {
            return Ok(Arc::clone(&target.spec));
        }
        let desired = &target.desired;
        let spec = self.specs.decrypt(&desired.deployment, desired.revision).map_err(StepError::Denied)?;
        if spec.services.get(&desired.service).is_some_and(|service| service.sealed_hash.is_some()) {
            return Err(StepError::Denied(format!("this worker has not been assigned service {}", desired.service)));
        }
        Ok(target.adjusted(spec))
    }

    /// Makes an empty command mean no command. Docker falls back to the image's command unless the request sets an
    /// entrypoint, so this sets the image's entrypoint explicitly.
    async fn clear_command(&self, job: &Job, body: &mut NewContainer) -> Result<(), StepError> {
        if body.entrypoint.is_some() || !body.command.as_ref().is_some_and(Vec::is_empty) {
            return Ok(());
        }
        let image = self.image_of(job, body).await?;
        body.entrypoint = Some(container::cleared_entrypoint(&image.entrypoint));
        Ok(())
    }

    async fn image_of(&self, job: &Job, body: &NewContainer) -> Result<Image, StepError> {
        let found = self.engine.image(&body.image).await.map_err(|error| step_error(job, &error))?;
        found.ok_or(StepError::ImageRemoved)
    }

    /// Classifies a failed creation. The name may be taken by one of our containers that a crash left behind, which the
    /// next plan adopts, or by an unmanaged container, which is left untouched.
    async fn creation_failed(&self, job: &Job, name: &str, error: EngineError, touched: &mut Vec<String>) -> StepError {
        let message = error.to_string();
        match &error {
            // Pulling again would return the same image.
            EngineError::NotFound { .. } if message.contains("the specified platform") => {
                return permanent_problem(format!("{message}; change or remove `platform`"));
            }
            EngineError::NotFound { .. } if message.to_ascii_lowercase().contains("image") => {
                return StepError::ImageRemoved;
            }
            EngineError::Conflict { .. } => match self.engine.inspect(name).await {
                Ok(Some(found)) if found.label(label::CLUSTER_ID) == job.cluster.cluster_id => touched.push(found.id),
                Ok(Some(found)) => {
                    return permanent_problem(format!(
                        "the container name {name:?} is already in use by container {}, which this cluster does not \
                         manage; remove or rename that container",
                        found.id.get(..12).unwrap_or(&found.id)
                    ));
                }
                Ok(None) | Err(_) => {}
            },
            EngineError::NotFound { .. }
            | EngineError::Rejected { .. }
            | EngineError::Unreachable { .. }
            | EngineError::Timeout { .. }
            | EngineError::Invalid { .. } => {}
        }
        step_error(job, &error)
    }

    pub(super) async fn prepare_networks(&self, job: &Job) -> Result<(), StepError> {
        let Some(target) = &job.target else { return Ok(()) };
        self.networks.prepare(&target.desired, &target.spec).await.map_err(|error| network_error(job, error))
    }
}
