//! Looks up log entries by index: recent ones in memory, the others by their location on disk. Does no I/O.

use std::collections::VecDeque;
use std::ops::Range;

use super::record::{LogEntry, LogId};

/// The location of an entry's encoded record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Location {
    /// Segment number.
    pub segment: u64,
    /// Offset of its frame in the segment.
    pub offset: u32,
    /// Length of its frame.
    pub length: u32,
}

#[derive(Debug)]
struct IndexedEntry {
    id: LogId,
    location: Option<Location>,
    entry: Option<LogEntry>,
}

/// The result of an entry lookup.
#[derive(Debug)]
pub(crate) enum Lookup {
    /// The entry itself.
    Cached(LogEntry),
    /// Where to read the entry from.
    Stored(LogId, Location),
}

/// All entries of the log, by index, without gaps.
#[derive(Debug, Default)]
pub(crate) struct Index {
    first: u64,
    slots: VecDeque<IndexedEntry>,
    purged: Option<LogId>,
    cached_bytes: u64,
    /// Entries before this index are no longer in the cache.
    uncached_before: u64,
}

impl Index {
    /// Returns the newest entry, or the last purged one if the log is empty.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.slots.back().map(|slot| slot.id).or(self.purged)
    }

    /// Returns the last purged entry.
    pub(crate) fn purged(&self) -> Option<LogId> {
        self.purged
    }

    /// Returns the number of entries.
    pub(crate) fn len(&self) -> u64 {
        self.slots.len() as u64
    }

    /// Appends an entry. Returns false if its index does not follow the last one.
    pub(crate) fn append(&mut self, entry: LogEntry) -> bool {
        let size = entry.approximate_size();
        let added = self.push(IndexedEntry { id: entry.id, location: None, entry: Some(entry) });
        if added {
            self.cached_bytes += size;
        }
        added
    }

    /// Appends an entry that is only on disk. Returns false if its index does not follow the last one.
    pub(crate) fn append_stored(&mut self, id: LogId, location: Location) -> bool {
        self.push(IndexedEntry { id, location: Some(location), entry: None })
    }

    fn push(&mut self, slot: IndexedEntry) -> bool {
        match self.last() {
            Some(last) if slot.id.index != last.index + 1 => return false,
            // An empty log may start at any index, because the earlier entries came in a snapshot.
            Some(_) | None => {}
        }
        if self.slots.is_empty() {
            self.first = slot.id.index;
        }
        self.slots.push_back(slot);
        true
    }

    /// Drops the entries after `after`.
    pub(crate) fn truncate(&mut self, after: Option<LogId>) {
        while self.slots.back().is_some_and(|slot| after.is_none_or(|after| slot.id.index > after.index)) {
            if let Some(entry) = self.slots.pop_back().and_then(|slot| slot.entry) {
                self.cached_bytes -= entry.approximate_size();
            }
        }
    }

    /// Drops the entries up to and including `upto`.
    pub(crate) fn purge(&mut self, upto: LogId) {
        if self.purged.is_some_and(|purged| purged.index >= upto.index) {
            return;
        }
        while self.slots.front().is_some_and(|slot| slot.id.index <= upto.index) {
            self.first += 1;
            if let Some(entry) = self.slots.pop_front().and_then(|slot| slot.entry) {
                self.cached_bytes -= entry.approximate_size();
            }
        }
        self.purged = Some(upto);
    }

    /// Records where entries were written, then evicts the oldest written entries until the cache fits into
    /// `cache_bytes`.
    pub(crate) fn mark_written(&mut self, written: &[(LogId, Location)], cache_bytes: u64) {
        for (id, location) in written {
            if let Some(slot) = self.slot_mut(id.index)
                && slot.id == *id
            {
                slot.location = Some(*location);
            }
        }
        let mut at = self.uncached_before.max(self.first);
        while self.cached_bytes > cache_bytes {
            let Some(slot) = self.slot_mut(at) else { break };
            if slot.location.is_none() {
                break;
            }
            if let Some(entry) = slot.entry.take() {
                self.cached_bytes -= entry.approximate_size();
            }
            at += 1;
        }
        self.uncached_before = at;
    }

    fn slot_mut(&mut self, index: u64) -> Option<&mut IndexedEntry> {
        let at = index.checked_sub(self.first)?;
        self.slots.get_mut(usize::try_from(at).ok()?)
    }

    /// Returns the entries in a range: as many as fit into about `max_bytes`, but at least one.
    pub(crate) fn find(&self, range: Range<u64>, max_bytes: u64) -> Vec<Lookup> {
        let mut bytes = 0;
        let mut found = Vec::new();
        let skip = usize::try_from(range.start.saturating_sub(self.first)).unwrap_or(usize::MAX);
        for slot in self.slots.iter().skip(skip).take_while(|slot| slot.id.index < range.end) {
            let (size, item) = match (&slot.entry, slot.location) {
                (Some(entry), _) => (entry.approximate_size(), Lookup::Cached(entry.clone())),
                (None, Some(location)) => (u64::from(location.length), Lookup::Stored(slot.id, location)),
                // Entries are evicted from the cache only after they have been written.
                (None, None) => break,
            };
            if !found.is_empty() && bytes + size > max_bytes {
                break;
            }
            bytes += size;
            found.push(item);
        }
        found
    }
}
