//! Backs up, restores, moves and removes the volumes of this node.
//!
//! The old node leads a move. It copies in rounds while the services run, stops them for a last round, and then commits one transaction.
//! Until that commit the old volume counts, so a move that is cut off anywhere changes nothing.

use std::time::{Duration, Instant};

use futures_util::{StreamExt, TryStreamExt, stream};
use jaco_api::{AnswerStream, ExecMessages, ExecSession, OtherNodes, Subject};
use jaco_controlplane::{VolumeMove, find_node};
use jaco_proto::v1::exec_request::Message;
use jaco_proto::v1::exec_response::Event;
use jaco_proto::v1::volume_action::Verb;
use jaco_proto::{from_status, v1};
use jaco_runtime::{OpenVolume, Pieces};
use jaco_state::{Retry, UpdateError, View, update};
use jaco_types::{ErrorCode, Hostname, Node, UserError, label};
use tokio::sync::mpsc;

use super::OwnContainers;
use super::session::{Output, SILENCE_LIMIT, broken};

/// Rounds while the services run. They end earlier when one is short, or not much shorter than the one before.
const LIVE_ROUNDS: usize = 5;
const SHORT_ROUND: Duration = Duration::from_millis(500);
/// The ledger travels in pieces of this size.
const PIECE: usize = 256 * 1024;

/// The input up to the next [`Message::End`], which is stored in `end`.
fn until_end<'a>(messages: &'a mut ExecMessages, end: &'a mut v1::InputEnd, silence: Duration) -> Pieces<'a> {
    stream::try_unfold((messages, end), move |(messages, end)| async move {
        match tokio::time::timeout(silence, messages.next()).await.ok().flatten().and_then(|request| request.message) {
            Some(Message::Input(bytes)) => Ok(Some((bytes.into(), (messages, end)))),
            Some(Message::End(sent)) => {
                *end = sent;
                Ok(None)
            }
            Some(Message::Start(_) | Message::Size(_)) | None => {
                Err(broken("the data was cut off, so nothing was changed"))
            }
        }
    })
    .boxed()
}

impl OwnContainers {
    pub(super) async fn list_volumes(&self) -> Result<Vec<v1::Volume>, UserError> {
        let described = self.runtime.volumes().await?.into_iter().map(|(mut volume, kept_files)| {
            let deployment = volume.labels.remove(label::DEPLOYMENT).unwrap_or_default();
            let key = volume.name.strip_prefix(&format!("jaco_{deployment}_")).unwrap_or(&volume.name).to_owned();
            let source = volume.labels.remove(label::PROJECT_PATH).unwrap_or(key);
            v1::Volume {
                engine_name: volume.name,
                deployment,
                source,
                mountpoint: volume.mountpoint,
                kept_files,
                ..Default::default()
            }
        });
        Ok(described.collect())
    }

    pub(super) async fn serve_volume(
        &self,
        name: &str,
        action: &v1::VolumeAction,
        identity: &str,
        mut messages: ExecMessages,
        output: &Output,
    ) -> Result<(), UserError> {
        match action.verb() {
            Verb::Backup => self.back_up(name, output).await,
            Verb::Restore => {
                let mut volume = self.runtime.open_volume(name).await?;
                let _hold = self.runtime.hold(&[name.to_owned()], |doing| output.progress(doing, 0)).await?;
                output.progress("copying, with its services stopped", 0);
                volume.restore(until_end(&mut messages, &mut v1::InputEnd::default(), SILENCE_LIMIT)).await
            }
            Verb::Move => self.move_volume(name, &Hostname::new(&action.to)?, identity, output).await,
            Verb::Receive => self.receive(name, messages, output).await,
            Verb::Remove => self.runtime.remove_volume(name).await,
            Verb::Unspecified => {
                Err(UserError::new(ErrorCode::VersionIncompatible, "the volume's node does not know this command"))
            }
        }
    }

    async fn back_up(&self, name: &str, output: &Output) -> Result<(), UserError> {
        let mut volume = self.runtime.open_volume(name).await?;
        output.progress("preparing its services", 0);
        let hold = if self.runtime.run_pre_backup(name).await? {
            None
        } else {
            Some(self.runtime.hold(&[name.to_owned()], |doing| output.progress(doing, 0)).await?)
        };
        output.progress(
            if hold.is_some() { "copying, with its services stopped" } else { "copying after pre_backup" },
            0,
        );
        let mut archive = volume.pack().await?;
        while let Some(piece) = archive.try_next().await? {
            let sent = tokio::time::timeout(SILENCE_LIMIT, output.send(Event::Stdout(piece.into()))).await;
            sent.map_err(|_| broken("the client stopped taking data, so the backup is incomplete"))?;
        }
        Ok(())
    }

