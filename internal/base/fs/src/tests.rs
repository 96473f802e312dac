//! Tests atomic writes and the content store in temporary directories.

use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use crate::{AtomicFile, ContentStore, Durability, Hashing, sha256, write_atomic};

fn names(directory: &Path) -> Vec<String> {
    fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn a_write_replaces_the_file_without_changing_it_for_open_readers() {
    for durability in [Durability::Unsynced, Durability::Data, Durability::File, Durability::Full] {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state.json");
        fs::write(&path, "old").unwrap();
        let (mut reader, mut seen) = (fs::File::open(&path).unwrap(), String::new());
        write_atomic(&path, b"new", 0o600, durability).unwrap();
        reader.read_to_string(&mut seen).unwrap();
        assert_eq!([seen, fs::read_to_string(&path).unwrap()], ["old", "new"]);
        assert_eq!(names(directory.path()), ["state.json"]);
    }
}

#[test]
fn a_write_removes_the_file_that_a_crash_left_and_does_not_inherit_its_mode() {
    let directory = tempfile::tempdir().unwrap();
    let (path, leftover) = (directory.path().join("key.pem"), directory.path().join("key.pem.new"));
    fs::write(&leftover, "longer than the key").unwrap();
    fs::set_permissions(&leftover, fs::Permissions::from_mode(0o666)).unwrap();
    write_atomic(&path, b"key", 0o600, Durability::Full).unwrap();
    assert_eq!((fs::read(&path).unwrap(), mode(&path)), (b"key".to_vec(), 0o600));
    assert_eq!(names(directory.path()), ["key.pem"]);
}

#[test]
fn a_failed_or_abandoned_write_leaves_no_temporary_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("occupied");
    fs::create_dir(&path).unwrap();
    assert_eq!(write_atomic(&path, b"new", 0o600, Durability::Full).unwrap_err().kind(), ErrorKind::IsADirectory);
    AtomicFile::unique_in(directory.path(), ".tmp").unwrap().as_file().write_all(b"partial").unwrap();
    assert_eq!(names(directory.path()), ["occupied"]);
}

#[test]
fn concurrent_writers_use_separate_private_files() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("shared");
    let [first, second] = [(); 2].map(|()| AtomicFile::unique_in(directory.path(), ".tmp").unwrap());
    second.as_file().write_all(b"second").unwrap();
    first.commit_with(b"first", &path, Durability::File).unwrap();
    assert_eq!(fs::read(&path).unwrap(), b"first");
    second.commit(&path, Durability::File).unwrap();
    assert_eq!((fs::read(&path).unwrap(), mode(&path)), (b"second".to_vec(), 0o600));
}

#[test]
fn the_store_lists_committed_blobs_with_their_size_and_last_use() {
    let directory = tempfile::tempdir().unwrap();
    let store = ContentStore(directory.path().join("blobs"));
    let list = || {
        let blobs = store.list(|name| name.to_str()?.parse::<u8>().ok()).unwrap();
        Vec::from_iter(blobs.map(Result::unwrap).map(|blob| (blob.digest, blob.size, blob.used_at)))
    };
    assert_eq!(list(), []);
    fs::create_dir(&store.0).unwrap();
    let file = AtomicFile::unique_in(&store.0, ".tmp").unwrap();
    file.as_file().write_all(b"abc").unwrap();
    assert_eq!(list(), []);

    let used_at = UNIX_EPOCH + Duration::from_secs(1000);
    store.insert("7", file).unwrap();
    store.touch("7", used_at).unwrap();
    assert_eq!(list(), [(7, 3, used_at)]);
    store.remove("7").unwrap();
    assert_eq!(store.touch("7", used_at).unwrap_err().kind(), ErrorKind::NotFound);
}

#[test]
fn only_the_bytes_that_pass_are_hashed() {
    // The digest of `abc`, from FIPS 180-2.
    let expected = (3, "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad".to_owned());
    let (mut space, mut reader) = ([0; 3], Hashing::new(&b"abc"[..]));
    let mut writer = Hashing::new(&mut space[..]);
    assert_eq!((writer.write(b"abcdef").unwrap(), reader.read(&mut [0; 8]).unwrap()), (3, 3));
    let hashed = sha256(&b"abc"[..]).unwrap();
    for seen in [(writer.bytes, writer.hex()), (reader.bytes, reader.hex()), (hashed.bytes, hashed.hex())] {
        assert_eq!(seen, expected);
    }
}
