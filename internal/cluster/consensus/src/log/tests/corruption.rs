//! Tests opening a corrupt log: a torn tail is truncated, whereas unreadable acknowledged data is an error and changes
//! no file.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use prost::Message;

use super::super::frame::{FRAME_HEADER, encode_frame, read_frame};
use super::super::record::{Record, RecordKind};
use super::super::segment::{SEGMENT_HEADER, segment_path};
use super::super::{FileLog, LogOpenError, LogStorage, LogWrite};
use super::{append, entry, id, options, write};

type Files = BTreeMap<PathBuf, Vec<u8>>;

fn read_all(directory: &Path) -> Files {
    fs::read_dir(directory)
        .unwrap()
        .map(|file| file.unwrap().path())
        .map(|path| (path.clone(), fs::read(path).unwrap()))
        .collect()
}

fn restore(directory: &Path, files: &Files) {
    for path in read_all(directory).keys() {
        fs::remove_file(path).unwrap();
    }
    for (path, content) in files {
        fs::write(path, content).unwrap();
    }
}

/// Returns the files of a cleanly closed log with several segments, whose records prove that all of them were
/// acknowledged.
fn sample(directory: &Path) -> Files {
    let log = FileLog::open(options(directory)).unwrap();
    append(&log, 0..300);
    drop(log);
    let files = read_all(directory);
    assert!(files.len() >= 3, "{} segments are too few for this test", files.len());
    files
}

/// Returns the offsets of a segment's frames, and the end of the last one.
fn frames(content: &[u8], segment: u64) -> (Vec<usize>, usize) {
    let mut offsets = Vec::new();
    let mut at = SEGMENT_HEADER as usize;
    while let Some(frame) = read_frame(content, segment, at, 0) {
        offsets.push(at);
        at = frame.next;
    }
    (offsets, at)
}

fn used(files: &Files) -> Vec<(u64, PathBuf)> {
    let with_frames = |(number, (path, content)): (u64, (&PathBuf, &Vec<u8>))| {
        (!frames(content, number).0.is_empty()).then(|| (number, path.clone()))
    };
    (0..).zip(files.iter()).filter_map(with_frames).collect()
}

fn assert_open_fails(directory: &Path, case: &str) -> LogOpenError {
    let before = read_all(directory);
    let error = FileLog::open(options(directory)).err().unwrap_or_else(|| panic!("{case}: the log opened"));
    assert_eq!(read_all(directory), before, "{case}: files were changed");
    error
}

#[test]
fn a_flipped_bit_in_an_acknowledged_record_is_reported_with_its_location() {
    let directory = tempfile::tempdir().unwrap();
    let files = sample(directory.path());
    for (number, path) in used(&files) {
        let content = &files[&path];
        let (offsets, _) = frames(content, number);
        let is_entry = |at: &&usize| {
            let record = Record::decode(read_frame(content, number, **at, 0).unwrap().body).unwrap();
            matches!(record.kind, Some(RecordKind::Entry(_)))
        };
        let last_entry = *offsets.iter().rev().find(is_entry).unwrap();
        let open = number == used(&files).last().unwrap().0;
        // Corrupt every header field and the body, in frames throughout the segment.
        for frame in offsets.iter().copied().step_by(5).chain(offsets.iter().rev().copied().skip(1).take(3)) {
            for at in [frame, frame + 5, frame + 9, frame + 13, frame + FRAME_HEADER, frame + FRAME_HEADER + 3] {
                // Only markers follow the last entry of the open segment, and padding is ignored.
                let body = read_frame(content, number, frame, 0).unwrap().body.len();
                if open && frame > last_entry || at >= frame + FRAME_HEADER + body {
                    continue;
                }
                let mut corrupt = content.clone();
                corrupt[at] ^= 0x10;
                fs::write(&path, corrupt).unwrap();
                match assert_open_fails(directory.path(), &format!("{} byte {at}", path.display())) {
                    LogOpenError::Corrupt { path: named, offset, .. } => {
                        assert_eq!((named, offset), (path.clone(), frame as u64));
                    }
                    other => panic!("{} byte {at}: {other}", path.display()),
                }
                restore(directory.path(), &files);
            }
        }
    }
    FileLog::open(options(directory.path())).unwrap();
}

#[test]
fn a_segment_truncated_at_any_offset_prevents_opening() {
    let directory = tempfile::tempdir().unwrap();
    let files = sample(directory.path());
    for path in files.keys() {
        let length = files[path].len();
        for keep in [0, 10, 63, 64, 100, 1000, length / 2, length - 1] {
            fs::write(path, &files[path][..keep]).unwrap();
            assert_open_fails(directory.path(), &format!("{} cut to {keep}", path.display()));
            restore(directory.path(), &files);
        }
    }
}

