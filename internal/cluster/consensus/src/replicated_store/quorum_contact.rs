//! Tracks how long ago this node was last in contact with a quorum.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use jaco_state::Leadership;
use jaco_types::NodeId;
use tokio::time::Instant;

/// This node's last contact with a quorum.
///
/// Three events prove contact with a quorum:
/// - This node is the leader, because a quorum keeps confirming it.
/// - A heartbeat response arrives, because a leader responds only after a quorum has confirmed it.
/// - A new leader appears, because a quorum has elected it.
///
/// Merely having a leader proves nothing: that leader may be partitioned as well, and a partitioned node still reports
/// the leader that it last followed.
#[derive(Debug)]
pub(super) struct QuorumContact(Mutex<LastContact>);

#[derive(Debug, Clone, Copy)]
struct LastContact {
    at: Instant,
    leader: Option<NodeId>,
}

impl Default for QuorumContact {
    /// Startup counts as contact, so that the node has time to find the others.
    fn default() -> Self {
        QuorumContact(Mutex::new(LastContact { at: Instant::now(), leader: None }))
    }
}

impl QuorumContact {
    /// Returns the time since the last contact, given the current leadership.
    pub(super) fn age(&self, leadership: Leadership) -> Duration {
        self.observe(leadership);
        self.0.lock().unwrap_or_else(PoisonError::into_inner).at.elapsed()
    }

    /// Records the contact that this leadership proves. A new leader counts from the moment it is first observed.
    pub(super) fn observe(&self, leadership: Leadership) {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match leadership {
            Leadership::Leader { .. } => *last = LastContact { at: Instant::now(), leader: None },
            Leadership::Follower { leader } if leader.is_some() && leader != last.leader => {
                *last = LastContact { at: Instant::now(), leader };
            }
            Leadership::Follower { .. } => {}
        }
    }

    /// Records a contact now. The current leader no longer counts as new afterward, even if
    /// [`QuorumContact::observe`] has never seen it.
    pub(super) fn record(&self, leadership: Leadership) {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        last.at = Instant::now();
        if let Leadership::Follower { leader: Some(leader) } = leadership {
            last.leader = Some(leader);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn following(leader: u64) -> Leadership {
        Leadership::Follower { leader: Some(NodeId(leader)) }
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_or_a_new_leader_counts_as_contact_but_a_known_leader_does_not() {
        let (contact, second) = (QuorumContact::default(), Duration::from_secs(1));
        assert_eq!(contact.age(following(1)), Duration::ZERO);
        tokio::time::advance(60 * second).await;
        assert_eq!(contact.age(following(1)), 60 * second, "the node still names it, and nobody confirms it");
        assert_eq!(contact.age(Leadership::Follower { leader: None }), 60 * second);
        assert_eq!(contact.age(following(2)), Duration::ZERO, "a majority has elected another leader");
        tokio::time::advance(60 * second).await;
        contact.record(following(2));
        assert_eq!(contact.age(following(2)), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_query_after_a_partition_does_not_treat_the_leader_as_new() {
        let (contact, hour) = (QuorumContact::default(), Duration::from_secs(3600));
        contact.record(following(1));
        tokio::time::advance(hour).await;
        assert_eq!(contact.age(following(1)), hour);
    }

    #[tokio::test(start_paused = true)]
    async fn a_former_leader_counts_from_the_end_of_its_lease() {
        let (contact, second) = (QuorumContact::default(), Duration::from_secs(1));
        tokio::time::advance(1000 * second).await;
        assert_eq!(contact.age(Leadership::Leader { term: 3 }), Duration::ZERO);
        tokio::time::advance(2 * second).await;
        assert_eq!(
            contact.age(Leadership::Follower { leader: None }),
            2 * second,
            "an election is no loss of the majority"
        );
    }
}
