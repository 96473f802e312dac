//! Sends the leader's heartbeats, signals when this node becomes the leader, and runs Raft's own timer only while an
//! election may be due.
//!
//! That timer fires five times per heartbeat on every node, and wake-ups dominate an idle node's CPU usage.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use jaco_state::Leadership;
use jaco_types::NodeId;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use super::Inner;
use crate::options::Timing;
use crate::runtime::Runtime;

/// Like every other delay here, this one is cut short by a membership or leadership change.
const PAUSE_WHEN_ALONE: Duration = Duration::from_secs(3600);

/// When this leader's last confirmed read started. A read sends a heartbeat to every node.
#[derive(Default)]
pub(super) struct LastRead(Mutex<Option<Instant>>);

impl LastRead {
    fn record(&self, begun: Instant) {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *last = (*last).max(Some(begun));
    }

    fn age(&self) -> Option<Duration> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).map(|begun| begun.elapsed())
    }
}

/// This node's Raft role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    /// The leader, with no other voter or learner.
    Alone,
    /// The leader, whose last read sent heartbeats this long ago.
    Leader(Option<Duration>),
    /// A follower of this leader, whose last request arrived this long ago.
    Follower(NodeId, Duration),
    /// No known leader has contacted this node.
    Leaderless,
}

/// What to do now, and when to check again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Duty {
    sends_heartbeat: bool,
    may_elect: bool,
    pause: Duration,
}

impl Role {
    fn duty(self, timing: &Timing) -> Duty {
        let rest = |pause| Duty { sends_heartbeat: false, may_elect: false, pause };
        match self {
            Role::Alone => rest(PAUSE_WHEN_ALONE),
            Role::Leader(Some(since_read)) if since_read < timing.heartbeat => {
                rest(timing.heartbeat.saturating_sub(since_read))
            }
            Role::Leader(_) => Duty { sends_heartbeat: true, ..rest(timing.heartbeat) },
            // The leader's lease lasts this long. A leader that steps down names a successor, which needs no timer.
            Role::Follower(_, silence) if silence < timing.election_max => {
                rest(timing.election_max.saturating_sub(silence))
            }
            Role::Follower(..) | Role::Leaderless => Duty { may_elect: true, ..rest(timing.heartbeat) },
        }
    }
}

/// This node's leadership, as seen by one check.
#[derive(Debug, Clone, Copy)]
struct Lead {
    term: u64,
    /// The leadership lasts at least until this time. `None` for the only voter, which needs no confirmation.
    until: Option<Instant>,
}

impl Lead {
    /// Returns whether the node has definitely been the leader at every moment since an earlier check. No event signals
    /// a lease that expires and is renewed.
    fn continues(self, earlier: Lead, now: Instant) -> bool {
        self.term == earlier.term && earlier.until.map_or(self.until.is_none(), |until| now < until)
    }
}

impl<R: Runtime> Inner<R> {
    /// Records entries or a heartbeat from a node that considers itself the leader.
    pub(super) fn note_request_of_leader(&self, leader: NodeId) {
        self.last_leader.record_request(leader);
        self.lease_alarm.renew(leader, Instant::now() + self.timing.election_max);
    }

    /// Records a read that this node has confirmed as the leader.
    pub(super) fn note_read(&self, begun: Instant) {
        // The only voter reads without a heartbeat, so its learners still need theirs.
        if !self.is_alone() {
            self.last_read.record(begun);
        }
    }

    /// Waits for an action's delay. A follower keeps waiting for as long as its leader renews the lease.
    async fn pause(&self, role: Role, duty: Duty) {
        let end = Instant::now() + duty.pause;
        if let Role::Follower(leader, _) = role
            && !duty.may_elect
        {
            self.lease_alarm.ended(leader, end).await;
        } else {
            tokio::time::sleep_until(end).await;
        }
    }

