//! Sends the leader's heartbeats, signals when this node becomes the leader, and runs Raft's own timer only while an
//! election may be due.
//!
//! Raft's timer fires five times per heartbeat on every node, and wake-ups dominate an idle node's CPU usage.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use jaco_state::Leadership;
use jaco_types::NodeId;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use super::Inner;
use crate::options::Timing;
use crate::runtime::Runtime;

/// The delay between checks in a single-node cluster. Like every delay here, it ends early on a membership or
/// leadership change.
const SINGLE_NODE_DELAY: Duration = Duration::from_secs(3600);

/// When this leader's last confirmed read started. A read sends a heartbeat to every node.
#[derive(Default)]
pub(super) struct LastRead(Mutex<Option<Instant>>);

impl LastRead {
    fn record(&self, started: Instant) {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *last = (*last).max(Some(started));
    }

    fn age(&self) -> Option<Duration> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).map(|started| started.elapsed())
    }
}

/// This node's Raft role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    /// The leader, with no other voter or learner.
    SingleNode,
    /// The leader, whose last read sent heartbeats this long ago.
    Leader(Option<Duration>),
    /// A follower of this leader, whose last request arrived this long ago.
    Follower(NodeId, Duration),
    /// No known leader has contacted this node.
    Leaderless,
}

/// What to do now, and when to check again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct TimerAction {
    sends_heartbeat: bool,
    may_elect: bool,
    delay: Duration,
}

impl Role {
    fn action(self, timing: &Timing) -> TimerAction {
        let idle = |delay| TimerAction { sends_heartbeat: false, may_elect: false, delay };
        match self {
            Role::SingleNode => idle(SINGLE_NODE_DELAY),
            Role::Leader(Some(since_read)) if since_read < timing.heartbeat => {
                idle(timing.heartbeat.saturating_sub(since_read))
            }
            Role::Leader(_) => TimerAction { sends_heartbeat: true, ..idle(timing.heartbeat) },
            // The leader's lease lasts for `election_max`. A leader that steps down names a successor, which starts its
            // election without a timer.
            Role::Follower(_, since_request) if since_request < timing.election_max => {
                idle(timing.election_max.saturating_sub(since_request))
            }
            Role::Follower(..) | Role::Leaderless => TimerAction { may_elect: true, ..idle(timing.heartbeat) },
        }
    }
}

/// This node's leadership, as seen by one check.
#[derive(Debug, Clone, Copy)]
struct LeaderLease {
    term: u64,
    /// The leadership lasts at least until this time. `None` for the only voter, which needs no confirmation.
    expires_at: Option<Instant>,
}

impl LeaderLease {
    /// Returns whether the node has definitely been the leader at every moment since an earlier check. The times must
    /// be compared, because no event signals a lease that expires and is renewed.
    fn is_continuous_since(self, previous: LeaderLease, now: Instant) -> bool {
        self.term == previous.term
            && previous.expires_at.map_or(self.expires_at.is_none(), |expires_at| now < expires_at)
    }
}

impl<R: Runtime> Inner<R> {
    /// Records entries or a heartbeat from a node that considers itself the leader.
    pub(super) fn record_leader_request(&self, leader: NodeId) {
        self.last_leader.record_request(leader);
        self.lease_alarm.renew(leader, Instant::now() + self.timing.election_max);
    }

    /// Records a read that this node has confirmed as the leader.
    pub(super) fn record_read(&self, started: Instant) {
        // The only voter reads without a heartbeat, so its learners still need theirs.
        if !self.is_sole_voter() {
            self.last_read.record(started);
        }
    }

    /// Waits for an action's delay. A follower keeps waiting for as long as its leader renews the lease.
    async fn delay(&self, role: Role, action: TimerAction) {
        let end = Instant::now() + action.delay;
        if let Role::Follower(leader, _) = role
            && !action.may_elect
        {
            self.lease_alarm.expired(leader, end).await;
        } else {
            tokio::time::sleep_until(end).await;
        }
    }

