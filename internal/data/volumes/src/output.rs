//! Sends the responses to a streaming call, and detects when the caller disconnects.

use futures_util::{StreamExt, TryStreamExt, stream};
use jaco_proto::v1;
use jaco_types::UserError;
use tokio::sync::mpsc;

use crate::CLIENT_IDLE_TIMEOUT;
use crate::error::Interrupted;
use crate::node::{CallResponses, ChunkStream};

/// The number of responses that can be queued for the caller.
const QUEUE_CAPACITY: usize = 4;

/// The sending end of a response stream.
pub struct Output<T>(mpsc::Sender<Result<T, UserError>>);

impl<T: Send + 'static> Output<T> {
    /// Creates the sender, and the stream for the caller.
    pub fn new() -> (Self, CallResponses<T>) {
        let (sender, mut receiver) = mpsc::channel(QUEUE_CAPACITY);
        (Output(sender), stream::poll_fn(move |context| receiver.poll_recv(context)).boxed())
    }

    /// Sends a response. Use [`Output::until_disconnected`] to detect that the caller has disconnected.
    pub async fn send(&self, response: T) {
        self.end(Ok(response)).await;
    }

    /// Sends a response only if that does not block, so that a slow caller cannot stall the work.
    pub fn try_send(&self, response: T) {
        drop(self.0.try_send(Ok(response)));
    }

    /// Sends the last response or an error.
    pub async fn end(&self, last: Result<T, UserError>) {
        drop(self.0.send(last).await);
    }

    /// Runs `work`, and cancels it if the caller disconnects.
    pub async fn until_disconnected<R>(
        &self,
        work: impl Future<Output = Result<R, UserError>>,
    ) -> Result<R, UserError> {
        tokio::select! {
            biased;
            () = self.0.closed() => Err(Interrupted::ClientDisconnected.into()),
            result = work => result,
        }
    }
}

impl Output<v1::VolumeEvent> {
    /// Sends a backup event, and times out if the client has stopped reading.
    pub(crate) async fn send_with_timeout(&self, event: v1::volume_event::Event) -> Result<(), UserError> {
        let sent = tokio::time::timeout(CLIENT_IDLE_TIMEOUT, self.send(event.into())).await;
        sent.map_err(|_| Interrupted::ClientStoppedReading.into())
    }

    pub(crate) async fn send_archive(&self, mut archive: ChunkStream<'_>) -> Result<(), UserError> {
        while let Some(chunk) = archive.try_next().await? {
            self.send_with_timeout(v1::volume_event::Event::Data(chunk.into())).await?;
        }
        Ok(())
    }

    pub(crate) fn progress(&self, activity: &str, bytes: u64) {
        let progress = v1::volume_event::Progress { doing: activity.to_owned(), bytes };
        self.try_send(v1::volume_event::Event::Progress(progress).into());
    }
}
