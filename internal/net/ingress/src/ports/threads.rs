//! Distributes the TCP connections of published ports across several threads.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use tokio::runtime::Handle;
use tokio_util::sync::DropGuard;

/// The threads that relay connections, in addition to the thread that accepts them.
pub(crate) struct RelayThreads {
    runtimes: Vec<Handle>,
    connections: AtomicUsize,
    /// The other threads exit when this is dropped, which happens after their last connection closes.
    _in_use: DropGuard,
}

impl RelayThreads {
    pub(crate) fn new(runtimes: Vec<Handle>, in_use: DropGuard) -> Self {
        RelayThreads { runtimes, connections: AtomicUsize::new(0), _in_use: in_use }
    }

    /// Returns the runtime for the next connection, in round-robin order that includes the calling thread.
    pub(super) fn next(&self) -> Handle {
        let index = self.connections.fetch_add(1, Relaxed) % (self.runtimes.len() + 1);
        self.runtimes.get(index).cloned().unwrap_or_else(Handle::current)
    }
}
