//! Drives each node through its part (its share of a backup or restore), one step at a time.

use futures_util::{StreamExt, TryStreamExt, stream};
use jaco_proto::v1::part_answer::{Answer, Reached};
use jaco_proto::v1::part_order::Order;
use jaco_proto::v1::{PartAnswer, PartOrder};
use jaco_state::View;
use jaco_types::{Node, NodeId, UserError};
use jaco_volumes::{CallResponses, ChunkStream};
use tokio::sync::mpsc;

use crate::error::PartError;
use crate::{Backups, Report, copies};

/// Only the chunks of an archive are sent without waiting for an acknowledgment.
const MAX_QUEUED_COMMANDS: usize = 4;

/// The streaming call for one node's part. Dropping it aborts the part and resumes the node's services.
pub(crate) struct PartCall {
    pub(crate) host: String,
    /// Identifies the part in progress output.
    pub(crate) subject: String,
    commands: mpsc::Sender<PartOrder>,
    responses: CallResponses<PartAnswer>,
}

/// Prefixes an error with the name of its node.
fn with_host(host: &str, error: UserError) -> UserError {
    UserError { message: format!("on {host}: {}", error.message), ..error }.with("host", host)
}

impl PartCall {
    pub(crate) async fn open(
        backups: &Backups,
        view: &View,
        node: NodeId,
        subject: &str,
    ) -> Result<PartCall, UserError> {
        let host = copies::host_of(view, node);
        let (commands, mut receiver) = mpsc::channel(MAX_QUEUED_COMMANDS);
        let receiver = stream::poll_fn(move |context| receiver.poll_recv(context)).boxed();
        let responses = match view.get::<Node>(&node.to_string()) {
            _ if node == backups.parts().node => Ok(backups.start_part(receiver)),
            Some(record) if !view.is_lost(node) => backups.parts().peers.part(record, receiver).await,
            Some(_) | None => Err(PartError::NodeLost { host: host.clone() }.into()),
        };
        let responses = responses.map_err(|error| with_host(&host, error))?;
        Ok(PartCall { subject: format!("{subject} on {host}"), host, commands, responses })
    }

    /// Sends a command and waits until the node has executed it.
    pub(crate) async fn step(&mut self, command: Order, report: Report<'_>) -> Result<Reached, UserError> {
        self.send(command).await?;
        self.acknowledgment(report).await
    }

    /// Sends a command. If the node no longer accepts any, returns its error.
    pub(crate) async fn send(&mut self, command: Order) -> Result<(), UserError> {
        let commands = self.commands.clone();
        let failure = async {
            loop {
                self.response().await?;
            }
        };
        tokio::select! {
            biased;
            Ok(()) = commands.send(PartOrder { order: Some(command) }) => Ok(()),
            failure = failure => failure,
        }
    }

    /// Waits until the node has executed the last command.
    pub(crate) async fn acknowledgment(&mut self, report: Report<'_>) -> Result<Reached, UserError> {
        loop {
            match self.response().await? {
                Some(Answer::Progress(progress)) => report(&self.subject, &progress.doing, progress.bytes),
                Some(Answer::Reached(reached)) => return Ok(reached),
                Some(Answer::Archive(_)) | None => {}
            }
        }
    }

    /// Returns the chunks of the next archive that a worker sends.
    pub(crate) fn archive(&mut self) -> ChunkStream<'_> {
        let chunks = stream::try_unfold(self, |call| async move {
            loop {
                match call.response().await? {
                    Some(Answer::Archive(chunk)) => return Ok((!chunk.is_empty()).then(|| (chunk.into(), call))),
                    Some(Answer::Reached(_)) => return Err(with_host(&call.host, PartError::ConnectionClosed.into())),
                    Some(Answer::Progress(_)) | None => {}
                }
            }
        });
        chunks.boxed()
    }

    async fn response(&mut self) -> Result<Option<Answer>, UserError> {
        let response = self.responses.try_next().await;
        let response = response.and_then(|response| response.ok_or_else(|| PartError::ConnectionClosed.into()));
        Ok(response.map_err(|error| with_host(&self.host, error))?.answer)
    }
}
