//! Backs up the cluster to a restic repository, and restores from it (docs/adr/0029).
//!
//! The leader runs one task at a time: a backup, a restore test or a prune. A restore is coordinated by the node that
//! the operator called. Each node's share of the work is a *part*. The coordinator drives all parts step by step
//! ([`lockstep`], [`part`]), and each manager accesses the repository directly. A worker's data passes
//! through the coordinator ([`relay`]).
//!
//! restic, the disks and the other nodes are behind traits, so tests can run everything in one process.

mod address;
mod backup;
mod catalog;
mod copies;
mod creators;
mod error;
pub mod helper;
mod init;
mod launch;
mod lockstep;
mod lost_cluster;
mod ownership;
mod part;
mod recovery_key;
mod relay;
mod restic;
mod restore;
mod restore_test;
mod results;
mod retention;
mod schedule;
mod settings;
mod status;
mod tasks;
#[cfg(test)]
mod tests;
mod tunnel;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::BoxStream;
use jaco_controlplane::{Deployments, Encryption};
use jaco_identity::RecoveryKey;
use jaco_proto::v1::backup_event::{self, Event};
use jaco_proto::{remark_to_wire, v1};
use jaco_state::{Retry, Store, UpdateError, View, update};
use jaco_types::{ErrorCode, Node, NodeId, RecoveryRecipient, Requester, UserError, time_text};
use jaco_volumes::{Call, CallResponses, Output, Volumes};
use tokio_util::task::TaskTracker;

pub use address::{Address, Secrets};
use catalog::Catalog;
pub use catalog::{Backup, SavedDeployment};
use error::{AccessError, TaskError};
pub use launch::{HelperResources, InProcess, Input, Launcher};
pub use lost_cluster::LostCluster;
pub use restic::{
    Access, Command, IMAGES_DIR, IoCounters, Restic, ResticBinary, ResticOutput, STORE_FILE, SnapshotMetadata, Tunnels,
};
pub use status::{status, volumes};

/// Progress callback. Takes the name of what is being processed (such as a deployment), the current activity, and the
/// bytes processed so far.
type Report<'a> = &'a (dyn Fn(&str, &str, u64) + Sync);

/// Client for calls to other nodes.
pub trait Peers: Send + Sync + 'static {
    /// Calls [`Backups::start_part`] on a node.
    fn part<'a>(
        &'a self,
        node: &'a Node,
        commands: BoxStream<'static, v1::PartOrder>,
    ) -> Call<'a, CallResponses<v1::PartAnswer>>;
    /// Calls [`Backups::lead`] on a node.
    fn lead<'a>(&'a self, node: &'a Node, request: v1::BackupTaskRequest) -> Call<'a, CallResponses<v1::BackupEvent>>;
    /// Calls [`Volumes::list`] on a node.
    fn volumes<'a>(&'a self, node: &'a Node, timeout: Duration) -> Call<'a, Vec<v1::Volume>>;
}

/// Writes and checks the files that a backup contains besides volumes.
pub trait ClusterFiles: Send + Sync + 'static {
    /// Writes the cluster state and project files to [`STORE_FILE`] in `dir`, and the images that are in no registry to
    /// [`IMAGES_DIR`]. Returns the items that it had to omit, each with the reason.
    fn write<'a>(&'a self, view: &'a View, dir: &'a Path) -> Call<'a, Vec<String>>;
    /// Test-restores the [`STORE_FILE`] in `dir` into that same directory.
    fn test_restore<'a>(&'a self, dir: &'a Path, key: Option<RecoveryKey>) -> Call<'a, ()>;
}

/// The dependencies of [`Backups`].
#[allow(missing_docs)]
pub struct Parts {
    pub node: NodeId,
    pub store: Arc<dyn Store>,
    pub encryption: Encryption,
    pub deployments: Deployments,
    pub volumes: Volumes,
    pub restic: Arc<dyn Restic>,
    /// Starts the SFTP server for other nodes.
    pub launcher: Arc<dyn Launcher>,
    pub peers: Arc<dyn Peers>,
    pub files: Arc<dyn ClusterFiles>,
    /// A scratch directory under the data directory. Each task empties it.
    pub work_dir: PathBuf,
}

/// The backup service of one node. Cheap to clone.
///
/// The methods do not check permissions. A streaming call ends with its last response or an error, and is canceled when
/// its response stream is dropped.
#[derive(Clone)]
pub struct Backups(Arc<Inner>);

struct Inner {
    parts: Parts,
    /// Held while this node coordinates a task.
    task_lock: tokio::sync::Mutex<()>,
    /// Read-locked by each restore that this node coordinates. Restores take no repository lock, so a prune checks this
    /// in-memory lock on every node instead.
    restores: tokio::sync::RwLock<()>,
    calls: TaskTracker,
}

