//! Finds the leader, and waits for leadership or membership changes.

use std::time::Duration;

use jaco_state::{Leadership, ProposeError};
use jaco_types::NodeId;
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias::WatchReceiverOf;
use tokio::time::Instant;

use super::Inner;
use crate::raft::Types;
use crate::runtime::Runtime;
use crate::transport::{RaftTarget, Rejection, RejectionCode};

impl<R: Runtime> Inner<R> {
    pub(super) fn leadership(&self) -> Leadership {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader.map(NodeId);
        let stopped = metrics.running_state.is_err() || *self.stopping.borrow();
        if stopped || !metrics.state.is_leader() {
            return Leadership::Follower { leader: leader.filter(|leader| !stopped && *leader != self.node_id) };
        }
        let mut voter_sets = metrics.membership_config.membership().get_joint_config().iter();
        let is_only_voter =
            voter_sets.len() > 0 && voter_sets.all(|voters| voters.len() == 1 && voters.contains(&self.node_id.0));
        let lease = self.timing.election_max;
        let confirmed = metrics.last_quorum_acked.as_ref().is_some_and(|acked| acked.elapsed() < lease);
        if is_only_voter || confirmed {
            Leadership::Leader { term: metrics.current_term }
        } else {
            Leadership::Follower { leader: None }
        }
    }

    /// Resolves when this node is the leader and a quorum has confirmed it. Every Raft step wakes this future, so use
    /// it only for short waits.
    pub(super) async fn until_confirmed(&self) {
        let mut metrics = self.raft.metrics();
        while !matches!(self.leadership(), Leadership::Leader { .. }) {
            if metrics.changed().await.is_err() {
                // Raft has stopped, so no change can follow.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Returns when the last quorum confirmation expires.
    pub(super) fn lease_end(&self) -> Instant {
        let now = Instant::now();
        let age = self.raft.metrics().borrow_watched().last_quorum_acked.as_ref().map(|acked| acked.elapsed());
        now + age.map_or(Duration::ZERO, |age| self.timing.election_max.saturating_sub(age))
    }

    /// Returns the leader, if it is another node.
    pub(super) fn remote_leader(&self) -> Option<RaftTarget> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader.filter(|leader| *leader != self.node_id.0)?;
        let peer = metrics.membership_config.membership().get_node(&leader)?;
        Some(RaftTarget { node_id: NodeId(leader), address: peer.address.clone() })
    }

    /// Returns whether a node other than `former_leader` is the leader, or the store has stopped.
    pub(super) fn has_successor(&self, former_leader: NodeId) -> bool {
        let is_leader = matches!(self.leadership(), Leadership::Leader { .. });
        is_leader || self.has_failed() || self.remote_leader().is_some_and(|leader| leader.node_id != former_leader)
    }

    /// Resolves when a node other than `former_leader` is the leader, or the store stops. Never resolves after the deadline.
    pub(super) async fn until_replaced(&self, former_leader: NodeId, deadline: Instant) {
        loop {
            let mut change = self.leader_change();
            if self.has_successor(former_leader) {
                return;
            }
            if !change.wait(deadline, self.timing.retry).await && !self.has_failed() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Returns whether there is no other voter, and therefore no other possible leader.
    pub(super) fn is_sole_voter(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let mut voters = metrics.membership_config.membership().voter_ids();
        !voters.any(|voter| voter != self.node_id.0)
    }

    /// Returns the error for when no other leader is known: either this node is a leader without a quorum, or there is
    /// no leader.
    pub(super) fn no_leader_error(&self) -> ProposeError {
        let is_leader = self.raft.metrics().borrow_watched().state.is_leader();
        if is_leader { ProposeError::QuorumLost } else { ProposeError::NoLeader }
    }

    /// Returns the rejection to send to another node whose request failed with this error.
    pub(super) fn rejection(&self, error: &ProposeError) -> Rejection {
        let code = match error {
            ProposeError::NoLeader => RejectionCode::NotLeader,
            ProposeError::QuorumLost => RejectionCode::QuorumLost,
            ProposeError::DiskFull => RejectionCode::DiskFull,
            ProposeError::Stopped => RejectionCode::Stopped,
            ProposeError::NotPermitted { .. } => RejectionCode::PermissionDenied,
            ProposeError::NodeRemoved => RejectionCode::NodeRemoved,
            ProposeError::CheckFailed { .. }
            | ProposeError::RequestTooOld
            | ProposeError::TooLarge { .. }
            | ProposeError::QuotaExceeded { .. }
            | ProposeError::Unencodable { .. }
            | ProposeError::OutcomeUnknown => RejectionCode::Malformed,
        };
        Rejection {
            leader: self.remote_leader().map(|leader| leader.node_id.0),
            ..Rejection::new(code, error.to_string())
        }
    }

    /// Starts watching for a leadership or membership change.
    pub(super) fn leader_change(&self) -> LeaderChange<R> {
        let mut receiver = self.raft.server_metrics();
        receiver.borrow_and_update();
        LeaderChange { receiver, stopping: self.stopping.subscribe() }
    }
}

/// Waits for leadership or membership changes that occur after its creation.
pub(super) struct LeaderChange<R: Runtime> {
    receiver: WatchReceiverOf<Types<R>, openraft::metrics::RaftServerMetrics<Types<R>>>,
    stopping: tokio::sync::watch::Receiver<bool>,
}

impl<R: Runtime> LeaderChange<R> {
    /// Waits for a change, but at most for `max_wait`. Returns false if the deadline has passed or the store is
    /// stopping. The calling loop must then exit, or it would spin.
    pub(super) async fn wait(&mut self, deadline: Instant, max_wait: Duration) -> bool {
        let next = deadline.min(Instant::now() + max_wait);
        tokio::select! {
            biased;
            is_running = self.next() => is_running && Instant::now() < deadline,
            () = tokio::time::sleep_until(next) => Instant::now() < deadline,
        }
    }

    /// Waits for a change. Returns false if the store is stopping.
    pub(super) async fn next(&mut self) -> bool {
        tokio::select! {
            biased;
            _ = self.stopping.wait_for(|stopping| *stopping) => false,
            // An error means that Raft has stopped, so no change can follow.
            Ok(()) = self.receiver.changed() => true,
        }
    }
}