    async fn move_volume(&self, name: &str, to: &Hostname, identity: &str, output: &Output) -> Result<(), UserError> {
        let plan = |view: &View| VolumeMove::plan(view, name, self.node, find_node(view, to)?);
        let (planned, target) = (plan(&self.store.view())?, find_node(&self.store.view(), to)?.clone());
        let (names, mut transfers) = (Vec::from_iter(planned.volumes.iter().cloned()), Vec::new());
        output.progress(&format!("preparing {} on {to}", names.join(", ")), 0);
        for name in &names {
            transfers.push(self.begin_transfer(name, &target, identity).await?);
        }
        let mut previous = Duration::MAX;
        for _ in 0..LIVE_ROUNDS {
            let took = round(&mut transfers, false, output).await?;
            if took < SHORT_ROUND || took > previous / 2 {
                break;
            }
            previous = took;
        }
        // The move is checked again, so that the services are not stopped in vain.
        plan(&self.store.view())?;
        let _hold = self.runtime.hold(&names, |doing| output.progress(doing, 0)).await?;
        round(&mut transfers, true, output).await?;
        for transfer in &mut transfers {
            let ledger = transfer.volume.hand_over().await?;
            let pieces = ledger.chunks(PIECE).map(|piece| Ok(piece.to_vec().into())).collect::<Vec<_>>();
            transfer.receiver.send(stream::iter(pieces).boxed(), true).await?;
        }
        let changed = || {
            UserError::new(ErrorCode::Conflict, "the deployment has changed meanwhile, so nothing was moved; try again")
        };
        let commit = |view: &View| {
            if plan(view)? == planned { Ok(Some(planned.transaction(view, identity))) } else { Err(changed()) }
        };
        update(&self.store, Retry::default(), commit).await.map(drop).map_err(UpdateError::<UserError>::into_user_error)
    }

    async fn begin_transfer(&self, name: &str, target: &Node, identity: &str) -> Result<Transfer, UserError> {
        let volume = self.runtime.open_volume(name).await?;
        let action =
            v1::VolumeAction { verb: Verb::Receive.into(), host: target.hostname.to_string(), to: String::new() };
        let start = v1::ExecStart {
            target: name.to_owned(),
            action: Some(v1::exec_start::Action::Volume(action)),
            ..Default::default()
        };
        let session = ExecSession {
            node: target.id,
            subject: Subject::Volume(name.to_owned()),
            identity: identity.to_owned(),
            start,
        };
        let (input, mut queued) = mpsc::channel(4);
        let answers = self
            .others
            .exec(target.clone(), session, stream::poll_fn(move |context| queued.poll_recv(context)).boxed())
            .await?;
        let mut receiver = Receiver { input, answers };
        confirmation(&mut receiver.answers).await?;
        Ok(Transfer { volume, receiver })
    }

    /// The new node's side of a move: the rounds, and then the ledger. Each is confirmed once it is on the disk.
    async fn receive(&self, name: &str, mut messages: ExecMessages, output: &Output) -> Result<(), UserError> {
        let view = self.store.view();
        let spec = VolumeMove::owner(&view, name)
            .cloned()
            .ok_or_else(|| UserError::new(ErrorCode::Conflict, format!("no service mounts {name}")))?;
        drop(view);
        // A missing image must show before the services are stopped.
        for service in spec.services.values().filter(|service| spec.mounts_volume(service, name)).collect::<Vec<_>>() {
            self.runtime.pull(service).await?;
        }
        let (mut volume, mut end) = (self.runtime.open_for_move(&spec, name).await?, v1::InputEnd::default());
        // An empty output is the confirmation.
        let confirm = || output.send(Event::Stdout(Vec::new()));
        confirm().await;
        while !end.is_last {
            volume.receive(until_end(&mut messages, &mut end, Duration::MAX)).await?;
            confirm().await;
        }
        let ledger: Vec<_> = until_end(&mut messages, &mut end, Duration::MAX)
            .take(jaco_archive::helper::MAX_FRAME_BYTES / PIECE)
            .try_collect()
            .await?;
        volume.take_over(&ledger.concat()).await?;
        confirm().await;
        Ok(())
    }
}

/// One volume on its way.
struct Transfer {
    volume: OpenVolume,
    receiver: Receiver,
}

/// The session with the new node.
struct Receiver {
    input: mpsc::Sender<v1::ExecRequest>,
    answers: AnswerStream<v1::ExecResponse>,
}

async fn confirmation(answers: &mut AnswerStream<v1::ExecResponse>) -> Result<(), UserError> {
    let answer = answers
        .try_next()
        .await
        .map_err(|status| from_status(&status))
        .and_then(|answer| answer.ok_or_else(|| broken("it has ended the session")));
    answer.map(drop).map_err(|error| UserError {
        message: format!("nothing was moved, because of the new node: {}", error.message),
        ..error
    })
}

impl Receiver {
    /// Returns when the new node has the data on its disk.
    async fn send(&mut self, mut pieces: Pieces<'_>, is_last: bool) -> Result<(), UserError> {
        let input = &self.input;
        // When a message cannot be sent, the answers tell why.
        let send = |message| input.send(v1::ExecRequest { message: Some(message) });
        let sending = async {
            while let Some(piece) = pieces.try_next().await? {
                drop(send(Message::Input(piece.into())).await);
            }
            drop(send(Message::End(v1::InputEnd { is_last })).await);
            Ok(())
        };
        tokio::try_join!(confirmation(&mut self.answers), sending).map(drop)
    }
}

/// Sends the changes of all volumes, and returns how long that took.
async fn round(transfers: &mut [Transfer], is_last: bool, output: &Output) -> Result<Duration, UserError> {
    let doing = if is_last { "copying the rest, with its services stopped" } else { "copying while its services run" };
    let (began, mut bytes) = (Instant::now(), 0);
    for Transfer { volume, receiver } in transfers {
        let changes = volume.changes().await?.inspect_ok(|piece| {
            bytes += piece.len() as u64;
            output.progress(doing, bytes);
        });
        receiver.send(changes.boxed(), is_last).await?;
    }
    Ok(began.elapsed())
}
