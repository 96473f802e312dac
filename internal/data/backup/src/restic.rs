//! Defines the restic commands that JACO uses, and runs them in a helper process (`jacod restic-helper`).

mod arguments;
pub(crate) mod failure;
mod process;

use std::path::PathBuf;

use jaco_types::Node;
use jaco_types::secret::SecretText;
use jaco_volumes::Call;

use crate::address::{Address, Secrets};
pub use process::{ResticBinary, Tunnels};

/// The directory in a snapshot that contains the cluster state and the images. It has the layout of a backup set.
pub(crate) const CLUSTER_PATH: &str = "/jaco/cluster";
/// The name of the cluster state file in that directory.
pub const STORE_FILE: &str = "cluster.tar.gz";
/// The name of the image subdirectory in that directory.
pub const IMAGES_DIR: &str = "images";

/// Returns the path of a volume in a snapshot.
pub(crate) fn volume_path(engine_name: &str) -> String {
    format!("/jaco/volumes/{engine_name}")
}

/// Everything needed to access a repository.
#[derive(Debug, Clone)]
pub struct Access {
    /// The repository address.
    pub address: Address,
    /// The node that hosts a directory repository, unless it is this node.
    pub other_node: Option<Node>,
    /// The credentials and a repository password.
    pub secrets: Secrets,
}

impl Access {
    /// Returns the repository's name for messages.
    pub(crate) fn name(&self) -> String {
        match &self.other_node {
            Some(node) => format!("{} on {}", self.address, node.hostname),
            None => self.address.to_string(),
        }
    }
}

/// The metadata of a new snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotMetadata {
    /// The node's hostname.
    pub host: String,
    /// When the data was captured, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The snapshot tags, which must not contain commas.
    pub tags: Vec<String>,
}

/// A restic invocation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Fails unless the repository exists and the password opens it.
    Open,
    /// Like `Open`, but takes a lock, so it also fails if the repository is not writable. Prints the keys.
    Lock,
    /// Creates the repository.
    Init,
    /// Adds a password.
    AddKey(SecretText),
    /// Prints the snapshots.
    Snapshots,
    /// Creates a snapshot of volumes on this node, each under the given path. Prints a summary.
    SaveVolumes(Vec<(String, String)>, SnapshotMetadata),
    /// Creates a snapshot of a directory, under [`CLUSTER_PATH`]. Prints a summary.
    SaveCluster(PathBuf, SnapshotMetadata),
    /// Restores paths from a snapshot into empty volumes on this node. Each pair is a volume name and a path.
    Fetch(String, Vec<(String, String)>),
    /// Restores a snapshot into a directory in this process's file system.
    Unpack(String, PathBuf),
    /// Writes a snapshot's cluster state file to this path.
    DumpStore(String, PathBuf),
    /// Checks that the repository contains all data that its snapshots reference.
    Check,
    /// Adds a tag to snapshots, which changes their IDs.
    Tag(Vec<String>, &'static str),
    /// Deletes snapshots.
    Forget(Vec<String>),
    /// Deletes data that no snapshot references.
    Prune,
    /// Removes locks that have not been refreshed for 30 minutes.
    Unlock,
}

/// The bytes that restic has read and written so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct IoCounters {
    /// Bytes read from files and from the repository.
    pub read: u64,
    /// Bytes written to files and to the repository.
    pub written: u64,
}

/// The output of a successful run.
#[derive(Debug, Default)]
pub struct ResticOutput {
    /// restic's standard output.
    pub output: Vec<u8>,
    /// The first warning that snapshots were omitted from a listing, with secrets redacted. restic still exits with
    /// code 0.
    pub omission: Option<String>,
}

/// Runs restic.
pub trait Restic: Send + Sync + 'static {
    /// Runs a command. Dropping the future terminates restic.
    ///
    /// Errors have a `reason` detail: `missing`, `wrong_key`, `locked`, `full`, `damaged`, `unread`, `slow`,
    /// `no_program` or `other`.
    fn run<'a>(
        &'a self,
        access: &'a Access,
        command: &'a Command,
        progress: &'a (dyn Fn(IoCounters) + Sync),
    ) -> Call<'a, ResticOutput>;
}
