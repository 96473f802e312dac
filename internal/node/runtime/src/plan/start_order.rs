//! Enforces `depends_on` order when containers restart after a reboot or a Docker restart. Does no I/O.
//!
//! The leader only orders the first start, and after a reboot there may be no leader. Every wait has a timeout, because
//! a service that ran before must come back even if its dependency does not.

use jaco_types::{DependencyCondition, NodeStatus, ReplicaDesired, ReplicaObserved, ServiceName};

use super::{FinalState, ReplicaMemory, WantedReplica, World, is_serving, split};
use crate::engine::{Container, Health};

/// The timeout for waiting on any dependency.
const DEPENDENCY_TIMEOUT_MS: u64 = 120_000;
/// The timeout for waiting on a leader. Without one, the state of dependencies on other nodes is unknown.
const LEADER_TIMEOUT_MS: u64 = 20_000;
/// After a power failure on all nodes, the cluster state still shows containers as running. Within this time, their
/// nodes either report or count as unresponsive.
const STALE_REPORTS_MS: u64 = 6_000;
/// How often a waiting replica checks these timeouts.
pub(super) const CHECK_INTERVAL_MS: u64 = 500;

/// Returns the dependencies that a replica is still waiting for after a reboot or a Docker restart.
pub(super) fn unmet_dependencies(
    world: &World<'_>,
    wanted: &WantedReplica<'_>,
    memory: &ReplicaMemory,
) -> Vec<ServiceName> {
    let now = world.facts.now.mono_ms;
    let Some(interruption) = memory.interruption.filter(|found| now < found.found_at + DEPENDENCY_TIMEOUT_MS) else {
        return Vec::new();
    };
    let view = world.records.view;
    let meets_condition = |replica: &ReplicaDesired, condition: DependencyCondition| match interruption.caught_up_at {
        _ if replica.node == world.records.node => is_ready_locally(world, replica, condition),
        None => now >= interruption.found_at + LEADER_TIMEOUT_MS,
        Some(caught_up_at) => {
            now >= caught_up_at + STALE_REPORTS_MS
                && view.get::<NodeStatus>(&replica.node.to_string()).is_some_and(|status| !status.is_unresponsive())
                && view.get::<ReplicaObserved>(replica.id.as_str()).is_some_and(|observed| {
                    condition.is_met_by(observed.state)
                        || (condition.is_met_before_health() && observed.awaits_health())
                })
        }
    };
    // Dependencies that completed before the first start do not run again.
    let dependencies = wanted
        .service
        .depends_on
        .iter()
        .filter(|(_, dependency)| dependency.required && dependency.condition != DependencyCondition::Completed);
    let unmet = dependencies.filter(|(name, dependency)| {
        let mut replicas = view
            .replicas_of(&wanted.desired.deployment)
            .filter(|replica| replica.service == **name && !replica.is_run())
            .peekable();
        replicas.peek().is_some() && !replicas.any(|replica| meets_condition(replica, dependency.condition))
    });
    unmet.map(|(name, _)| name.clone()).collect()
}

fn is_ready_locally(world: &World<'_>, replica: &ReplicaDesired, condition: DependencyCondition) -> bool {
    let is_ready = |container: &Container| {
        is_serving(container, world.facts.now)
            || (condition.is_met_before_health() && container.is_up() && container.health == Some(Health::Starting))
    };
    split(world, &replica.id).current.is_some_and(is_ready)
        || world.memory.get(&replica.id).is_some_and(|memory| memory.final_state == Some(FinalState::Completed))
}