impl Backups {
    /// Creates the service.
    pub fn new(parts: Parts) -> Self {
        Backups(Arc::new(Inner {
            parts,
            task_lock: Default::default(),
            restores: Default::default(),
            calls: TaskTracker::new(),
        }))
    }

    /// Serves `Backups.Init`.
    pub fn init(&self, request: v1::InitRepositoryRequest, actor: String) -> CallResponses<v1::BackupEvent> {
        self.start(|backups, output| async move {
            output.until_disconnected(init::init(&backups, request, &actor, &reporter(&output))).await
        })
    }

    /// Serves `Backups.Change`.
    pub async fn change(&self, request: &v1::ChangeBackupsRequest, actor: &str) -> Result<(), UserError> {
        // Catch up with the leader first. A change is skipped if it appears to be a no-op, which stale settings could
        // wrongly suggest.
        self.current_view().await?;
        let plan = |view: &View| settings::change(view, request, actor, self.now_ms());
        update(&*self.parts().store, Retry::default(), plan).await.map(drop).map_err(UpdateError::into_user_error)
    }

    /// Serves `Backups.List`.
    pub fn list(&self, request: v1::ListBackupsRequest) -> CallResponses<v1::BackupEvent> {
        self.start(|backups, output| async move {
            let view = backups.parts().store.view();
            let catalog = output.until_disconnected(backups.catalog(&view, &backups.access(&view)?)).await?;
            for listed in status::list_rows(&catalog, &request.deployment) {
                output.send(event(Event::Listed(listed))).await;
            }
            Ok(done(Vec::new(), Vec::from_iter(catalog.warning())))
        })
    }

    /// Serves `Backups.Run`, forwarding the request to the leader if necessary.
    pub async fn run(&self, request: v1::BackupTaskRequest) -> Result<CallResponses<v1::BackupEvent>, UserError> {
        let view = self.current_view().await?;
        match self.parts().store.leadership() {
            jaco_state::Leadership::Leader { .. } => Ok(self.lead(request)),
            jaco_state::Leadership::Follower { leader } => {
                let leader =
                    leader.and_then(|leader| view.get::<Node>(&leader.to_string())).ok_or(TaskError::NoLeader)?;
                self.parts().peers.lead(leader, request).await
            }
        }
    }

    /// Serves `Backups.Run` on the leader itself.
    pub fn lead(&self, request: v1::BackupTaskRequest) -> CallResponses<v1::BackupEvent> {
        self.start(|backups, output| async move { tasks::run_for_operator(&backups, request, &output).await })
    }

    /// Runs the task that is due, if this node is the leader. A task failure is recorded rather than returned.
    pub async fn run_due(&self) -> Result<(), UserError> {
        tasks::run_due(self).await
    }

    /// Serves `Backups.Restore`. `listed` contains the volumes that the nodes reported, and `authorize` rejects a
    /// volume that the operator may not write to.
    pub fn restore(
        &self,
        request: v1::RestoreBackupRequest,
        requester: Requester,
        listed: v1::ListVolumesResponse,
        authorize: fn(&View, &str, &str) -> Result<(), UserError>,
    ) -> CallResponses<v1::BackupEvent> {
        self.start(move |backups, output| async move {
            let restore =
                restore::Restore { backups: &backups, request: &request, requester: &requester, listed: &listed };
            output.until_disconnected(restore.run(authorize, &output)).await
        })
    }

    /// Starts this node's part of a backup, restore or restore test.
    pub fn start_part(&self, commands: BoxStream<'static, v1::PartOrder>) -> CallResponses<v1::PartAnswer> {
        self.start(|backups, output| async move { part::execute(&backups, commands, &output).await })
    }

    /// Serves a directory on this node to restic on another node.
    pub fn serve_directory(
        &self,
        requests: BoxStream<'static, v1::RepositoryBytes>,
    ) -> CallResponses<v1::RepositoryBytes> {
        self.start(|backups, output| async move {
            output.until_disconnected(tunnel::serve(&*backups.parts().launcher, requests, &output)).await
        })
    }

    /// Runs a call in its own task, so that it can clean up after the caller disconnects.
    fn start<T: Send + 'static, F: Future<Output = Result<T, UserError>> + Send + 'static>(
        &self,
        work: impl FnOnce(Backups, Arc<Output<T>>) -> F,
    ) -> CallResponses<T> {
        let (output, responses) = Output::new();
        let output = Arc::new(output);
        let work = Box::pin(work(self.clone(), Arc::clone(&output)));
        self.0.calls.spawn(async move { output.end(work.await).await });
        responses
    }

    fn parts(&self) -> &Parts {
        &self.0.parts
    }

    fn now_ms(&self) -> u64 {
        self.parts().deployments.now_ms()
    }

    fn local_hostname(&self) -> String {
        copies::host_of(&self.parts().store.view(), self.parts().node)
    }

