//! Serves `Cluster.Backup`: streams the archive in chunks while it is being written.
//!
//! A slow client delays only its own backup: one thread blocks, with a few chunks in memory. The final message, which
//! completes the backup, is sent only after the audit event is committed.

use std::io::{self, Write};
use std::pin::Pin;
use std::sync::Arc;

use futures_util::Stream;
use jaco_controlplane::{BackupOrigin, BackupSummary, write_backup};
use jaco_proto::{to_status, v1};
use jaco_state::{Clock, Store, SystemClock, Transaction, View};
use jaco_types::{Node, UserError};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::Api;
use crate::limits::over_limit;

/// The chunk size in bytes, well below the maximum message size.
const CHUNK_BYTES: usize = 64 * 1024;
/// The maximum number of chunks queued for one client.
const MAX_QUEUED_CHUNKS: usize = 4;

type BackupResult = Result<v1::BackupResponse, Status>;

/// The stream that a client receives.
pub(crate) type ChunkStream = Pin<Box<dyn Stream<Item = BackupResult> + Send>>;

impl Api {
    /// Starts a backup for one client. The backup contains every change that was acknowledged before the call.
    pub(crate) async fn open_backup(&self, actor: Arc<str>) -> Result<ChunkStream, UserError> {
        let permit = self.inner.backups.clone().try_acquire_owned().map_err(|_| {
            let limit = self.parts().limits.backups;
            let text =
                format!("this node is already running {limit} backups; wait for one to finish, or use another node");
            over_limit(text, limit, "backups")
        })?;
        let view = self.linearizable_view().await?;
        let leader = self.parts().consensus.status().leader.and_then(|id| view.get::<Node>(&id.to_string()));
        let origin = BackupOrigin {
            version: self.parts().version.clone(),
            leader: leader.map(|node| node.hostname.to_string()).unwrap_or_default(),
            now_ms: SystemClock::default().now_ms(),
        };
        let (responses, receiver) = mpsc::channel(MAX_QUEUED_CHUNKS);
        let store = self.parts().store.clone();
        let keyring =
            self.parts().enrollment.as_ref().map(|enrollment| enrollment.encryption().keyring(&view)).transpose()?;
        let backup = Backup {
            store,
            blobs: self.parts().blobs.clone().zip(keyring),
            actor,
            view,
            origin,
            responses,
            _permit: permit,
        };
        // The task stops when the client drops the receiver.
        self.inner.tasks.spawn(backup.run());
        Ok(Box::pin(ReceiverStream::new(receiver)))
    }
}

/// One client's backup.
struct Backup {
    store: Arc<dyn Store>,
    actor: Arc<str>,
    view: View,
    /// The project files, and the keys that encrypt them.
    blobs: Option<(Arc<jaco_project_store::Blobs>, jaco_identity::Keyring)>,
    origin: BackupOrigin,
    responses: mpsc::Sender<BackupResult>,
    _permit: OwnedSemaphorePermit,
}

impl Backup {
    async fn run(self) {
        let (view, origin, blobs) = (self.view.clone(), self.origin.clone(), self.blobs.clone());
        if let Some((blobs, _)) = &blobs {
            for blob in jaco_controlplane::blobs_to_back_up(&view) {
                if let Err(error) = blobs.open(blob).await {
                    tracing::warn!(%blob, %error, "some project files are missing from the backup; apply again after a restore");
                }
            }
        }
        let mut sender = ChunkSender { responses: self.responses.clone(), chunk: Vec::new() };
        let written = tokio::task::spawn_blocking(move || {
            write_backup(&view, &origin, blobs.as_ref().map(|(blobs, keyring)| (blobs.disk(), keyring)), &mut sender)
        })
        .await;
        let failed = |reason: &dyn std::fmt::Display| UserError::internal("cannot create the backup", reason);
        let final_message = match written {
            Ok(Ok(summary)) => self.record(summary).await,
            Ok(Err(error)) => Err(failed(&error)),
            Err(error) => Err(failed(&error)),
        };
        // Fails only if the client has disconnected, which is not an error.
        let _ = self.responses.send(final_message.map_err(|error| to_status(&error))).await;
    }

    async fn record(&self, summary: BackupSummary) -> Result<v1::BackupResponse, UserError> {
        let mut transaction = Transaction::new(&*self.actor);
        transaction.audit(
            "backup_taken",
            [
                ("snapshot_index", summary.meta.snapshot_index.to_string()),
                ("bytes", summary.bytes.to_string()),
                ("sha256", summary.sha256.clone()),
            ],
        );
        self.store.propose(transaction).await.map_err(|error| error.user_error())?;
        let done = v1::BackupDone {
            bytes: summary.bytes,
            snapshot_index: summary.meta.snapshot_index,
            cluster_id: summary.meta.cluster_id,
            sha256: summary.sha256,
            images: jaco_controlplane::images_to_back_up(&self.view).into_iter().collect(),
        };
        Ok(v1::BackupResponse { part: Some(v1::backup_response::Part::Done(done)) })
    }
}

/// Splits the archive into messages. Blocks its thread until the client reads them.
struct ChunkSender {
    responses: mpsc::Sender<BackupResult>,
    chunk: Vec<u8>,
}

impl ChunkSender {
    fn send(&mut self) -> io::Result<()> {
        let data = std::mem::take(&mut self.chunk);
        let response = v1::BackupResponse { part: Some(v1::backup_response::Part::Data(data)) };
        let disconnected = |_| io::Error::new(io::ErrorKind::BrokenPipe, "the client disconnected");
        self.responses.blocking_send(Ok(response)).map_err(disconnected)
    }
}

impl Write for ChunkSender {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        let taken = buffer.len().min(CHUNK_BYTES - self.chunk.len());
        self.chunk.extend_from_slice(buffer.get(..taken).unwrap_or_default());
        if self.chunk.len() >= CHUNK_BYTES {
            self.send()?;
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.chunk.is_empty() { Ok(()) } else { self.send() }
    }
}
