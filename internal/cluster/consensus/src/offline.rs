//! Reads the state from the data directory of a stopped daemon, and creates a data directory from a state.
//!
//! All functions block.

use std::io;
use std::path::Path;
use std::sync::mpsc;

use jaco_state::{Entry, EntryMeta, StateMachine, View};
use jaco_types::{Mark, NodeId};

use crate::error::OpenError;
use crate::log::{
    FileLog, FileLogOptions, LogEntry, LogId, LogOpenError, LogStorage, LogWrite, Member, Membership, Payload, Vote,
    VoterSet,
};
use crate::marks::{MarkFile, rules};
use crate::owner::{Incarnation, OwnerError, open_owner};
use crate::snapshot::{SnapshotMeta, SnapshotOpenError, SnapshotStore};

/// Entries are read from the log in pieces of about this size, bytes.
const PIECE: u64 = 4 << 20;

/// The state in a data directory.
#[derive(Debug)]
pub struct OfflineState {
    /// The newest snapshot with all later entries of the log applied, even those that are not known to be committed.
    pub machine: StateMachine,
    /// The incarnation of the data directory.
    pub incarnation: u64,
}

/// Reads the state of a node, up to the last entry in its log. `None` when the directory has no state.
///
/// Entries at the end of the log that are not known to be committed count too: they may have been acknowledged, and acknowledged changes
/// must not be lost. On disk, only the remains of a crash are removed, as at every start.
///
/// # Errors
/// The same as for opening the store.
pub fn read_state(data_dir: &Path, node: NodeId) -> Result<Option<OfflineState>, OpenError> {
    let directory = data_dir.join("raft");
    let exists = |path: &Path| path.try_exists().map_err(|source| OpenError::Directory { path: path.into(), source });
    if !exists(&directory.join("identity"))? {
        return Ok(None);
    }
    let incarnation = open_owner(&directory, node, Incarnation::Fresh(0))?;
    let snapshots = SnapshotStore::new(SnapshotStore::directory(directory.join("snapshots"))?, incarnation);
    let log = FileLog::open(FileLogOptions::new(directory.join("log"), incarnation))?;
    let purged = log.state().purged.map(|purged| purged.index);
    let mut machine = snapshots.load(purged)?.map(|(machine, _)| machine).unwrap_or_default();
    let replayed = replay(&mut machine, &log, &directory);
    log.close();
    replayed.map(|()| Some(OfflineState { machine, incarnation }))
}

/// Whether a node with this state has data that has gone back with its disk, and has not recorded that yet.
///
/// # Errors
/// The mark of the disk cannot be read.
pub fn has_data_gone_back(data_dir: &Path, node: NodeId, view: &View) -> Result<bool, OpenError> {
    let path = MarkFile::path_in(data_dir);
    let stored = MarkFile::Disk(path.clone()).read().map_err(|source| OpenError::Mark { path, source })?;
    let is_put_back = stored.is_put_back || Mark::from(stored.mark).lacks(rules::known_mark(view, node));
    Ok(is_put_back && rules::has_data(view, node))
}

fn replay(machine: &mut StateMachine, log: &FileLog, directory: &Path) -> Result<(), OpenError> {
    let state = log.state();
    let held = machine.view().index();
    if let Some(purged) = state.purged.filter(|purged| held < purged.index) {
        let path = directory.join("snapshots");
        return Err(OpenError::SnapshotMissing { path, snapshot: held, purged: purged.index });
    }
    // Without a snapshot the log begins with entry 0. `held` is 0 then, as it is after entry 0.
    let mut next = if machine.view().term() == 0 && held == 0 { 0 } else { held + 1 };
    let end = state.last.map_or(0, |last| last.index + 1);
    while next < end {
        let unreadable = |source| OpenError::Directory { path: directory.join("log"), source };
        let piece = log.read(next..end, PIECE).map_err(unreadable)?;
        let Some(last) = piece.last() else { return Err(unreadable(io::Error::other("the log has a hole"))) };
        next = last.id.index + 1;
        for entry in piece {
            apply(machine, entry).map_err(unreadable)?;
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
            // Only the proposer needs the outcome, and it was answered before the daemon stopped, if at all.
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
    #[error("the new state of the cluster cannot be written")]
    Io(#[from] io::Error),
    /// The identity file could not be written.
    #[error(transparent)]
    Owner(#[from] OwnerError),
    /// The directory of the snapshots could not be opened.
    #[error(transparent)]
    Snapshot(#[from] SnapshotOpenError),
    /// The log could not be created.
    #[error(transparent)]
    Log(#[from] LogOpenError),
}

/// Creates the directory `raft` in `data_dir`, which must not have one yet: a snapshot of the state, and an empty log that begins after
/// it. `node` at `address` (`host:port`) is the only voter. The incarnation is that of the state.
///
/// # Errors
/// See [`WriteStateError`]. The directory is incomplete then, and must not be used.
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
    open_owner(&directory, node, Incarnation::Required(incarnation))?;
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
    // Terms must continue from that of the state: without this vote, raft would begin again with the first term.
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
        // Fails only when the waiting thread has ended.
        let _ = sender.send(result);
    };
    log.submit(write, Box::new(done));
    receiver.recv().map_err(|_| io::Error::other("the log ended in the middle of a write"))?
}
