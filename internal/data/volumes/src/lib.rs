//! Backs up, restores, moves and removes the volumes on this node.
//!
//! A plain volume is stored on one node's disk, and a replicated one looks like that on its primary. The main risk is therefore a container that starts on
//! the wrong data, such as an empty volume or the copy that a move left behind, and accepts writes there. The node's
//! [`Disk`] and its [`Peers`] are behind traits, so tests can run the entire move protocol in one process.
//!
//! # Records, state files and locks
//!
//! - The **record** ([`jaco_types::VolumeCopy`], in the cluster state from feature level 7) determines which copy is
//!   authoritative. A copy is a volume on one node. It is *current* (containers may use it), *outdated* (another copy
//!   has replaced it) or *diverged* (replaced, but with writes that no other copy has). The record also says whether
//!   the copy has been *written* to, and lists the replicas that it belongs to. The scheduler places a replica on the
//!   node with its current copy. The node's reconciler (`jaco_runtime`) checks the record again before each container
//!   start, because a move may have committed since the replica was placed.
//! - The **state file** is a file that the node keeps for each volume. It describes what is on this disk, even if the
//!   node's view of the cluster state is stale. It lists the project files that were unpacked there, and has one of
//!   four phases:
//!
//!   ```text
//!   New        no container has run on the volume, so its content may be replaced
//!   InUse      it may hold data; a move never overwrites it
//!   Receiving  a move or restore has not filled it yet; no container starts on it
//!   Moved      it is the source or destination of a move; a container starts only after a leader has
//!              confirmed the records, and that start makes it InUse
//!   ```
//!
//! - A **lock** ([`VolumeLock`]) makes the reconciler stop the containers on some volumes and keep them stopped, after
//!   waiting for the jobs on them. It exists only in memory and is released when dropped, so a dead command cannot keep
//!   a service down.
//!
//! # Moving a volume
//!
//! The API checks the operator's permissions and forwards the [`Command`] to the source node, which coordinates the
//! move.
//!
//! ```text
//!    source (sender.rs, commit.rs)                  destination (receiver.rs)
//! 1  plans the move
//! 2  opens and measures    -- Start ------------>   rejects if a replica has its data there, if its state
//!                                                   file is InUse, or if space is short; pulls the images;
//!                          <- Ready -------------   empties its volume: Receiving
//! 3  1 to 5 sync passes    -- Data, RoundEnd --->   writes the changes, and syncs
//!    while services run    <- RoundOnDisk -------
//! 4  checks the plan, and takes the lock
//! 5  the final pass        -- as in 3 ---------->   has an exact copy
//! 6  state file: Moved     -- Data, LedgerEnd -->   stores the same state file: Moved
//!                          <- LedgerOnDisk ------
//! 7  checks the plan, commits, and releases the lock
//! 8  ends the call         ---------------------->  closes its volume
//! ```
//!
//! The plan in step 1 is the scheduler's [`jaco_scheduler::intent::VolumeMove`]: the services that use the volume,
//! their other volumes, and so on. Each volume has its own call, and all calls finish a step before the next step
//! starts. `jaco_file_copy` produces and applies the sync passes in a helper container, because the daemon has no
//! permission to read volumes. A pass contains only the blocks that changed since the previous pass, which keeps the
//! downtime from step 4 on short. In step 6, a state file that is `New` stays `New`, because its volume has no data to
//! protect.
//!
//! The commit is a single scheduler transaction. It marks the source records as outdated and the destination records as
//! current, and deletes the replicas on the source node. The scheduler then recreates them next to their data. The
//! source volume stays on its disk until an operator removes it, or a move back replaces it.
//!
//! # Invariants
//!
//! - The source copy is authoritative until the commit, and the destination copy from then on. Two current copies would
//!   each receive some of the writes.
//! - The commit happens only after the destination has synced everything to disk. Otherwise a power failure there would
//!   lose data.
//! - The lock is held from before the final pass until the outcome of the commit is certain, or the daemon exits. A
//!   write to the source copy during that time would be lost. Unlike the earlier steps, step 7 therefore continues if
//!   the client disconnects.
//! - Only one command at a time has a volume open. No restore or removal can therefore run between the steps on the
//!   source node, or on the destination node while the call lasts.
//! - A volume's label identifies its owner. Placeholders (template expressions in a volume's `name`) can give two
//!   deployments the same volume name, and the record may then name the wrong one. A restore, a move and a preview
//!   cleanup therefore never touch a volume with another deployment's label.
//!
//! # Interrupted moves
//!
//! - Before step 7, because of the client, the network or a crash of either daemon: the source copy is still the
//!   current one. The lock is released, and the services continue with that copy. The destination node empties a volume
//!   that is still `Receiving`. A volume that received its state file in step 6 stays until the next move or a removal.
//! - In step 7, with no response to the commit: the transaction may still be applied. The source node keeps the lock,
//!   and proposes a second transaction that conflicts with the first. It returns once the cluster state contains one of
//!   the two. If its store stops or the node is removed first, it returns without knowing the outcome, and the `Moved`
//!   phase protects the source copy.
//! - In step 7, because of a partition between the nodes: the destination closes its volume, and the commit may still
//!   be applied. A removal or restore there behaves as if it had run just after the move. The source copy remains as an
//!   outdated copy.
//! - In step 6 or 7, because the source daemon crashed: the lock is gone, and the restarted daemon's view may lack the
//!   commit. The `Moved` phase makes it check with a leader before it starts a container on the source copy.
//!
//! # Other commands and module layout
//!
//! A backup reads under a lock, unless a `pre_backup` command has run. A restore takes a lock, and saves the current
//! content unless told to discard it. It replaces nothing until the entire archive has arrived, and the node finishes a
//! swap that a crash interrupted. A removal deletes the volume and then its record. These three commands are in this
//! file.
//!
//! `command.rs` defines the commands, `node.rs` the traits, `output.rs` the response stream, and `error.rs` the errors.
//! `sync_passes.rs` decides how many sync passes to run. `restore_target.rs` finds the volume that a restore writes to.
//! `staging.rs` and `frozen_backup.rs` take point-in-time copies of volumes without stopping containers. `previews.rs`
//! deletes the data of ended previews (temporary copies of a deployment), and `compose.rs` finds volumes that Docker
//! Compose left behind. `workers.rs` has the steps that a manager takes for a worker, which cannot write as an operator.

