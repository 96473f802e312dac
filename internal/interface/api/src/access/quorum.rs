//! Decides how a node responds while it has no contact with a quorum.
//!
//! For the first five seconds, the cause may just be an election: calls that require a quorum fail with `no_leader`,
//! and clients retry. After that, the node is considered partitioned. It rejects such calls immediately with
//! `quorum_lost`, and marks every read as possibly stale.

use std::sync::Arc;
use std::time::Duration;

use jaco_proto::{STALE_HEADER, from_status, to_status};
use jaco_state::{Leadership, ProposeError, Store};
use jaco_types::{ErrorCode, UserError};
use tonic::Status;
use tonic::body::Body;

use crate::access::calls::Requirement;
use crate::daemon::Consensus;

/// How long a node can be without quorum contact before it is considered partitioned. No election takes longer. Until
/// then, operators' streams stay open, and reads are not marked as stale.
pub const PARTITION_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the milliseconds since the last quorum contact if this node is partitioned, in which case its reads may be
/// stale.
pub(crate) fn stale_ms(consensus: &dyn Consensus) -> Option<u64> {
    let elapsed = consensus.since_quorum_contact();
    (elapsed > PARTITION_TIMEOUT).then(|| u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX))
}

/// Returns whether there is a leader and this node had recent quorum contact. Both are required, because a partitioned
/// node still reports the last leader that it followed.
pub fn has_quorum(leadership: Leadership, since_quorum: Duration) -> bool {
    let is_leader_known = match leadership {
        Leadership::Leader { .. } | Leadership::Follower { leader: Some(_) } => true,
        Leadership::Follower { leader: None } => false,
    };
    is_leader_known && since_quorum <= PARTITION_TIMEOUT
}

/// Tracks this node's contact with a quorum.
pub(super) struct Quorum {
    pub(super) store: Arc<dyn Store>,
    pub(super) consensus: Arc<dyn Consensus>,
}

impl Quorum {
    pub(super) fn has_leader(&self) -> bool {
        has_quorum(self.store.leadership(), self.consensus.since_quorum_contact())
    }

    pub(super) fn is_partitioned(&self) -> bool {
        stale_ms(&*self.consensus).is_some()
    }

    /// Returns the minimum time until this node can be considered partitioned.
    pub(super) fn time_until_partitioned(&self) -> Duration {
        PARTITION_TIMEOUT.saturating_sub(self.consensus.since_quorum_contact())
    }

    /// Rejects a call that requires a quorum if this node is partitioned, before any work is done.
    pub(super) fn check(&self, requirement: Requirement) -> Result<(), UserError> {
        if requirement == Requirement::Quorum && self.has_cluster() && self.is_partitioned() {
            return Err(ProposeError::QuorumLost.user_error());
        }
        Ok(())
    }

    fn has_cluster(&self) -> bool {
        self.store.view().cluster().is_some()
    }

    /// Marks a read as possibly stale, or corrects the error of a call that failed for lack of a quorum.
    pub(super) fn finish(&self, requirement: Requirement, mut response: http::Response<Body>) -> http::Response<Body> {
        match requirement {
            Requirement::Nothing => response,
            Requirement::View => {
                if let Some(millis) = stale_ms(&*self.consensus)
                    && self.has_cluster()
                {
                    response.headers_mut().insert(STALE_HEADER, millis.into());
                }
                response
            }
            Requirement::Quorum => {
                let rejection = Status::from_header_map(response.headers()).map(|status| from_status(&status));
                match rejection.and_then(|error| corrected_error(&error, self.is_partitioned())) {
                    Some(error) => to_status(&error).into_http(),
                    None => response,
                }
            }
        }
    }

    /// Returns the error for a call that is not served without a leader.
    pub(super) fn no_leader_error(&self) -> UserError {
        let code = if self.is_partitioned() { ErrorCode::QuorumLost } else { ErrorCode::NoLeader };
        UserError::new(
            code,
            "this node has no leader and cannot verify that this identity is still valid; it serves its last known \
             state, but logs and all other requests are available only on its control socket",
        )
    }
}

/// Corrects the error of a call that failed for lack of a quorum: `quorum_lost` if this node is partitioned, or
/// `no_leader` while the cause may just be an election. Returns `None` if the error is already correct. Does no I/O.
fn corrected_error(error: &UserError, is_partitioned: bool) -> Option<UserError> {
    match (error.code, is_partitioned) {
        (ErrorCode::NoLeader, true) => Some(ProposeError::QuorumLost.user_error()),
        (ErrorCode::QuorumLost, false) => Some(ProposeError::NoLeader.user_error()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use jaco_types::NodeId;

    use super::*;

    #[test]
    fn a_quorum_needs_a_leader_and_contact_within_five_seconds() {
        let leaderships = [
            Leadership::Leader { term: 1 },
            Leadership::Follower { leader: Some(NodeId(2)) },
            Leadership::Follower { leader: None },
        ];
        let after = |millis: u64| leaderships.map(|leadership| has_quorum(leadership, Duration::from_millis(millis)));
        assert_eq!(after(5_000), [true, true, false]);
        assert_eq!(after(5_001), [false, false, false]);
    }
}
