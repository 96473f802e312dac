//! Keeps all series of a node, its own and its copies, within their room and their time. Blocks.

use std::collections::btree_map::Entry as Slot;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use jaco_types::{DeploymentName, LogLine, LogStream, NodeId, ServiceName};

use crate::block::{Entry, Position, Source, State};
use crate::series::Series;

/// The logs keep this much on a disk that something else has filled, so that the newest lines can tell why.
const LEAST_QUOTA_BYTES: u64 = 8 << 20;
/// With less free no line is stored. It is twice what the store must have for a write.
const LEAST_FREE_BYTES: u64 = 64 << 20;
const HOUR_NS: u64 = 3_600_000_000_000;

/// Where the logs are, and what they may take.
#[derive(Clone)]
pub struct Options {
    /// It is made at the first use.
    pub folder: PathBuf,
    /// For the node's own lines and its copies together.
    pub quota_bytes: u64,
    /// Older lines are deleted within a day.
    pub retention: Duration,
    /// Measures the disk of the folder.
    pub space: Arc<dyn Fn() -> Space + Send + Sync>,
}

/// The room on a disk, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct Space {
    /// What is free now.
    pub free: u64,
    /// What the logs must leave free.
    pub reserve: u64,
}

/// Names a series. Its text is the name of its folder, and its key in a cursor.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SeriesName {
    pub(crate) deployment: DeploymentName,
    pub(crate) service: ServiceName,
    /// The node on which the lines were printed.
    pub(crate) origin: NodeId,
}

impl fmt::Display for SeriesName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}@{}", self.deployment, self.service, self.origin)
    }
}

impl SeriesName {
    pub(crate) fn parse(text: &str) -> Option<SeriesName> {
        let [deployment, service, origin] = Vec::from_iter(text.split('@')).try_into().ok()?;
        Some(SeriesName {
            deployment: DeploymentName::new(deployment).ok()?,
            service: ServiceName::new(service).ok()?,
            origin: NodeId(u64::from_str_radix(origin, 16).ok()?),
        })
    }
}

/// New lines of one container.
#[derive(Clone)]
pub(crate) struct Printed {
    pub(crate) series: SeriesName,
    pub(crate) source: Arc<Source>,
    pub(crate) lines: Vec<LogLine>,
    /// Where a gap among them begins: the time of the container's last stored line, or of its start.
    pub(crate) gap_since_ns: u64,
    /// The engine id of the container, and its position after these lines.
    pub(crate) position: Option<(String, Position)>,
}

pub(crate) struct Disk {
    options: Options,
    pub(crate) series: BTreeMap<SeriesName, Series>,
    /// The least number of a new line: the time of the start in microseconds. So no number is given twice, even if the disk has lost its
    /// newest lines, while a copy or a reader's cursor still knows them.
    least_number: u64,
    /// Whether the disk had room for lines when it was last measured.
    had_room: bool,
}

impl Disk {
    pub(crate) fn open(options: Options, now_ms: u64) -> io::Result<Disk> {
        jaco_fs::create_private_directory(&options.folder)?;
        let folders = std::fs::read_dir(&options.folder)?;
        let mut disk =
            Disk { options, series: BTreeMap::new(), least_number: now_ms.saturating_mul(1000), had_room: false };
        for folder in folders {
            if let Some(name) = folder?.file_name().to_str().and_then(SeriesName::parse) {
                disk.series_mut(&name)?;
            }
        }
        Ok(disk)
    }

    fn series_mut(&mut self, name: &SeriesName) -> io::Result<&mut Series> {
        let segment_bytes = (self.options.quota_bytes / 1024).clamp(64 << 10, 4 << 20);
        Ok(match self.series.entry(name.clone()) {
            Slot::Occupied(known) => known.into_mut(),
            Slot::Vacant(new) => new.insert(Series::open(self.options.folder.join(name.to_string()), segment_bytes)?),
        })
    }

    /// The room that all series take.
    pub(crate) fn bytes(&self) -> u64 {
        self.series.values().map(Series::bytes).sum()
    }

    /// Numbers and stores lines of this node.
    pub(crate) fn append(&mut self, printed: Printed) -> io::Result<()> {
        let least_number = self.least_number;
        let series = self.writable(&printed.series)?;
        let numbers = series.next().max(least_number)..;
        let entry = |(line, number): (LogLine, u64)| {
            let since_ns =
                if line.stream == LogStream::Lost { printed.gap_since_ns.min(line.time_ns) } else { line.time_ns };
            Entry { since_ns, ..Entry::new(number, &printed.source, line) }
        };
        let entries = Vec::from_iter(printed.lines.into_iter().zip(numbers).map(entry));
        series.append(&entries, State { positions: printed.position.into_iter().collect(), ..State::default() })
    }