mod command;
mod commit;
mod compose;
mod error;
mod frozen_backup;
mod node;
mod output;
mod previews;
mod receiver;
mod restore_target;
mod sender;
mod staging;
mod sync_passes;
#[cfg(test)]
mod tests;
mod workers;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt, stream};
use jaco_proto::v1;
use jaco_scheduler::intent::delete_copy_record;
use jaco_state::{Retry, Store, UpdateError, View, update};
use jaco_types::{DeploymentName, NodeId, UserError};
use tokio_util::task::TaskTracker;

pub use command::{Command, Restore, Verb};
pub use error::interrupted;
pub use frozen_backup::FrozenBackup;
pub use jaco_file_copy::{DiskUsage, SyncPass};
pub use node::{Call, CallResponses, ChunkStream, Disk, OpenVolume, Peers, Settled, Staged, VolumeLock};
pub use output::Output;
pub use staging::Staging;
pub use workers::TransferGuard;

use error::{Interrupted, OwnedByOtherDeployment, TargetError};

/// A client that neither sends nor reads data for this long must not keep a service stopped.
const CLIENT_IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// The volume service of one node. Cheap to clone.
#[derive(Clone)]
pub struct Volumes {
    node: NodeId,
    store: Arc<dyn Store>,
    disk: Arc<dyn Disk>,
    peers: Arc<dyn Peers>,
    /// Each task ends when its response stream is dropped. A task that is committing a move ends once the outcome is
    /// known or the store has stopped.
    tasks: TaskTracker,
    /// The volumes that a restore has open or is waiting for.
    restores_in_progress: Arc<Mutex<BTreeMap<String, Weak<()>>>>,
}

/// A volume that is open for a restore.
pub struct RestoreTarget {
    /// The Docker volume name on this node.
    pub name: String,
    /// The open volume.
    pub volume: Box<dyn OpenVolume>,
    _claim: Arc<()>,
}

