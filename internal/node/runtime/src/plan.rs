//! Decides the next step for each replica, from the desired replicas, the containers and each replica's in-memory
//! state. Does no I/O.
//!
//! An *observation* is the status that this node writes to the cluster state for a replica. *Health verification* is
//! the period during a rollout in which a new container must prove healthy.
//!
//! [`NodeRecords::read`] reads the view, [`World::new`] updates the in-memory state, and [`plan()`] decides.
//!
//! A replica runs one step at a time. The next plan starts from the actual state, regardless of any crash, event or new
//! spec in between. Everything that must survive a crash is in container names and labels: the label `jaco.replica_id`
//! identifies the replica, the label `jaco.spec_hash` its spec, and a container that is being replaced (*outgoing*) is
//! named `<name>.old`.
//!
//! Invariants:
//! - A replica never has two containers without the `.old` suffix.
//! - A serving container is left untouched until the image of its replacement is on this node.
//! - In a `start-first` update, the old container is stopped only after its replacement has passed health verification,
//!   which always ends with a [`Step::Examine`].
//! - A container that may receive requests is stopped only after its removal from routing is committed, or after
//!   [`WITHDRAW_TIMEOUT_MS`].
//! - Until the local cluster state has caught up, only containers that have run before are started, and none is removed
//!   or renamed.
//! - Containers without this cluster's ID are never part of a plan.
//! - An exclusive container (one that must never run twice) needs the node's lease and the replica's slot, a
//!   cluster-wide lock. If it loses either, it is fenced (stopped) before any other step for its replica, even without
//!   a leader.

mod completion;
mod delays;
mod facts;
mod interruption;
mod memory;
mod node_recovery;
mod observe;
mod records;
mod serving;
pub(crate) mod shutdown;
mod signals;
mod start_order;
#[cfg(test)]
mod tests;
mod verification;
mod world;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use jaco_types::{ReplaceOrder, ReplicaId, ReplicaObserved, ReplicaRole};

use crate::container::{DEFAULT_GRACE_PERIOD, container_name};
use crate::engine::{Container, ProcessState};

pub use completion::{ExitCause, FinalState, RestartPolicy};
pub use delays::{backoff, restart_delay};
pub use facts::Facts;
pub use memory::{ContainerRun, FailedRun, ImageState, Problem, ReplicaMemory};
pub(crate) use node_recovery::NodeRecovery;
pub use observe::observe;
pub use records::{NodeRecords, WantedReplica};
pub use serving::is_serving;
pub use signals::Signals;
use world::must_restart;
pub(crate) use world::split;
pub use world::{World, by_replica, owner_of};

/// A container without a health check counts as running this long after it starts, by Docker's clock.
pub const MIN_UPTIME_MS: u64 = 1_000;
/// A run of this length resets the failure counter.
pub const STABLE_UPTIME_MS: u64 = 10_000;
/// The number of consecutive failures after which a replica is reported as `restart_exhausted` until it runs again.
pub const MAX_FAILURES: u32 = 3;
/// How long a stop waits for the observation that removes the container from routing. Without a leader, it is never
/// committed.
pub const WITHDRAW_TIMEOUT_MS: u64 = 5_000;
/// Suffix of the outgoing container's name.
pub const OLD_SUFFIX: &str = ".old";

/// One action that the runtime performs for a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Pull the image of the replica's spec.
    Pull,
    /// Create the replica's container, with the networks and volumes that it needs.
    Create,
    /// Rename a container.
    Rename {
        /// The container ID.
        container: String,
        /// New name.
        name: String,
    },
    /// Start a container.
    Start {
        /// The container ID.
        container: String,
        /// Whether the container has run before.
        has_run_before: bool,
    },
    /// Check that a container is still alive at the end of its health verification. Its known state may be stale,
    /// because a busy Docker daemon sends events late.
    Examine {
        /// The run that is being verified.
        run: ContainerRun,
        /// The addresses on which it must accept a connection.
        ports: Vec<SocketAddr>,
    },
    /// Remove a container from routing, so that it can be stopped.
    Withdraw {
        /// The container ID.
        container: String,
    },
    /// Stop a container without removing it.
    Halt {
        /// The container ID.
        container: String,
        /// The time between the stop signal and SIGKILL.
        grace: Duration,
    },
    /// Stop an exclusive container immediately, without removing it, because it may no longer run.
    Fence {
        /// The container ID.
        container: String,
        /// The time between the stop signal and SIGKILL.
        grace: Duration,
    },
    /// Stop and remove a container, together with the anonymous volumes that the cluster state will not track.
    Retire {
        /// The container ID.
        container: String,
        /// The time between the stop signal and SIGKILL.
        grace: Duration,
    },
}

