//! Defines the traits through which volume commands access this node's disk and other nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use jaco_file_copy::{DiskUsage, SyncPass};
use jaco_proto::v1;
use jaco_state::BoxFuture;
use jaco_types::{DeploymentSpec, Node, UserError};

/// A stream of data chunks. An error means that the data is incomplete.
pub type ChunkStream<'a> = BoxStream<'a, Result<Bytes, UserError>>;

/// The responses to a call, possibly ending with an error. Dropping the stream cancels the call.
pub type CallResponses<T> = BoxStream<'static, Result<T, UserError>>;

/// A fallible asynchronous call.
pub type Call<'a, T> = BoxFuture<'a, Result<T, UserError>>;

/// Keeps the containers on some volumes stopped until it is dropped.
pub type VolumeLock = Box<dyn Send + Sync>;

/// The volumes on this node, identified by their Docker volume names.
pub trait Disk: Send + Sync + 'static {
    /// Returns all cluster-managed volumes.
    fn list(&self) -> Call<'_, Vec<v1::Volume>>;
    /// Returns the bytes that are available for copies of replicated volumes. The error says why the node cannot store
    /// any.
    fn replication_space(&self) -> Call<'_, u64> {
        Box::pin(async { Ok(0) })
    }

    /// Returns the volumes that Docker Compose created for a project.
    fn compose_volumes<'a>(&'a self, project: &'a str) -> Call<'a, Vec<v1::ComposeVolume>>;
    /// Copies a Docker Compose volume into a new cluster volume. Fails while a container is running on the source.
    fn copy_from_compose<'a>(&'a self, source: &'a v1::ComposeVolume, name: &'a str) -> Call<'a, ()>;
    /// Returns the project for which Docker Compose created a volume, if any.
    fn compose_project_of<'a>(&'a self, name: &'a str) -> Call<'a, Option<String>>;
    /// Returns the projects that have a container that Docker Compose created from the files in `dir`.
    fn compose_projects_from<'a>(&'a self, dir: &'a str) -> Call<'a, BTreeSet<String>>;
    /// Returns the volumes that Docker Compose created for this key of a compose file's `volumes`, in any project.
    /// `is_in_use` is not set.
    fn compose_volumes_with_key<'a>(&'a self, key: &'a str) -> Call<'a, Vec<v1::ComposeVolume>>;
    /// Returns the deployment in a volume's label, or `None` if the volume or the label does not exist.
    fn deployment_of<'a>(&'a self, name: &'a str) -> Call<'a, Option<String>>;
    /// Opens a volume. Only one command at a time can have it open.
    fn open<'a>(&'a self, name: &'a str) -> Call<'a, Box<dyn OpenVolume>>;
    /// Waits until no command has the volume open, and calls `report` if it has to wait.
    fn wait_until_free<'a>(&'a self, _name: &'a str, _report: &'a (dyn Fn(&str) + Sync)) -> Call<'a, ()> {
        Box::pin(async { Ok(()) })
    }
    /// Creates an empty volume for a move, and pulls the images of its services. Erases the copy left behind by an
    /// earlier move, but fails if a container has run on that copy since.
    fn open_for_move<'a>(&'a self, spec: &'a DeploymentSpec, name: &'a str) -> Call<'a, Box<dyn OpenVolume>>;
    /// Opens a volume of this spec, creating it if it is missing. No container starts on a new volume until it has been
    /// restored.
    fn open_for_restore<'a>(&'a self, spec: &'a DeploymentSpec, name: &'a str) -> Call<'a, Box<dyn OpenVolume>>;
    /// Deletes a volume that no replica mounts.
    fn remove<'a>(&'a self, name: &'a str) -> Call<'a, ()>;
    /// Stops the containers on open volumes, and reports what it is waiting for.
    fn lock_volumes<'a>(&'a self, names: &'a [String], report: &'a (dyn Fn(&str) + Sync)) -> Call<'a, VolumeLock>;
    /// Opens a volume, and starts a staging copy of it: a copy on this node's disk from which a backup is read.
    fn stage<'a>(&'a self, name: &'a str) -> Call<'a, Box<dyn Staged>>;
    /// Deletes the copies that [`Staged::cache`] kept. Returns whether there were any.
    fn remove_cached_copies(&self) -> Call<'_, bool> {
        Box::pin(async { Ok(false) })
    }
    /// Creates an empty scratch volume that is discarded like a staging copy. Waits for any existing one with the same
    /// key.
    fn scratch<'a>(&'a self, key: &'a str) -> Call<'a, Box<dyn Staged>>;
    /// Settles open volumes: waits for their jobs, and then prevents containers from starting or stopping on them.
    /// Reports what it is waiting for.
    fn settle<'a>(&'a self, names: &'a [String], report: &'a (dyn Fn(&str) + Sync)) -> Call<'a, Box<dyn Settled>>;
    /// Runs each `pre_backup` command of the running replicas on these volumes once. Returns whether there were any.
    fn run_pre_backup<'a>(&'a self, names: &'a [String]) -> Call<'a, bool>;
}

