//! Determines the order in which containers stop when the host shuts down. Does no I/O.
//!
//! A container is stopped after its dependents on this node, so that they can flush their remaining work to it.

use jaco_types::ReplicaId;

use super::World;
use crate::engine::Container;

/// The timeout for waiting on dependents. A hosting provider may cut the power soon, and a database must have stopped
/// by then.
const DEPENDENTS_TIMEOUT_MS: u64 = 30_000;

/// Returns a running container of the replica.
pub(super) fn to_stop<'a>(world: &World<'a>, id: &ReplicaId) -> Option<&'a Container> {
    world.by_replica.get(id)?.iter().copied().find(|container| container.is_up())
}

/// Returns the monotonic time until which the replica waits for its dependents, or `None` if it may be stopped.
pub(super) fn waits_until(world: &World<'_>, id: &ReplicaId, since_ms: u64) -> Option<u64> {
    let desired = world.records.wanted.get(id)?.desired;
    let has_running_dependents = world.records.wanted.iter().any(|(other, wanted)| {
        wanted.desired.deployment == desired.deployment
            && wanted.service.depends_on.contains_key(&desired.service)
            && to_stop(world, other).is_some()
    });
    let until = since_ms + DEPENDENTS_TIMEOUT_MS;
    (has_running_dependents && until > world.facts.now.mono_ms).then_some(until)
}

/// Whether nothing is left to stop.
pub(crate) fn is_complete(world: &World<'_>) -> bool {
    let mut replicas = world.by_replica.keys().filter(|id| !world.records.blocked.contains(*id));
    replicas.all(|id| to_stop(world, id).is_none() && !world.facts.busy.contains(id))
}
