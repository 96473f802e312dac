//! Drives each node through its part (its share of a backup or restore), one step at a time.

use futures_util::{StreamExt, TryStreamExt, stream};
use jaco_proto::v1::part_answer::{Answer, Reached};
use jaco_proto::v1::part_order::Order;
use jaco_proto::v1::{PartAnswer, PartOrder};
use jaco_state::View;
use jaco_types::{Node, NodeId, UserError};
use jaco_volumes::CallResponses;
use tokio::sync::mpsc;

use crate::error::PartError;
use crate::{Backups, Report, copies};

/// The streaming call for one node's part. Dropping it aborts the part and resumes the node's services.
pub(crate) struct PartCall {
    host: String,
    /// Identifies the part in progress output.
    subject: String,
    commands: mpsc::UnboundedSender<PartOrder>,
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
        let (commands, mut receiver) = mpsc::unbounded_channel();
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
        // A node that stopped accepting commands has already sent its error.
        drop(self.commands.send(PartOrder { order: Some(command) }));
        loop {
            let response = self.responses.try_next().await;
            let response = response.and_then(|response| response.ok_or_else(|| PartError::ConnectionClosed.into()));
            match response.map_err(|error| with_host(&self.host, error))?.answer {
                Some(Answer::Progress(progress)) => report(&self.subject, &progress.doing, progress.bytes),
                Some(Answer::Reached(reached)) => return Ok(reached),
                None => {}
            }
        }
    }
}
