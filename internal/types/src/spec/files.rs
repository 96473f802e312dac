//! Defines the files that a deployment brings along: project files, the seeds of volumes, secrets and configs.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::serde_help::is_default;
use super::{ContainerSpec, DeploymentSpec, Mount, RestartMode, ServiceSpec};
use crate::name::{BlobId, SecretName};
use crate::secret::SecretText;

/// The directory of a container that holds its secrets.
pub const SECRETS_DIRECTORY: &str = "/run/secrets";
/// Maximum number of bytes of one cluster secret, and of all secrets and configs of a project together.
pub const MAX_SECRET_BYTES: usize = 384 * 1024;

/// A file or a read-only directory of the project, in a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProjectMount {
    /// Path from the compose file's folder: `./nginx.conf`, `../conf`, `~/x`.
    pub source: String,
    /// Path in the container.
    pub target: String,
    /// Otherwise each replica gets a copy of its own.
    #[serde(default, skip_serializing_if = "is_default")]
    pub read_only: bool,
    /// `None` only before the client has looked at the path. A stored spec always has it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub content: Option<ProjectContent>,
}

/// The archive of a project's path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProjectContent {
    /// A single file.
    File(BlobId),
    /// A directory.
    Directory(BlobId),
}

impl ProjectContent {
    /// The archive.
    pub fn blob(&self) -> &BlobId {
        match self {
            ProjectContent::File(blob) | ProjectContent::Directory(blob) => blob,
        }
    }
}

/// The directory of the project that a volume stands for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProjectVolume {
    /// As [`ProjectMount::source`].
    pub path: String,
    /// Whether the directory holds live data. The project's files then never update the volume.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_live_data: bool,
    /// The archive of `--copy-data`. Later revisions keep it until a container has run on the volume.
    #[serde(default, skip_serializing_if = "is_default")]
    pub copied_data: Option<BlobId>,
}

/// A secret or a config of a deployment. Both are treated alike.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretSpec {
    /// Where the value comes from.
    pub source: SecretSource,
    /// The value in base64; empty for an external secret, and while the revision is sealed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub value: SecretText,
    /// A random number that changes with the value. A digest would let a weak password be guessed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub version: u64,
}

/// Where the value of a secret or config comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SecretSource {
    /// A file on the client.
    File(String),
    /// A variable of the project.
    Environment(String),
    /// The compose file itself.
    Content,
    /// A [`crate::Secret`] of the cluster.
    External(SecretName),
}

/// A secret or config in a container.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SecretMount {
    /// Key in [`DeploymentSpec::secrets`].
    pub source: String,
    /// Path in the container.
    pub target: String,
    /// Owner of the file.
    pub uid: u32,
    /// Its group.
    pub gid: u32,
    /// Its permission bits.
    pub mode: u32,
    /// With [`OnSecretChange::Restart`] the version of the value, so that a new value changes the spec's hash. Otherwise 0.
    pub version: u64,
}

/// How running containers learn of a new value of a secret or config.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnSecretChange {
    /// They are replaced one after another.
    #[default]
    Restart,
    /// The file changes in place, and they get this signal.
    Signal(String),
    /// The file changes in place.
    None,
}

impl ContainerSpec {
    /// Its mounts of project files.
    pub fn project_mounts(&self) -> impl Iterator<Item = &ProjectMount> {
        self.mounts.iter().filter_map(|mount| if let Mount::Project(mount) = mount { Some(mount) } else { None })
    }

    /// The keys of the named volumes that it mounts.
    pub fn volumes(&self) -> impl Iterator<Item = &crate::VolumeName> {
        self.mounts
            .iter()
            .filter_map(|mount| if let Mount::Volume { source, .. } = mount { Some(source) } else { None })
    }
}

impl DeploymentSpec {
    /// The blobs that its containers need.
    pub fn blobs(&self) -> BTreeSet<&BlobId> {
        let containers = || self.services.values().map(|service| &service.container);
        let mounted = containers()
            .flat_map(ContainerSpec::project_mounts)
            .filter_map(|mount| Some(mount.content.as_ref()?.blob()));
        let copied = self.volumes.values().filter_map(|volume| volume.project.as_ref()?.copied_data.as_ref());
        mounted.chain(containers().flat_map(|container| container.seeds.values())).chain(copied).collect()
    }

    /// The secrets of the cluster that it uses.
    pub fn external_secrets(&self) -> impl Iterator<Item = &SecretName> {
        self.secrets
            .values()
            .filter_map(|secret| if let SecretSource::External(name) = &secret.source { Some(name) } else { None })
    }

    /// The engine's name of one of its volumes.
    pub fn engine_volume(&self, key: &crate::VolumeName) -> String {
        crate::volume_name(&self.name, key, self.volumes.get(key).unwrap_or(&super::VolumeSpec::default()))
    }

    /// Whether a service mounts the volume with this name in the engine.
    pub fn mounts_volume(&self, service: &ServiceSpec, volume: &str) -> bool {
        service.container.volumes().any(|key| self.is_volume_of(key, volume))
    }

    /// The paths that must exist on the node of a service.
    pub fn host_paths<'a>(&'a self, service: &'a ServiceSpec) -> impl Iterator<Item = &'a String> {
        service.container.mounts.iter().filter_map(|mount| match mount {
            Mount::Bind { source, create_host_path, .. } => {
                (!create_host_path && !super::Placeholder::is_in(source)).then_some(source)
            }
            Mount::Volume { source, .. } => self.volumes.get(source)?.bound_path.as_ref(),
            Mount::Anonymous { .. } | Mount::Tmpfs(_) | Mount::Project(_) => None,
        })
    }

    /// Whether it uses anything that came with [`crate::ClusterMeta::PROJECTS_LEVEL`].
    pub fn needs_projects_level(&self) -> bool {
        let is_new = |service: &ServiceSpec| {
            service.restart != RestartMode::Always
                || !is_default(&service.restart_limits)
                || !is_default(&service.node_rules)
                || !is_default(&service.container.hooks)
                || !service.deploy_labels.is_empty()
                || service.container.project_mounts().next().is_some()
        };
        !self.secrets.is_empty()
            || self.services.values().any(is_new)
            || self.volumes.values().any(|volume| volume.project.is_some() || !volume.driver_opts.is_empty())
    }
}
