//! Takes the steps of a volume command that a worker is not allowed to take itself.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt};
use jaco_proto::v1;
use jaco_scheduler::intent::{CopiedVolumes, begin_transfer, end_move};
use jaco_state::{Retry, Transaction, UpdateError, View, update};
use jaco_types::{NodeId, Stored, UserError, VolumeTransfer};
use tokio::sync::oneshot;

use crate::commit::PlannedMove;
use crate::{CallResponses, Command, Verb, Volumes};

/// Keeps a [`VolumeTransfer`] until it is dropped. Afterwards, a worker can no longer send the volume or commit its move.
pub struct TransferGuard {
    _sender: oneshot::Sender<()>,
}

impl Volumes {
    /// Records a transfer, or returns `None` if only managers take part.
    pub async fn begin_transfer(&self, transfer: VolumeTransfer) -> Result<Option<TransferGuard>, UserError> {
        let (key, mut deletion) = (transfer.key(), Transaction::new(transfer.identity.as_str()));
        let Some(transaction) = begin_transfer(&self.store.view(), transfer) else { return Ok(None) };
        let index = self.store.propose(transaction).await.map_err(|error| error.user_error())?.index;
        deletion.check_unchanged::<VolumeTransfer>(&key, Some(index)).delete::<VolumeTransfer>(key);
        let ((sender, dropped), store) = (oneshot::channel(), Arc::clone(&self.store));
        self.tasks.spawn(async move {
            drop(dropped.await);
            // The check fails if the move has ended. After any other failure, the record expires.
            drop(store.propose(deletion).await);
        });
        Ok(Some(TransferGuard { _sender: sender }))
    }

    /// Gives the workers that take part in a command on `node` the records that they need for it.
    pub async fn admit_workers(&self, command: &Command, node: NodeId) -> Result<Option<TransferGuard>, UserError> {
        let view = self.store.view();
        let mut transfer = VolumeTransfer {
            destination: node,
            source: None,
            volumes: BTreeSet::from([command.volume.clone()]),
            deployments: BTreeSet::new(),
            identity: command.identity.clone(),
            started_at_ms: view.now_ms(),
        };
        match &command.verb {
            Verb::Backup | Verb::FrozenBackup(_) | Verb::Remove => return Ok(None),
            Verb::CopyFromCompose(_) => {}
            Verb::Restore(restore) => transfer.deployments.extend(restore.deployment.clone()),
            // The source node reports why a move between managers is impossible.
            Verb::Move(_) if view.managers().count() == view.count::<jaco_types::Node>() => return Ok(None),
            Verb::Move(to) => {
                let PlannedMove { to, planned, .. } = PlannedMove::new(&view, &command.volume, node, to)?;
                (transfer.source, transfer.destination, transfer.volumes) = (Some(node), to.id, planned.volumes);
            }
        }
        self.begin_transfer(transfer).await
    }

    /// Passes on the events of a command on `node`. If a worker has removed a volume, deletes its record first.
    pub fn finish_for_worker(
        &self,
        command: Command,
        node: NodeId,
        events: CallResponses<v1::VolumeEvent>,
    ) -> CallResponses<v1::VolumeEvent> {
        if !matches!(command.verb, Verb::Remove) || self.store.view().worker(node).is_none() {
            return events;
        }
        let volumes = self.clone();
        let finish = move |event: v1::VolumeEvent| {
            let (volumes, command) = (volumes.clone(), command.clone());
            async move {
                if matches!(event.event, Some(v1::volume_event::Event::Done(_))) {
                    volumes.delete_record(&command, node).await?;
                }
                Ok(event)
            }
        };
        events.and_then(finish).boxed()
    }

    /// Commits or cancels a move that a worker has copied. Runs on the leader.
    pub async fn end_move_of(&self, worker: NodeId, request: v1::CommitMoveRequest) -> Result<(), UserError> {
        let copied = CopiedVolumes {
            source: worker,
            destination: NodeId(request.destination),
            volume: request.volume,
            volumes: request.volumes.into_iter().collect(),
            services: request.services.into_iter().collect(),
        };
        let plan = |view: &View| Ok::<_, UserError>(end_move(view, &copied));
        update(&*self.store, Retry::default(), plan).await.map(drop).map_err(UpdateError::into_user_error)
    }
}