    /// Stores the lines of another node that it does not have yet. Returns the number from which on it has none.
    pub(crate) fn append_copy(&mut self, name: &SeriesName, mut entries: Vec<Entry>) -> io::Result<u64> {
        let next = self.series.get(name).map_or(0, Series::next);
        entries.retain(|entry| entry.number >= next);
        if entries.is_empty() {
            return Ok(next);
        }
        let series = self.writable(name)?;
        series.append(&entries, State::default())?;
        Ok(series.next())
    }

    /// Room is made before a series begins a journal. Until the next one it grows by little.
    fn writable(&mut self, name: &SeriesName) -> io::Result<&mut Series> {
        if !self.had_room || self.series.get(name).is_none_or(Series::has_full_journal) {
            self.check_room()?;
        }
        self.series_mut(name)
    }

    /// Deletes lines until the rest fits.
    ///
    /// Errors: [`ErrorKind::StorageFull`] if no more may be stored.
    pub(crate) fn check_room(&mut self) -> io::Result<()> {
        let Space { free, reserve } = (self.options.space)();
        let possible = (self.bytes().saturating_add(free)).saturating_sub(reserve.max(LEAST_FREE_BYTES));
        let allowed = self.options.quota_bytes.min(possible.max(LEAST_QUOTA_BYTES));
        self.had_room = false;
        while self.bytes() > allowed
            && let Some(series) = self.next_to_evict().and_then(|name| self.series.get_mut(&name))
        {
            series.evict_oldest()?;
        }
        self.had_room = (self.options.space)().free >= LEAST_FREE_BYTES;
        if self.had_room { Ok(()) } else { Err(ErrorKind::StorageFull.into()) }
    }

    /// The series with the oldest lines of the service that takes the most room. So a service within its equal share loses no line.
    fn next_to_evict(&self) -> Option<SeriesName> {
        let with_lines = || self.series.iter().filter_map(|(name, series)| Some((name, series, series.oldest()?)));
        let mut by_service: BTreeMap<_, u64> = BTreeMap::new();
        for (name, series, _) in with_lines() {
            *by_service.entry((&name.deployment, &name.service)).or_default() += series.bytes();
        }
        let (largest, _) = by_service.into_iter().max_by_key(|(_, bytes)| *bytes)?;
        let of_largest = with_lines().filter(|(name, ..)| (&name.deployment, &name.service) == largest);
        of_largest.min_by_key(|(.., oldest)| oldest.latest_ns).map(|(name, ..)| name.clone())
    }

    /// Deletes lines that have had their time. It must be called once an hour.
    ///
    /// A clock that is far ahead must not take all lines at once. So a call deletes at most the oldest segment, and those that end within
    /// a day after it.
    pub(crate) fn expire(&mut self, now_ms: u64) -> io::Result<()> {
        let now_ns = now_ms.saturating_mul(1_000_000);
        let due_ns = now_ns.saturating_sub(u64::try_from(self.options.retention.as_nanos()).unwrap_or(u64::MAX));
        // A full disk must not keep lines from being deleted.
        let closed =
            self.series.values_mut().try_for_each(|series| series.close_before(now_ns.saturating_sub(24 * HOUR_NS)));
        let oldest_ns = self.series.values().filter_map(Series::first_end_ns).min();
        let before_ns = oldest_ns.map_or(due_ns, |oldest_ns| due_ns.min(oldest_ns.saturating_add(24 * HOUR_NS)));
        let mut spent = Vec::new();
        for (name, series) in &mut self.series {
            series.delete_before(before_ns)?;
            if series.delete_if_spent()? {
                // Copies and cursors still know its numbers.
                self.least_number = self.least_number.max(series.next());
                spent.push(name.clone());
            }
        }
        self.series.retain(|name, _| !spent.contains(name));
        closed
    }

    /// How far a container's log is stored. After a restore of the cluster that may be known to a series of this node's former id.
    pub(crate) fn position(&mut self, container: &str) -> Option<Position> {
        let known = self.series.values_mut().filter_map(|series| series.positions().get(container).copied());
        known.max_by_key(|position| position.latest_ns)
    }

    /// See [`Series::positions_lost_at_ns`].
    pub(crate) fn positions_lost_at_ns(&self, name: &SeriesName) -> u64 {
        self.series.get(name).map_or(0, Series::positions_lost_at_ns)
    }

    /// Forgets the positions of all other containers.
    pub(crate) fn keep_positions(&mut self, containers: &BTreeSet<String>) {
        for series in self.series.values_mut() {
            series.positions().retain(|id, _| containers.contains(id));
        }
    }
}