impl Volumes {
    /// Creates the service.
    pub fn new(node: NodeId, store: Arc<dyn Store>, disk: Arc<dyn Disk>, peers: Arc<dyn Peers>) -> Self {
        Volumes { node, store, disk, peers, tasks: TaskTracker::new(), restores_in_progress: Arc::default() }
    }

    /// Returns the cluster's volumes on this node.
    pub async fn list(&self) -> Result<Vec<v1::Volume>, UserError> {
        self.disk.list().await
    }

    /// Starts a command. Only a restore reads `archive`. The last response is `done` or an error.
    pub fn start(&self, command: Command, archive: ChunkStream<'static>) -> CallResponses<v1::VolumeEvent> {
        let (output, events) = Output::new();
        let volumes = self.clone();
        self.tasks.spawn(async move {
            let result = volumes.execute(&command, archive, &output).await;
            output.end(result.map(|()| v1::volume_event::Event::Done(v1::volume_event::Done {}).into())).await;
        });
        events
    }

    /// Starts the destination node's side of a move.
    pub fn receive(
        &self,
        messages: BoxStream<'static, v1::ReceiveVolumeRequest>,
    ) -> CallResponses<v1::ReceiveVolumeResponse> {
        let (output, confirmations) = Output::new();
        let volumes = self.clone();
        self.tasks.spawn(async move {
            if let Err(error) = output.until_disconnected(receiver::receive(&volumes, messages, &output)).await {
                output.end(Err(error)).await;
            }
        });
        confirmations
    }

    /// Returns the node's disk, for operations other than single-volume commands.
    pub fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    /// Opens the volume that a restore writes to, creating it if it does not exist on this node.
    ///
    /// Waits for a running backup of the volume, and reports that through `report`. Fails if another restore is
    /// running, because this one would overwrite its result.
    pub async fn open_for_restore(
        &self,
        name: &str,
        deployment: Option<&DeploymentName>,
        report: &(dyn Fn(&str) + Sync),
    ) -> Result<RestoreTarget, UserError> {
        let initial_view = self.store.view();
        let volume = restore_target::target(&initial_view, name, self.node, deployment)?.volume;
        let claim = self.claim_for_restore(&volume)?;
        self.disk.wait_until_free(&volume, report).await?;
        let view = self.store.view();
        let is_valid = |view: &View| view.copy_on(&volume, self.node).is_some_and(|copy| !copy.is_superseded());
        if is_valid(&initial_view) && !is_valid(&view) {
            return Err(TargetError::MovedMeanwhile { volume }.into());
        }
        let target = restore_target::target(&view, name, self.node, deployment)?;
        if let Some(deployment) = deployment {
            self.check_belongs_to(&target.volume, deployment).await?;
        }
        let volume = match target.spec {
            Some(spec) => self.disk.open_for_restore(&spec, &target.volume).await?,
            None => self.disk.open(&target.volume).await?,
        };
        Ok(RestoreTarget { name: target.volume, volume, _claim: claim })
    }

    fn claim_for_restore(&self, volume: &str) -> Result<Arc<()>, TargetError> {
        let mut restores_in_progress = self.restores_in_progress.lock().unwrap_or_else(PoisonError::into_inner);
        restores_in_progress.retain(|_, claim| claim.strong_count() > 0);
        if restores_in_progress.contains_key(volume) {
            return Err(TargetError::BeingRestored { volume: volume.to_owned() });
        }
        let claim = Arc::new(());
        restores_in_progress.insert(volume.to_owned(), Arc::downgrade(&claim));
        Ok(claim)
    }

    /// Returns the deployment that created a volume on this node, if it is not the `expected` one.
    async fn other_owner(&self, volume: &str, expected: &DeploymentName) -> Result<Option<String>, UserError> {
        Ok(self.disk.deployment_of(volume).await?.filter(|owner| owner.as_str() != expected.as_str()))
    }

