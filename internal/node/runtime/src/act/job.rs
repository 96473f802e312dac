//! Bundles a plan step with a snapshot of all its inputs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use jaco_types::{ClusterMeta, DeploymentSpec, Hook, ReplicaDesired, ReplicaId, ServiceName, ServiceSpec, label};

use crate::engine::{ApiVersion, ExecCommand};
use crate::files::data_mounts::DataMounts;
use crate::plan::Step;

/// A step with all its inputs. They are copied, because the cluster state and the containers change while the step
/// runs.
#[derive(Debug, Clone)]
pub(crate) struct Job {
    pub(crate) id: ReplicaId,
    pub(crate) step: Step,
    pub(crate) cluster: ClusterMeta,
    pub(crate) api: ApiVersion,
    /// The desired replica, or `None` if the replica is being removed.
    pub(crate) target: Option<Target>,
    /// Addresses of the container that the step stops. Empty if it is not running.
    pub(crate) addresses: Vec<IpAddr>,
    /// Anonymous volumes to keep when the step removes the container.
    pub(crate) kept_volumes: BTreeSet<String>,
    /// The anonymous volumes and writable file mounts of the container that the step starts or removes.
    pub(crate) data_mounts: Option<DataMounts>,
    /// The hooks of the container that the step stops.
    pub(crate) pre_stop: Vec<Hook>,
}

/// The desired replica that a [`Job`] acts on.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    pub(crate) desired: ReplicaDesired,
    pub(crate) raft_index: u64,
    /// The epoch (fencing token) of an exclusive replica.
    pub(crate) epoch: Option<u64>,
    pub(crate) spec: Arc<DeploymentSpec>,
    /// IDs of the containers whose namespaces or volumes the replica shares, by service.
    pub(crate) peers: BTreeMap<ServiceName, String>,
    /// Whether the replica may only bind mount paths in this node's `allowed_binds`.
    pub(crate) limited_binds: bool,
    /// Anonymous volumes that the new container inherits, by mount path.
    pub(crate) volumes: BTreeMap<String, String>,
    /// The command of `jaco run`.
    pub(crate) one_off: Option<ExecCommand>,
}

impl Target {
    /// Returns the service as stored in the revision, with placeholders unexpanded. Falls back to the target's own spec
    /// if the revision was just deleted.
    pub(crate) fn stored_service<'a>(&'a self, view: &'a jaco_state::View) -> Option<&'a ServiceSpec> {
        let ReplicaDesired { deployment, revision, service, .. } = &self.desired;
        view.spec(deployment, *revision).unwrap_or(&self.spec).services.get(service)
    }

    /// Returns the spec with its placeholders (such as `{{ .Replica.ID }}`) expanded. For `jaco run`, also applies the
    /// command and removes the settings that would conflict with the service's own containers.
    pub(crate) fn adjusted(&self, mut spec: Arc<DeploymentSpec>) -> Arc<DeploymentSpec> {
        if spec.services.get(&self.desired.service).is_some_and(|service| service.templates.is_some()) {
            let first_replica =
                (self.one_off.is_some() || self.desired.is_run()).then(|| spec.first_replica(&self.desired));
            Arc::make_mut(&mut spec)
                .expand_templates(&self.desired.service, first_replica.as_ref().unwrap_or(&self.desired));
        }
        let Some(run) = &self.one_off else { return spec };
        if let Some(ServiceSpec { container, .. }) = Arc::make_mut(&mut spec).services.get_mut(&self.desired.service) {
            if !run.command.is_empty() {
                container.command = Some(run.command.clone());
            }
            if !run.user.is_empty() {
                container.user = Some(run.user.clone());
            }
            if !run.working_dir.is_empty() {
                container.working_dir = Some(run.working_dir.clone());
            }
            container.environment.extend(
                run.environment
                    .iter()
                    .filter_map(|text| text.split_once('='))
                    .map(|(name, value)| (name.into(), value.into())),
            );
            container.tty = run.terminal.is_some();
            container.stdin_open = run.stdin;
            container.container_name = None;
            container.hooks = Default::default();
            container.labels.insert(label::ONE_OFF.to_owned(), "true".to_owned());
            container
                .networks
                .values_mut()
                .for_each(|network| (network.ipv4_address, network.ipv6_address) = (None, None));
        }
        spec
    }
}

impl Job {
    /// Returns the Docker names of the named volumes that the replica mounts.
    pub(crate) fn volumes(&self) -> BTreeSet<String> {
        let Some((target, service)) = self.target.as_ref().zip(self.service()) else { return BTreeSet::new() };
        service.container.volumes().map(|key| target.spec.engine_volume(key)).collect()
    }

    pub(super) fn service(&self) -> Option<&ServiceSpec> {
        let target = self.target.as_ref()?;
        target.spec.services.get(&target.desired.service)
    }
}
