//! Backs up, restores, moves and removes the volumes of this node.
//!
//! The node's [`Disk`] and its [`Peers`] are behind traits, so the whole protocol of a move runs in one process.
//!
//! Invariants:
//! - a command that is cut off anywhere changes no valid copy, and its services start again;
//! - the old volume counts until one transaction commits a move. Its services stay stopped from the last round until it is certain
//!   whether that has happened, also when the client has gone.

mod commit;
mod frozen_backup;
mod making;
mod node;
mod output;
mod previews;
mod receiver;
mod rounds;
mod sender;
mod staging;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt, stream};
use jaco_proto::v1;
use jaco_scheduler::intent::forget_copy;
use jaco_state::{Retry, Store, UpdateError, View, update};
use jaco_types::{DeploymentName, ErrorCode, Hostname, NodeId, UserError};
use tokio_util::task::TaskTracker;

pub use frozen_backup::FrozenBackup;
pub use jaco_archive::{Room, Round};
pub use node::{Answers, Call, Disk, Hold, OpenVolume, Peers, Pieces, Settled, Staged};
pub use output::Output;
pub use staging::Staging;

/// A client that neither sends nor takes data for this long must not keep a service stopped.
const SILENCE_LIMIT: Duration = Duration::from_secs(120);

/// An operator's command for one volume of this node.
#[derive(Debug, Clone, PartialEq)]
pub struct Command {
    /// The volume's name in the engine.
    pub volume: String,
    /// What to do with it.
    pub verb: Verb,
    /// The operator, whose rights were checked.
    pub identity: String,
}

impl Command {
    /// All volumes that it works on.
    pub fn volumes(&self) -> Vec<String> {
        let others = match &self.verb {
            Verb::FrozenBackup(backup) => backup.other_volumes(),
            Verb::Backup | Verb::Restore(_) | Verb::Move(_) | Verb::Remove | Verb::CopyFromCompose(_) => &[],
        };
        std::iter::once(&self.volume).chain(others).cloned().collect()
    }
}

/// What a command does.
#[derive(Debug, Clone, PartialEq)]
pub enum Verb {
    /// Answers with the volume's archive.
    Backup,
    /// Answers with its archive and those of further volumes, as of one moment, and stops no container.
    FrozenBackup(FrozenBackup),
    /// Replaces its content by an archive.
    Restore(Restore),
    /// Moves it to this node, with its services and their other volumes.
    Move(Hostname),
    /// Deletes it.
    Remove,
    /// Makes it as a copy of this volume of docker compose.
    CopyFromCompose(Box<v1::ComposeVolume>),
}

/// The choices of a restore.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Restore {
    /// The content that it replaces is not kept.
    pub discards_content: bool,
    /// While no deployment has this name, a missing volume is made for its first apply.
    pub deployment: Option<DeploymentName>,
}

/// The volumes of one node. Cheap to clone.
#[derive(Clone)]
pub struct Volumes {
    node: NodeId,
    store: Arc<dyn Store>,
    disk: Arc<dyn Disk>,
    peers: Arc<dyn Peers>,
    /// Each task ends when its answers are dropped; one that commits a move, when that is decided or the store has stopped.
    tasks: TaskTracker,
}

/// The error for data or a call that has ended too early.
pub fn cut_off(text: impl Into<String>) -> UserError {
    UserError::new(ErrorCode::Unreachable, text)
}

impl Volumes {
    /// Connects the parts.
    pub fn new(node: NodeId, store: Arc<dyn Store>, disk: Arc<dyn Disk>, peers: Arc<dyn Peers>) -> Self {
        Volumes { node, store, disk, peers, tasks: TaskTracker::new() }
    }

    /// The cluster's volumes on this node.
    pub async fn list(&self) -> Result<Vec<v1::Volume>, UserError> {
        self.disk.list().await
    }

    /// The volumes that docker compose has made on this node for these projects or with these names, and those of other
    /// projects that look like them.
    pub async fn of_compose(
        &self,
        wanted: &v1::ComposeVolumesRequest,
    ) -> Result<v1::ComposeVolumesResponse, UserError> {
        // One is enough to stop an apply, and each costs several calls of the engine while that waits.
        const MAX_OTHER_PROJECTS: usize = 8;
        let mut volumes = Vec::new();
        for project in &wanted.projects {
            volumes.extend(self.disk.of_compose(project).await?);
        }
        for name in &wanted.names {
            if volumes.iter().all(|volume| volume.name != *name)
                && let Some(project) = self.disk.compose_project_of(name).await?
            {
                volumes.extend(self.disk.of_compose(&project).await?.into_iter().filter(|volume| volume.name == *name));
            }
        }
        let (mut projects, mut from_folder, mut with_key) = (BTreeSet::new(), Vec::new(), Vec::new());
        for folder in &wanted.folders {
            projects.extend(self.disk.compose_projects_from(folder).await?);
        }
        for project in projects.iter().filter(|project| !wanted.projects.contains(project)).take(MAX_OTHER_PROJECTS) {
            from_folder.extend(self.disk.of_compose(project).await?);
        }
        for key in &wanted.keys {
            with_key.extend(self.disk.of_compose_with_key(key).await?);
        }
        with_key.retain(|volume| !wanted.projects.contains(&volume.project));
        Ok(v1::ComposeVolumesResponse { volumes, from_folder, with_key })
    }

