//! Sends the responses to a streaming call, and detects when the caller disconnects.

use futures_util::{StreamExt, TryStreamExt, stream};
use jaco_proto::v1;
use jaco_types::UserError;
use tokio::sync::mpsc;

use crate::SILENCE_LIMIT;
use crate::error::CutOff;
use crate::node::{Answers, Pieces};

/// The number of responses that can be queued for the caller.
const QUEUED: usize = 4;

/// The sending end of a response stream.
pub struct Output<T>(mpsc::Sender<Result<T, UserError>>);

impl<T: Send + 'static> Output<T> {
    /// Creates the sender, and the stream for the caller.
    pub fn new() -> (Self, Answers<T>) {
        let (sender, mut receiver) = mpsc::channel(QUEUED);
        (Output(sender), stream::poll_fn(move |context| receiver.poll_recv(context)).boxed())
    }

    /// Sends a response. Use [`Output::while_wanted`] to detect that the caller has disconnected.
    pub async fn send(&self, answer: T) {
        self.end(Ok(answer)).await;
    }

    /// Sends a response only if that does not block, so that a slow caller cannot stall the work.
    pub fn offer(&self, answer: T) {
        drop(self.0.try_send(Ok(answer)));
    }

    /// Sends the last response or an error.
    pub async fn end(&self, last: Result<T, UserError>) {
        drop(self.0.send(last).await);
    }

    /// Runs `work`, and cancels it if the caller disconnects.
    pub async fn while_wanted<R>(&self, work: impl Future<Output = Result<R, UserError>>) -> Result<R, UserError> {
        tokio::select! {
            biased;
            () = self.0.closed() => Err(CutOff::CallerGone.into()),
            result = work => result,
        }
    }
}

impl Output<v1::VolumeEvent> {
    /// Sends a backup event, and times out if the client has stopped reading.
    pub(crate) async fn send_in_time(&self, event: v1::volume_event::Event) -> Result<(), UserError> {
        let sent = tokio::time::timeout(SILENCE_LIMIT, self.send(event.into())).await;
        sent.map_err(|_| CutOff::ClientTakesNothing.into())
    }

    pub(crate) async fn send_archive(&self, mut archive: Pieces<'_>) -> Result<(), UserError> {
        while let Some(piece) = archive.try_next().await? {
            self.send_in_time(v1::volume_event::Event::Data(piece.into())).await?;
        }
        Ok(())
    }

    pub(crate) fn progress(&self, doing: &str, bytes: u64) {
        let progress = v1::volume_event::Progress { doing: doing.to_owned(), bytes };
        self.offer(v1::volume_event::Event::Progress(progress).into());
    }
}
