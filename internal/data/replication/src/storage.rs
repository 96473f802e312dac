//! Defines the operations on a node's copies that are not part of the protocol.

use std::io;

use jaco_state::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::driver::{Driver, Resource};

/// Stores a node's copies of all replicated volumes.
pub trait Storage: Driver {
    /// Returns the bytes that are available for new copies. The error says what the node lacks. Changes nothing.
    fn probe(&self) -> BoxFuture<'_, io::Result<u64>>;

    /// Applies a new size and new mount options, compares the copies when that is due, and reports on the copy.
    fn maintain<'a>(&'a self, resource: &'a Resource) -> BoxFuture<'a, io::Result<Report>>;

    /// Returns the caller's metadata, which is stored in the mounted volume and therefore fails over with it.
    fn read_metadata<'a>(&'a self, resource: &'a Resource) -> BoxFuture<'a, io::Result<Option<String>>>;

    /// Replaces that metadata atomically and durably.
    fn write_metadata<'a>(&'a self, resource: &'a Resource, metadata: String) -> BoxFuture<'a, io::Result<()>>;

    /// Deletes a detached copy, if it exists.
    fn delete<'a>(&'a self, resource: &'a Resource) -> BoxFuture<'a, io::Result<()>>;

    /// Unmounts and detaches all copies, except those whose I/O is suspended. No agent may be running.
    fn detach_all(&self) -> BoxFuture<'_, io::Result<()>>;
}

/// The state of a node's copy, for operators.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Whether the node has the copy's files.
    pub exists: bool,
    /// Whether the copy is unusable until a resync has finished.
    pub is_inconsistent: bool,
    /// While the copies are connected: the bytes that a resync has yet to compare or copy.
    pub out_of_sync_bytes: Option<u64>,
    /// While the volume is mounted: the bytes that are available in its file system.
    pub free_bytes: Option<u64>,
    /// The latest comparison that this node started.
    pub verification: Verification,
}

/// A comparison of the two copies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Verification {
    /// When it started, in milliseconds since the Unix epoch. The first one is due a week after the copy first served.
    pub started_at_ms: u64,
    /// Whether it is still running.
    pub is_running: bool,
    /// The bytes that differed. They were then copied from the primary.
    pub mismatched_bytes: u64,
}