    fn lead(&self) -> Option<Lead> {
        // Read this first, because the lease may expire and be renewed while this function runs.
        let until = if self.is_alone() { None } else { Some(self.lease_end()) };
        let Leadership::Leader { term } = self.leadership() else { return None };
        Some(Lead { term, until })
    }

    /// Returns the role, from the same metrics that [`Inner::leader_change`] watches, so that no change is missed
    /// between the two.
    fn role(&self) -> Role {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state.is_leader() {
            let is_alone = metrics.membership_config.membership().nodes().all(|(node, _)| *node == self.node_id.0);
            return if is_alone { Role::Alone } else { Role::Leader(self.last_read.age()) };
        }
        let Some(leader) = metrics.current_leader.map(NodeId) else { return Role::Leaderless };
        // Requests from a deposed leader do not prevent this node from starting an election.
        self.last_leader.silence(leader).map_or(Role::Leaderless, |silence| Role::Follower(leader, silence))
    }
}

/// Runs until the store stops.
pub(super) async fn run<R: Runtime>(inner: Arc<Inner<R>>) {
    let mut earlier = None;
    while !*inner.stopping.borrow() {
        let mut change = inner.leader_change();
        let lead = inner.lead();
        if let Some(lead) = lead
            && !earlier.is_some_and(|earlier| lead.continues(earlier, Instant::now()))
        {
            inner.lead_gained.send_replace(());
        }
        earlier = lead;
        let role = inner.role();
        // Raft publishes the role metrics first, and a follower does not check again while it hears from its leader.
        inner.majority.observe(match role {
            Role::Follower(leader, _) => Leadership::Follower { leader: Some(leader) },
            Role::Alone | Role::Leader(_) | Role::Leaderless => inner.leadership(),
        });
        let duty = role.duty(&inner.timing);
        inner.raft.runtime_config().tick(duty.may_elect);
        if duty.sends_heartbeat && inner.raft.trigger().heartbeat().await.is_err() {
            return;
        }
        let awaits_confirmation = lead.is_none() && matches!(role, Role::Alone | Role::Leader(_));
        if duty.may_elect || awaits_confirmation {
            inner.leader_missed.notify_waiters();
        }
        tokio::select! {
            biased;
            _goes_on = change.next() => {}
            () = inner.pause(role, duty) => {}
            () = inner.until_confirmed(), if awaits_confirmation => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lead_continues_only_within_its_term_and_its_lease() {
        let begun = Instant::now();
        let at = |ms| begun + Duration::from_millis(ms);
        let lead = |term, until: Option<u64>| Lead { term, until: until.map(at) };
        assert!(lead(1, Some(900)).continues(lead(1, Some(600)), at(599)));
        assert!(!lead(1, Some(900)).continues(lead(1, Some(600)), at(600)));
        assert!(!lead(2, Some(900)).continues(lead(1, Some(600)), at(599)));
        assert!(lead(1, None).continues(lead(1, None), at(5_000)));
        assert!(!lead(1, Some(900)).continues(lead(1, None), at(599)), "a second voter has joined");
    }

    #[test]
    fn rafts_timer_runs_from_the_end_of_the_leaders_lease_on() {
        let duty = |role: Role| {
            let duty = role.duty(&Timing::default());
            (duty.sends_heartbeat, duty.may_elect, duty.pause.as_millis())
        };
        let following = |ms| Role::Follower(NodeId(1), Duration::from_millis(ms));
        assert_eq!(duty(Role::Alone), (false, false, 3_600_000));
        assert_eq!(duty(Role::Leader(None)), (true, false, 255));
        assert_eq!(duty(Role::Leader(Some(Duration::from_millis(254)))), (false, false, 1));
        assert_eq!(duty(Role::Leader(Some(Duration::from_millis(255)))), (true, false, 255));
        assert_eq!(duty(following(0)), (false, false, 600));
        assert_eq!(duty(following(599)), (false, false, 1));
        assert_eq!(duty(following(600)), (false, true, 255));
        assert_eq!(duty(Role::Leaderless), (false, true, 255));
    }
}