    /// Starts a command. `archive` is read by a restore only. The last answer is `done` or an error.
    pub fn start(&self, command: Command, archive: Pieces<'static>) -> Answers<v1::VolumeEvent> {
        let ((output, events), volumes) = (Output::new(), self.clone());
        self.tasks.spawn(async move {
            let ended = volumes.carry_out(&command, archive, &output).await;
            output.end(ended.map(|()| v1::volume_event::Event::Done(v1::volume_event::Done {}).into())).await;
        });
        events
    }

    /// Starts the new node's side of a move.
    pub fn receive(
        &self,
        messages: BoxStream<'static, v1::ReceiveVolumeRequest>,
    ) -> Answers<v1::ReceiveVolumeResponse> {
        let ((output, confirmations), volumes) = (Output::new(), self.clone());
        self.tasks.spawn(async move {
            output.end(output.while_wanted(receiver::receive(&volumes, messages, &output)).await).await;
        });
        confirmations
    }

    /// The node's disk, for work that is no command on one volume.
    pub fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    /// Opens the volume that a restore writes to, and makes it if the node lacks it. Also returns its name in this node's engine.
    pub async fn open_for_restore(
        &self,
        name: &str,
        deployment: Option<&DeploymentName>,
    ) -> Result<(String, Box<dyn OpenVolume>), UserError> {
        let view = self.store.view();
        let target = making::target(&view, name, self.node, deployment)?;
        let volume = match target.spec {
            Some(spec) => self.disk.open_for_restore(&spec, &target.volume).await?,
            None => self.disk.open(&target.volume).await?,
        };
        Ok((target.volume, volume))
    }

    async fn carry_out(
        &self,
        command: &Command,
        archive: Pieces<'static>,
        output: &Output<v1::VolumeEvent>,
    ) -> Result<(), UserError> {
        let name = &command.volume;
        match &command.verb {
            Verb::Backup => output.while_wanted(self.back_up(name, output)).await,
            Verb::FrozenBackup(backup) => {
                frozen_backup::back_up(&*self.disk, &command.volumes(), backup.limit(), output).await
            }
            Verb::Restore(restore) => output.while_wanted(self.restore(name, archive, restore, output)).await,
            Verb::Remove => {
                output.while_wanted(self.disk.remove(name)).await?;
                let forget = |view: &View| Ok::<_, UserError>(forget_copy(view, name, self.node, &command.identity));
                update(&*self.store, Retry::default(), forget).await.map(drop).map_err(UpdateError::into_user_error)
            }
            Verb::CopyFromCompose(source) => {
                output.progress(&format!("copying {}", source.name), 0);
                output.while_wanted(self.disk.copy_from_compose(source, name)).await
            }
            Verb::Move(to) => {
                let copied = output.while_wanted(sender::copy(self, name, to, output)).await?;
                output.progress("committing the move", 0);
                commit::commit(&*self.store, &copied.decision, &command.identity).await
            }
        }
    }

    async fn hold(&self, names: &[String], output: &Output<v1::VolumeEvent>) -> Result<Hold, UserError> {
        self.disk.hold(names, &|doing| output.progress(doing, 0)).await
    }

    async fn back_up(&self, name: &str, output: &Output<v1::VolumeEvent>) -> Result<(), UserError> {
        let mut volume = self.disk.open(name).await?;
        output.progress("preparing its services", 0);
        let names = [name.to_owned()];
        let hold = if self.disk.run_pre_backup(&names).await? { None } else { Some(self.hold(&names, output).await?) };
        output.progress(
            if hold.is_some() { "copying, with its services stopped" } else { "copying after pre_backup" },
            0,
        );
        output.send_archive(volume.pack().await?).await
    }

    async fn restore(
        &self,
        name: &str,
        archive: Pieces<'static>,
        restore: &Restore,
        output: &Output<v1::VolumeEvent>,
    ) -> Result<(), UserError> {
        let (name, mut volume) = self.open_for_restore(name, restore.deployment.as_ref()).await?;
        let held = [name];
        let _hold = self.hold(&held, output).await?;
        if !restore.discards_content {
            output.progress("keeping its content aside, with its services stopped", 0);
            volume.keep_aside().await?;
        }
        output.progress("copying, with its services stopped", 0);
        let archive = stream::try_unfold(archive, |mut archive| async move {
            let piece = tokio::time::timeout(SILENCE_LIMIT, archive.try_next()).await;
            let piece = piece.map_err(|_| cut_off("the client stopped sending data, so nothing was changed"))??;
            Ok(piece.map(|piece| (piece, archive)))
        });
        volume.restore(archive.boxed()).await
    }
}
