//! Reads the cluster state from a stopped daemon's data directory, and creates a data directory from a state.
//!
//! All functions block.

use std::io;
use std::path::Path;
use std::sync::mpsc;

use jaco_state::{Entry, EntryMeta, StateMachine, View};
use jaco_types::{NodeId, SequenceNumber};

use crate::error::OpenError;
use crate::log::{
    FileLog, FileLogOptions, LogEntry, LogId, LogOpenError, LogStorage, LogWrite, Member, Membership, Payload, Vote,
    VoterSet,
};
use crate::owner::{Incarnation, OwnerError, open_identity_file};
use crate::self_check::{SequenceFile, rules};
use crate::snapshot::{SnapshotMeta, SnapshotOpenError, SnapshotStore};

/// The approximate number of bytes read from the log at a time.
const READ_BYTES: u64 = 4 << 20;

/// The state in a data directory.
#[derive(Debug)]
pub struct OfflineState {
    /// The newest snapshot with all later log entries applied, even those that are not known to be committed.
    pub machine: StateMachine,
    /// The data directory's incarnation ID, which changes with each cluster restore or recovery.
    pub incarnation: u64,
}

/// Reads a node's state, up to the last entry in its log. Returns `None` if the directory has no state.
///
/// Entries at the end of the log that are not known to be committed are included, because they may have been
/// acknowledged, and acknowledged changes must not be lost. The only change on disk is the cleanup after a crash, as at
/// every startup.
///
/// # Errors
/// The same as for opening the store.
pub fn read_state(data_dir: &Path, node: NodeId) -> Result<Option<OfflineState>, OpenError> {
    let directory = data_dir.join("raft");
    let exists = |path: &Path| path.try_exists().map_err(|source| OpenError::Directory { path: path.into(), source });
    if !exists(&directory.join("identity"))? {
        return Ok(None);
    }
    let incarnation = open_identity_file(&directory, node, Incarnation::Fresh(0))?;
    let snapshots = SnapshotStore::new(SnapshotStore::directory(directory.join("snapshots"))?, incarnation);
    let log = FileLog::open(FileLogOptions::new(directory.join("log"), incarnation))?;
    let purged = log.state().purged.map(|purged| purged.index);
    let mut machine = snapshots.load(purged)?.map(|(machine, _)| machine).unwrap_or_default();
    let replayed = replay(&mut machine, &log, &directory);
    log.close();
    replayed.map(|()| Some(OfflineState { machine, incarnation }))
}

/// Returns whether a disk snapshot restore has reverted this node's container data, and the node has not recorded the
/// restore yet.
pub fn has_reverted_data(data_dir: &Path, node: NodeId, view: &View) -> Result<bool, OpenError> {
    let path = SequenceFile::path_in(data_dir);
    let stored = SequenceFile::Disk(path.clone()).read().map_err(|source| OpenError::SequenceFile { path, source })?;
    let is_restored =
        stored.is_put_back || SequenceNumber::from(stored.mark).lacks(rules::known_sequence_number(view, node));
    Ok(is_restored && rules::has_data(view, node))
}

fn replay(machine: &mut StateMachine, log: &FileLog, directory: &Path) -> Result<(), OpenError> {
    let state = log.state();
    let snapshot_index = machine.view().index();
    if let Some(purged) = state.purged.filter(|purged| snapshot_index < purged.index) {
        let path = directory.join("snapshots");
        return Err(OpenError::SnapshotMissing { path, snapshot: snapshot_index, purged: purged.index });
    }
    // Without a snapshot, the log starts at entry 0. `snapshot_index` is then 0, as it is for a snapshot of entry 0, so
    // the term distinguishes the two cases.
    let mut next = if machine.view().term() == 0 && snapshot_index == 0 { 0 } else { snapshot_index + 1 };
    let end = state.last.map_or(0, |last| last.index + 1);
    while next < end {
        let read_error = |source| OpenError::Directory { path: directory.join("log"), source };
        let entries = log.read(next..end, READ_BYTES).map_err(read_error)?;
        let Some(last) = entries.last() else { return Err(read_error(io::Error::other("the Raft log has a gap"))) };
        next = last.id.index + 1;
        for entry in entries {
            apply(machine, entry).map_err(read_error)?;
        }
    }
    Ok(())
}

fn apply(machine: &mut StateMachine, entry: LogEntry) -> io::Result<()> {
    let LogId { index, term } = entry.id;
    match entry.payload {
        Some(Payload::Command(bytes)) => {
            let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, format!("log index {index}: {error}"));
            let entry = Entry::decode(bytes).map_err(invalid)?;
            // Only the proposer needs the outcome, and any response was sent before the daemon stopped.
            let _ = machine.apply(EntryMeta { index, term, time_ms: entry.stamp.time_ms }, &entry.command);
        }
        Some(Payload::Blank(_) | Payload::Membership(_)) | None => machine.advance(index, term),
    }
    Ok(())
}

/// Why a state could not be written.
#[derive(Debug, thiserror::Error)]
pub enum WriteStateError {
    /// A file or directory could not be written.
    #[error("cannot write the new cluster state")]
    Io(#[from] io::Error),
    /// The identity file could not be written.
    #[error(transparent)]
    Owner(#[from] OwnerError),
    /// The snapshot directory could not be opened.
    #[error(transparent)]
    Snapshot(#[from] SnapshotOpenError),
    /// The log could not be created.
    #[error(transparent)]
    Log(#[from] LogOpenError),
}

/// Creates the `raft` directory in `data_dir`, where it must not exist yet, with a snapshot of the state and an empty
/// log that starts after it. `node` at `address` (`host:port`) is the only voter. The incarnation ID is taken from the
/// state.
///
/// # Errors
/// See [`WriteStateError`]. The directory is then incomplete, and must not be used.
pub fn write_state(
    data_dir: &Path,
    machine: &StateMachine,
    node: NodeId,
    address: &str,
) -> Result<(), WriteStateError> {
    let directory = data_dir.join("raft");
    let view = machine.view();
    let incarnation = view.incarnation();
    jaco_fs::create_directory(&directory, 0o700)?;
    open_identity_file(&directory, node, Incarnation::Required(incarnation))?;
    let last = LogId { term: view.term(), index: view.index() };
    let meta = SnapshotMeta {
        last: Some(last),
        membership_id: Some(last),
        membership: Some(Membership {
            voter_sets: vec![VoterSet { node_ids: vec![node.0] }],
            members: vec![Member { node_id: node.0, address: address.to_owned() }],
        }),
    };
    SnapshotStore::new(SnapshotStore::directory(directory.join("snapshots"))?, incarnation).write(&view, &meta)?;
    let log = FileLog::open(FileLogOptions::new(directory.join("log"), incarnation))?;
    // Terms must continue from the state's term. Without this vote, Raft would restart at the first term.
    let vote = Vote { term: last.term, node_id: node.0, committed: false };
    let written = [LogWrite::Vote(vote), LogWrite::Purge(last), LogWrite::Committed(Some(last))]
        .into_iter()
        .try_for_each(|write| submit(&log, write));
    log.close();
    Ok(written?)
}

/// Submits a write and waits until it is on disk.
fn submit(log: &FileLog, write: LogWrite) -> io::Result<()> {
    let (sender, receiver) = mpsc::channel();
    let done = move |result| {
        // Fails only if the waiting thread has exited.
        let _ = sender.send(result);
    };
    log.submit(write, Box::new(done));
    receiver.recv().map_err(|_| io::Error::other("the Raft log was closed during a write"))?
}
