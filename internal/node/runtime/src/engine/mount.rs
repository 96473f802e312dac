//! Describes the mounts of a new container.

/// One mount of a new container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewMount {
    /// What is mounted.
    pub source: MountSource,
    /// The path in the container.
    pub target: String,
    /// Whether the mount is read-only. `None` is not sent, and means writable.
    pub read_only: Option<bool>,
}

/// The source of a mount.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MountSource {
    /// A bind mount. Docker rejects the container if the host path is missing.
    Bind {
        /// The host path.
        path: String,
        /// The bind propagation, or `None` for Docker's default.
        propagation: Option<Propagation>,
    },
    /// A named volume. Docker creates it if it is missing.
    Volume {
        /// The Docker volume name.
        name: String,
        /// Whether to skip copying the image's files at the target into an empty volume.
        no_copy: bool,
        /// A path within the volume to mount instead of its root.
        subpath: Option<String>,
    },
    /// A new anonymous volume.
    Anonymous,
    /// The anonymous volume of an earlier container. It counts as an anonymous volume of this container, although it is
    /// mounted by name.
    Inherited {
        /// The name that Docker generated for it.
        name: String,
    },
    /// A tmpfs mount.
    Tmpfs {
        /// The size in bytes.
        size: Option<u64>,
        /// The file mode of its root directory.
        mode: Option<u32>,
    },
}

impl MountSource {
    /// Returns a source that mounts an entire volume with Docker's default options.
    pub fn volume(name: String) -> Self {
        MountSource::Volume { name, no_copy: false, subpath: None }
    }

    /// Returns the host path or volume name, or `None` if the source has neither yet.
    pub fn name(&self) -> Option<&str> {
        match self {
            MountSource::Bind { path, .. } => Some(path),
            MountSource::Volume { name, .. } | MountSource::Inherited { name } => Some(name),
            MountSource::Anonymous | MountSource::Tmpfs { .. } => None,
        }
    }
}

/// Bind propagation: whether later submounts propagate between host and container. The recursive forms also apply to
/// nested mounts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Propagation {
    /// `private`: no propagation.
    Private,
    /// `rprivate`: the recursive form of `private`.
    RecursivePrivate,
    /// `shared`: propagation in both directions.
    Shared,
    /// `rshared`: the recursive form of `shared`.
    RecursiveShared,
    /// `slave`: propagation from the host to the container.
    Slave,
    /// `rslave`: the recursive form of `slave`.
    RecursiveSlave,
}
