//! Manages one history file per subject (the node, or a service, volume or route). Blocking.
//!
//! A file starts with [`MAGIC`] and the subject's text, padded with zeros to [`HEADER_BYTES`], followed by the ring
//! buffers. It is never synced: a row that is torn by a power failure fails its checksum.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use jaco_fs::{create_private_directory, if_present};
use twox_hash::XxHash3_128;

use crate::ring::{MONTH_RING, RING_BUFFERS, RingBuffer, Row};
use crate::sample::Sample;
use crate::subject::Subject;

const MAGIC: &str = "JUH1 ";
const HEADER_BYTES: usize = 2048;
/// The maximum number of history files. Each is at most 288 KiB.
pub(crate) const MAX_SUBJECTS: usize = 1000;
/// At the subject limit, a subject without a sample for this long is evicted in favor of a new one.
const IDLE_MS: u64 = 3_600_000;
const MONTH_MS: u64 = 30 * 24 * 3_600_000;

pub(crate) struct Files {
    dir: PathBuf,
    /// The time of each subject's last written sample. `None` until the directory has been read.
    last_samples: Option<BTreeMap<Subject, u64>>,
}

impl Files {
    pub(crate) fn new(dir: PathBuf) -> Files {
        Files { dir, last_samples: None }
    }

    fn path(&self, subject: &Subject) -> PathBuf {
        let hash = XxHash3_128::oneshot(subject.to_text().as_bytes());
        self.dir.join(format!("{}-{hash:032x}", subject.kind.as_str()))
    }

    /// Returns the subjects that have a file, each with the time of its last sample.
    pub(crate) fn subjects(&mut self) -> io::Result<&mut BTreeMap<Subject, u64>> {
        let known = match self.last_samples.take() {
            Some(known) => known,
            None => list(&self.dir)?,
        };
        Ok(self.last_samples.insert(known))
    }

    /// Returns the rows that the ring buffer holds for these slots (time steps, numbered from the Unix epoch).
    pub(crate) fn read(&self, subject: &Subject, ring: RingBuffer, slots: Range<u64>) -> io::Result<Vec<(u64, Row)>> {
        let Some(file) = if_present(File::open(self.path(subject)))? else { return Ok(Vec::new()) };
        let row_bytes = Row::bytes(subject.kind.quantities().len());
        let mut bytes = vec![0; row_bytes * ring.rows as usize];
        read_available(&file, &mut bytes, offset(ring.row_of(0), row_bytes))?;
        let row = |slot| Some((slot, Row::decode(bytes.chunks(row_bytes).nth((slot % ring.rows) as usize)?, slot)?));
        Ok(slots.filter_map(row).collect())
    }

    /// Adds samples to the ring buffers, and deletes files without data from the last month.
    pub(crate) fn write(&mut self, samples: &[Sample]) -> io::Result<()> {
        let Some(now_ms) = samples.last().map(|sample| sample.time_ms) else { return Ok(()) };
        create_private_directory(&self.dir)?;
        let mut by_subject: BTreeMap<&Subject, Vec<(u64, &Row)>> = BTreeMap::new();
        for sample in samples {
            for (subject, row) in &sample.rows {
                by_subject.entry(subject).or_default().push((sample.time_ms, row));
            }
        }
        // Write the subjects that already have a file first, so that none of them counts as idle.
        let known = self.subjects()?;
        let (known, new): (Vec<_>, Vec<_>) =
            by_subject.into_iter().partition(|(subject, _)| known.contains_key(subject));
        for (subject, rows) in known.into_iter().chain(new) {
            if self.admit(subject, now_ms)? {
                write_rows(&self.path(subject), subject, &rows, now_ms)?;
                self.subjects()?.insert(subject.clone(), now_ms);
            }
        }
        let month_ago_ms = now_ms.saturating_sub(MONTH_RING.length_ms());
        if self.subjects()?.values().any(|last_ms| *last_ms < month_ago_ms) && self.has_seen_month_before(now_ms)? {
            while self.delete_oldest(month_ago_ms)? {}
        }
        Ok(())
    }

