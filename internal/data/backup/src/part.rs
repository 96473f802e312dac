//! Executes this node's part (its share of the work) of a backup, restore or restore test, following the commands of
//! the coordinating node.
//!
//! Invariant: if the command stream ends early, no volume is changed and no service stays stopped or frozen.

mod duplicate;
mod fetch;
mod save;

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use jaco_proto::v1::part_answer::{Answer, Reached};
use jaco_proto::v1::part_order::Order;
use jaco_proto::v1::{PartAnswer, PartOrder, backup_event};
use jaco_types::UserError;
use jaco_volumes::{ChunkStream, Output};

use crate::Backups;
use crate::error::PartError;
use crate::restic::Command;

/// Maximum time that volumes stay settled (no container can start or stop on them) while another node copies or waits
/// for a job. It is short because those starts and stops must wait.
pub(crate) const SETTLED_TIMEOUT: Duration = Duration::from_secs(30);

/// The node's end of the streaming call for a part.
struct CommandStream<'a> {
    commands: BoxStream<'static, PartOrder>,
    output: &'a Output<PartAnswer>,
}

impl CommandStream<'_> {
    /// Returns the next command. Cancel safe.
    async fn next(&mut self) -> Result<Order, UserError> {
        self.commands.next().await.and_then(|command| command.order).ok_or_else(|| PartError::Aborted.into())
    }

    /// Acknowledges the last command and waits for the next.
    async fn acknowledge(&mut self, reached: Reached) -> Result<Order, UserError> {
        self.output.send(PartAnswer { answer: Some(Answer::Reached(reached)) }).await;
        self.next().await
    }

    /// Returns the chunks of the next archive that a manager sends.
    fn archive(&mut self) -> ChunkStream<'_> {
        let chunks = futures_util::stream::try_unfold(&mut self.commands, |commands| async move {
            let Some(PartOrder { order: Some(Order::Archive(chunk)) }) = commands.next().await else {
                return Err(UserError::from(PartError::Aborted));
            };
            Ok((!chunk.is_empty()).then(|| (chunk.into(), commands)))
        });
        chunks.boxed()
    }

    /// Sends an archive to the manager.
    async fn send_archive(&mut self, mut archive: ChunkStream<'_>) -> Result<(), UserError> {
        let output = self.output;
        let send = |chunk| output.send(PartAnswer { answer: Some(Answer::Archive(chunk)) });
        while let Some(chunk) = archive.next().await.transpose()? {
            if !chunk.is_empty() {
                send(chunk.into()).await;
            }
        }
        send(Vec::new()).await;
        Ok(())
    }
}

fn progress(output: &Output<PartAnswer>, activity: &str, bytes: u64) {
    let progress = backup_event::Progress { subject: String::new(), doing: activity.to_owned(), bytes };
    output.try_send(PartAnswer { answer: Some(Answer::Progress(progress)) });
}

/// Executes the commands and returns the response to the last one.
pub(crate) async fn execute(
    backups: &Backups,
    commands: BoxStream<'static, PartOrder>,
    output: &Output<PartAnswer>,
) -> Result<PartAnswer, UserError> {
    let mut commands = CommandStream { commands, output };
    let first = commands.next().await?;
    let view = backups.current_view().await?;
    // Do not fail yet if the repository is inaccessible, because duplicating a local copy does not need it.
    let access = backups.access(&view);
    let is_worker = view.worker(backups.parts().node).is_some();
    drop(view);
    let own_access = || if is_worker { Ok(None) } else { access.as_ref().map(Some).map_err(Clone::clone) };
    let reached = match first {
        Order::Probe(_) => output
            .until_disconnected(backups.write(&access.clone()?, &Command::Lock, &|_| {}))
            .await
            .map(|_| Reached::default()),
        Order::AllowPrune(_) => match backups.0.restores.try_write() {
            Ok(_) => Ok(Reached::default()),
            Err(_) => Err(PartError::RestoreRunning.into()),
        },
        Order::Save(command) => save::save(backups, own_access()?, &command, commands).await,
        Order::Fetch(command) => fetch::restore(backups, own_access()?, &command, commands).await,
        Order::Drill(command) => fetch::test_restore(backups, &access.clone()?, &command, output).await,
        Order::Duplicate(command) => output.until_disconnected(duplicate::duplicate(backups, &command, output)).await,
        Order::Archive(_)
        | Order::CatchUp(_)
        | Order::Settle(_)
        | Order::Freeze(_)
        | Order::Upload(_)
        | Order::Hold(_)
        | Order::Replace(_) => Err(PartError::Aborted.into()),
    };
    reached.map(|reached| PartAnswer { answer: Some(Answer::Reached(reached)) })
}