    fn lease(&self) -> Option<LeaderLease> {
        // Read this first, because the lease may expire and be renewed while this function runs.
        let expires_at = if self.is_sole_voter() { None } else { Some(self.lease_end()) };
        let Leadership::Leader { term } = self.leadership() else { return None };
        Some(LeaderLease { term, expires_at })
    }

    /// Returns the role, from the same metrics that [`Inner::leader_change`] watches, so that no change is missed
    /// between the two.
    fn role(&self) -> Role {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state.is_leader() {
            let is_single_node =
                metrics.membership_config.membership().nodes().all(|(node, _)| *node == self.node_id.0);
            return if is_single_node { Role::SingleNode } else { Role::Leader(self.last_read.age()) };
        }
        let Some(leader) = metrics.current_leader.map(NodeId) else { return Role::Leaderless };
        // Requests from a deposed leader do not prevent this node from starting an election.
        self.last_leader
            .since_contact(leader)
            .map_or(Role::Leaderless, |since_request| Role::Follower(leader, since_request))
    }
}

/// Runs until the store stops.
pub(super) async fn run<R: Runtime>(inner: Arc<Inner<R>>) {
    let mut previous = None;
    while !*inner.stopping.borrow() {
        let mut leader_change = inner.leader_change();
        let lease = inner.lease();
        if let Some(lease) = lease
            && !previous.is_some_and(|previous| lease.is_continuous_since(previous, Instant::now()))
        {
            inner.leadership_gained.send_replace(());
        }
        previous = lease;
        let role = inner.role();
        // Take a follower's leader from `role`, because Raft publishes the role metrics before the other metrics, and a
        // follower does not check again while its leader keeps sending heartbeats.
        inner.quorum_contact.observe(match role {
            Role::Follower(leader, _) => Leadership::Follower { leader: Some(leader) },
            Role::SingleNode | Role::Leader(_) | Role::Leaderless => inner.leadership(),
        });
        let action = role.action(&inner.timing);
        inner.raft.runtime_config().tick(action.may_elect);
        if action.sends_heartbeat && inner.raft.trigger().heartbeat().await.is_err() {
            return;
        }
        let awaits_confirmation = lease.is_none() && matches!(role, Role::SingleNode | Role::Leader(_));
        if action.may_elect || awaits_confirmation {
            inner.leader_missed.notify_waiters();
        }
        tokio::select! {
            biased;
            _is_running = leader_change.next() => {}
            () = inner.delay(role, action) => {}
            () = inner.until_confirmed(), if awaits_confirmation => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leadership_continues_only_within_its_term_and_lease() {
        let started = Instant::now();
        let at = |ms| started + Duration::from_millis(ms);
        let lease = |term, expires_at: Option<u64>| LeaderLease { term, expires_at: expires_at.map(at) };
        assert!(lease(1, Some(900)).is_continuous_since(lease(1, Some(600)), at(599)));
        assert!(!lease(1, Some(900)).is_continuous_since(lease(1, Some(600)), at(600)));
        assert!(!lease(2, Some(900)).is_continuous_since(lease(1, Some(600)), at(599)));
        assert!(lease(1, None).is_continuous_since(lease(1, None), at(5_000)));
        assert!(!lease(1, Some(900)).is_continuous_since(lease(1, None), at(599)), "a second voter has joined");
    }

    #[test]
    fn the_raft_timer_runs_only_after_the_leader_lease_expires() {
        let action = |role: Role| {
            let action = role.action(&Timing::default());
            (action.sends_heartbeat, action.may_elect, action.delay.as_millis())
        };
        let following = |ms| Role::Follower(NodeId(1), Duration::from_millis(ms));
        assert_eq!(action(Role::SingleNode), (false, false, 3_600_000));
        assert_eq!(action(Role::Leader(None)), (true, false, 255));
        assert_eq!(action(Role::Leader(Some(Duration::from_millis(254)))), (false, false, 1));
        assert_eq!(action(Role::Leader(Some(Duration::from_millis(255)))), (true, false, 255));
        assert_eq!(action(following(0)), (false, false, 600));
        assert_eq!(action(following(599)), (false, false, 1));
        assert_eq!(action(following(600)), (false, true, 255));
        assert_eq!(action(Role::Leaderless), (false, true, 255));
    }
}
