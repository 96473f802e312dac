//! Writes a blob while any number of readers tail it, and reads stored blobs. Data is buffered only on disk, so memory
//! use does not grow with the layer size.

use std::fs::File;
use std::io::{self, IoSliceMut, Write};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::{FutureExt, StreamExt, stream};
use rustix::io::{ReadWriteFlags, preadv2};
use tokio::sync::watch;

use crate::cluster::BlobStream;
use crate::digest::Digest;
use crate::disk::{Disk, Writer, blocking};
use crate::error::ImageError;

/// The allocator keeps blocks over 64 KiB in pages of several MiB, per size and thread. A chunk must stay below that
/// even with its framing.
const CHUNK_BYTES: u64 = 60 << 10;
/// The batch size for one handoff to a blocking thread.
const BATCH_BYTES: u64 = 256 << 10;
/// A source that sends nothing for this long is abandoned. This exceeds the registry client's timeouts, because the
/// source may be another node that is waiting for a registry.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// The progress of a blob transfer.
#[derive(Clone)]
pub(crate) enum Progress {
    /// No source is currently sending.
    Searching,
    /// Each source writes to its own file, because the previous source's data may have been wrong.
    Writing {
        file: Arc<File>,
        written: u64,
    },
    Stored {
        file: Arc<File>,
        size: u64,
    },
    Failed(ImageError),
}

/// A blob that this node is receiving.
#[derive(Clone)]
pub(crate) struct Transfer(pub(crate) watch::Receiver<Progress>);

impl Transfer {
    async fn until(&mut self, is_ready: impl FnMut(&Progress) -> bool) -> Progress {
        let stopped = || Progress::Failed(ImageError::Interrupted("the daemon is shutting down".to_owned()));
        self.0.wait_for(is_ready).await.map_or_else(|_| stopped(), |progress| progress.clone())
    }

    pub(crate) fn has_source(&self) -> bool {
        matches!(*self.0.borrow(), Progress::Writing { .. } | Progress::Stored { .. })
    }

    /// Waits until the blob is on disk.
    pub(crate) async fn end(mut self) -> Result<(), ImageError> {
        match self.until(|progress| matches!(progress, Progress::Stored { .. } | Progress::Failed(_))).await {
            Progress::Failed(error) => Err(error),
            Progress::Searching | Progress::Writing { .. } | Progress::Stored { .. } => Ok(()),
        }
    }

    /// Waits for a source, and streams its data from `offset` on as it arrives. The stream ends with an error if that
    /// source fails.
    pub(crate) async fn follow(mut self, offset: u64) -> Result<BlobStream, ImageError> {
        let followed = match self.until(|progress| !matches!(progress, Progress::Searching)).await {
            Progress::Writing { file, .. } | Progress::Stored { file, .. } => file,
            Progress::Failed(error) => return Err(error),
            Progress::Searching => return Err(ImageError::Missing),
        };
        let chunks = stream::try_unfold((self, offset), move |(mut transfer, offset)| {
            let followed = Arc::clone(&followed);
            async move {
                let end = transfer.readable_after(&followed, offset).await?;
                if end <= offset {
                    return Ok(None);
                }
                let chunk = read_recent(followed, offset, end).await?;
                let next = offset + chunk.len() as u64;
                Ok(Some((chunk, (transfer, next))))
            }
        });
        Ok(chunks.boxed())
    }

    /// Waits until the file has more than `offset` bytes or is stored, and returns its length.
    async fn readable_after(&mut self, followed: &Arc<File>, offset: u64) -> Result<u64, ImageError> {
        let has_nothing_new = |progress: &Progress| matches!(progress, Progress::Writing { file, written } if Arc::ptr_eq(file, followed) && *written <= offset);
        match self.until(|progress| !has_nothing_new(progress)).await {
            Progress::Writing { file, written: end } | Progress::Stored { file, size: end }
                if Arc::ptr_eq(&file, followed) =>
            {
                Ok(end)
            }
            Progress::Failed(error) => Err(error),
            Progress::Searching | Progress::Writing { .. } | Progress::Stored { .. } => {
                Err(ImageError::Interrupted("the transfer from the image source failed".to_owned()))
            }
        }
    }
}

