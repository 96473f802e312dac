//! Tests blob storage on one node's disk.

mod replication;

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use jaco_types::{BlobId, ErrorCode, UserError};
use sha2::{Digest, Sha256};
use tempfile::TempDir;

use crate::BlobDisk;

const QUOTA: u64 = 1 << 20;

fn id(content: &[u8]) -> BlobId {
    BlobId::of(Sha256::digest(content).into(), content.len() as u64)
}

fn disk() -> (TempDir, BlobDisk) {
    let dir = TempDir::new().unwrap();
    let disk = BlobDisk::new(dir.path());
    (dir, disk)
}

#[test]
fn an_interrupted_upload_is_invisible_and_resumes() {
    let (content, blob) = (b"content", id(b"content"));
    for cut in 0..=content.len() {
        let (dir, disk) = disk();
        disk.write(&blob, 0, &[], QUOTA).unwrap();
        std::fs::write(dir.path().join(format!("blobs/{blob}.part")), &content[..cut]).unwrap();
        assert!(disk.open(&blob).is_none() && disk.read(&blob, 1).unwrap().is_empty());
        assert_eq!(disk.write(&blob, 99, b"out of order", QUOTA), Ok(cut as u64));
        assert_eq!(disk.write(&blob, cut as u64, &content[cut..], QUOTA), Ok(7));
        assert_eq!(disk.read(&blob, 0).unwrap(), content);
    }
}

#[test]
fn wrong_content_is_neither_stored_nor_served() {
    let ((dir, disk), blob) = (disk(), id(b"right"));
    for wrong in ["wrong", "right and more"] {
        assert_eq!(disk.write(&blob, 0, wrong.as_bytes(), QUOTA).unwrap_err().code, ErrorCode::DigestMismatch);
        assert!(disk.is_empty());
    }
    std::fs::write(dir.path().join(format!("blobs/{blob}")), "rotten").unwrap();
    assert!(disk.read(&blob, 0).unwrap().is_empty() && disk.is_empty());
    assert!(BlobId::new("../../node/key-1").is_err());
}

#[test]
fn the_quota_counts_announced_sizes_and_the_number_of_blobs() {
    let (dir, disk) = disk();
    let announce =
        |number, bytes, quota| disk.write(&BlobId::of([number; 32], bytes), 0, &[], quota).map_err(|error| error.code);
    assert_eq!(announce(0, u64::MAX, QUOTA), Err(ErrorCode::RequestTooLarge));
    assert_eq!(announce(0, 1 << 60, u64::MAX), Err(ErrorCode::DiskFull));
    assert_eq!((1..9).filter(|number| announce(*number, 1, QUOTA).is_ok()).count(), 4);
    let abandoned = dir.path().join(format!("blobs/{}.part", BlobId::of([1; 32], 1)));
    std::fs::File::open(abandoned).unwrap().set_modified(SystemTime::now() - Duration::from_secs(61)).unwrap();
    assert_eq!((5..9).filter(|number| announce(*number, 1, QUOTA).is_ok()).count(), 1);
}

#[test]
fn a_blob_is_deleted_a_day_after_its_last_use() {
    let ((_dir, disk), blob) = (disk(), id(b"a"));
    disk.write(&blob, 0, b"a", QUOTA).unwrap();
    disk.write(&id(b"abandoned"), 0, b"a", QUOTA).unwrap();
    for (hours, is_used, files) in [(1000, true, 1), (1023, false, 1), (1025, false, 0)] {
        let used = BTreeSet::from_iter(is_used.then(|| blob.clone()));
        disk.collect_garbage(&used, SystemTime::now() + Duration::from_hours(hours)).unwrap();
        assert_eq!((disk.has(&blob), disk.is_empty()), (files == 1, files == 0), "{hours}");
    }
}

#[test]
fn a_blob_that_cannot_be_read_is_not_served_and_not_deleted() {
    let (dir, disk) = disk();
    let blob = id(b"a");
    disk.write(&blob, 0, b"a", QUOTA).unwrap();
    // A symlink to a directory can be opened and deleted, but every read fails.
    let path = dir.path().join(format!("blobs/{blob}"));
    std::fs::remove_file(&path).unwrap();
    std::os::unix::fs::symlink(dir.path(), &path).unwrap();
    assert!(disk.open(&blob).is_none());
    assert!(disk.has(&blob), "it may be the only copy");
    let error = UserError::from(disk.read(&blob, 1).unwrap_err());
    assert_eq!(error.code, ErrorCode::Internal);
    assert_eq!(error.details["reason"], "Is a directory (os error 21)");
}

#[test]
fn a_quota_error_reports_the_sizes_and_never_evicts_complete_blobs() {
    let (dir, disk) = disk();
    let old = id(b"old");
    disk.write(&old, 0, b"old", QUOTA).unwrap();
    let file = std::fs::File::open(dir.path().join(format!("blobs/{old}"))).unwrap();
    file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    let text = "the node stores 1 MiB of project files, and another 3 MiB would exceed its quota of 2 MiB; raise \
                blob_quota in jacod.yaml on every node, or wait: files that no revision uses are deleted after a \
                day";
    let rejection =
        UserError::new(ErrorCode::RequestTooLarge, text).with("reason", "blob_quota").with("limit", 2 << 20);
    assert_eq!(disk.write(&BlobId::of([1; 32], 3 << 20), 0, &[], 2 << 20), Err(rejection));
    assert!(disk.has(&old));
}

#[test]
fn an_abandoned_upload_is_deleted_after_an_hour_even_if_referenced() {
    let (_dir, disk) = disk();
    let blob = id(b"whole");
    disk.write(&blob, 0, b"wh", QUOTA).unwrap();
    for (minutes, is_gone) in [(59, false), (61, true)] {
        disk.collect_garbage(&[blob.clone()].into(), SystemTime::now() + Duration::from_mins(minutes)).unwrap();
        assert_eq!(disk.is_empty(), is_gone, "{minutes}");
    }
}
