//! Keeps the containers of global services running while their node recovers from being down. Does no I/O.
//!
//! The leader removes the global replicas of a node that is down, and recreates them when it is ready. A node that was
//! only partitioned sees the removal first, and would otherwise replace containers that never stopped serving.

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::{Node, NodeOperation, NodeState, NodeStatus, Placement, ReplicaId, label};

use super::{NodeRecords, is_serving};
use crate::engine::Container;
use crate::labels::{epoch_of, replica_of};
use crate::now::Now;

/// The time allowed for the leader to schedule replicas on a node that became ready.
const SCHEDULING_TIMEOUT_MS: u64 = 2_000;
/// Polling is needed because a cordon or an apply does not wake a node that has no replica of the deployment.
const CHECK_INTERVAL_MS: u64 = 500;

/// The progress of this node's recovery.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum NodeRecovery {
    #[default]
    Done,
    /// The node is not ready, so no replicas are scheduled on it.
    NotReady,
    /// The node is ready, and waits for its replicas until this monotonic time.
    Ready { until_ms: u64 },
}

impl NodeRecovery {
    /// Returns the next phase, based on the node's current status.
    pub(crate) fn advance(self, records: &NodeRecords<'_>, now: Now) -> Self {
        let status = records.view.get::<NodeStatus>(&records.node.to_string());
        if status.is_some_and(|status| status.is_unresponsive() || status.state == NodeState::Joining) {
            return NodeRecovery::NotReady;
        }
        match self {
            NodeRecovery::NotReady => NodeRecovery::Ready { until_ms: now.mono_ms + SCHEDULING_TIMEOUT_MS },
            NodeRecovery::Ready { until_ms } if now.mono_ms < until_ms => self,
            NodeRecovery::Ready { .. } | NodeRecovery::Done => NodeRecovery::Done,
        }
    }

    /// Returns the monotonic time at which to check the expected replicas again.
    pub(crate) fn next_check(self, now: Now) -> Option<u64> {
        match self {
            NodeRecovery::Ready { until_ms } => Some(until_ms),
            NodeRecovery::NotReady => Some(now.mono_ms + CHECK_INTERVAL_MS),
            NodeRecovery::Done => None,
        }
    }

    /// Returns the replicas that are not currently desired, but are expected to be scheduled again and keep their
    /// container.
    pub(crate) fn expected(
        self,
        records: &NodeRecords<'_>,
        containers: &BTreeMap<String, Container>,
        now: Now,
    ) -> BTreeSet<ReplicaId> {
        if matches!(self, NodeRecovery::Done) {
            return BTreeSet::new();
        }
        let mut expected = BTreeSet::from_iter(containers.values().filter_map(replica_of));
        for container in containers.values() {
            if let Some(id) = replica_of(container).filter(|id| !is_expected(records, id, container, now)) {
                expected.remove(&id);
            }
        }
        expected
    }
}

fn is_expected(records: &NodeRecords<'_>, id: &ReplicaId, container: &Container, now: Now) -> bool {
    let (view, key) = (records.view, records.node.to_string());
    let (Some(node), Some(observed)) = (view.get::<Node>(&key), records.committed.get(id)) else { return false };
    let service = view.active_spec(&observed.deployment).and_then(|spec| spec.services.get(&observed.service));
    let Some(service) = service.filter(|service| service.placement == Placement::Global) else { return false };

    let global_id = ReplicaId::global(&observed.deployment, &observed.service, &node.hostname);
    let is_same_replica = global_id.is_ok_and(|expected_id| expected_id == *id)
        && container.label(label::SPEC_HASH) == service.hash().as_str();
    let is_schedulable = service.stopped.is_none() && !node.cordoned && view.get::<NodeOperation>(&key).is_none();
    // Do not keep a stateful container, whose data an operator may have abandoned in the meantime, or an exclusive one,
    // which must stop when its lease expires.
    let has_data = service.is_stateful() || container.anonymous_data().next().is_some();
    let may_keep_running = !has_data && epoch_of(container).is_none();
    // Require the same serving container as in the last report before the outage. Until the next report, requests for
    // the recreated replica are routed based on that one.
    let is_same_run =
        observed.container_id.as_ref() == Some(&container.id) && observed.started_at_ms == container.started_at_ms;
    let matches_report = is_same_run && is_serving(container, now);
    !records.is_desired(id) && is_same_replica && matches_report && is_schedulable && may_keep_running
}
