//! Selects the snapshot that a node starts from, and removes files left by crashes.
//!
//! The log is retained from the end of the second newest snapshot (`replicated_store/compaction.rs`). If the newest
//! snapshot is unreadable, the second newest and the log after it therefore yield the same state. A snapshot received
//! from another node has no such fallback, because the log lacks the entries between the older snapshots and the
//! received one.

use std::io;

use jaco_state::{SnapshotError, StateMachine};

use super::{
    EXTENSION, PART_EXTENSION, SnapshotOpenError, SnapshotStore, StoredSnapshot, UNREADABLE_EXTENSION, file_name,
    with_causes,
};

impl SnapshotOpenError {
    /// Returns whether the file is corrupt, so that an older snapshot may replace it. A file from another version,
    /// another cluster or before a cluster restore is intact, and must not be skipped.
    fn is_corruption(&self) -> bool {
        match self {
            SnapshotOpenError::Io { .. } | SnapshotOpenError::Corrupt { .. } => true,
            SnapshotOpenError::State { source, .. } => match source {
                SnapshotError::NotASnapshot
                | SnapshotError::Truncated
                | SnapshotError::Corrupt { .. }
                | SnapshotError::Io(_) => true,
                SnapshotError::NewerFormat { .. } | SnapshotError::Unknown { .. } => false,
            },
            SnapshotOpenError::OtherFormat { .. }
            | SnapshotOpenError::WrongIncarnation { .. }
            | SnapshotOpenError::NoFallback { .. } => false,
        }
    }
}

impl SnapshotStore {
    /// Loads the snapshot to start from, and its state. Returns `None` if no snapshot can be used. `purged` is the
    /// index up to which the log was purged.
    ///
    /// This is normally the newest snapshot. If that is corrupt, an older one (or the log alone) is used instead,
    /// provided that the log still has all later entries. The corrupt file is then renamed.
    pub(crate) fn load(
        &self,
        purged: Option<u64>,
    ) -> Result<Option<(StateMachine, StoredSnapshot)>, SnapshotOpenError> {
        let io_error = |source| SnapshotOpenError::Io { path: self.storage.location(""), source };
        let names = self.list(EXTENSION).map_err(io_error)?;
        let mut unreadable: Vec<(&str, SnapshotOpenError)> = Vec::new();
        let mut found = None;
        for name in names.iter().rev() {
            match self.read(name) {
                Ok(read) => {
                    found = Some(read);
                    break;
                }
                Err(error) if error.is_corruption() => unreadable.push((name, error)),
                Err(error) => return Err(error),
            }
        }
        let end = found.as_ref().map(|(_, snapshot)| snapshot.meta.position().0);
        let covers_purged_entries = purged.is_none_or(|purged| end.is_some_and(|end| end >= purged));
        if !covers_purged_entries && !unreadable.is_empty() {
            let (_, newest) = unreadable.swap_remove(0);
            return Err(SnapshotOpenError::NoFallback { newest: Box::new(newest), purged: purged.unwrap_or(0) });
        }
        for (name, error) in unreadable {
            tracing::error!(
                error = with_causes(&error),
                from = end,
                "cannot read a Raft snapshot; falling back to an older state and replaying the log"
            );
            self.mark_unreadable(name).map_err(io_error)?;
        }
        self.remove_stale_parts(found.as_ref().map(|(_, snapshot)| snapshot)).map_err(io_error)?;
        Ok(found)
    }

    fn mark_unreadable(&self, name: &str) -> io::Result<()> {
        let stem = name.strip_suffix(EXTENSION).unwrap_or(name);
        self.storage.rename(name, &format!("{stem}{UNREADABLE_EXTENSION}"))
    }

    /// Removes partially received snapshots that are no longer useful. The newest one is kept while it is ahead of this
    /// node's own snapshot, so that its transfer can resume.
    fn remove_stale_parts(&self, local_snapshot: Option<&StoredSnapshot>) -> io::Result<()> {
        let local_snapshot = local_snapshot.map(|snapshot| file_name(&snapshot.meta)).unwrap_or_default();
        let newest = self.list(PART_EXTENSION)?.pop().unwrap_or_default();
        self.remove_all(PART_EXTENSION, |part| part < local_snapshot.as_str() || part < newest.as_str())
    }
}
