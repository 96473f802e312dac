//! Sends the volumes of a move from the source node: in sync passes while the services run, and once more after they
//! have stopped.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use jaco_file_copy::SyncPass;
use jaco_proto::v1;
use jaco_proto::v1::receive_volume_request::{Message, RoundEnd, Start};
use jaco_proto::v1::receive_volume_response::Step;
use jaco_types::{ErrorCode, Hostname, Node, UserError, VolumeCopy};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::Volumes;
use crate::commit::PlannedMove;
use crate::error::{Interrupted, MoveError};
use crate::node::{CallResponses, ChunkStream, OpenVolume, VolumeLock};
use crate::output::Output;
use crate::sync_passes::LivePasses;

/// The chunk size for sending the state file.
const STATE_FILE_CHUNK_SIZE: usize = 256 * 1024;
/// The number of messages that can be queued for the network.
const QUEUE_CAPACITY: usize = 4;
/// How long a finished move waits for the destination node to close its volumes. The result does not depend on this.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A move whose data is on the destination node. Until this is dropped, no container runs on the source volumes and no
/// other command can open them.
pub(crate) struct CopiedMove {
    pub(crate) planned_move: PlannedMove,
    lock: VolumeLock,
    transfers: Vec<Transfer>,
}

impl CopiedMove {
    /// Releases the lock and ends the calls. Waits for the destination node, so that the operator's next command finds
    /// the volumes free there.
    pub(crate) async fn end(self) {
        drop(self.lock);
        // Dropping the rest of a transfer closes its message stream.
        let responses = Vec::from_iter(self.transfers.into_iter().map(|transfer| transfer.receiver.responses));
        let closed = stream::iter(responses).flatten().count();
        if tokio::time::timeout(CLOSE_TIMEOUT, closed).await.is_err() {
            tracing::debug!("the destination node of a volume move did not close its streams in time");
        }
    }
}

/// The transfer of one volume.
struct Transfer {
    volume: Box<dyn OpenVolume>,
    receiver: Receiver,
}

/// The call to the destination node.
struct Receiver {
    messages: mpsc::Sender<Message>,
    responses: CallResponses<v1::ReceiveVolumeResponse>,
}

pub(crate) async fn copy(
    volumes: &Volumes,
    name: &str,
    to: &Hostname,
    output: &Output<v1::VolumeEvent>,
) -> Result<CopiedMove, UserError> {
    let planned_move = PlannedMove::new(&volumes.store.view(), name, volumes.node, to)?;
    let names = Vec::from_iter(planned_move.planned.volumes.iter().cloned());
    for volume in &names {
        volumes.check_belongs_to(volume, &planned_move.planned.deployment).await?;
    }
    let display_name = |name: &String| {
        volumes
            .store
            .view()
            .anonymous_copy(name)
            .map_or_else(|| jaco_types::declared_volume_name(name).to_owned(), |copy| copy.name())
    };
    output.progress(&format!("preparing {} on {to}", Vec::from_iter(names.iter().map(display_name)).join(", ")), 0);
    let mut transfers = begin(volumes, &names, &planned_move.to).await?;
    let mut passes = LivePasses::default();
    while passes.need_another() {
        passes.record(send_pass(&mut transfers, SyncPass::Live, output).await?);
    }
    // Check the plan first, to avoid stopping the services needlessly.
    planned_move.check(&volumes.store.view())?;
    let lock = volumes.lock(&names, output).await?;
    send_pass(&mut transfers, SyncPass::Last, output).await?;
    for Transfer { volume, receiver } in &mut transfers {
        let state_file = volume.hand_over().await?;
        let chunks: Vec<_> = state_file.chunks(STATE_FILE_CHUNK_SIZE).map(|chunk| Ok(chunk.to_vec().into())).collect();
        receiver.send(stream::iter(chunks).boxed(), Message::LedgerEnd(v1::DataEnd {}), Step::LedgerOnDisk).await?;
    }
    Ok(CopiedMove { planned_move, lock, transfers })
}

