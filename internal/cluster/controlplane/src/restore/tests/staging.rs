use std::fs;
use std::path::{Path, PathBuf};

use crate::restore::Staging;
use crate::restore::staging::Replaced;
use jaco_consensus::DataDirLock;

fn write(path: &Path, content: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

fn read(path: PathBuf) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

fn names(folder: &Path) -> Vec<String> {
    let mut names: Vec<String> =
        fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

/// Creates a data directory with an old state, and replaces it with a new one.
fn replace_state(folder: &Path, lock: &DataDirLock, replaced: Replaced) {
    write(&folder.join("node/id"), "old");
    write(&folder.join("raft/identity"), "old");
    let staging = Staging::begin(lock, replaced).unwrap();
    write(&staging.path().join("node/id"), "new");
    write(&staging.path().join("raft/identity"), "new");
    staging.commit().unwrap();
}

#[test]
fn a_new_state_takes_the_place_of_the_old_one() {
    for (replaced, left) in [
        (Replaced::Discard, vec!["lock", "node", "raft"]),
        (Replaced::Keep, vec!["before-recover-1", "lock", "node", "raft"]),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let lock = DataDirLock::acquire(folder.path()).unwrap();
        replace_state(folder.path(), &lock, replaced);
        assert_eq!(names(folder.path()), left);
        assert_eq!(read(folder.path().join("node/id")), "new");
        assert_eq!(read(folder.path().join("raft/identity")), "new");
        if replaced == Replaced::Keep {
            assert_eq!(read(folder.path().join("before-recover-1/raft/identity")), "old");
            assert_eq!(read(folder.path().join("before-recover-1/node/id")), "old");
            replace_state(folder.path(), &lock, replaced);
            assert!(names(folder.path()).contains(&"before-recover-2".to_owned()));
        }
    }
}

#[test]
fn the_images_that_the_machine_has_stay_beside_the_new_ones() {
    let folder = tempfile::tempdir().unwrap();
    let lock = DataDirLock::acquire(folder.path()).unwrap();
    let staging = Staging::begin(&lock, Replaced::Discard).unwrap();
    for name in ["sha256/old", "sha256/both", "engine.json"] {
        write(&folder.path().join("images").join(name), "old");
    }
    for name in ["sha256/new", "sha256/both"] {
        write(&staging.path().join("images").join(name), "new");
    }
    staging.commit().unwrap();
    let found = ["sha256/old", "sha256/both", "sha256/new", "engine.json"];
    assert_eq!(found.map(|name| read(folder.path().join("images").join(name))), ["old", "new", "new", "old"]);
}

#[test]
fn a_state_that_is_not_committed_leaves_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let lock = DataDirLock::acquire(folder.path()).unwrap();
    write(&folder.path().join("node/id"), "old");
    let staging = Staging::begin(&lock, Replaced::Keep).unwrap();
    write(&staging.path().join("node/id"), "new");
    drop(staging);
    assert_eq!(names(folder.path()), ["lock", "node"]);
    // A process that died leaves an unfinished state. The next replacement removes it.
    write(&folder.path().join("new-life.part/node/id"), "half");
    assert!(!Staging::finish(&lock).unwrap());
    drop(Staging::begin(&lock, Replaced::Discard).unwrap());
    assert_eq!(names(folder.path()), ["lock", "node"]);
    assert_eq!(read(folder.path().join("node/id")), "old");
}

/// Recreates every point at which the process can die: the first `moves` of the four renames are done.
#[test]
fn a_decided_replacement_is_finished_wherever_it_stopped() {
    for replaced in [Replaced::Keep, Replaced::Discard] {
        for moves in 0..=4 {
            let folder = tempfile::tempdir().unwrap();
            let lock = DataDirLock::acquire(folder.path()).unwrap();
            let decided = folder.path().join("new-life");
            let aside = decided.join(if replaced == Replaced::Keep { "kept" } else { "discarded" });
            for part in ["node/id", "raft/identity"] {
                write(&folder.path().join(part), "old");
                write(&decided.join(part), "new");
            }
            fs::create_dir_all(&aside).unwrap();
            let steps = [
                (folder.path().join("node"), aside.join("node")),
                (decided.join("node"), folder.path().join("node")),
                (folder.path().join("raft"), aside.join("raft")),
                (decided.join("raft"), folder.path().join("raft")),
            ];
            for (from, to) in steps.iter().take(moves) {
                fs::rename(from, to).unwrap();
            }
            assert!(Staging::finish(&lock).unwrap());
            assert_eq!(read(folder.path().join("node/id")), "new", "{moves}");
            assert_eq!(read(folder.path().join("raft/identity")), "new", "{moves}");
            let kept = read(folder.path().join("before-recover-1/raft/identity"));
            assert_eq!(kept, if replaced == Replaced::Keep { "old" } else { "" }, "{moves}");
            assert!(!decided.exists());
            assert!(!Staging::finish(&lock).unwrap());
        }
    }
}

#[test]
fn a_lock_that_root_took_belongs_to_the_owner_of_the_data_directory() {
    use std::os::unix::fs::MetadataExt;
    let folder = tempfile::tempdir().unwrap();
    if let Err(error) = std::os::unix::fs::chown(folder.path(), Some(1234), Some(1235)) {
        println!("SKIPPED a_lock_that_root_took_belongs_to_the_owner_of_the_data_directory: not root ({error})");
        return;
    }
    // A rejected command only acquires the lock.
    drop(DataDirLock::acquire(folder.path()).unwrap());
    let metadata = fs::metadata(folder.path().join("lock")).unwrap();
    assert_eq!((metadata.uid(), metadata.gid()), (1234, 1235));
}