/// Allocates the next chunk. Never call this on a blocking thread, because the allocator would keep pages for each of
/// them.
fn new_chunk(offset: u64, end: u64) -> Vec<u8> {
    vec![0; end.saturating_sub(offset).min(CHUNK_BYTES) as usize]
}

/// Reads a chunk that was just written. It is usually in the page cache, which avoids a handoff to a blocking thread.
async fn read_recent(file: Arc<File>, offset: u64, end: u64) -> Result<Bytes, ImageError> {
    let mut chunk = new_chunk(offset, end);
    if preadv2(&file, &mut [IoSliceMut::new(&mut chunk)], offset, ReadWriteFlags::NOWAIT) == Ok(chunk.len()) {
        return Ok(chunk.into());
    }
    blocking(move || Ok(file.read_exact_at(&mut chunk, offset).map(|()| chunk.into())?)).await
}

/// Streams a stored blob from `offset` on. If a full read finds the blob damaged, the blob is deleted and its last
/// chunk is withheld.
pub(crate) fn read_stored(disk: Arc<Disk>, digest: Digest, (file, size): (File, u64), offset: u64) -> BlobStream {
    let file = Arc::new(file);
    let hasher = (offset == 0).then(|| jaco_fs::Hashing::new(io::sink()));
    let chunks = stream::try_unfold((offset, hasher), move |(offset, mut hasher)| {
        let disk = Arc::clone(&disk);
        let file = Arc::clone(&file);
        let mut chunk = new_chunk(offset, size);
        blocking(move || {
            // Hash an empty file too, because a power failure may leave one.
            if offset >= size && hasher.is_none() {
                return Ok(None);
            }
            file.read_exact_at(&mut chunk, offset)?;
            let next = offset + chunk.len() as u64;
            if let Some(hasher) = &mut hasher {
                hasher.write_all(&chunk)?;
            }
            if hasher.take_if(|_| next == size).is_some_and(|hasher| Digest(hasher.digest()) != digest) {
                disk.remove_damaged(digest);
                return Err(ImageError::Mismatch(format!("{digest:.19}")));
            }
            Ok(Some((chunk.into(), (next, hasher))))
        })
    });
    chunks.boxed()
}

/// Appends the chunks to a blob, up to `max_bytes` in total. Calls `on_written` with the blob's length after each
/// write.
pub(crate) async fn write_all(
    mut writer: Writer,
    chunks: BlobStream,
    max_bytes: u64,
    on_written: impl Fn(u64),
) -> Result<Writer, ImageError> {
    let mut chunks = chunks.fuse();
    let timed_out = |_| ImageError::Interrupted(format!("no data received for {} s", IDLE_TIMEOUT.as_secs()));
    while let Some(first) = tokio::time::timeout(IDLE_TIMEOUT, chunks.next()).await.map_err(timed_out)? {
        // Batch the small network chunks, because each write costs a handoff to a blocking thread.
        let first = first?;
        let mut bytes = first.len() as u64;
        let mut batch = vec![first];
        while bytes < BATCH_BYTES
            && let Some(next) = chunks.next().now_or_never().flatten().transpose()?
        {
            bytes += next.len() as u64;
            batch.push(next);
        }
        if writer.written() + bytes > max_bytes {
            return Err(ImageError::Mismatch(format!("a blob of {max_bytes} bytes")));
        }
        writer = blocking(move || batch.iter().try_for_each(|chunk| writer.write(chunk)).map(|()| writer)).await?;
        on_written(writer.written());
    }
    Ok(writer)
}

/// Collects a blob of at most `max_bytes`.
pub(crate) async fn collect(mut chunks: BlobStream, max_bytes: u64) -> Result<Bytes, ImageError> {
    let mut bytes = BytesMut::new();
    while let Some(chunk) = chunks.next().await {
        bytes.extend_from_slice(&chunk?);
        if bytes.len() as u64 > max_bytes {
            return Err(ImageError::Invalid(format!("the image manifest is larger than {max_bytes} bytes")));
        }
    }
    Ok(bytes.freeze())
}
