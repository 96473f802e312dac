//! Runs a command in a container: `Deploy.Exec`, the only call that sends and receives at the same time.

use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use futures_util::Stream;
use jaco_proto::MAX_MESSAGE_BYTES;
use jaco_proto::v1::deploy_client::DeployClient;
use jaco_proto::v1::{ExecRequest, ExecResponse, ExecStart, exec_request};
use jaco_types::UserError;
use tokio::sync::mpsc;

use crate::retry::Repeat;
use crate::{Client, Deadline, Events};

/// Maximum number of messages of input that wait for the network.
const QUEUED_INPUT: usize = 4;

impl Client {
    /// Starts a command in a container. The returned sender carries its input, which ends when the sender is dropped. The
    /// deadline is for the start only.
    pub async fn exec(
        &self,
        start: ExecStart,
        deadline: Deadline,
    ) -> Result<(mpsc::Sender<ExecRequest>, Events<ExecResponse>), UserError> {
        let (sender, receiver) = mpsc::channel(QUEUED_INPUT);
        // All attempts share the input. The caller gets the sender only after an attempt has succeeded, so a failed one loses no input.
        let input = Arc::new(Mutex::new(receiver));
        let answers = self.call(Repeat::Stream, start, deadline, |channel, request| {
            let input = Arc::clone(&input);
            async move {
                let mut stub = DeployClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
                stub.exec(request.map(|start| Messages { start: Some(start), input })).await
            }
        });
        let answers = answers.await?;
        Ok((sender, Events::new(answers, self)))
    }
}

/// The messages to the daemon: the start of a command, then its input.
struct Messages {
    start: Option<ExecStart>,
    input: Arc<Mutex<mpsc::Receiver<ExecRequest>>>,
}

impl Stream for Messages {
    type Item = ExecRequest;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<ExecRequest>> {
        if let Some(start) = self.start.take() {
            return Poll::Ready(Some(ExecRequest { message: Some(exec_request::Message::Start(start)) }));
        }
        self.input.lock().unwrap_or_else(PoisonError::into_inner).poll_recv(context)
    }
}
