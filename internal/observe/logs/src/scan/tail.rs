//! Finds the blocks that contain the last N lines of each tail group (a replica, or a service's former replicas), by
//! scanning backward in time. Blocking.
//!
//! This only counts lines. The scan then reads the blocks forward, so a tail of any length uses little memory.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::io;

use jaco_types::LogStream;

use super::{Content, Unread, matching_entries, pieces};
use crate::query::Query;

/// The line counts of one tail group in the chosen blocks.
#[derive(Default)]
struct Count {
    total: u64,
    /// The lines that are later than any unread line.
    certain: u64,
    /// The other lines: for each block, their earliest timestamp and their count.
    uncertain: BinaryHeap<(u64, u64)>,
}

pub(super) struct Tail {
    lines: u64,
    /// Keyed by latest timestamp. The second number only breaks ties.
    unread: BTreeMap<(u64, u64), Unread>,
    serial: u64,
    counts: BTreeMap<String, Count>,
    chosen: Vec<Unread>,
}

impl Tail {
    pub(super) fn new(lines: u32, unread: Vec<Unread>) -> Tail {
        let mut tail = Tail {
            lines: lines.into(),
            unread: BTreeMap::new(),
            serial: 0,
            counts: BTreeMap::new(),
            chosen: Vec::new(),
        };
        tail.add(unread);
        tail
    }

    fn add(&mut self, unread: Vec<Unread>) {
        for unread in unread {
            self.serial += 1;
            self.unread.insert((unread.span.latest_ns, self.serial), unread);
        }
    }

    /// Returns whether a group has enough lines after `after_ns`, which must not increase between calls.
    fn is_full(&mut self, group: &str, after_ns: u64) -> bool {
        let Some(count) = self.counts.get_mut(group) else { return self.lines == 0 };
        while let Some(&(_, lines)) = count.uncertain.peek().filter(|(earliest_ns, _)| *earliest_ns > after_ns) {
            count.certain += lines;
            count.uncertain.pop();
        }
        count.certain >= self.lines
    }

    /// Processes the latest unread file or block. Returns whether there was one.
    pub(super) fn step_back(&mut self, query: &Query) -> io::Result<bool> {
        let Some((_, unread)) = self.unread.pop_last() else { return Ok(false) };
        let service = unread.log_stream.service.as_str();
        let group_of = |replica| query.tail_group(service, replica);
        let groups_in_block = match &unread.content {
            Content::Block(block) => {
                block.header.sources.iter().filter_map(|source| group_of(&source.replica)).collect()
            }
            Content::Part(part) => match part.replicas() {
                Some(replicas) => replicas.iter().filter_map(|replica| group_of(replica)).collect(),
                None => query.tail_groups(service),
            },
            Content::Line(_) => query.tail_groups(service),
        };
        let incomplete = groups_in_block.into_iter().filter(|group| !self.is_full(group, unread.span.latest_ns));
        let incomplete = BTreeSet::from_iter(incomplete.map(str::to_owned));
        if incomplete.is_empty() {
            return Ok(true);
        }
        let entries = match &unread.content {
            Content::Part(part) => {
                return pieces(&unread.log_stream, part, query).map(|pieces| self.add(pieces)).map(|()| true);
            }
            Content::Block(block) => matching_entries(block, query)?,
            Content::Line(line) => vec![line.clone()],
        };
        let mut found: BTreeMap<&String, (u64, u64)> = BTreeMap::new();
        for entry in entries.iter().filter(|entry| entry.line.stream != LogStream::Lost) {
            if let Some(group) =
                query.tail_group(service, &entry.source.replica).and_then(|group| incomplete.get(group))
            {
                let (earliest_ns, lines) = found.entry(group).or_insert((u64::MAX, 0));
                (*earliest_ns, *lines) = ((*earliest_ns).min(entry.line.time_ns), *lines + 1);
            }
        }
        for (group, (earliest_ns, lines)) in found {
            let count = self.counts.entry(group.clone()).or_default();
            count.total += lines;
            count.uncertain.push((earliest_ns, lines));
        }
        if !entries.is_empty() {
            self.chosen.push(Unread { groups: Some(incomplete), ..unread });
        }
        Ok(true)
    }

    /// Returns the chosen blocks, and the number of surplus lines in them for each group.
    pub(super) fn finish(self) -> (Vec<Unread>, BTreeMap<String, u64>) {
        let surplus = self.counts.into_iter().map(|(group, count)| (group, count.total.saturating_sub(self.lines)));
        (self.chosen, surplus.collect())
    }
}
