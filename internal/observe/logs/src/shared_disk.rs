//! Serializes access to a node's log files, and runs it on blocking threads.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use jaco_state::Clock;
use jaco_types::UserError;
use tokio::sync::watch;

use crate::block::Entry;
use crate::disk::{Disk, LineBatch, LogStreamId, Options};
use crate::error::LogError;

/// For each log stream, the next sequence number that a reader needs.
pub(crate) type Cursor = BTreeMap<String, u64>;

/// A read of new lines takes about this much from each log stream, so that a noisy one does not delay the others.
const READ_BYTES_PER_STREAM: usize = 256 << 10;
/// The approximate total size of a read of new lines.
const READ_BYTES: usize = 2 << 20;

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct SharedDisk(Arc<Inner>);

struct Inner {
    options: Options,
    clock: Arc<dyn Clock>,
    /// `None` until first use.
    disk: Mutex<Option<Disk>>,
    appended: watch::Sender<()>,
}

impl SharedDisk {
    pub(crate) fn new(options: Options, clock: Arc<dyn Clock>) -> SharedDisk {
        SharedDisk(Arc::new(Inner { options, clock, disk: Mutex::default(), appended: watch::Sender::default() }))
    }

    /// Runs `work` with exclusive access to the disk. It runs to completion even if the future is dropped.
    pub(crate) async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Disk) -> io::Result<T> + Send + 'static,
    ) -> Result<T, UserError> {
        let shared = self.clone();
        blocking(move || shared.locked(work)).await
    }

    fn locked<T>(&self, work: impl FnOnce(&mut Disk) -> io::Result<T>) -> io::Result<T> {
        let Inner { options, clock, disk, .. } = &*self.0;
        match &mut *disk.lock().unwrap_or_else(PoisonError::into_inner) {
            Some(disk) => work(disk),
            unopened => work(unopened.insert(Disk::open(options.clone(), clock.now_ms())?)),
        }
    }

    pub(crate) async fn append(&self, batch: LineBatch) -> Result<(), UserError> {
        self.with(|disk| disk.append(batch)).await?;
        self.0.appended.send_replace(());
        Ok(())
    }

    /// Returns a receiver that is notified whenever this node's own lines are stored.
    pub(crate) fn appended(&self) -> watch::Receiver<()> {
        self.0.appended.subscribe()
    }

    /// Reads the next lines of the `wanted` log streams after a cursor, in storage order. May omit lines before
    /// `since_ns`. The result contains only log streams that have lines, and is empty if there are no more.
    pub(crate) async fn read_after(
        &self,
        cursor: Cursor,
        since_ns: u64,
        wanted: impl Fn(&LogStreamId) -> bool + Send + 'static,
    ) -> Result<Vec<(LogStreamId, Vec<Entry>)>, UserError> {
        let shared = self.clone();
        blocking(move || {
            let mut pending = shared.locked(|disk| {
                let mut pending = Vec::new();
                for (stream_id, log_stream) in disk.log_streams.iter().filter(|(stream_id, _)| wanted(stream_id)) {
                    let number = cursor.get(&stream_id.to_string()).copied().unwrap_or(0);
                    let gap = log_stream.eviction_gap().filter(|gap| gap.number >= number);
                    pending.extend(
                        log_stream.part_from(number, since_ns)?.map(|part| (stream_id.clone(), number, gap, part)),
                    );
                }
                Ok(pending)
            })?;
            // Log streams with few new lines come first.
            pending.sort_by_key(|(_, number, _, part)| part.span.next.saturating_sub(part.span.first.max(*number)));
            let mut read = Vec::new();
            let mut bytes = 0;
            for (stream_id, number, gap, part) in pending {
                let entries = Vec::from_iter(gap.into_iter().chain(part.entries_from(number, READ_BYTES_PER_STREAM)?));
                bytes += entries.iter().map(|entry| entry.line.text.len() + 1).sum::<usize>();
                if !entries.is_empty() {
                    read.push((stream_id, entries));
                }
                if bytes >= READ_BYTES {
                    break;
                }
            }
            Ok(read)
        })
        .await
    }
}

/// Runs file I/O on a blocking thread.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, UserError> {
    let outcome = tokio::task::spawn_blocking(work).await.map_err(io::Error::other).and_then(|result| result);
    Ok(outcome.map_err(LogError::from)?)
}