/// The next steps, and when to plan again if nothing happens earlier.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// At most one step per replica.
    pub steps: Vec<(ReplicaId, Step)>,
    /// The monotonic time of the next deadline, in milliseconds.
    pub wake_at: Option<u64>,
}

/// Returns the next step of every replica that needs one.
pub fn plan(world: &World<'_>) -> Plan {
    let mut ids: BTreeSet<ReplicaId> = world.records.wanted.keys().cloned().collect();
    ids.extend(world.by_replica.keys().cloned());
    let mut plan = Plan::default();
    for id in ids {
        if world.is_busy_or_blocked(&id) {
            continue;
        }
        match next_step(world, &id) {
            Next::Step(step) if waits_for_thaw(world, &id, &step) => {}
            Next::Step(step) => plan.steps.push((id, step)),
            Next::At(at) => plan.wake_at = Some(plan.wake_at.map_or(at, |earliest| earliest.min(at))),
            Next::Nothing => {}
        }
    }
    plan
}

/// Whether a step must wait for a backup to unpause the replica's containers. Lease expiry and shutdown take priority,
/// and the backup fails if they stop a frozen container.
fn waits_for_thaw(world: &World<'_>, id: &ReplicaId, step: &Step) -> bool {
    world.facts.frozen.contains(id) && world.facts.shutdown_since_ms.is_none() && !matches!(step, Step::Fence { .. })
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Next {
    Step(Step),
    /// No step before this monotonic time.
    At(u64),
    Nothing,
}

/// Whether the replica is exclusive and this node may not start it now.
fn lacks_permit(world: &World<'_>, wanted: &WantedReplica<'_>) -> bool {
    wanted.service.exclusive && !world.facts.permits.may_start(&wanted.desired.id, world.facts.now)
}

fn next_step(world: &World<'_>, id: &ReplicaId) -> Next {
    let default_memory = ReplicaMemory::default();
    let memory = world.memory.get(id).unwrap_or(&default_memory);
    let split = split(world, id);
    let mut all = split.current.iter().copied().chain(split.outgoing.iter().copied());
    if let Some(container) =
        all.find(|container| container.is_up() && !world.facts.permits.may_run(container, world.facts.now))
    {
        if let Some(at) = memory.retry_at.filter(|&at| at > world.facts.now.mono_ms && memory.failed_steps > 0) {
            return Next::At(at);
        }
        let grace = world.facts.permits.grace(container.stop_grace, world.facts.now);
        return Next::Step(Step::Fence { container: container.id.clone(), grace });
    }
    if let Some(since_ms) = world.facts.shutdown_since_ms {
        return match (shutdown::to_stop(world, id), shutdown::waits_until(world, id, since_ms)) {
            (None, _) => Next::Nothing,
            (Some(_), Some(until_ms)) => Next::At(until_ms),
            (Some(container), None) => stop_step(world, id, memory, container, false),
        };
    }
    if let Some(old) = split.outgoing.iter().find(|old| old.is_up() && world.facts.is_on_locked_volume(old)) {
        return stop_step(world, id, memory, old, false);
    }
    match (world.records.wanted.get(id), split.current) {
        (None, _) if !world.facts.caught_up => Next::Nothing,
        (None, _) => {
            split.outgoing.first().map_or(Next::Nothing, |container| stop_step(world, id, memory, container, true))
        }
        (Some(wanted), current) if wanted.desired.role == ReplicaRole::EndedRun => current
            .filter(|current| current.is_up())
            .map_or(Next::Nothing, |current| stop_step(world, id, memory, current, false)),
        (Some(wanted), Some(current)) => maintain(world, wanted, memory, current, &split.outgoing),
        // A finished replica must not run again just because `docker container prune` removed its container.
        (Some(_), None) if memory.final_state.is_some() => Next::Nothing,
        (Some(wanted), None) => replace(world, wanted, memory, &split.outgoing),
    }
}

/// Returns the next step of a replica whose container exists: keep it running, and remove the containers that it
/// replaced.
fn maintain(
    world: &World<'_>,
    wanted: &WantedReplica<'_>,
    memory: &ReplicaMemory,
    current: &Container,
    outgoing: &[&Container],
) -> Next {
    let id = &wanted.desired.id;
    match current.state {
        ProcessState::Transitioning => Next::Nothing,
        ProcessState::Running | ProcessState::Paused => {
            if must_restart(world, memory, current) {
                return stop_step(world, id, memory, current, false);
            }
            let progress = verification::evaluate(world, wanted, memory, Some(current));
            if let Some(remaining_ms) = progress.and_then(|progress| progress.changes_in_ms) {
                return Next::At(world.facts.now.mono_ms.saturating_add(remaining_ms));
            }
            if progress.is_some_and(|progress| progress.needs_final_check) {
                return final_check(world, wanted, memory, current);
            }
            if !is_serving(current, world.facts.now) {
                return wait_until_up(world, current);
            }
            if !world.facts.caught_up {
                return Next::Nothing;
            }
            if let Some(replaced) = outgoing.first() {
                return stop_step(world, id, memory, replaced, true);
            }
            let name = container_name(wanted.desired, wanted.service);
            if current.name != name {
                return Next::Step(Step::Rename { container: current.id.clone(), name });
            }
            wait_until_stable(world, memory)
        }
        ProcessState::Created | ProcessState::Exited | ProcessState::Dead => {
            if let (Some(FinalState::Completed), Some(replaced), true) =
                (memory.final_state, outgoing.first(), world.facts.caught_up)
            {
                return stop_step(world, id, memory, replaced, true);
            }
            if memory.final_state.is_some() || world.facts.is_on_locked_volume(current) {
                return Next::Nothing;
            }
            let has_run_before = current.started_at_ms.is_some();
            // A job run waits for the current cluster state even if it has run before, because the leader may have
            // stopped it while this node was down.
            let must_wait = (!has_run_before || wanted.desired.is_run())
                && (!world.facts.caught_up || !wanted.desired.waiting_on.is_empty());
            if must_wait || lacks_permit(world, wanted) {
                return Next::Nothing;
            }
            if let Some(at) = memory.retry_at.filter(|&at| at > world.facts.now.mono_ms) {
                return Next::At(at);
            }
            if !start_order::unmet_dependencies(world, wanted, memory).is_empty() {
                return Next::At(world.facts.now.mono_ms + start_order::CHECK_INTERVAL_MS);
            }
            let stop_first = wanted.desired.order == ReplaceOrder::StopFirst;
            let conflicting = outgoing.iter().find(|old| old.is_up() && (stop_first || share_volumes(current, old)));
            if let Some(old) = conflicting {
                return if world.facts.caught_up { stop_step(world, id, memory, old, true) } else { Next::Nothing };
            }
            Next::Step(Step::Start { container: current.id.clone(), has_run_before })
        }
    }
}

/// Returns the final step of health verification.
fn final_check(world: &World<'_>, wanted: &WantedReplica<'_>, memory: &ReplicaMemory, current: &Container) -> Next {
    if let Some(at) = memory.retry_at.filter(|&at| at > world.facts.now.mono_ms) {
        return Next::At(at);
    }
    Next::Step(Step::Examine { run: ContainerRun::of(current), ports: verification::routed_ports(wanted, current) })
}

/// Whether the new container inherited anonymous volumes from the old one. If so, they must not run at the same time,
/// because two databases on one volume corrupt it. The scheduler cannot know this, since an image may declare volumes
/// that the spec does not list.
fn share_volumes(new: &Container, old: &Container) -> bool {
    old.files.has_changed_copy
        || new
            .anonymous_volumes
            .values()
            .any(|volume| old.anonymous_volumes.values().any(|old_volume| old_volume == volume))
}

/// Waits for a container that is not serving yet. Without a health check, it counts as running after [`MIN_UPTIME_MS`].
/// Otherwise an event signals that the health check passed or that the container was unpaused.
fn wait_until_up(world: &World<'_>, current: &Container) -> Next {
    match (current.health, current.started_at_ms) {
        (None, Some(started)) if current.state == ProcessState::Running => {
            let uptime_ms = world.facts.now.wall_ms.saturating_sub(started);
            Next::At(world.facts.now.mono_ms + MIN_UPTIME_MS.saturating_sub(uptime_ms).max(10))
        }
        _ => Next::Nothing,
    }
}

/// Waits until a serving container has run for [`STABLE_UPTIME_MS`], which resets its earlier failures.
fn wait_until_stable(world: &World<'_>, memory: &ReplicaMemory) -> Next {
    match memory.running_since {
        Some((_, since)) if memory.failures > 0 || memory.is_flapping(world.facts.now) => {
            let served = world.facts.now.wall_ms.saturating_sub(since);
            // Set no further deadline. If the restart policy has a longer `window`, the failures remain for now, and
            // the periodic resync resets them soon enough.
            if served >= STABLE_UPTIME_MS {
                return Next::Nothing;
            }
            Next::At(world.facts.now.mono_ms + STABLE_UPTIME_MS.saturating_sub(served).max(10))
        }
        _ => Next::Nothing,
    }
}

/// Returns the next step of a replica that has no container of the desired spec: pull the image, clear old containers
/// out of the way, and create the container.
fn replace(world: &World<'_>, wanted: &WantedReplica<'_>, memory: &ReplicaMemory, outgoing: &[&Container]) -> Next {
    let id = &wanted.desired.id;
    let must_wait = !world.facts.caught_up || !wanted.desired.waiting_on.is_empty();
    if must_wait || lacks_permit(world, wanted) || wanted.desired.is_old_copy() || memory.image == ImageState::Pulling {
        return Next::Nothing;
    }
    if let Some(at) = memory.retry_at.filter(|&at| at > world.facts.now.mono_ms) {
        return Next::At(at);
    }
    if memory.image != ImageState::Ready {
        return Next::Step(Step::Pull);
    }
    let Some((&first, rest)) = outgoing.split_first() else { return Next::Step(Step::Create) };
    // Keep only the first outgoing container until its replacement runs.
    if let Some(surplus) = rest.first() {
        return stop_step(world, id, memory, surplus, true);
    }
    // Anonymous volumes are deleted with the last container that references them, so keep this one until its
    // replacement has inherited them.
    let has_volumes = !first.kept_volumes().is_empty() && first.state != ProcessState::Dead;
    if !(first.is_up() || has_volumes) {
        return stop_step(world, id, memory, first, true);
    }
    let name = container_name(wanted.desired, wanted.service);
    if first.name.ends_with(OLD_SUFFIX) && first.name != name {
        return Next::Step(Step::Create);
    }
    Next::Step(Step::Rename { container: first.id.clone(), name: format!("{}{OLD_SUFFIX}", first.name) })
}

/// Returns the next step to stop a container, and to remove it if `remove` is set. The container is removed from
/// routing first.
fn stop_step(world: &World<'_>, id: &ReplicaId, memory: &ReplicaMemory, container: &Container, remove: bool) -> Next {
    // The backoff after a failure delays the container's next start, but not its removal.
    let between_runs = memory.next_attempt_ms.is_some();
    if let Some(at) = memory.retry_at.filter(|&at| at > world.facts.now.mono_ms && !(remove && between_runs)) {
        return Next::At(at);
    }
    let grace = container.stop_grace.unwrap_or(DEFAULT_GRACE_PERIOD);
    let stop = if remove {
        Step::Retire { container: container.id.clone(), grace }
    } else {
        Step::Halt { container: container.id.clone(), grace }
    };
    if !container.is_up() {
        return Next::Step(stop);
    }
    // Withdraw it even if it receives no requests yet, because an observation that is being written may route some to
    // it.
    let Some(&since) = memory.withdrawing.get(&container.id) else {
        return Next::Step(Step::Withdraw { container: container.id.clone() });
    };
    let routed = world.facts.is_reporting || is_routed(world.records.committed.get(id).copied(), container);
    if routed && since + WITHDRAW_TIMEOUT_MS > world.facts.now.mono_ms {
        return Next::At(since + WITHDRAW_TIMEOUT_MS);
    }
    Next::Step(stop)
}

/// Whether the committed observation routes requests to this container.
fn is_routed(committed: Option<&ReplicaObserved>, container: &Container) -> bool {
    committed.is_some_and(|observed| {
        (observed.container_id.as_ref() == Some(&container.id) && !observed.endpoints.is_empty())
            || observed.outgoing.as_ref().is_some_and(|outgoing| outgoing.container_id == container.id)
    })
}
