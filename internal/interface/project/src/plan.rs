//! Defines the operator's choices for a project's paths, and the result of scanning those paths.

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::{BlobId, UserError};

use crate::tree::Blob;

/// The operator's choices. A directory is specified as in the compose file, or relative to the current directory.
#[derive(Debug, Clone, Default)]
pub struct Choices {
    /// `--copy-data`: directories with live data (such as a database's files) to upload once.
    pub copy_data: Vec<String>,
    /// `--empty-data`: directories whose data is not uploaded, so that their volume starts empty.
    pub empty_data: Vec<String>,
    /// `--merge-files`: writable directories whose changes are merged into their volume file by file.
    pub merge_files: Vec<String>,
    /// `--keep-files`: writable directories whose volume is left unchanged.
    pub keep_files: Vec<String>,
    /// Whether files outside the project may be uploaded.
    pub allow_outside: bool,
    /// Overrides the default limit on the total size of the project files.
    pub files_limit_mib: Option<u32>,
}

/// What the client reports to the cluster about a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ScannedPath {
    /// A single file.
    File(BlobId),
    /// A read-only directory.
    Directory(BlobId),
    /// The initial content of a writable directory.
    Seed(BlobId),
    /// Like `Seed`, but a volume that has already been written to is left unchanged.
    KeptSeed(BlobId),
    /// A writable directory that does not exist locally.
    Missing,
    /// Live data, with the reason for that classification. Its volume must already exist in the cluster.
    LiveData(String),
    /// Live data that is copied once.
    CopiedData(BlobId),
    /// Live data that is not uploaded.
    EmptiedData,
}

/// What a path becomes in the cluster, as shown to the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Representation {
    /// The value of the secret or config with this key.
    Secret(String),
    /// A read-only directory.
    Files,
    /// A read-only file.
    File,
    /// A writable file, with a separate copy for each replica.
    FilePerReplica,
    /// A volume that starts empty.
    Volume,
    /// A volume that is initialized from project files.
    SeededVolume,
    /// A volume that is initialized with this many bytes of local data.
    CopiedVolume(u64),
    /// A volume that starts without the local data.
    EmptiedVolume,
    /// Nothing is uploaded, for the given reason.
    NotSent(String),
}

/// An entry of the upload plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlanEntry {
    /// The path as written in the spec.
    pub path: String,
    /// What the path becomes in the cluster.
    pub representation: Representation,
    /// The number of project files that are uploaded for the path.
    pub files: usize,
    /// The total size of those files.
    pub bytes: u64,
}

impl PlanEntry {
    /// Creates an entry for a path with no project files to upload.
    pub(crate) fn without_files(path: &str, representation: Representation) -> Self {
        PlanEntry { path: path.to_owned(), representation, files: 0, bytes: 0 }
    }
}

/// Everything that an apply uploads in addition to the two YAML documents.
#[derive(Default)]
pub struct ProjectScan {
    /// What was found at each path in the spec.
    pub paths: BTreeMap<String, ScannedPath>,
    /// The paths selected by [`Choices::merge_files`].
    pub merged: BTreeSet<String>,
    /// The archives that the paths refer to.
    pub blobs: Vec<Blob>,
    /// The values of secrets and configs, by keys such as `secrets.token`.
    pub secrets: BTreeMap<String, Vec<u8>>,
    /// What each path becomes in the cluster.
    pub plan: Vec<PlanEntry>,
    /// The read-only directories that do not exist and are uploaded empty.
    pub missing: Vec<String>,
    /// Warnings about files that are excluded or not shared.
    pub warnings: Vec<String>,
    /// All errors. Nothing may be uploaded if there is one.
    pub errors: Vec<UserError>,
}
