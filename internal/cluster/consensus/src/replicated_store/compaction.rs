//! Writes snapshots when the log has grown, and purges log entries that are no longer needed.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;

use super::Inner;
use crate::data_dir::is_disk_full;
use crate::runtime::{Runtime, blocking};

/// The delay between snapshot attempts while the disk is full.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Writes a snapshot whenever the log has grown enough, until the store stops. Any error other than a full disk is
/// fatal.
pub(super) async fn run<R: Runtime>(inner: Arc<Inner<R>>) {
    let mut stopping = inner.stopping.subscribe();
    loop {
        tokio::select! {
            biased;
            () = inner.machine.snapshot_due.notified() => {}
            _ = stopping.wait_for(|stopping| *stopping) => return,
        }
        match compact(&inner).await {
            Ok(()) => {}
            Err(error) if is_disk_full(&error) => {
                tracing::warn!(%error, "not enough disk space for a Raft snapshot; the log keeps growing until a retry succeeds");
                tokio::select! {
                    biased;
                    () = tokio::time::sleep(RETRY_DELAY) => inner.machine.snapshot_due.notify_one(),
                    _ = stopping.wait_for(|stopping| *stopping) => return,
                }
            }
            Err(_) if inner.has_failed() => return,
            Err(error) => return inner.fail(format!("cannot write a Raft snapshot: {error}")),
        }
    }
}

/// Writes a snapshot, hands it to Raft, and purges the log up to the end of the previous snapshot.
pub(super) async fn compact<R: Runtime>(inner: &Arc<Inner<R>>) -> io::Result<()> {
    let machine = inner.machine.clone();
    let previous = machine.snapshot_index();
    let snapshot = blocking(machine.snapshots.blocks(), move || machine.write_snapshot()).await?;
    // Nothing has been applied yet, so there is nothing to purge.
    let Some(last) = snapshot.meta.last else { return Ok(()) };
    inner.machine.prepare(snapshot);
    inner.raft.trigger().snapshot().await.map_err(io::Error::other)?;
    let mut metrics = inner.raft.metrics();
    let mut stopping = inner.stopping.subscribe();
    while metrics.borrow_watched().snapshot.is_none_or(|known| known.index < last.index) {
        tokio::select! {
            biased;
            changed = metrics.changed() => changed.map_err(|_| io::Error::other("Raft has stopped"))?,
            _ = stopping.wait_for(|stopping| *stopping) => return Err(io::Error::other("the state store is shutting down")),
        }
        metrics.borrow_watched().running_state.as_ref().map_err(|fatal| io::Error::other(fatal.to_string()))?;
    }
    match purge_limit(previous, last.index, inner.limits.retained_entries) {
        Some(upto) => inner.raft.trigger().purge_log(upto).await.map_err(io::Error::other),
        None => Ok(()),
    }
}

/// Returns the index up to which the log can be purged, if the newest snapshot ends at `newest` and the one before it
/// at `previous`.
///
/// Entries after the previous snapshot are retained, so that the state can be rebuilt if the newest snapshot becomes
/// unreadable. The last `retained` entries before the end of the newest snapshot are retained too, for followers that
/// are slightly behind.
fn purge_limit(previous: Option<u64>, newest: u64, retained: u64) -> Option<u64> {
    let previous = previous.filter(|previous| *previous < newest)?;
    newest.checked_sub(retained).map(|upto| upto.min(previous))
}

#[cfg(test)]
mod tests {
    use super::purge_limit;

    #[test]
    fn the_log_reaches_back_to_the_snapshot_before_the_newest() {
        // (previous, newest, kept) -> purged up to
        let cases = [
            ((None, 500, 10), None, "there is only one: the log alone can take its place"),
            ((Some(300), 500, 10), Some(300), "the usual case"),
            ((Some(495), 500, 10), Some(490), "a follower may need them"),
            ((Some(500), 500, 10), None, "nothing was applied since the last one"),
            ((Some(3), 5, 10), None, "all are kept"),
        ];
        for ((previous, newest, retained), expected, why) in cases {
            assert_eq!(purge_limit(previous, newest, retained), expected, "{why}");
        }
    }
}
