//! Streams bytes between blocking code and a daemon call, and shows the progress.

mod call;
mod local_file;
mod pipes;

use std::io::{self, BufWriter, Read, Write};
use std::time::Duration;

use jaco_client::Client;
use jaco_proto::v1::Volume;
use jaco_proto::v1::exec_start::Action;
use jaco_types::UserError;
use tokio::sync::mpsc;

use crate::blocking::in_thread;
use crate::invocation::Invocation;
use crate::progress::Meter;
use call::{Call, Input, Response, Responses};
use pipes::{ChunkReader, ChunkWriter};

pub use call::{TargetKind, VolumeCommand};
pub use local_file::{check_replaceable, local_error};

/// The maximum number of bytes per message.
pub const CHUNK_BYTES: usize = 64 * 1024;
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// A running `Deploy.Exec` action on a container, such as a file copy, or a running command on a volume.
pub struct Transfer {
    pub input: Option<Input>,
    responses: Responses,
    meter: Meter,
}

impl Transfer {
    /// Starts an action. `subject` labels the progress line, which is hidden if `subject` is empty.
    pub async fn start(
        client: &Client,
        target: (TargetKind, &str),
        action: Action,
        subject: &str,
        invocation: &Invocation<'_>,
    ) -> Result<Self, UserError> {
        let Call { input, responses } = call::exec(client, target, action, invocation.deadline(START_TIMEOUT)).await?;
        Ok(Transfer { input, responses, meter: Meter::new(subject, invocation) })
    }

    pub async fn of_volume(
        client: &Client,
        volume: &Volume,
        command: VolumeCommand<'_>,
        invocation: &Invocation<'_>,
    ) -> Result<Self, UserError> {
        let Call { input, responses } =
            call::volume(client, volume, command, invocation.deadline(START_TIMEOUT)).await?;
        Ok(Transfer { input, responses, meter: Meter::new(&crate::view::volume::name(volume), invocation) })
    }

    /// Backs up several volumes of one node at the same point in time.
    pub async fn of_frozen(
        client: &Client,
        volumes: &[&Volume],
        limit: Duration,
        invocation: &Invocation<'_>,
    ) -> Result<Self, UserError> {
        let request = jaco_proto::v1::FrozenBackupRequest {
            host: volumes.first().map(|volume| volume.host.clone()).unwrap_or_default(),
            engine_names: volumes.iter().map(|volume| volume.engine_name.clone()).collect(),
            freeze_limit_ms: u64::try_from(limit.as_millis()).unwrap_or(u64::MAX),
        };
        let subject = match volumes {
            [first, _, ..] => format!("{} volumes of {}", volumes.len(), first.deployment),
            _ => volumes.iter().map(|volume| crate::view::volume::name(volume)).collect(),
        };
        let events = client.volume_backup_frozen(request, invocation.deadline(START_TIMEOUT)).await?;
        Ok(Transfer { input: None, responses: Responses::Volume(events), meter: Meter::new(&subject, invocation) })
    }

    pub async fn of_compose(
        client: &Client,
        source: jaco_proto::v1::ComposeVolume,
        invocation: &Invocation<'_>,
    ) -> Result<Self, UserError> {
        let meter = Meter::new("docker compose", invocation);
        let events = client.volume_copy_from_compose(source, invocation.deadline(START_TIMEOUT)).await?;
        Ok(Transfer { input: None, responses: Responses::Volume(events), meter })
    }

    /// Returns the next chunk of output, or `None` when the action has succeeded or one of its archives is complete.
    /// Cancel-safe.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, UserError> {
        loop {
            match self.responses.next().await? {
                Response::Data(chunk) => return Ok(Some(chunk)),
                Response::Progress { doing, bytes } => self.meter.show(&doing, bytes),
                Response::Done => {
                    self.meter.finish();
                    return Ok(None);
                }
                Response::NextArchive => return Ok(None),
                Response::Other => {}
            }
        }
    }

    /// Passes the output, or its next archive, to `read`, and waits for both to finish.
    pub async fn receive(
        &mut self,
        read: impl FnOnce(&mut dyn Read) -> io::Result<()> + Send + 'static,
    ) -> Result<(), UserError> {
        let (sender, chunks) = mpsc::channel(4);
        let reading = in_thread(move || {
            let mut reader = ChunkReader::new(chunks);
            read(&mut reader).and_then(|()| io::copy(&mut reader, &mut io::sink()))
        });
        while let Some(chunk) = self.next().await? {
            self.meter.add(chunk.len());
            if sender.send(chunk).await.is_err() {
                break;
            }
        }
        drop(sender);
        reading.await?.map(drop).map_err(local_error)
    }

    /// Sends the data that `write` produces, and waits for the action to finish. The input is marked as complete only
    /// if `write` succeeds.
    pub async fn send(
        mut self,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
    ) -> Result<(), UserError> {
        let input = self.input.take().ok_or_else(|| local_error("the input is already closed"))?;
        let (sender, mut chunks) = mpsc::channel(4);
        let writing = in_thread(move || {
            let mut writer = BufWriter::with_capacity(CHUNK_BYTES, ChunkWriter(sender));
            write(&mut writer).and_then(|()| writer.flush())
        });
        loop {
            let next = async {
                let chunk = chunks.recv().await?;
                Some((chunk.len(), input.send(chunk).await))
            };
            let sent = tokio::select! {
                biased;
                result = self.next() => return result.map(drop),
                sent = next => sent,
            };
            match sent {
                Some((length, true)) => self.meter.add(length),
                // If the daemon stops reading, its response explains why.
                Some((_, false)) => return self.next().await.map(drop),
                None => break,
            }
        }
        writing.await?.map_err(local_error)?;
        // Read responses concurrently, because a daemon that has failed stops reading input.
        let end = async {
            input.end().await;
            std::future::pending().await
        };
        tokio::select! {
            result = self.next() => result.map(drop),
            never = end => never,
        }
    }
}
