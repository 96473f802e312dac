//! Lists what a deployment needs from the cluster: blobs, secrets, volumes, host paths, and feature levels.
//!
//! A *blob* is an archive of files that `jaco apply` uploaded from the project directory. A *feature level* is a
//! version of the cluster's stored formats. A deployment can use a feature only when every node supports the level that
//! introduced it.

use std::collections::BTreeSet;

use super::serde_help::is_default;
use super::{ContainerSpec, DeploymentSpec, Mount, ProjectMount, RestartMode, SecretSource, ServiceSpec};
use crate::name::{BlobId, SecretName};

impl ContainerSpec {
    /// Returns the project file mounts (bind mounts with relative paths).
    pub fn project_mounts(&self) -> impl Iterator<Item = &ProjectMount> {
        self.mounts.iter().filter_map(|mount| if let Mount::Project(mount) = mount { Some(mount) } else { None })
    }

    /// Returns the keys (the names under `volumes:` in the compose file) of the mounted named volumes.
    pub fn volumes(&self) -> impl Iterator<Item = &crate::VolumeName> {
        self.mounts
            .iter()
            .filter_map(|mount| if let Mount::Volume { source, .. } = mount { Some(source) } else { None })
    }
}

impl DeploymentSpec {
    /// Returns the blobs that the deployment's containers need: the mounted project files, the files that volumes are
    /// populated from (`seeds`), and the data that `--copy-data` uploaded.
    pub fn blobs(&self) -> BTreeSet<&BlobId> {
        let containers = || self.services.values().map(|service| &service.container);
        let mounted = containers()
            .flat_map(ContainerSpec::project_mounts)
            .filter_map(|mount| Some(mount.content.as_ref()?.blob()));
        let copied = self.volumes.values().filter_map(|volume| volume.project.as_ref()?.copied_data.as_ref());
        mounted.chain(containers().flat_map(|container| container.seeds.values())).chain(copied).collect()
    }

    /// Returns the cluster secrets that the deployment uses.
    pub fn external_secrets(&self) -> impl Iterator<Item = &SecretName> {
        self.secrets
            .values()
            .filter_map(|secret| if let SecretSource::External(name) = &secret.source { Some(name) } else { None })
    }

    /// Returns the Docker name of one of the deployment's volumes.
    pub fn engine_volume(&self, key: &crate::VolumeName) -> String {
        crate::volume_name(&self.name, key, self.volumes.get(key).unwrap_or(&super::VolumeSpec::default()))
    }

    /// Returns a volume's entry in the `volumes` section of `jaco.yaml`.
    pub fn replication_of(&self, key: &crate::VolumeName) -> Option<super::Replication> {
        let project = self.volumes.get(key).and_then(|volume| volume.project.as_ref());
        self.replication.get(project.map_or(key.as_str(), |project| &project.path)).copied()
    }

    /// Whether a service mounts the volume with this Docker name.
    pub fn mounts_volume(&self, service: &ServiceSpec, volume: &str) -> bool {
        service.container.volumes().any(|key| self.is_volume_of(key, volume))
    }

    /// Returns the host paths that must exist on a service's node.
    pub fn host_paths<'a>(&'a self, service: &'a ServiceSpec) -> impl Iterator<Item = &'a String> {
        service.container.mounts.iter().filter_map(|mount| match mount {
            Mount::Bind { source, create_host_path, .. } => {
                (!create_host_path && !super::Placeholder::is_in(source)).then_some(source)
            }
            Mount::Volume { source, .. } => self.volumes.get(source)?.bound_path.as_ref(),
            Mount::Anonymous { .. } | Mount::Tmpfs(_) | Mount::Project(_) => None,
        })
    }

    /// Returns the device files that must exist on a service's node.
    pub fn device_paths<'a>(&self, service: &'a ServiceSpec) -> impl Iterator<Item = &'a str> {
        service.device_paths().filter(|_| self.is_compose_up)
    }

    /// Whether the deployment uses a feature that requires [`crate::ClusterMeta::PROJECTS_LEVEL`].
    pub fn needs_projects_level(&self) -> bool {
        let needs_level = |service: &ServiceSpec| {
            service.restart != RestartMode::Always
                || !is_default(&service.restart_limits)
                || !is_default(&service.node_rules)
                || !is_default(&service.container.hooks)
                || !service.deploy_labels.is_empty()
                || service.container.project_mounts().next().is_some()
        };
        !self.secrets.is_empty()
            || self.services.values().any(needs_level)
            || self.volumes.values().any(|volume| volume.project.is_some() || !volume.driver_opts.is_empty())
    }

    /// Whether the deployment uses a feature that requires [`crate::ClusterMeta::PROBES_LEVEL`].
    pub fn needs_probes_level(&self) -> bool {
        self.services.values().any(|service| service.container.probe.is_some()) || self.has_max_5xx()
    }

    /// Whether any route sets `max_5xx`.
    pub fn has_max_5xx(&self) -> bool {
        self.routes.iter().any(|route| route.options.max_5xx_permille.is_some())
    }

    /// Whether the deployment uses a feature that requires [`crate::ClusterMeta::ROLLOUTS_LEVEL`].
    pub fn needs_rollouts_level(&self) -> bool {
        self.services.values().any(|service| {
            !is_default(&(service.update_config, service.rollback_config, service.autoscale, service.templates))
                || service.job.is_some()
                || !service.generic_resources.is_empty()
        })
    }
}