    async fn check_belongs_to(&self, volume: &str, expected: &DeploymentName) -> Result<(), UserError> {
        let Some(owner) = self.other_owner(volume, expected).await? else { return Ok(()) };
        let advice = if self.store.view().active_spec(expected).is_some() {
            format!("rename the volume in {expected}")
        } else {
            format!("apply {expected} with a different volume name, then restore that volume")
        };
        Err(OwnedByOtherDeployment { volume: volume.to_owned(), owner, advice }.into())
    }

    async fn delete_record(&self, command: &Command, node: NodeId) -> Result<(), UserError> {
        let forget =
            |view: &View| Ok::<_, UserError>(delete_copy_record(view, &command.volume, node, &command.identity));
        update(&*self.store, Retry::default(), forget).await.map(drop).map_err(UpdateError::into_user_error)
    }

    fn is_worker(&self) -> bool {
        self.store.view().worker(self.node).is_some()
    }

    async fn execute(
        &self,
        command: &Command,
        archive: ChunkStream<'static>,
        output: &Output<v1::VolumeEvent>,
    ) -> Result<(), UserError> {
        let name = &command.volume;
        match &command.verb {
            Verb::Backup => output.until_disconnected(self.back_up(name, output)).await,
            Verb::FrozenBackup(backup) => {
                frozen_backup::back_up(&*self.disk, &command.volumes(), backup.limit(), output).await
            }
            Verb::Restore(restore) => output.until_disconnected(self.restore(name, archive, restore, output)).await,
            Verb::Remove => {
                output.until_disconnected(self.disk.remove(name)).await?;
                // A worker cannot write as an operator, so the manager that sent the command deletes its record.
                if self.is_worker() { Ok(()) } else { self.delete_record(command, self.node).await }
            }
            Verb::CopyFromCompose(source) => {
                output.progress(&format!("copying {}", source.name), 0);
                output.until_disconnected(self.disk.copy_from_compose(source, name)).await
            }
            Verb::Move(to) => {
                let copied = output.until_disconnected(sender::copy(self, name, to, output)).await?;
                output.progress("committing the move", 0);
                // `copied` owns the lock, which must be held until the commit's outcome is known, so the commit
                // continues even if the client disconnects.
                let committed = match self.is_worker() {
                    true => commit::commit_through_leader(&*self.store, &*self.peers, &copied.planned_move).await,
                    false => commit::commit(&*self.store, &copied.planned_move, &command.identity).await,
                };
                copied.end().await;
                committed
            }
        }
    }

    async fn lock(&self, names: &[String], output: &Output<v1::VolumeEvent>) -> Result<VolumeLock, UserError> {
        self.disk.lock_volumes(names, &|activity| output.progress(activity, 0)).await
    }

    async fn back_up(&self, name: &str, output: &Output<v1::VolumeEvent>) -> Result<(), UserError> {
        let mut volume = self.disk.open(name).await?;
        output.progress("preparing the services", 0);
        let names = [name.to_owned()];
        let lock = if self.disk.run_pre_backup(&names).await? { None } else { Some(self.lock(&names, output).await?) };
        output.progress(
            if lock.is_some() { "copying while services are stopped" } else { "copying after pre_backup" },
            0,
        );
        output.send_archive(volume.pack().await?).await
    }

    async fn restore(
        &self,
        name: &str,
        archive: ChunkStream<'static>,
        restore: &Restore,
        output: &Output<v1::VolumeEvent>,
    ) -> Result<(), UserError> {
        let report = |activity: &str| output.progress(activity, 0);
        let mut target = self.open_for_restore(name, restore.deployment.as_ref(), &report).await?;
        let locked = [target.name.clone()];
        let _lock = self.lock(&locked, output).await?;
        if !restore.discards_content {
            output.progress("saving the current content while services are stopped", 0);
            target.volume.save_content().await?;
        }
        output.progress("copying while services are stopped", 0);
        let archive = stream::try_unfold(archive, |mut archive| async move {
            let chunk = tokio::time::timeout(CLIENT_IDLE_TIMEOUT, archive.try_next()).await;
            let chunk = chunk.map_err(|_| Interrupted::ClientStoppedSending)??;
            Ok(chunk.map(|chunk| (chunk, archive)))
        });
        target.volume.restore(archive.boxed()).await
    }
}