    /// Returns whether the node's longest ring buffer has 30 days of samples before `now_ms`. A forward clock jump
    /// cannot make this true.
    fn has_seen_month_before(&self, now_ms: u64) -> io::Result<bool> {
        let end = now_ms / MONTH_RING.slot_ms;
        let rows = self.read(&Subject::NODE, MONTH_RING, end.saturating_sub(MONTH_RING.rows)..end)?;
        Ok(rows.len() as u64 * MONTH_RING.slot_ms >= MONTH_MS)
    }

    /// Evicts an idle subject if necessary. Returns whether the subject may have a file.
    fn admit(&mut self, subject: &Subject, now_ms: u64) -> io::Result<bool> {
        if MAGIC.len() + subject.to_text().len() >= HEADER_BYTES {
            return Ok(false);
        }
        let known = self.subjects()?;
        if known.contains_key(subject) || known.len() < MAX_SUBJECTS {
            return Ok(true);
        }
        self.delete_oldest(now_ms.saturating_sub(IDLE_MS))
    }

    /// Deletes the least recently sampled subject if its last sample is older than `before_ms`. Returns whether it did.
    fn delete_oldest(&mut self, before_ms: u64) -> io::Result<bool> {
        let oldest = self.subjects()?.iter().min_by_key(|(_, last_ms)| **last_ms);
        let oldest = oldest.filter(|(_, last_ms)| **last_ms < before_ms).map(|(subject, _)| subject.clone());
        let Some(subject) = oldest else { return Ok(false) };
        self.subjects()?.remove(&subject);
        fs::remove_file(self.path(&subject)).map(|()| true)
    }
}

/// Returns the subjects in the directory, each with its file's modification time. A file with a corrupt header is
/// skipped until its subject gets another sample.
fn list(dir: &Path) -> io::Result<BTreeMap<Subject, u64>> {
    let Some(entries) = if_present(fs::read_dir(dir))? else { return Ok(BTreeMap::new()) };
    let describe = |path: PathBuf| {
        let file = File::open(path).ok()?;
        let mut header = String::new();
        let modified = file.metadata().ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
        file.take(HEADER_BYTES as u64).read_to_string(&mut header).ok()?;
        Some((Subject::from_text(header.strip_prefix(MAGIC)?.trim_end_matches('\0'))?, modified.as_millis() as u64))
    };
    Ok(entries.filter_map(|entry| describe(entry.ok()?.path())).collect())
}

fn offset(row: u64, row_bytes: usize) -> u64 {
    HEADER_BYTES as u64 + row * row_bytes as u64
}

/// Reads into the buffer, leaving the part beyond the end of the file unchanged.
fn read_available(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<()> {
    match file.read_exact_at(buffer, offset) {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(()),
        read => read,
    }
}

fn write_rows(path: &Path, subject: &Subject, rows: &[(u64, &Row)], now_ms: u64) -> io::Result<()> {
    let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
    let mut header = format!("{MAGIC}{}", subject.to_text()).into_bytes();
    header.resize(HEADER_BYTES, 0);
    file.write_all_at(&header, 0)?;
    let row_bytes = Row::bytes(subject.kind.quantities().len());
    for ring in RING_BUFFERS {
        let mut by_slot: BTreeMap<u64, Row> = BTreeMap::new();
        for (time_ms, row) in rows {
            by_slot.entry(time_ms / ring.slot_ms).or_default().add(row);
        }
        for (slot, mut row) in by_slot {
            let (mut stored, row_offset) = (vec![0; row_bytes], offset(ring.row_of(slot), row_bytes));
            read_available(&file, &mut stored, row_offset)?;
            row.add(&Row::decode(&stored, slot).unwrap_or_default());
            file.write_all_at(&row.encode(slot), row_offset)?;
        }
    }
    file.set_modified(UNIX_EPOCH + Duration::from_millis(now_ms))
}
