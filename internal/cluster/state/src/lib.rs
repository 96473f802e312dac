//! Holds the cluster state: applies transactions, and lets the daemon read and watch the result.
//!
//! A [`Transaction`] (checks and writes) is encoded as a [`Command`] and written to the log as an [`Entry`].
//! [`StateMachine::apply`] executes it. That function is pure, so the same entries produce the same bytes on every
//! node. The result is an immutable [`View`]. A [`Hub`] delivers views, and the [`Batch`]es of changes between them, to
//! [`Watcher`]s. The rest of the daemon uses the store through the [`Store`] trait. [`MemoryStore`] implements it
//! without consensus, for tests.
//!
//! Invariants:
//! - A transaction is applied atomically.
//! - A record's version is the log index that last wrote it, so versions only increase.
//! - Kinds and bodies that this version does not recognize are preserved byte for byte through apply, snapshot and
//!   load.
//! - A watcher receives a snapshot and then every later change, in log order and without gaps. A watcher that has
//!   missed changes receives a new snapshot.
//!
//! This crate spawns no tasks. Only [`Hub`] and [`update`] use tokio: `Hub` its `sync` module, and `update` its timer.

mod audit;
mod changed_deployments;
mod clock;
mod command;
#[cfg(test)]
mod fixture;
mod git;
mod images;
mod machine;
mod memory_store;
mod previews;
mod propose;
mod record;
mod request;
mod scoped_view;
mod snapshot;
mod store;
mod stored;
mod transaction;
mod update;
mod view;
mod watch;
mod workers;

pub use audit::{AuditRecord, MAX_AUDIT_EVENTS};
pub use clock::{Clock, SystemClock};
pub use command::{Command, ENTRY_FORMAT, Entry, EntryError, Stamp};
pub use machine::{EntryMeta, Outcome, StateMachine};
pub use memory_store::MemoryStore;
pub use propose::ProposeError;
pub use record::{Batch, Change, Record};
pub use request::REQUEST_WINDOW;
pub use snapshot::{SNAPSHOT_FORMAT, SnapshotError, SnapshotHeader, read_snapshot, write_snapshot};
pub use store::{BoxFuture, Leadership, Store};
pub use transaction::{
    AuditEvent, Check, Commit, Growth, MAX_TRANSACTION_BYTES, MAX_TRANSACTION_WRITES, RequestId, Transaction, Write,
};
pub use update::{Retry, UpdateError, commit, update, update_once};
pub use view::{FLAP_WINDOW_MS, View};
pub use watch::{Cursor, Event, Hub, HubLimits, HubStopped, TooManyWatchers, WatchFrom, Watcher};
pub use workers::{ReceivedRecord, ServiceOnNode};
