//! Ranks replicas by how urgently they need attention.

use crate::{ErrorCode, ReplicaState};

/// How urgently a replica needs attention. This is the primary sort key in human-readable lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// The replica is failing or unhealthy.
    Failing,
    /// The replica is not running yet.
    Starting,
    /// The replica is running.
    Running,
    /// The replica is being removed.
    Stopping,
}

impl Urgency {
    /// Returns the urgency for a state and its error code.
    pub fn of(state: ReplicaState, code: Option<&str>) -> Urgency {
        let has_error = code.is_some_and(|code| code != ErrorCode::DependsOnUnmet.as_str());
        match state {
            ReplicaState::Failed | ReplicaState::Degraded => Urgency::Failing,
            ReplicaState::Pending | ReplicaState::Pulling | ReplicaState::Updating if has_error => Urgency::Failing,
            ReplicaState::Pending | ReplicaState::Pulling | ReplicaState::Updating => Urgency::Starting,
            ReplicaState::Running | ReplicaState::Completed => Urgency::Running,
            ReplicaState::Stopped => Urgency::Stopping,
        }
    }
}
