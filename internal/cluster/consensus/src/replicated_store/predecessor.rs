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
    /// Returns the previous leader, and the time since it last sent anything: a request as the leader, or a response to
    /// this node. Returns `None` if this node is not the leader, or has never followed another node.
    fn silence(&self) -> Option<(NodeId, Duration)>;
}

/// Reports no previous leader.
impl Predecessor for () {
    fn silence(&self) -> Option<(NodeId, Duration)> {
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
    pub(super) fn silence(&self, leader: NodeId) -> Option<Duration> {
        let (last, requested_at) = self.last()?;
        (last == leader).then(|| requested_at.elapsed())
    }

    fn last(&self) -> Option<(NodeId, Instant)> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<R: Runtime> Inner<R> {
    fn silence_of_predecessor(&self) -> Option<(NodeId, Duration)> {
        let (predecessor, requested_at) = self.last_leader.last()?;
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if !metrics.state.is_leader() {
            return None;
        }
        let answers = metrics.heartbeat.as_ref();
        let answered = answers.and_then(|answers| answers.get(&predecessor.0)).and_then(Option::as_ref);
        let silence = requested_at.elapsed();
        Some((predecessor, answered.map_or(silence, |answered| silence.min(answered.elapsed()))))
    }
}

impl<R: Runtime> Predecessor for ReplicatedStore<R> {
    fn silence(&self) -> Option<(NodeId, Duration)> {
        self.inner.silence_of_predecessor()
    }
}
