//! Defines the mounts of a container.

use serde::{Deserialize, Serialize};

use super::ProjectMount;
use super::serde_help::is_default;
use crate::name::{ServiceName, VolumeName};

/// One entry of the `volumes` key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Mount {
    /// A named volume of the deployment.
    Volume {
        /// Key in the top-level `volumes`.
        source: VolumeName,
        /// Path in the container.
        target: String,
        /// Mounted read-only.
        #[serde(default, skip_serializing_if = "is_default")]
        read_only: bool,
        /// The image's content at the target is not copied into an empty volume.
        #[serde(default, skip_serializing_if = "is_default")]
        nocopy: bool,
        /// Path inside the volume; needs API 1.45.
        #[serde(default, skip_serializing_if = "is_default")]
        subpath: Option<String>,
    },
    /// A bind mount of a host path.
    Bind {
        /// Absolute path on the node.
        source: String,
        /// Path in the container.
        target: String,
        /// Mounted read-only.
        #[serde(default, skip_serializing_if = "is_default")]
        read_only: bool,
        /// A missing source is created as an empty directory; otherwise the replica fails with `bind_source_missing`.
        #[serde(default, skip_serializing_if = "is_default")]
        create_host_path: bool,
        /// Mount propagation (`rprivate`, `rshared`, …).
        #[serde(default, skip_serializing_if = "is_default")]
        propagation: Option<String>,
    },
    /// An anonymous volume. The replica's next container inherits it.
    Anonymous {
        /// Path in the container.
        target: String,
        /// Mounted read-only.
        #[serde(default, skip_serializing_if = "is_default")]
        read_only: bool,
    },
    /// A tmpfs mount.
    Tmpfs(TmpfsMount),
    /// A bind mount with a relative path, whose files are uploaded. `jaco apply` converts a writable directory to a
    /// [`Mount::Volume`].
    Project(ProjectMount),
}

impl Mount {
    /// Returns the path in the container.
    pub fn target(&self) -> &str {
        match self {
            Mount::Volume { target, .. } | Mount::Bind { target, .. } | Mount::Anonymous { target, .. } => target,
            Mount::Tmpfs(tmpfs) => &tmpfs.target,
            Mount::Project(mount) => &mount.target,
        }
    }

    /// Whether the container can write data here that outlives it. A replica with such a mount is stateful.
    pub fn is_writable_state(&self) -> bool {
        match self {
            Mount::Volume { read_only, .. } | Mount::Bind { read_only, .. } | Mount::Anonymous { read_only, .. } => {
                !read_only
            }
            // A replica's copy of a project file makes it stateful only after its node reports that the file was
            // modified.
            Mount::Tmpfs(_) | Mount::Project(_) => false,
        }
    }
}

/// A tmpfs mount in the long syntax of the `volumes` key.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TmpfsMount {
    /// Path in the container.
    pub target: String,
    /// Size in bytes; `None` is the kernel's default.
    #[serde(skip_serializing_if = "is_default")]
    pub size: Option<u64>,
    /// Permission bits.
    #[serde(skip_serializing_if = "is_default")]
    pub mode: Option<u32>,
    /// Mounted read-only.
    #[serde(skip_serializing_if = "is_default")]
    pub read_only: bool,
}

/// One entry of `volumes_from`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumesFrom {
    /// Service of the same deployment.
    pub service: ServiceName,
    /// Mounted read-only.
    #[serde(default, skip_serializing_if = "is_default")]
    pub read_only: bool,
}