/// Opens the volumes on both nodes. The destination checks its disk space for all of them before any data is sent.
async fn begin(volumes: &Volumes, names: &[String], to: &Node) -> Result<Vec<Transfer>, UserError> {
    let mut opened = Vec::new();
    let mut needed_bytes = 0;
    for name in names {
        let mut volume = match volumes.disk.open(name).await {
            Err(error) if error.code == ErrorCode::VolumeNotFound && is_not_yet_created(volumes, name, to) => continue,
            opened => opened?,
        };
        needed_bytes += volume.measure().await?.used_bytes;
        opened.push((name, volume));
    }
    let mut transfers = Vec::new();
    for (name, volume) in opened {
        let (messages, mut queued) = mpsc::channel(QUEUE_CAPACITY);
        let start = Message::Start(Start { engine_name: name.clone(), needed_bytes });
        let all = stream::iter([start]).chain(stream::poll_fn(move |context| queued.poll_recv(context)));
        let all = all.map(|message| v1::ReceiveVolumeRequest { message: Some(message) }).boxed();
        let mut responses = volumes.peers.receive(to, all).await.map_err(MoveError::Destination)?;
        confirmation(&mut responses, Step::Ready).await?;
        transfers.push(Transfer { volume, receiver: Receiver { messages, responses } });
    }
    Ok(transfers)
}

/// Whether a volume has never had data on either node, such as one that a new revision adds. Its replica creates it on
/// the destination node. Also true for an anonymous volume that no container mounts, which must not block the move.
fn is_not_yet_created(volumes: &Volumes, name: &str, to: &Node) -> bool {
    let view = volumes.store.view();
    let is_needed = |copy: &VolumeCopy| {
        let is_unmounted_anonymous = copy.owner().is_some() && copy.writers.is_empty();
        copy.is_written && !is_unmounted_anonymous
    };
    let has_needed_copy = |node| view.copy_on(name, node).is_some_and(is_needed);
    view.records_volumes() && !has_needed_copy(volumes.node) && !has_needed_copy(to.id)
}

/// Sends the changes of all volumes, and returns the elapsed time.
async fn send_pass(
    transfers: &mut [Transfer],
    pass: SyncPass,
    output: &Output<v1::VolumeEvent>,
) -> Result<Duration, UserError> {
    let is_last = pass == SyncPass::Last;
    let activity = if is_last {
        "copying the last changes while services are stopped"
    } else {
        "copying while services are running"
    };
    let started = Instant::now();
    let mut bytes = 0;
    for Transfer { volume, receiver } in transfers {
        let changes = volume.changes().await?.inspect_ok(|chunk| {
            bytes += chunk.len() as u64;
            output.progress(activity, bytes);
        });
        receiver.send(changes.boxed(), Message::RoundEnd(RoundEnd { is_last }), Step::RoundOnDisk).await?;
    }
    Ok(started.elapsed())
}

impl Receiver {
    /// Sends data followed by its end message, and waits for the destination node to confirm the step.
    async fn send(&mut self, mut chunks: ChunkStream<'_>, end: Message, step: Step) -> Result<(), UserError> {
        // If a message cannot be sent, the response stream reports the cause.
        let sending = async {
            while let Some(chunk) = chunks.try_next().await? {
                drop(self.messages.send(Message::Data(chunk.into())).await);
            }
            drop(self.messages.send(end).await);
            Ok(())
        };
        tokio::try_join!(confirmation(&mut self.responses, step), sending).map(drop)
    }
}

async fn confirmation(responses: &mut CallResponses<v1::ReceiveVolumeResponse>, step: Step) -> Result<(), UserError> {
    let response = responses.try_next().await.map_err(MoveError::Destination)?;
    if response.is_none_or(|response| response.step() != step) {
        return Err(MoveError::Destination(Interrupted::Unconfirmed.into()).into());
    }
    Ok(())
}