    async fn current_view(&self) -> Result<View, UserError> {
        self.parts().store.linearizable_view().await.map_err(|error| error.user_error())
    }

    /// Returns the settings with which this node accesses the cluster's repository.
    fn access(&self, view: &View) -> Result<Access, UserError> {
        let settings = settings::settings(view)?;
        let text = self
            .parts()
            .encryption
            .keyring(view)?
            .decrypt_text(settings, &settings.secrets)
            .map_err(|error| AccessError::CredentialsNotDecrypted(error.to_string()))?;
        let secrets = serde_json::from_str(text.reveal())
            .map_err(|_| AccessError::CredentialsNotDecrypted("invalid JSON".to_owned()))?;
        let mut other_node = None;
        if let Some(host) = &settings.node {
            let found = view.list::<Node>().find(|node| node.hostname == *host && !view.is_lost(node.id));
            let node = found.ok_or_else(|| AccessError::NodeLost { host: host.clone() })?;
            other_node = (node.id != self.parts().node).then(|| node.clone());
        }
        Ok(Access { address: Address::parse(&settings.repository)?, other_node, secrets })
    }

    async fn restic(&self, access: &Access, command: &Command) -> Result<Vec<u8>, UserError> {
        Ok(self.parts().restic.run(access, command, &|_| {}).await?.output)
    }

    /// Runs a command that locks the repository. A dead node's lock is never released on its own, so a lock conflict
    /// triggers `restic unlock` and one retry.
    async fn write(
        &self,
        access: &Access,
        command: &Command,
        progress: &(dyn Fn(IoCounters) + Sync),
    ) -> Result<Vec<u8>, UserError> {
        let result = match self.parts().restic.run(access, command, progress).await {
            Err(error) if restic::failure::has_reason(&error, "locked") => {
                self.restic(access, &Command::Unlock).await?;
                self.parts().restic.run(access, command, progress).await
            }
            result => result,
        };
        Ok(result?.output)
    }

    async fn catalog(&self, view: &View, access: &Access) -> Result<Catalog, UserError> {
        let first_key_id = catalog::Tags::new(&recovery_recipient(view), String::new()).cluster;
        Catalog::read(self.parts().restic.run(access, &Command::Snapshots, &|_| {}).await?, &first_key_id)
    }

    /// Empties the work directory for the task that holds the lock, including files left by a crashed daemon.
    async fn clear_work_dir(&self) -> Result<&Path, UserError> {
        let dir = &self.parts().work_dir;
        drop(tokio::fs::remove_dir_all(dir).await);
        let created = tokio::fs::DirBuilder::new().mode(0o700).create(dir).await;
        created.map_err(|cause| TaskError::WorkDir { dir: dir.clone(), cause })?;
        Ok(dir)
    }
}

fn recovery_recipient(view: &View) -> RecoveryRecipient {
    view.list().next().cloned().unwrap_or_else(|| RecoveryRecipient::new(""))
}

fn event(event: Event) -> v1::BackupEvent {
    v1::BackupEvent { event: Some(event) }
}

fn done(lines: Vec<String>, warnings: Vec<String>) -> v1::BackupEvent {
    let remark =
        |text| remark_to_wire(v1::remark::Severity::Warning, UserError::new(ErrorCode::ValidationFailed, text));
    event(Event::Done(backup_event::Done { lines, remarks: warnings.into_iter().map(remark).collect() }))
}

fn reporter(output: &Output<v1::BackupEvent>) -> impl Fn(&str, &str, u64) + Sync {
    |subject, activity, bytes| {
        output.try_send(event(Event::Progress(backup_event::Progress {
            subject: subject.to_owned(),
            doing: activity.to_owned(),
            bytes,
        })));
    }
}

/// Returns the bytes that a new snapshot added, according to restic's summary. Old versions report the size before
/// compression.
fn added_bytes(output: &[u8]) -> u64 {
    let objects = serde_json::Deserializer::from_slice(output).into_iter::<serde_json::Value>().map_while(Result::ok);
    objects
        .filter_map(|object| object.get("data_added_packed").or(object.get("data_added"))?.as_u64())
        .last()
        .unwrap_or(0)
}

/// Combines several errors into one that has the code of the first.
fn join_errors(errors: impl IntoIterator<Item = UserError>) -> Option<UserError> {
    /// Limits the length of the message, which is stored and shown in the status.
    const MAX_MESSAGES: usize = 5;
    let mut errors = errors.into_iter();
    let first = errors.next()?;
    let mut messages = vec![first.message.clone()];
    for error in errors {
        if !messages.contains(&error.message) && messages.len() < MAX_MESSAGES {
            messages.push(error.message);
        }
    }
    Some(UserError { message: messages.join(". Also, "), ..first })
}
