//! Defines the errors from opening, initializing and running the store.

use std::io;
use std::path::PathBuf;

use jaco_state::{ProposeError, View};
use jaco_types::{ErrorCode, UserError};

use crate::log::LogOpenError;
use crate::owner::OwnerError;
use crate::snapshot::SnapshotOpenError;

/// Why the store in a data directory could not be opened. Nothing on disk was changed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The directory could not be created or read.
    #[error("cannot open data directory {}", path.display())]
    Directory {
        /// The directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The directory belongs to another node or cluster incarnation, or its identity file cannot be read. Each cluster
    /// restore or recovery starts a new incarnation.
    #[error(transparent)]
    Owner(#[from] OwnerError),
    /// The file with this node's sequence number, from which it detects a restore from a disk snapshot, could not be
    /// read.
    #[error("cannot read {}", path.display())]
    SequenceFile {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The log could not be opened.
    #[error(transparent)]
    Log(#[from] LogOpenError),
    /// The snapshots could not be read.
    #[error(transparent)]
    Snapshot(#[from] SnapshotOpenError),
    /// There is a gap between the newest snapshot and the start of the log.
    #[error(
        "a snapshot file is missing: the newest snapshot in {} ends at index {snapshot}, but the Raft \
         log was compacted up to index {purged}. Nothing was changed; restore the file, or restore \
         this node from a backup", path.display()
    )]
    SnapshotMissing {
        /// The snapshot directory.
        path: PathBuf,
        /// The index at which the newest snapshot ends.
        snapshot: u64,
        /// The index up to which the log was purged.
        purged: u64,
    },
    /// The directory holds a different cluster incarnation than the one that this node belongs to.
    #[error(
        "{} and this node's certificate belong to different cluster incarnations (before and after a restore or \
         recovery); move the data directory aside and join the cluster again",
        path.display()
    )]
    OtherIncarnation {
        /// The directory.
        path: PathBuf,
    },
    /// The cluster's feature level is higher than this node supports.
    #[error(transparent)]
    UnsupportedFeatureLevel(#[from] UnsupportedFeatureLevel),
    /// Raft could not start from the data on disk.
    #[error("cannot start Raft: {reason}")]
    Raft {
        /// Raft's error.
        reason: String,
    },
}

/// The cluster's feature level is higher than this node supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster is at feature level {cluster}, but this jacod supports only up to level {supported}; install a newer \
     jacod on this node (nothing was changed)"
)]
pub struct UnsupportedFeatureLevel {
    /// The cluster's feature level.
    pub cluster: u32,
    /// The highest feature level that this node supports.
    pub supported: u32,
}

impl UnsupportedFeatureLevel {
    /// Checks that this node supports the cluster's feature level in `view`.
    pub(crate) fn check(view: &View, supported: u32) -> Result<(), UnsupportedFeatureLevel> {
        match view.cluster() {
            Some(cluster) if cluster.feature_level > supported => {
                Err(UnsupportedFeatureLevel { cluster: cluster.feature_level, supported })
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// Why a cluster could not be initialized.
#[derive(Debug, thiserror::Error)]
pub enum InitializeError {
    /// A `ClusterMeta` is already committed.
    #[error("this node already belongs to a cluster")]
    AlreadyInitialized,
    /// Raft rejected the initialization.
    #[error("cannot initialize Raft: {reason}")]
    Raft {
        /// Raft's error.
        reason: String,
    },
    /// The first transaction did not commit. Initialization can be retried.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

impl InitializeError {
    /// Returns the user-facing error.
    pub fn user_error(&self) -> UserError {
        match self {
            InitializeError::AlreadyInitialized => UserError::new(
                ErrorCode::ClusterAlreadyInitialized,
                "this node already belongs to a cluster; run `jaco cluster status` to see it",
            ),
            InitializeError::Raft { reason } => UserError::internal("cannot initialize the cluster", reason),
            InitializeError::Propose(error) => error.user_error(),
        }
    }
}

/// Why the store has failed. The process should then exit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("this node's state store failed: {reason}")]
pub struct Fatal {
    /// What happened, and where.
    pub reason: String,
}
