use std::fs;
use std::path::{Path, PathBuf};

use crate::restore::Staging;
use crate::restore::staging::OldStatePolicy;
use jaco_consensus::DataDirLock;

fn write(path: &Path, content: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

fn read(path: PathBuf) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

fn names(dir: &Path) -> Vec<String> {
    let mut names: Vec<String> =
        fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

/// Creates a data directory with an old state, and replaces it with a new one.
fn replace_state(dir: &Path, lock: &DataDirLock, replaced: OldStatePolicy) {
    write(&dir.join("node/id"), "old");
    write(&dir.join("raft/identity"), "old");
    let staging = Staging::begin(lock, replaced).unwrap();
    write(&staging.path().join("node/id"), "new");
    write(&staging.path().join("raft/identity"), "new");
    staging.commit().unwrap();
}

#[test]
fn a_new_state_takes_the_place_of_the_old_one() {
    for (replaced, left) in [
        (OldStatePolicy::Discard, vec!["lock", "node", "raft"]),
        (OldStatePolicy::Keep, vec!["before-recover-1", "lock", "node", "raft"]),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let lock = DataDirLock::acquire(dir.path()).unwrap();
        replace_state(dir.path(), &lock, replaced);
        assert_eq!(names(dir.path()), left);
        assert_eq!(read(dir.path().join("node/id")), "new");
        assert_eq!(read(dir.path().join("raft/identity")), "new");
        if replaced == OldStatePolicy::Keep {
            assert_eq!(read(dir.path().join("before-recover-1/raft/identity")), "old");
            assert_eq!(read(dir.path().join("before-recover-1/node/id")), "old");
            replace_state(dir.path(), &lock, replaced);
            assert!(names(dir.path()).contains(&"before-recover-2".to_owned()));
        }
    }
}

#[test]
fn existing_images_are_merged_with_the_restored_ones() {
    let dir = tempfile::tempdir().unwrap();
    let lock = DataDirLock::acquire(dir.path()).unwrap();
    let staging = Staging::begin(&lock, OldStatePolicy::Discard).unwrap();
    for name in ["sha256/old", "sha256/both", "engine.json"] {
        write(&dir.path().join("images").join(name), "old");
    }
    for name in ["sha256/new", "sha256/both"] {
        write(&staging.path().join("images").join(name), "new");
    }
    staging.commit().unwrap();
    let found = ["sha256/old", "sha256/both", "sha256/new", "engine.json"];
    assert_eq!(found.map(|name| read(dir.path().join("images").join(name))), ["old", "new", "new", "old"]);
}

#[test]
fn a_state_that_is_not_committed_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let lock = DataDirLock::acquire(dir.path()).unwrap();
    write(&dir.path().join("node/id"), "old");
    let staging = Staging::begin(&lock, OldStatePolicy::Keep).unwrap();
    write(&staging.path().join("node/id"), "new");
    drop(staging);
    assert_eq!(names(dir.path()), ["lock", "node"]);
    // A process that died leaves an unfinished state. The next replacement removes it.
    write(&dir.path().join("new-life.part/node/id"), "half");
    assert!(!Staging::finish(&lock).unwrap());
    drop(Staging::begin(&lock, OldStatePolicy::Discard).unwrap());
    assert_eq!(names(dir.path()), ["lock", "node"]);
    assert_eq!(read(dir.path().join("node/id")), "old");
}

/// Recreates every point at which the process can die: the first `moves` of the four renames are done.
#[test]
fn a_committed_replacement_is_completed_after_a_crash_at_any_point() {
    for replaced in [OldStatePolicy::Keep, OldStatePolicy::Discard] {
        for moves in 0..=4 {
            let dir = tempfile::tempdir().unwrap();
            let lock = DataDirLock::acquire(dir.path()).unwrap();
            let committed = dir.path().join("new-life");
            let aside = committed.join(if replaced == OldStatePolicy::Keep { "kept" } else { "discarded" });
            for part in ["node/id", "raft/identity"] {
                write(&dir.path().join(part), "old");
                write(&committed.join(part), "new");
            }
            fs::create_dir_all(&aside).unwrap();
            let steps = [
                (dir.path().join("node"), aside.join("node")),
                (committed.join("node"), dir.path().join("node")),
                (dir.path().join("raft"), aside.join("raft")),
                (committed.join("raft"), dir.path().join("raft")),
            ];
            for (from, to) in steps.iter().take(moves) {
                fs::rename(from, to).unwrap();
            }
            assert!(Staging::finish(&lock).unwrap());
            assert_eq!(read(dir.path().join("node/id")), "new", "{moves}");
            assert_eq!(read(dir.path().join("raft/identity")), "new", "{moves}");
            let kept = read(dir.path().join("before-recover-1/raft/identity"));
            assert_eq!(kept, if replaced == OldStatePolicy::Keep { "old" } else { "" }, "{moves}");
            assert!(!committed.exists());
            assert!(!Staging::finish(&lock).unwrap());
        }
    }
}

#[test]
fn a_lock_that_root_took_belongs_to_the_owner_of_the_data_directory() {
    use std::os::unix::fs::MetadataExt;
    let dir = tempfile::tempdir().unwrap();
    if let Err(error) = std::os::unix::fs::chown(dir.path(), Some(1234), Some(1235)) {
        println!("SKIPPED a_lock_that_root_took_belongs_to_the_owner_of_the_data_directory: not root ({error})");
        return;
    }
    // A rejected command only acquires the lock.
    drop(DataDirLock::acquire(dir.path()).unwrap());
    let metadata = fs::metadata(dir.path().join("lock")).unwrap();
    assert_eq!((metadata.uid(), metadata.gid()), (1234, 1235));
}