/// A volume that a command has exclusive access to.
pub trait OpenVolume: Send {
    /// Returns the volume's disk usage and the free space on its disk.
    fn measure(&mut self) -> Call<'_, DiskUsage>;
    /// Returns the volume's content as a tar archive.
    fn pack(&mut self) -> Call<'_, ChunkStream<'_>>;
    /// Saves a copy of the volume's content, which is kept for a week.
    fn save_content(&mut self) -> Call<'_, ()>;
    /// Atomically replaces the volume's content.
    fn restore<'a>(&'a mut self, archive: ChunkStream<'a>) -> Call<'a, ()>;
    /// Empties the volume if it was created for a restore, and returns whether it was. If so, restic may write to it
    /// directly.
    fn begin_fill(&mut self) -> Call<'_, bool>;
    /// Syncs what restic wrote to disk, and then allows containers to start on the volume.
    fn end_fill(&mut self) -> Call<'_, ()>;
    /// Returns the changes since the last call, or everything the first time.
    fn changes(&mut self) -> Call<'_, ChunkStream<'_>>;
    /// Applies the changes from another node's volume, and syncs them to disk.
    fn receive<'a>(&'a mut self, changes: ChunkStream<'a>) -> Call<'a, ()>;
    /// Marks the volume as moved, unless no container has run on it, and returns its state file, in which the node
    /// tracks the volume's content.
    fn hand_over(&mut self) -> Call<'_, Vec<u8>>;
    /// Marks the volume as complete, using the state file from the source node.
    fn take_over<'a>(&'a mut self, state_file: &'a [u8]) -> Call<'a, ()>;
}

/// A volume that a command has exclusive access to, with a staging copy on the same node.
pub trait Staged: Send {
    /// Returns the Docker volume name of the copy.
    fn name(&self) -> String;
    /// Returns the volume's disk usage and the free space on the copy's disk.
    fn measure(&mut self) -> Call<'_, DiskUsage>;
    /// Writes the changes since the last call to the copy, or everything the first time.
    fn refresh(&mut self, pass: SyncPass) -> Call<'_, ()>;
    /// Returns the copy as a tar archive.
    fn pack(&mut self) -> Call<'_, ChunkStream<'_>>;
    /// Fills a scratch volume from a tar archive.
    fn unpack<'a>(&'a mut self, archive: ChunkStream<'a>) -> Call<'a, ()>;
    /// Deletes the copy. If that fails, or the daemon dies first, the node deletes it later.
    fn discard(self: Box<Self>) -> Call<'static, ()>;
    /// Keeps the copy for the next backup if the node has ample disk space, and deletes it otherwise.
    fn cache(self: Box<Self>) -> Call<'static, ()> {
        self.discard()
    }
}

/// Volumes on which no container starts or stops until this is dropped.
pub trait Settled: Send {
    /// Runs `work` while the containers are frozen. Fails unless the freeze lasts until `work` finishes.
    fn freeze_for<'a>(self: Box<Self>, limit: Duration, work: Call<'a, ()>) -> Call<'a, ()>;
}

/// Client for calls to other nodes.
pub trait Peers: Send + Sync + 'static {
    /// Calls [`crate::Volumes::receive`] on a node.
    fn receive<'a>(
        &'a self,
        node: &'a Node,
        messages: BoxStream<'static, v1::ReceiveVolumeRequest>,
    ) -> Call<'a, CallResponses<v1::ReceiveVolumeResponse>>;
    /// Calls [`crate::Volumes::end_move_of`] on the leader. Only a worker does.
    fn commit_move(&self, _request: v1::CommitMoveRequest) -> Call<'_, ()> {
        Box::pin(async { Err(jaco_state::ProposeError::NoLeader.user_error()) })
    }
}
