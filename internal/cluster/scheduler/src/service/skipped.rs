//! Plans a one-shot service (one that runs to completion, such as a migration) that a rollback skips. No container is
//! created for it.

use jaco_types::{Rollout, RolloutState};

use super::*;

/// Whether the replica's process is running. It may never count as serving, because its image may define a health check
/// that it never passes.
fn is_running(cluster: &Cluster<'_>, replica: &ExistingReplica<'_>) -> bool {
    let is_up = |observation: &ReplicaObserved| {
        matches!(observation.state, ReplicaState::Pending | ReplicaState::Degraded)
            && observation.container_id.is_some()
            && observation.code.is_none()
    };
    replica.is_serving || (cluster.availability(replica.record.node).is_alive() && replica.observed.is_some_and(is_up))
}

impl<'a> ServicePlanner<'a, '_, '_> {
    /// Keeps the replicas that completed with these settings, lets a running migration finish, and removes all other
    /// replicas.
    pub(super) fn plan_skipped(&mut self, cluster: &mut Cluster<'_>, records: &[&'a ReplicaDesired]) {
        self.plan.is_skipped = true;
        for record in records {
            let replica = self.existing_replica(cluster, record.index.number().unwrap_or(0), record);
            if !replica.outdated() && is_completed(replica.observed) {
                self.refresh(cluster, &replica);
            } else if self.input.constraints.is_awaited && is_running(cluster, &replica) {
                self.plan.has_leftovers = true;
            } else {
                self.delete(cluster, record);
            }
        }
        let ServiceInput { deployment, name, spec, facts, .. } = self.input;
        if self.stored_rollout().is_some_and(Rollout::is_open) {
            self.plan.rollout = Some(Rollout {
                state: RolloutState::Completed,
                reason: "a rollback does not rerun a one-shot service".to_owned(),
                ..crate::deployment_update::new_rollout(deployment, name, spec, facts.wall_ms)
            });
        }
    }
}
