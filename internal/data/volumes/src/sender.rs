//! Sends the volumes of a move from the source node: in sync passes while the services run, and once more after they
//! have stopped.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use jaco_file_copy::Round;
use jaco_proto::v1;
use jaco_proto::v1::receive_volume_request::{Message, RoundEnd, Start};
use jaco_proto::v1::receive_volume_response::Step;
use jaco_types::{ErrorCode, Hostname, Node, UserError, VolumeCopy};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::Volumes;
use crate::commit::Decision;
use crate::error::{CutOff, MoveError};
use crate::node::{Answers, Hold, OpenVolume, Pieces};
use crate::output::Output;
use crate::rounds::LiveRounds;

/// The chunk size for sending the state file.
const LEDGER_PIECE: usize = 256 * 1024;
/// The number of messages that can be queued for the network.
const QUEUED: usize = 4;
/// How long a finished move waits for the destination node to close its volumes. The result does not depend on this.
const CLOSING_LIMIT: Duration = Duration::from_secs(5);

/// A move whose data is on the destination node. Until this is dropped, no container runs on the source volumes and no
/// other command can open them.
pub(crate) struct Copied {
    pub(crate) decision: Decision,
    hold: Hold,
    transfers: Vec<Transfer>,
}

impl Copied {
    /// Releases the lock and ends the calls. Waits for the destination node, so that the operator's next command finds
    /// the volumes free there.
    pub(crate) async fn end(self) {
        drop(self.hold);
        // Dropping the rest of a transfer closes its message stream.
        let answers = Vec::from_iter(self.transfers.into_iter().map(|transfer| transfer.receiver.answers));
        let closed = stream::iter(answers).flatten().count();
        if tokio::time::timeout(CLOSING_LIMIT, closed).await.is_err() {
            tracing::debug!("the destination node of a volume move did not end its calls in time");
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
    answers: Answers<v1::ReceiveVolumeResponse>,
}

pub(crate) async fn copy(
    volumes: &Volumes,
    name: &str,
    to: &Hostname,
    output: &Output<v1::VolumeEvent>,
) -> Result<Copied, UserError> {
    let decision = Decision::new(&volumes.store.view(), name, volumes.node, to)?;
    let names = Vec::from_iter(decision.planned.volumes.iter().cloned());
    for volume in &names {
        volumes.check_belongs_to(volume, &decision.planned.deployment).await?;
    }
    let shown = |name: &String| {
        volumes
            .store
            .view()
            .unnamed_copy(name)
            .map_or_else(|| jaco_types::given_volume_name(name).to_owned(), |copy| copy.name())
    };
    output.progress(&format!("preparing {} on {to}", Vec::from_iter(names.iter().map(shown)).join(", ")), 0);
    let mut transfers = begin(volumes, &names, &decision.to).await?;
    let mut rounds = LiveRounds::default();
    while rounds.need_another() {
        rounds.note(send_round(&mut transfers, Round::Live, output).await?);
    }
    // Check the plan first, to avoid stopping the services needlessly.
    decision.check(&volumes.store.view())?;
    let hold = volumes.hold(&names, output).await?;
    send_round(&mut transfers, Round::Last, output).await?;
    for Transfer { volume, receiver } in &mut transfers {
        let ledger = volume.hand_over().await?;
        let pieces: Vec<_> = ledger.chunks(LEDGER_PIECE).map(|piece| Ok(piece.to_vec().into())).collect();
        receiver.send(stream::iter(pieces).boxed(), Message::LedgerEnd(v1::DataEnd {}), Step::LedgerOnDisk).await?;
    }
    Ok(Copied { decision, hold, transfers })
}

/// Opens the volumes on both nodes. The destination checks its disk space for all of them before any data is sent.
async fn begin(volumes: &Volumes, names: &[String], to: &Node) -> Result<Vec<Transfer>, UserError> {
    let mut opened = Vec::new();
    let mut needed_bytes = 0;
    for name in names {
        let mut volume = match volumes.disk.open(name).await {
            Err(error) if error.code == ErrorCode::VolumeNotFound && is_still_to_make(volumes, name, to) => continue,
            opened => opened?,
        };
        needed_bytes += volume.measure().await?.used_bytes;
        opened.push((name, volume));
    }
    let mut transfers = Vec::new();
    for (name, volume) in opened {
        let (messages, mut queued) = mpsc::channel(QUEUED);
        let start = Message::Start(Start { engine_name: name.clone(), needed_bytes });
        let all = stream::iter([start]).chain(stream::poll_fn(move |context| queued.poll_recv(context)));
        let all = all.map(|message| v1::ReceiveVolumeRequest { message: Some(message) }).boxed();
        let mut answers = volumes.peers.receive(to, all).await.map_err(MoveError::NewNode)?;
        confirmation(&mut answers, Step::Ready).await?;
        transfers.push(Transfer { volume, receiver: Receiver { messages, answers } });
    }
    Ok(transfers)
}

/// Whether a volume has never had data on either node, such as one that a new revision adds. Its replica creates it on
/// the destination node. An anonymous volume that no container mounts does not block the move either.
fn is_still_to_make(volumes: &Volumes, name: &str, to: &Node) -> bool {
    let view = volumes.store.view();
    let is_needed = |copy: &VolumeCopy| {
        let is_unmounted_anonymous = copy.owner().is_some() && copy.writers.is_empty();
        copy.is_written && !is_unmounted_anonymous
    };
    let has_needed_copy = |node| view.copy_on(name, node).is_some_and(is_needed);
    view.records_volumes() && !has_needed_copy(volumes.node) && !has_needed_copy(to.id)
}

/// Sends the changes of all volumes, and returns the elapsed time.
async fn send_round(
    transfers: &mut [Transfer],
    round: Round,
    output: &Output<v1::VolumeEvent>,
) -> Result<Duration, UserError> {
    let is_last = round == Round::Last;
    let doing = if is_last {
        "copying the last changes while services are stopped"
    } else {
        "copying while services are running"
    };
    let began = Instant::now();
    let mut bytes = 0;
    for Transfer { volume, receiver } in transfers {
        let changes = volume.changes().await?.inspect_ok(|piece| {
            bytes += piece.len() as u64;
            output.progress(doing, bytes);
        });
        receiver.send(changes.boxed(), Message::RoundEnd(RoundEnd { is_last }), Step::RoundOnDisk).await?;
    }
    Ok(began.elapsed())
}

impl Receiver {
    /// Sends data followed by its end message, and waits for the destination node to confirm the step.
    async fn send(&mut self, mut pieces: Pieces<'_>, end: Message, step: Step) -> Result<(), UserError> {
        // If a message cannot be sent, the response stream reports the cause.
        let sending = async {
            while let Some(piece) = pieces.try_next().await? {
                drop(self.messages.send(Message::Data(piece.into())).await);
            }
            drop(self.messages.send(end).await);
            Ok(())
        };
        tokio::try_join!(confirmation(&mut self.answers, step), sending).map(drop)
    }
}

async fn confirmation(answers: &mut Answers<v1::ReceiveVolumeResponse>, step: Step) -> Result<(), UserError> {
    let answer = answers.try_next().await.map_err(MoveError::NewNode)?;
    if answer.is_none_or(|answer| answer.step() != step) {
        return Err(MoveError::NewNode(CutOff::Unconfirmed.into()).into());
    }
    Ok(())
}
