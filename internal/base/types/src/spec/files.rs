//! Defines the files that are uploaded with a deployment: project files (bind mounts with relative paths), volume seeds
//! (the initial content of a volume), secrets and configs.

use serde::{Deserialize, Serialize};

use super::serde_help::is_default;
use crate::name::{BlobId, SecretName};
use crate::secret::SecretText;

/// The container directory where secrets are mounted.
pub const SECRETS_DIRECTORY: &str = "/run/secrets";
/// Maximum size in bytes of one cluster secret, and of all secrets and configs of a project combined.
pub const MAX_SECRET_BYTES: usize = 384 * 1024;

/// A project file or a read-only project directory that is mounted in a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProjectMount {
    /// The path relative to the compose file's directory: `./nginx.conf`, `../conf`, `~/x`.
    pub source: String,
    /// Path in the container.
    pub target: String,
    /// Whether the mount is read-only. If not, each replica gets its own copy.
    #[serde(default, skip_serializing_if = "is_default")]
    pub read_only: bool,
    /// `None` only until the client has inspected the path. Always present in a stored spec.
    #[serde(default, skip_serializing_if = "is_default")]
    pub content: Option<ProjectContent>,
}

/// The archive of a project path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProjectContent {
    /// A single file.
    File(BlobId),
    /// A directory.
    Directory(BlobId),
}

impl ProjectContent {
    /// Returns the archive's blob ID.
    pub fn blob(&self) -> &BlobId {
        match self {
            ProjectContent::File(blob) | ProjectContent::Directory(blob) => blob,
        }
    }
}

/// The project directory that a volume represents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProjectVolume {
    /// Same as [`ProjectMount::source`].
    pub path: String,
    /// Whether the directory holds live data. If so, project files never update the volume.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_live_data: bool,
    /// The archive of local data that `jaco apply --copy-data` uploaded. Later revisions keep it until a container has
    /// run on the volume.
    #[serde(default, skip_serializing_if = "is_default")]
    pub copied_data: Option<BlobId>,
    /// The project files that an apply chose not to merge into the volume. The user is not prompted again for the same
    /// files.
    #[serde(default, skip_serializing_if = "is_default")]
    pub declined_seed: Option<BlobId>,
}

/// What to do if a volume has been written to, and the project files have changed since the volume was seeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SeedChoice {
    /// Files that no container has modified are updated.
    Merge,
    /// The volume is left unchanged.
    Keep,
}

/// A secret or a config of a deployment. Both are treated alike.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretSpec {
    /// Where the value comes from.
    pub source: SecretSource,
    /// The base64-encoded value; empty for an external secret, and while the revision is encrypted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub value: SecretText,
    /// A random number that changes with the value. A digest would allow guessing a weak password.
    #[serde(default, skip_serializing_if = "is_default")]
    pub version: u64,
}

/// Where the value of a secret or config comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SecretSource {
    /// A file on the client.
    File(String),
    /// One of the project's environment variables.
    Environment(String),
    /// The compose file itself.
    Content,
    /// A cluster [`crate::Secret`].
    External(SecretName),
}

/// A secret or config in a container.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SecretMount {
    /// Key in [`crate::DeploymentSpec::secrets`].
    pub source: String,
    /// Path in the container.
    pub target: String,
    /// Owner of the file.
    pub uid: u32,
    /// Group of the file.
    pub gid: u32,
    /// Permission bits of the file.
    pub mode: u32,
    /// With [`OnSecretChange::Restart`], the version of the value, so that a new value changes the spec hash. Otherwise 0.
    pub version: u64,
}

/// How running containers pick up a changed secret or config.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnSecretChange {
    /// The containers are replaced one after another.
    #[default]
    Restart,
    /// The file is updated in place, and the containers receive this signal.
    Signal(String),
    /// The file is updated in place.
    None,
}
