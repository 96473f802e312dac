//! Wakes a follower when its leader's lease expires, and lets it sleep while the leader renews the lease.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Poll;

use jaco_types::NodeId;
use tokio::time::{Instant, Sleep, sleep_until};

/// A timer that one task waits for, and that other tasks postpone without waking that task.
#[derive(Default)]
pub(super) struct LeaseAlarm(Mutex<Option<Lease>>);

struct Lease {
    leader: NodeId,
    end: Pin<Box<Sleep>>,
}

impl LeaseAlarm {
    /// Resolves at `end`, or later if `leader` renews its lease in the meantime.
    pub(super) async fn expired(&self, leader: NodeId, end: Instant) {
        *self.lock() = Some(Lease { leader, end: Box::pin(sleep_until(end)) });
        poll_fn(|context| self.lock().as_mut().map_or(Poll::Ready(()), |lease| lease.end.as_mut().poll(context))).await;
    }

    /// Postpones the timer. Ignores any node other than the awaited leader, because a deposed leader must not prevent
    /// this node from starting an election.
    pub(super) fn renew(&self, leader: NodeId, end: Instant) {
        if let Some(lease) = self.lock().as_mut()
            && lease.leader == leader
        {
            lease.end.as_mut().reset(end);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Lease>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_awaited_leader_postpones_the_alarm() {
        let (alarm, begun) = (LeaseAlarm::default(), Instant::now());
        let at = |ms| begun + Duration::from_millis(ms);
        let requests = async {
            for (ms, node) in [(250, 1), (500, 1), (750, 2)] {
                sleep_until(at(ms)).await;
                alarm.renew(NodeId(node), at(ms + 600));
            }
        };
        tokio::join!(alarm.expired(NodeId(1), at(600)), requests);
        assert_eq!(Instant::now(), at(1100));
    }
}
