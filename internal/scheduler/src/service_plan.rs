//! Describes the result of planning one service. Its dependents and the status of its deployment are decided from that.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use jaco_types::{ErrorCode, ExclusiveSlot, NodeId, ReplicaDesired, ReplicaId, ReplicaState, ServiceName};

use crate::placement::Shortage;

/// The plan of a service for this pass.
#[derive(Debug)]
pub(crate) struct ServicePlan<'a> {
    /// Its replicas after the pass, in the order of their indexes.
    pub(crate) replicas: Vec<PlannedReplica<'a>>,
    pub(crate) changes: Vec<Change>,
    pub(crate) obstacle: Option<Obstacle>,
    /// Unmet dependencies that hold back the change of a running replica.
    pub(crate) held_for: Vec<ServiceName>,
    /// Something must end before the service has converged: a replica of an earlier placement mode or node that still
    /// serves, or a container that must be gone before its successor is created.
    pub(crate) has_leftovers: bool,
    /// The number of replicas in its settings; `None` for a global service.
    pub(crate) wanted: Option<u32>,
    /// Nodes whose data is given up in this pass, by the number of the replica that moves away.
    pub(crate) abandoned_data: BTreeMap<u32, NodeId>,
    /// Its replicas could be spread more evenly, but no move is possible now.
    pub(crate) uneven: bool,
    /// When the lease that one of its replicas waits for will have ended.
    pub(crate) again_at: Option<Duration>,
}

/// A replica after the pass, with what its node has reported of it.
#[derive(Debug)]
pub(crate) struct PlannedReplica<'a> {
    pub(crate) record: Cow<'a, ReplicaDesired>,
    /// It is to run the active revision.
    pub(crate) is_current: bool,
    /// Nothing about it is left to change.
    pub(crate) is_settled: bool,
    /// Its node is down or removed, so nothing is known of the replica.
    pub(crate) node_lost: bool,
    /// Its state, if the observation is of the record's generation.
    pub(crate) state: Option<ReplicaState>,
    /// The code of that state, if the observation is of the record's attempt.
    pub(crate) code: Option<ErrorCode>,
    /// The observation is of the record's attempt, not of an earlier one.
    pub(crate) is_fresh: bool,
}

/// A change of a desired replica.
#[derive(Debug)]
pub(crate) enum Change {
    /// Stores a record.
    Put(Box<Put>),
    /// Removes a record.
    Delete { id: ReplicaId },
}

/// A replica's record to be stored, with the records that must be stored together with it.
#[derive(Debug)]
pub(crate) struct Put {
    pub(crate) record: ReplicaDesired,
    /// The replica's node, if it was chosen in this pass.
    pub(crate) placed: Option<NodeId>,
    /// The replica's old copy, which goes on serving on the old node.
    pub(crate) old_copy: Option<ReplicaDesired>,
    /// The slot of an exclusive replica, if it changes.
    pub(crate) slot: Option<ExclusiveSlot>,
}

/// Why a replica that should exist cannot be created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// No node can take it.
    Shortage(Shortage),
    /// Its id belongs to a replica of another service or deployment.
    NameTaken(ReplicaId),
}
