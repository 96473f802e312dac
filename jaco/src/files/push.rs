//! Pushes an image from the local Docker daemon to the cluster, skipping layers that the cluster already has.

use std::io::{self, BufWriter, Write};
use std::time::Duration;

use jaco_client::Client;
use jaco_proto::v1::push_event::Event;
use jaco_proto::v1::push_request::Message;
use jaco_proto::v1::{PushRequest, PushStart, Pushed};
use jaco_types::{ErrorCode, UserError};
use tokio::sync::mpsc;

use super::saved_image::SavedImage;
use crate::blocking::in_thread;
use crate::invocation::Invocation;
use crate::progress::Meter;

const CHUNK_BYTES: usize = 256 * 1024;
/// Timeout for starting the push. The push itself has none.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The result of a completed push.
pub struct PushResult {
    pub pushed: Pushed,
    /// The number of distinct layers in the image.
    pub layers: usize,
    pub sent_layers: usize,
    pub sent_bytes: u64,
}

impl std::fmt::Display for PushResult {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Layers sent: {} of {}, {}", self.sent_layers, self.layers, jaco_types::size_text(self.sent_bytes))
    }
}

/// Pushes the image with this name and tag. `start` tells the node which image name or build the push is for.
pub async fn push(
    client: &Client,
    reference: &str,
    start: PushStart,
    invocation: &Invocation<'_>,
) -> Result<PushResult, UserError> {
    let reference = reference.to_owned();
    let image = in_thread(move || SavedImage::of(&reference)).await??;
    let layers = image.layer_count();
    let start = PushStart { configuration: image.configuration.clone(), ..start };
    let (input, mut events) = client.push(start, invocation.deadline(START_TIMEOUT)).await?;
    let closed_error = || UserError::new(ErrorCode::Unreachable, "the node ended the push without a result; try again");
    let Some(Event::Wanted(wanted)) = events.next().await?.and_then(|event| event.event) else {
        return Err(closed_error());
    };
    let sent_layers = wanted.diff_ids.len();
    let mut sent_bytes = 0;
    let (progress, mut reports) = mpsc::unbounded_channel();
    drop(in_thread(move || {
        let mut chunks = ChunkSender { input, progress };
        let sent = wanted.diff_ids.iter().try_for_each(|diff_id| chunks.send_layer(&image, diff_id));
        // If the node stops reading, its response explains why.
        if let Some(error) = sent.err().filter(|error| error.kind() != io::ErrorKind::BrokenPipe) {
            drop(chunks.progress.send(Err(error)));
        }
    }));
    let mut meter = Meter::new("layers", invocation);
    let response = loop {
        tokio::select! {
            biased;
            Some(report) = reports.recv() => {
                let unreadable = |error| UserError::new(ErrorCode::DockerError, format!("cannot read a layer: {error}"));
                sent_bytes += report.map_err(unreadable)? as u64;
                meter.show("sending", sent_bytes);
            }
            response = events.next() => break response?,
        }
    };
    meter.finish();
    let Some(Event::Pushed(pushed)) = response.and_then(|event| event.event) else { return Err(closed_error()) };
    Ok(PushResult { pushed, layers, sent_layers, sent_bytes })
}

/// A blocking writer that splits layers into messages and reports the size of each.
struct ChunkSender {
    input: mpsc::Sender<PushRequest>,
    progress: mpsc::UnboundedSender<io::Result<usize>>,
}

impl ChunkSender {
    fn send_layer(&mut self, image: &SavedImage, diff_id: &str) -> io::Result<()> {
        let mut buffered = BufWriter::with_capacity(CHUNK_BYTES, &mut *self);
        image.write_layer(diff_id, &mut buffered)?;
        buffered.into_inner()?.send(&[])
    }

    fn send(&self, chunk: &[u8]) -> io::Result<()> {
        let message = PushRequest { message: Some(Message::Data(chunk.to_vec())) };
        self.input.blocking_send(message).map_err(|_| io::ErrorKind::BrokenPipe)?;
        self.progress.send(Ok(chunk.len())).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl Write for ChunkSender {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        bytes.chunks(CHUNK_BYTES).try_for_each(|chunk| self.send(chunk)).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
