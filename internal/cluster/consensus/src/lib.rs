//! Replicates the cluster state to all nodes through Raft, with the log and snapshots on disk.
//!
//! [`ReplicatedStore`] is the store that all other crates use (it implements [`jaco_state::Store`]). Its parts:
//! - [`FileLog`] stores the entries, the vote and the committed index in segment files. Writes that it reports as
//!   complete are on disk.
//! - Snapshots are files. They are written from a view (an immutable version of the state) while the store keeps
//!   serving requests.
//! - The state machine is in memory. At startup, it is rebuilt from the newest snapshot and the log entries after it.
//!
//! The trait bound on [`Runtime`] is the only part of openraft in this crate's public interface. Files and messages use
//! our own types, so that an openraft upgrade cannot change a format. A [`Transport`] sends requests to other nodes,
//! and [`PeerService`] handles their requests.
//!
//! Invariants:
//! - An acknowledged transaction is on disk on a quorum.
//! - A detected clone (a second server with a node's identity) does not count toward a quorum. A node that is known to
//!   have lost votes or entries counts only when that loss can no longer affect the result ([`SelfCheck`]).
//! - Raft never encounters a full disk. Log space is preallocated, and when it runs out, proposals are rejected before
//!   they reach Raft.
//! - Any other I/O error is fatal: Raft stops, and [`ReplicatedStore::fatal`] returns the reason.

pub mod data_dir;
mod error;
mod log;
mod offline;
mod options;
mod owner;
mod quota_monitor;
mod raft;
mod raft_thread;
mod replicated_store;
mod runtime;
mod self_check;
mod snapshot;
mod time;
mod transport;

pub use data_dir::{DataDirLock, LockError};
pub use error::{Fatal, InitializeError, OpenError, UnsupportedFeatureLevel};
pub use log::{
    Completion, FileLog, FileLogOptions, LogEntry, LogId, LogOpenError, LogState, LogStorage, LogUsage, LogWrite,
    Member, Membership, MemoryLog, Payload, ReserveOutcome, Vote, VoterSet, WriteKind,
};
pub use offline::{OfflineState, WriteStateError, has_reverted_data, read_state, write_state};
pub use options::{
    FEATURE_LEVEL, Limits, NoObserver, Observer, Options, Randomness, RejectForwardedWrites, SystemRandomness, Timing,
    WriteAuthorizer,
};
pub use owner::OwnerError;
pub use raft_thread::{RaftThread, step_down_on_hang};
pub use replicated_store::{MemberStatus, MembershipError, Phase, Predecessor, ReplicatedStore, Status};
pub use runtime::{Runtime, SeededRuntime, TaskRandomness, TokioRuntime};
pub use self_check::{
    MemorySequenceFile, SelfCheck, SelfCheckFinding, SequenceFile, StartupAction, StoredSequence, has_revertible_data,
    record_sequence_number,
};
pub use snapshot::{MemorySnapshots, SnapshotOpenError, SnapshotStorage};
pub use transport::{
    BoxStream, MessageError, NoPeers, PEER_FORMAT, PeerRequest, PeerResponse, PeerService, PeerTransport, RaftTarget,
    Rejection, RejectionCode, Transport, TransportError,
};
