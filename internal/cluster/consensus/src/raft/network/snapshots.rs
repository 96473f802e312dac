//! Sends a snapshot to another node in chunks.
//!
//! Each response reports how many bytes the receiver has, and the sender continues from there. An interrupted transfer
//! therefore resumes instead of restarting.

use std::io;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use openraft::RPCTypes;
use openraft::errors::{NetworkError, StreamingError};
use openraft::raft::SnapshotResponse;

use super::{Link, unexpected_response_error};
use crate::log::Vote;
use crate::raft::convert::vote_to_raft;
use crate::raft::types::Types;
use crate::runtime::{Runtime, blocking};
use crate::snapshot::StoredSnapshot;
use crate::transport::{ChunkReply, PeerCall, PeerReply, SnapshotChunk, SnapshotId};

/// The number of snapshot bytes per message.
const CHUNK_BYTES: usize = 512 << 10;
/// The maximum number of unacknowledged chunks. Further chunks are sent while the receiver writes, but only a few,
/// because entries and heartbeats share the connection.
const MAX_CHUNKS_IN_FLIGHT: usize = 4;
/// The timeout for one chunk to reach the receiver's disk.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for the last chunk, after which the receiver reads and installs the whole state.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(120);

impl<R: Runtime> Link<R> {
    /// Sends a snapshot in chunks, starting after the bytes that the receiver already has.
    pub(super) async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: StoredSnapshot,
    ) -> Result<SnapshotResponse<Types<R>>, StreamingError<Types<R>>> {
        let id = self.read(&snapshot, StoredSnapshot::identify).await?;
        // An empty chunk queries how much the receiver has from an earlier attempt.
        let reply = self.send_chunk(vote, &snapshot, id, 0, Vec::new()).await?;
        if let Some(vote) = reply.installed {
            return Ok(SnapshotResponse::new(vote_to_raft(vote)));
        }
        let mut next = reply.have;
        let mut in_flight = FuturesOrdered::new();
        loop {
            while in_flight.len() < MAX_CHUNKS_IN_FLIGHT && next < id.total {
                let offset = next;
                let bytes = self.read(&snapshot, move |snapshot| snapshot.read_at(offset, CHUNK_BYTES)).await?;
                if bytes.is_empty() {
                    break;
                }
                next += bytes.len() as u64;
                let end = next;
                let sent = self.send_chunk(vote, &snapshot, id, offset, bytes);
                in_flight.push_back(async move { sent.await.map(|reply| (end, reply)) });
            }
            // The receiver has all bytes but did not install the snapshot, so there is nothing left to send.
            let Some(result) = in_flight.next().await else {
                return Err(NetworkError::new(&unexpected_response_error()).into());
            };
            let (end, reply) = result?;
            if let Some(vote) = reply.installed {
                return Ok(SnapshotResponse::new(vote_to_raft(vote)));
            }
            if reply.have != end {
                // The receiver did not accept this chunk, or has more bytes from elsewhere. Continue from its offset.
                next = reply.have;
                in_flight = FuturesOrdered::new();
            }
        }
    }

    async fn read<T: Send + 'static>(
        &self,
        snapshot: &StoredSnapshot,
        read: impl FnOnce(&StoredSnapshot) -> io::Result<T> + Send + 'static,
    ) -> Result<T, StreamingError<Types<R>>> {
        let snapshot = snapshot.clone();
        // The file is gone if newer snapshots have replaced it. That must not stop Raft, which then restarts with the
        // newest snapshot.
        blocking(snapshot.blocks(), move || read(&snapshot))
            .await
            .map_err(|error| StreamingError::Network(NetworkError::new(&error)))
    }

    async fn send_chunk(
        &self,
        vote: Vote,
        snapshot: &StoredSnapshot,
        id: SnapshotId,
        offset: u64,
        bytes: Vec<u8>,
    ) -> Result<ChunkReply, StreamingError<Types<R>>> {
        let last = offset + bytes.len() as u64 >= id.total;
        let timeout = if last { INSTALL_TIMEOUT } else { CHUNK_TIMEOUT };
        let chunk = SnapshotChunk {
            vote,
            id,
            last: snapshot.meta.last,
            membership_id: snapshot.meta.membership_id,
            membership: snapshot.meta.membership.clone(),
            offset,
            crc: crc32fast::hash(&bytes),
            bytes: bytes.into(),
        };
        match self.call(PeerCall::Snapshot(chunk), timeout).await {
            Ok(PeerReply::Snapshot(reply)) => Ok(reply),
            Ok(_other_kind) => Err(NetworkError::new(&unexpected_response_error()).into()),
            Err(error) => Err(self.error(RPCTypes::InstallSnapshot, timeout, &error).into()),
        }
    }
}
