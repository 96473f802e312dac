//! Computes cluster time, the timestamp that the leader puts on log entries.
//!
//! Timestamps never move backward, so a single wrong clock could move them forward permanently. Cluster time is
//! therefore the latest time that the clocks of a majority of the voters have reached. Every response to a leader or
//! candidate carries its sender's clock, so a new leader has these clock readings as soon as it is elected. When the
//! clocks of a majority advance, as during a long outage of all nodes, cluster time follows immediately.
//!
//! A single voter has only its own wall clock. It reads that clock at the start of a term, and from then on cluster
//! time advances no faster than the monotonic clock. A leader also uses this fallback while the clocks of a majority
//! are unknown, as with voters that run older versions, whose responses carry no clock.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use jaco_state::Clock;
use jaco_types::NodeId;
use tokio::time::Instant;

/// The wall clocks of other nodes, as of their last responses. All clones share the same values.
#[derive(Debug, Clone, Default)]
pub(crate) struct Clocks(Arc<Mutex<BTreeMap<NodeId, (u64, Instant)>>>);

impl Clocks {
    /// Stores the clock from a node's response, in milliseconds since the Unix epoch. 0 means that the response had
    /// none.
    pub(crate) fn update(&self, node: NodeId, wall_ms: u64) {
        if wall_ms > 0 {
            self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(node, (wall_ms, Instant::now()));
        }
    }

    /// Returns the current time on each node's clock, or `None` for a node whose clock is unknown.
    pub(crate) fn now(&self, nodes: impl Iterator<Item = NodeId>) -> Vec<Option<u64>> {
        let clocks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        nodes.map(|node| clocks.get(&node).map(|(wall_ms, at)| wall_ms.saturating_add(millis(at.elapsed())))).collect()
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Produces timestamps that never move backward, and never run ahead of the clocks of a majority.
pub(crate) struct ClusterTime {
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    last: u64,
    anchor: Option<Anchor>,
}

/// The timestamp and the monotonic clock at the start of a term.
#[derive(Debug, Clone, Copy)]
struct Anchor {
    term: u64,
    stamp: u64,
    at: Duration,
}

impl ClusterTime {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        ClusterTime { clock, state: Mutex::default() }
    }

    /// Returns this node's wall clock time, in milliseconds since the Unix epoch.
    pub(crate) fn local_ms(&self) -> u64 {
        self.clock.now_ms()
    }

    /// Returns the timestamp for an entry proposed now, in milliseconds since the Unix epoch. `applied_ms` is the
    /// timestamp of the last applied entry, and `peer_clocks` holds the clocks of the other voters.
    pub(crate) fn stamp(&self, term: u64, applied_ms: u64, peer_clocks: &[Option<u64>]) -> u64 {
        let wall = self.clock.now_ms();
        let monotonic = self.clock.monotonic();
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let anchor = match state.anchor {
            Some(anchor) if anchor.term == term => anchor,
            Some(_) | None => *state.anchor.insert(Anchor { term, stamp: wall.max(applied_ms), at: monotonic }),
        };
        let now = quorum_time(wall, peer_clocks)
            .unwrap_or_else(|| wall.min(anchor.stamp.saturating_add(millis(monotonic.saturating_sub(anchor.at)))));
        state.last = now.max(applied_ms).max(state.last);
        state.last
    }
}

/// Returns the latest time that the clocks of a quorum have reached. Returns `None` for a single voter, and while too
/// few clocks are known.
fn quorum_time(local_ms: u64, peer_clocks: &[Option<u64>]) -> Option<u64> {
    if peer_clocks.is_empty() {
        return None;
    }
    let mut clocks: Vec<u64> = peer_clocks.iter().flatten().copied().chain([local_ms]).collect();
    clocks.sort_unstable_by(|a, b| b.cmp(a));
    // The clocks are sorted in descending order, so a quorum has reached the time at this index.
    clocks.get(peer_clocks.len().div_ceil(2)).copied()
}

#[cfg(test)]
mod tests;
