//! Tests the current code against a stored format 2 snapshot: the snapshot must open, and the code must write the same
//! envelope.
//!
//! The state after the envelope has its own fixtures in `jaco_state`. `JACO_BLESS=1 cargo test` regenerates the
//! fixture. Unless the format version is increased along with it, the new code cannot read the snapshots of existing
//! nodes.

use jaco_state::{Command, EntryMeta, Transaction};
use jaco_types::{Claim, ClaimKind, DeploymentName};

use std::fs;

use super::*;
use crate::log::{Member, VoterSet};

const INCARNATION: u64 = 0x0123_4567_89ab_cdef;

fn fixture() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden/snapshot-v2.bin")
}

fn meta() -> SnapshotMeta {
    SnapshotMeta {
        last: Some(LogId { term: 3, index: 42 }),
        membership_id: Some(LogId { term: 2, index: 11 }),
        membership: Some(Membership {
            voter_sets: vec![VoterSet { node_ids: vec![7] }, VoterSet { node_ids: vec![7, 9] }],
            members: vec![
                Member { node_id: 7, address: String::new() },
                Member { node_id: 9, address: "10.0.0.9:7001".to_owned() },
            ],
        }),
    }
}

fn claim() -> Claim {
    Claim {
        kind: ClaimKind::Port,
        key: "443/tcp".to_owned(),
        owner: DeploymentName::new("web").unwrap(),
        detail: String::new(),
    }
}

fn machine() -> StateMachine {
    let mut transaction = Transaction::new("alice");
    transaction.put(claim());
    let mut machine = StateMachine::new();
    machine.apply(EntryMeta { index: 42, term: 3, time_ms: 1_000 }, &Command::new(transaction).unwrap());
    machine
}

fn store(directory: &Path) -> SnapshotStore {
    SnapshotStore::new(SnapshotStore::directory(directory.to_owned()).unwrap(), INCARNATION)
}

/// Creates a directory with the fixture as its only snapshot.
fn with_fixture() -> (tempfile::TempDir, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(file_name(&meta()));
    fs::copy(fixture(), &path).unwrap();
    (directory, path)
}

#[test]
fn a_snapshot_of_this_format_opens() {
    if std::env::var_os("JACO_BLESS").is_some() {
        let directory = tempfile::tempdir().unwrap();
        let written = store(directory.path()).write(&machine().view(), &meta()).unwrap();
        fs::copy(directory.path().join(written.name), fixture()).unwrap();
    }
    let (directory, _path) = with_fixture();
    let (found, stored) = store(directory.path()).load(None).unwrap().unwrap();
    assert_eq!((stored.name, stored.meta), (file_name(&meta()), meta()));
    assert_eq!(found.view().list::<Claim>().collect::<Vec<_>>(), [&claim()]);
    assert_eq!((found.view().index(), found.view().term(), found.view().now_ms()), (42, 3, 1_000));
}

#[test]
fn a_format_1_snapshot_is_rejected_with_advice() {
    let old = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden/snapshot-v1.bin");
    let directory = tempfile::tempdir().unwrap();
    fs::copy(old, directory.path().join(file_name(&meta()))).unwrap();
    let message = store(directory.path()).load(None).unwrap_err().to_string();
    assert!(
        message.contains("has format version 1, but this jacod supports only version 2")
            && message.contains("create a backup with that jacod"),
        "{message}"
    );
}

#[test]
fn the_current_envelope_matches_the_fixture_bytes() {
    let content = fs::read(fixture()).unwrap();
    let envelope = envelope(INCARNATION, &meta());
    assert_eq!(content[..envelope.len()], envelope);
}

/// Creates a directory with the fixture and a newer snapshot with this content. Also returns the paths of both.
fn with_newer(content: &[u8]) -> (tempfile::TempDir, PathBuf, PathBuf) {
    let (directory, older) = with_fixture();
    let newer = directory.path().join(format!("{:016x}-{:016x}.snap", 43, 3));
    fs::write(&newer, content).unwrap();
    (directory, older, newer)
}

#[test]
fn an_older_snapshot_replaces_a_corrupt_one_only_if_the_log_reaches_back_to_it() {
    let content = fs::read(fixture()).unwrap();
    let flipped = |at: usize| {
        let mut corrupt = content.clone();
        corrupt[at] ^= 1;
        corrupt
    };
    let cut = |length: usize| content[..length].to_vec();
    let last = content.len() - 1;
    for corrupt in [flipped(0), flipped(20), flipped(60), flipped(last), cut(0), cut(20), cut(60), cut(last)] {
        let (directory, older, newer) = with_newer(&corrupt);
        let error = store(directory.path()).load(Some(43)).unwrap_err().to_string();
        for needed in
            [newer.to_str().unwrap(), "after index 43", "Nothing was changed", "join this node again", "backup"]
        {
            assert!(error.contains(needed), "{} bytes: {needed:?} is missing in: {error}", corrupt.len());
        }
        assert!(newer.exists());
        let (_, used) = store(directory.path()).load(Some(42)).unwrap().unwrap();
        assert_eq!(directory.path().join(used.name), older);
        assert!(!newer.exists() && newer.with_extension("unreadable").exists());
    }
}

#[test]
fn a_snapshot_of_another_version_is_never_skipped() {
    let mut content = fs::read(fixture()).unwrap();
    content[8] = 9;
    let (directory, _older, newer) = with_newer(&content);
    let error = store(directory.path()).load(None).unwrap_err();
    assert!(matches!(error, SnapshotOpenError::OtherFormat { found: 9, .. }), "{error}");
    assert!(newer.exists());
}

#[test]
fn a_received_snapshot_is_renamed_only_after_it_was_read_successfully() {
    use crate::log::Vote;
    use crate::transport::{SnapshotChunk, SnapshotId};

    let intact = fs::read(fixture()).unwrap();
    let chunk = |bytes: &[u8]| SnapshotChunk {
        vote: Vote::default(),
        id: SnapshotId { index: 42, term: 3, total: bytes.len() as u64, crc: crc32fast::hash(bytes) },
        last: meta().last,
        membership_id: meta().membership_id,
        membership: meta().membership,
        offset: 0,
        bytes: bytes.to_vec().into(),
        crc: crc32fast::hash(bytes),
    };
    let directory = tempfile::tempdir().unwrap();
    let snapshots = store(directory.path());
    // The bytes arrive intact, but the snapshot was already corrupt.
    let unreadable = &intact[..intact.len() - 5];
    let error = snapshots.receive(&chunk(unreadable)).unwrap_err();
    assert!(matches!(error, ReceiveError::Unreadable(_)), "{error}");
    let query = SnapshotChunk { bytes: Default::default(), ..chunk(unreadable) };
    assert!(matches!(snapshots.receive(&query), Err(ReceiveError::Unreadable(_))), "refused without being sent again");
    assert!(snapshots.load(None).unwrap().is_none(), "the next start does not meet it");

    let Received::Complete(received) = snapshots.receive(&chunk(&intact)).unwrap() else { panic!("it has arrived") };
    assert!(received.name.ends_with(".part"));
    let (machine, installed) = snapshots.install(&received).unwrap();
    assert_eq!((machine.view().index(), installed.name), (42, file_name(&meta())));
    assert_eq!(snapshots.list("part").unwrap(), [""; 0]);
}
