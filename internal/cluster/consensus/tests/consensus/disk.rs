//! Tests the store on a full disk and on a failing disk.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use jaco_state::{ProposeError, Store};

use crate::support::{LoopDisk, Tmpfs, assert_nothing_lost, can_mount, commit, committed, open, remove, runtime};

/// Fills a disk to the last byte. Returns the file that occupies the space.
fn fill(directory: &Path) -> std::path::PathBuf {
    let path = directory.join("filler");
    let mut file = OpenOptions::new().create(true).append(true).open(&path).unwrap();
    for size in [1 << 20, 1 << 12, 1] {
        let block = vec![1; size];
        while file.write_all(&block).is_ok() {}
    }
    path
}

async fn full_disk(mount: &Path) {
    let data_dir = mount.join("data");
    let store = open(&data_dir).await;
    for sequence in 0..20 {
        commit(&store, sequence).await.unwrap();
    }
    let filler = fill(mount);
    let deadline = Instant::now() + Duration::from_secs(30);
    let mut sequence = 20;
    let rejection = loop {
        match commit(&store, sequence).await {
            Ok(()) => sequence += 1,
            Err(error) => break error,
        }
        assert!(Instant::now() < deadline, "a full disk was never reported");
    };
    assert_eq!(rejection, ProposeError::DiskFull);
    assert!(store.status().log.disk_full);

    // The node keeps running: it serves reads and accepts deletes, but still rejects other writes.
    store.linearizable_view().await.unwrap();
    sequence -= 1;
    remove(&store, sequence).await.unwrap();
    assert_eq!(commit(&store, 9_000).await, Err(ProposeError::DiskFull));
    for _ in 0..50 {
        // Deleting a missing record changes nothing, but is still written to the log.
        remove(&store, 8_000).await.unwrap();
    }

    std::fs::remove_file(filler).unwrap();
    let deadline = Instant::now() + Duration::from_secs(10);
    while let Err(error) = commit(&store, sequence).await {
        assert_eq!(error, ProposeError::DiskFull);
        assert!(Instant::now() < deadline, "room again was never noticed");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    sequence += 1;
    // Enough for several segments and snapshots.
    for sequence in sequence..sequence + 3_000 {
        commit(&store, sequence).await.unwrap();
    }
    let last = sequence + 2_999;
    assert!(!store.status().log.disk_full);
    store.shutdown().await;
    let store = open(&data_dir).await;
    assert_nothing_lost(&store.view(), Some(last));
    store.shutdown().await;
}

#[test]
fn a_full_disk_rejects_writes_until_space_is_freed() {
    if !can_mount("a_full_disk_rejects_writes_until_space_is_freed") {
        return;
    }
    let mut disk = LoopDisk::new(64);
    runtime().block_on(full_disk(&disk.path()));
    disk.unmount();
}

#[test]
fn a_full_tmpfs_rejects_writes_until_space_is_freed() {
    if !can_mount("a_full_tmpfs_rejects_writes_until_space_is_freed") {
        return;
    }
    let disk = Tmpfs::new(48);
    runtime().block_on(full_disk(disk.path()));
}

#[test]
fn a_store_opens_on_a_full_disk_and_rejects_writes() {
    if !can_mount("a_store_opens_on_a_full_disk_and_rejects_writes") {
        return;
    }
    let disk = Tmpfs::new(48);
    let data_dir = disk.path().join("data");
    runtime().block_on(async {
        let store = open(&data_dir).await;
        for sequence in 0..20 {
            commit(&store, sequence).await.unwrap();
        }
        store.shutdown().await;
        let filler = fill(disk.path());
        let store = open(&data_dir).await;
        assert_nothing_lost(&store.view(), Some(19));
        let deadline = Instant::now() + Duration::from_secs(10);
        let mut sequence = 20;
        while commit(&store, sequence).await.is_ok() {
            sequence += 1;
            assert!(Instant::now() < deadline, "a full disk was never reported");
        }
        std::fs::remove_file(filler).unwrap();
        while commit(&store, sequence).await.is_err() {
            assert!(Instant::now() < deadline, "room again was never noticed");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        store.shutdown().await;
    });
}

#[test]
fn an_io_error_stops_the_store_with_the_reason() {
    if !can_mount("an_io_error_stops_the_store_with_the_reason") {
        return;
    }
    let mut disk = LoopDisk::new(64);
    let data_dir = disk.path().join("data");
    runtime().block_on(async {
        let store = open(&data_dir).await;
        for sequence in 0..20 {
            commit(&store, sequence).await.unwrap();
        }
        let mut watcher = store.watch(jaco_state::WatchFrom::Now);
        disk.power_off();
        // The last commit's index is written after its response, and may hit the dead disk first.
        let failed = commit(&store, 20).await;
        assert!(matches!(failed, Err(ProposeError::OutcomeUnknown | ProposeError::Stopped)), "{failed:?}");
        let fatal = tokio::time::timeout(Duration::from_secs(10), store.fatal()).await.unwrap();
        assert!(fatal.reason.contains("os error 5") || fatal.reason.contains("Input/output"), "{}", fatal.reason);
        assert_eq!(commit(&store, 21).await, Err(ProposeError::Stopped));
        let ended = async { while watcher.next().await.is_some() {} };
        tokio::time::timeout(Duration::from_secs(10), ended).await.expect("watches end with the store");
        let begun = Instant::now();
        store.shutdown().await;
        assert!(begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
    });
    disk.restore_power();
    runtime().block_on(async {
        let store = open(&data_dir).await;
        let found = committed(&store.view());
        assert!(found.len() >= 20, "{} of 20 acknowledged are there", found.len());
        store.shutdown().await;
    });
    disk.unmount();
}

/// After a failed sync, the kernel marks the pages as clean. They are read as if they were on disk, and another sync
/// writes nothing.
#[test]
fn what_a_failed_sync_left_in_memory_is_written_again_before_it_is_trusted() {
    if !can_mount("what_a_failed_sync_left_in_memory_is_written_again_before_it_is_trusted") {
        return;
    }
    let below = Tmpfs::new(56);
    let mut disk = LoopDisk::within(below.path(), 64);
    let data_dir = disk.path().join("data");
    runtime().block_on(async {
        let store = open(&data_dir).await;
        for sequence in 0..20 {
            commit(&store, sequence).await.unwrap();
        }
        disk.dig_holes();
        let filler = fill(below.path());
        let mut sequence = 20;
        // Writes to already allocated blocks still reach the disk.
        while commit(&store, sequence).await.is_ok() {
            sequence += 1;
        }
        tokio::time::timeout(Duration::from_secs(10), store.fatal()).await.unwrap();
        store.shutdown().await;
        drop(store);
        std::fs::remove_file(filler).unwrap();

        let store = open(&data_dir).await;
        let held = committed(&store.view()).len() as u64;
        assert!(held >= sequence, "{held} of {sequence} acknowledged are there");
        for sequence in held..held + 5 {
            commit(&store, sequence).await.unwrap();
        }
        disk.power_off();
        store.shutdown().await;
        drop(store);
        disk.restore_power();
        let store = open(&data_dir).await;
        assert_nothing_lost(&store.view(), Some(held + 4));
        store.shutdown().await;
    });
    disk.unmount();
}
