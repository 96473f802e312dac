//! Tracks the previous leader, and how long it has been unresponsive.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use jaco_types::NodeId;
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use super::{Inner, ReplicatedStore};
use crate::runtime::Runtime;

/// Provides information about the previous leader.
pub trait Predecessor: Send + Sync + 'static {
    /// Returns the previous leader, and the time since its last message, which is either a request that it sent as the
    /// leader or a response to this node. Returns `None` if this node is not the leader, or has never followed another
    /// node.
    fn since_contact(&self) -> Option<(NodeId, Duration)>;
}

/// Reports no previous leader.
impl Predecessor for () {
    fn since_contact(&self) -> Option<(NodeId, Duration)> {
        None
    }
}

/// The last leader that sent this node entries or a heartbeat, and when.
#[derive(Default)]
pub(super) struct LastLeader(Mutex<Option<(NodeId, Instant)>>);

impl LastLeader {
    pub(super) fn record_request(&self, leader: NodeId) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some((leader, Instant::now()));
    }

    /// Returns the time since this leader's last request, or `None` if the last leader was another node.
    pub(super) fn since_contact(&self, leader: NodeId) -> Option<Duration> {
        let (last, requested_at) = self.last()?;
        (last == leader).then(|| requested_at.elapsed())
    }

    fn last(&self) -> Option<(NodeId, Instant)> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<R: Runtime> Inner<R> {
    fn since_predecessor_contact(&self) -> Option<(NodeId, Duration)> {
        let (predecessor, requested_at) = self.last_leader.last()?;
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if !metrics.state.is_leader() {
            return None;
        }
        let heartbeats = metrics.heartbeat.as_ref();
        let responded_at = heartbeats.and_then(|heartbeats| heartbeats.get(&predecessor.0)).and_then(Option::as_ref);
        let since_contact = requested_at.elapsed();
        Some((
            predecessor,
            responded_at.map_or(since_contact, |responded_at| since_contact.min(responded_at.elapsed())),
        ))
    }
}

impl<R: Runtime> Predecessor for ReplicatedStore<R> {
    fn since_contact(&self) -> Option<(NodeId, Duration)> {
        self.inner.since_predecessor_contact()
    }
}