#[test]
fn a_missing_segment_prevents_opening() {
    let directory = tempfile::tempdir().unwrap();
    let files = sample(directory.path());
    let numbers: Vec<u64> = used(&files).into_iter().map(|(number, _)| number).collect();
    for number in &numbers {
        fs::remove_file(segment_path(directory.path(), *number)).unwrap();
        let error = assert_open_fails(directory.path(), &format!("without segment {number}"));
        assert!(!matches!(error, LogOpenError::Io { .. }), "{error}");
        restore(directory.path(), &files);
    }
    // The preallocated segment may be missing, because it is recreated.
    let _ = fs::remove_file(segment_path(directory.path(), numbers.last().unwrap() + 1));
    FileLog::open(options(directory.path())).unwrap();
}

/// Simulates a crash during a write: the log has acknowledged records, their marker, and then the bytes that `torn`
/// produces. Returns the offset of those bytes.
fn crashed(directory: &Path, torn: impl FnOnce(&mut Vec<u8>, u64, u32, u32)) -> usize {
    let log = FileLog::open(options(directory)).unwrap();
    append(&log, 0..20);
    drop(log);
    let path = segment_path(directory, 0);
    let mut content = fs::read(&path).unwrap();
    let (_, end) = frames(&content, 0);
    let mut written = Vec::new();
    torn(&mut written, 0, end as u32, end as u32);
    content[end..end + written.len()].copy_from_slice(&written);
    fs::write(&path, content).unwrap();
    end
}

fn record(index: u64) -> Record {
    RecordKind::Entry(entry(index)).into()
}

#[test]
fn a_torn_tail_of_any_length_is_truncated() {
    let mut frame = Vec::new();
    encode_frame(&mut frame, 0, 0, 0, &record(20));
    let length = frame.len();
    for keep in (1..length).step_by(7).chain([length - 1]) {
        let directory = tempfile::tempdir().unwrap();
        crashed(directory.path(), |buffer, segment, base, durable| {
            encode_frame(buffer, segment, base, durable, &record(20));
            buffer[keep..].fill(0);
        });
        let log = FileLog::open(options(directory.path())).unwrap();
        let complete = log.state().last == Some(id(20));
        // Zeroing the end of a record's padding loses nothing.
        assert!(complete || log.state().last == Some(id(19)), "kept {keep} of {length}: {:?}", log.state().last);
        append(&log, if complete { 21..25 } else { 20..25 });
        drop(log);
        let log = FileLog::open(options(directory.path())).unwrap();
        assert_eq!(log.state().last, Some(id(24)));
    }
}

#[test]
fn a_batch_whose_first_record_is_torn_is_truncated_entirely() {
    let directory = tempfile::tempdir().unwrap();
    crashed(directory.path(), |buffer, segment, base, durable| {
        encode_frame(buffer, segment, base, durable, &record(20));
        let second = buffer.len();
        encode_frame(buffer, segment, base, durable, &record(21));
        buffer[..second].fill(0);
    });
    let log = FileLog::open(options(directory.path())).unwrap();
    assert_eq!(log.state().last, Some(id(19)));
    // The new record ends where the second old one started, and that old record must not be read again.
    write(&log, LogWrite::Append(vec![entry(20)]));
    drop(log);
    let log = FileLog::open(options(directory.path())).unwrap();
    assert_eq!(log.state().last, Some(id(20)));
}

#[test]
fn garbage_after_the_last_record_is_truncated() {
    let directory = tempfile::tempdir().unwrap();
    crashed(directory.path(), |buffer, _, _, _| {
        buffer.extend((0..3000u32).flat_map(|n| n.wrapping_mul(2_654_435_761).to_le_bytes()))
    });
    let log = FileLog::open(options(directory.path())).unwrap();
    assert_eq!(log.state().last, Some(id(19)));
    append(&log, 20..400);
    drop(log);
    assert_eq!(FileLog::open(options(directory.path())).unwrap().state().last, Some(id(399)));
}

#[test]
fn another_incarnation_or_format_is_rejected_with_a_specific_error() {
    let directory = tempfile::tempdir().unwrap();
    let files = sample(directory.path());
    let foreign = super::FileLogOptions { incarnation: 5, ..options(directory.path()) };
    assert!(matches!(FileLog::open(foreign), Err(LogOpenError::WrongIncarnation { expected: 5, .. })));
    let path = segment_path(directory.path(), 0);
    for (format, advice) in [(1, "create a backup with that jacod"), (3, "run the jacod version that wrote it")] {
        let mut segment = files[&path].clone();
        segment[8] = format;
        segment[12..16].fill(0);
        let crc = crc32fast::hash(&segment[..SEGMENT_HEADER as usize]);
        segment[12..16].copy_from_slice(&crc.to_le_bytes());
        fs::write(&path, segment).unwrap();
        let error = assert_open_fails(directory.path(), "another format");
        assert!(matches!(error, LogOpenError::OtherFormat { found, .. } if found == u32::from(format)));
        let message = error.to_string();
        assert!(message.contains(advice) && message.contains("Nothing was changed"), "{message}");
    }
}
