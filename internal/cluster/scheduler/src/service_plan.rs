//! Defines the result of planning one service, which is the basis for planning its dependents and for the deployment
//! status.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use jaco_state::Write;
use jaco_types::{
    ErrorCode, ExclusiveSlot, NodeId, ReplicaDesired, ReplicaId, ReplicaState, Rollout, ServiceName, Stored,
};

use crate::placement::PlacementFailure;

/// A service's plan for this pass.
#[derive(Debug, Default)]
pub(crate) struct ServicePlan<'a> {
    /// The service's replicas after the pass, sorted by index.
    pub(crate) replicas: Vec<PlannedReplica<'a>>,
    pub(crate) changes: Vec<Change>,
    pub(crate) blocker: Option<CreateBlocker>,
    /// Unmet dependencies that hold back the replacement of a running replica.
    pub(crate) blocked_by: Vec<ServiceName>,
    /// Whether something must stop before the service converges: a replica from an earlier placement mode or node that
    /// is still serving, or a container that must be gone before its successor is created.
    pub(crate) has_leftovers: bool,
    /// The configured replica count, or `None` for a global service.
    pub(crate) desired_replicas: Option<u32>,
    /// The nodes that a replica leaves in this pass without its data, by the index of that replica.
    pub(crate) abandoned_data: BTreeMap<u32, NodeId>,
    /// Whether a standby replica or a spread rebalancing move is currently impossible, but a change elsewhere may make
    /// it possible.
    pub(crate) needs_another_pass: bool,
    /// When another node's lease (its time-limited permission to run an exclusive replica) expires, if a replica is
    /// waiting for that.
    pub(crate) lease_expires_at: Option<Duration>,
    /// When to plan again, on the wall clock.
    pub(crate) wake_at_ms: Option<u64>,
    /// Whether the service is global and the update leaves it no eligible node. Its replicas are then kept, and the
    /// update does not complete.
    pub(crate) has_no_eligible_node: bool,
    /// Whether this is a one-shot service that a rollback skipped, which counts as completed.
    pub(crate) is_skipped: bool,
    /// The service's rollout after the pass, if one was open.
    pub(crate) rollout: Option<Rollout>,
}

impl ServicePlan<'_> {
    pub(crate) fn wake_at(&mut self, time_ms: u64) {
        self.wake_at_ms = Some(self.wake_at_ms.map_or(time_ms, |earlier| earlier.min(time_ms)));
    }

    pub(crate) fn has_completed(&self) -> bool {
        let is_completed =
            |replica: &PlannedReplica<'_>| replica.is_current && replica.state == Some(ReplicaState::Completed);
        self.is_skipped || (!self.replicas.is_empty() && self.replicas.iter().all(is_completed))
    }

    /// Whether every replica exists with its final node and settings. Its container may have yet to start.
    pub(crate) fn is_settled(&self) -> bool {
        self.replicas.iter().all(PlannedReplica::is_final)
            && self.blocker.is_none()
            && self.blocked_by.is_empty()
            && !self.has_leftovers
            && !self.has_open_rollout()
    }

    pub(crate) fn has_open_rollout(&self) -> bool {
        self.rollout.as_ref().is_some_and(Rollout::is_open)
    }
}

/// A replica after the pass, with the state that its node has reported.
#[derive(Debug)]
pub(crate) struct PlannedReplica<'a> {
    pub(crate) record: Cow<'a, ReplicaDesired>,
    /// Whether it should run the active revision.
    pub(crate) is_current: bool,
    /// Whether it needs no further changes.
    pub(crate) is_settled: bool,
    /// Whether its node is down or removed, so that the replica's state is unknown.
    pub(crate) node_lost: bool,
    /// Whether it was running when Docker became unavailable on its node.
    pub(crate) is_unobserved: bool,
    /// Whether its container has yet to pass health verification.
    pub(crate) is_verifying: bool,
    /// Whether its container has started but has not passed its health check yet.
    pub(crate) awaits_health: bool,
    /// Its state, if the node's report (the observation) describes the container that the record requests.
    pub(crate) state: Option<ReplicaState>,
    /// The error code of that state, if the observation matches the record's attempt number, which every apply and
    /// rollback increments.
    pub(crate) code: Option<ErrorCode>,
    /// Whether the observation is from the record's attempt rather than an earlier one.
    pub(crate) is_fresh: bool,
}

impl PlannedReplica<'_> {
    /// Whether the replica has the active revision, and stays on a live node.
    pub(crate) fn is_final(&self) -> bool {
        self.is_current && self.is_settled && !self.node_lost
    }

    /// Whether the replica has the active revision, and is either running after passing health verification or has
    /// completed.
    pub(crate) fn is_working(&self) -> bool {
        self.is_current
            && !self.is_verifying
            && matches!(self.state, Some(ReplicaState::Running | ReplicaState::Completed))
    }
}

/// One part of a transaction.
#[derive(Debug)]
pub(crate) enum Change {
    /// Stores a desired replica.
    Put(Box<Put>),
    /// Removes a desired replica.
    Delete { id: ReplicaId },
    /// Stores or removes a record of another kind, unless it has changed since the view.
    Record(Box<Write>),
    /// Adds an event to the audit log.
    Audit { event: &'static str, payload: Vec<(&'static str, String)> },
}

impl Change {
    pub(crate) fn put(record: impl Stored) -> Self {
        Change::Record(Box::new(Write::Put(record.into_entity())))
    }

    pub(crate) fn delete<T: Stored>(record: &T) -> Self {
        Change::Record(Box::new(Write::Delete { kind: T::KIND, key: record.key() }))
    }
}

/// A replica record to store, with the records that must be stored in the same transaction.
#[derive(Debug)]
pub(crate) struct Put {
    pub(crate) record: ReplicaDesired,
    /// The replica's node, if it was chosen in this pass.
    pub(crate) placed: Option<NodeId>,
    /// The replica's old copy, which keeps serving on the old node.
    pub(crate) old_copy: Option<ReplicaDesired>,
    /// The slot (lock record) of an exclusive replica, if it changes.
    pub(crate) slot: Option<ExclusiveSlot>,
}

/// Why a replica that should exist cannot be created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CreateBlocker {
    /// No node is eligible.
    Unplaceable(PlacementFailure),
    /// Its data is unavailable, for this reason.
    DataMissing(String),
    /// Its id belongs to a replica of another service or deployment.
    NameTaken(ReplicaId),
}
