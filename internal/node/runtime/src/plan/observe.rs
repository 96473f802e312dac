//! Derives the *observation*: the status that this node reports for a replica. Does no I/O.
//!
//! The same input produces the same observation, so an idle node has nothing to write.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use jaco_types::{
    AWAITS_HEALTH_DETAIL, ClusterMeta, Endpoint, ErrorCode, FailureHistory, JoinedNetwork, OutgoingContainer,
    ReplicaId, ReplicaObserved, ReplicaRole, ReplicaState, ServiceName,
};

use super::{
    FailedRun, FinalState, ImageState, ReplicaMemory, STABLE_UPTIME_MS, WantedReplica, World, is_serving, split,
    start_order, verification,
};
use crate::engine::{Container, Health, ProcessState};
use crate::lease::ExclusivePermits;

/// Returns a replica's observation without its history, or `None` if the cluster state should have none.
pub fn observe(world: &World<'_>, id: &ReplicaId) -> Option<ReplicaObserved> {
    let committed = world.records.committed.get(id).copied();
    let Some(wanted) = world.records.wanted.get(id) else { return observe_undesired(world, id, committed) };
    let default_memory = ReplicaMemory::default();
    let memory = world.memory.get(id).unwrap_or(&default_memory);
    let split = split(world, id);
    let outgoing = split
        .outgoing
        .iter()
        .find(|container| is_serving(container, world.facts.now) && !memory.withdrawing.contains_key(&container.id))
        .map(|container| OutgoingContainer {
            generation: generation_of(committed, container),
            container_id: container.id.clone(),
            endpoints: reported_endpoints(committed, container).unwrap_or_else(|| endpoints(wanted, container)),
        });
    let mut status = status(world, wanted, memory, split.current, outgoing.is_some());
    if let Some(current) = split.current.filter(|current| !current.files.preserved_files.is_empty()) {
        status.details.insert(jaco_types::KEPT_FILES_DETAIL.to_owned(), current.files.preserved_files.join(", "));
    }
    // An exited container is harmless, so a rollout must not wait forever if Docker cannot remove it.
    let blocks_rollout = |old: &&&Container| old.is_up() || memory.problem.is_none();
    let is_replaced =
        matches!(status.state, ReplicaState::Running | ReplicaState::Completed) && split.current.is_some();
    if let Some(old) = split.outgoing.iter().find(blocks_rollout)
        && is_replaced
    {
        status.details.insert(jaco_types::OLD_CONTAINER_DETAIL.to_owned(), old.id.clone());
    }
    if world.facts.shutdown_since_ms.is_some()
        && !matches!(status.state, ReplicaState::Failed | ReplicaState::Completed)
    {
        status.details.insert(jaco_types::SHUTDOWN_DETAIL.to_owned(), "true".to_owned());
    }
    let serves_traffic = status.state == ReplicaState::Running;
    Some(ReplicaObserved {
        id: id.clone(),
        deployment: wanted.desired.deployment.clone(),
        service: wanted.desired.service.clone(),
        node: world.records.node,
        generation: wanted.desired.generation,
        attempt: wanted.desired.attempt,
        state: status.state,
        code: status.code,
        message: status.message,
        details: status.details,
        container_id: split.current.map(|container| container.id.clone()),
        image: wanted.service.container.image.clone(),
        endpoints: match split.current {
            Some(current) if serves_traffic => endpoints(wanted, current),
            Some(_) | None => Default::default(),
        },
        outgoing,
        trial: verification::evaluate(world, wanted, memory, split.current).map(|progress| progress.state),
        starting_endpoints: split
            .current
            .filter(|current| current.is_up() && !serves_traffic)
            .map(|current| endpoints(wanted, current))
            .unwrap_or_default(),
        started_at_ms: split.current.and_then(|container| container.started_at_ms),
        restart_count: memory.restart_count,
        failures: memory.failures,
        has_anonymous_volumes: split
            .current
            .or(split.outgoing.first().copied())
            .is_some_and(|found| !found.kept_volumes().is_empty() || found.files.has_changed_copy),
        mishaps: failure_history(world, memory),
        history: Vec::new(),
    })
}

fn failure_history(world: &World<'_>, memory: &ReplicaMemory) -> FailureHistory {
    let is_stored = world.records.view.cluster().is_some_and(ClusterMeta::has_probes);
    if is_stored { memory.failure_history.clone() } else { FailureHistory::default() }
}

/// Returns the observation of a replica that is no longer desired: `stopped` without endpoints until its containers are
/// gone, then `None`.
fn observe_undesired(
    world: &World<'_>,
    id: &ReplicaId,
    committed: Option<&ReplicaObserved>,
) -> Option<ReplicaObserved> {
    let committed = committed?;
    let has_containers = !split(world, id).outgoing.is_empty();
    if !world.facts.caught_up {
        return Some(committed.clone());
    }
    has_containers.then(|| ReplicaObserved {
        state: ReplicaState::Stopped,
        code: None,
        message: None,
        details: BTreeMap::new(),
        endpoints: Vec::new(),
        outgoing: None,
        trial: None,
        starting_endpoints: Vec::new(),
        mishaps: world
            .memory
            .get(id)
            .map_or_else(|| committed.mishaps.clone(), |memory| failure_history(world, memory)),
        ..committed.clone()
    })
}

fn generation_of(committed: Option<&ReplicaObserved>, container: &Container) -> u64 {
    let Some(observed) = committed else { return 0 };
    if observed.container_id.as_ref() == Some(&container.id) {
        return observed.generation;
    }
    let outgoing = observed.outgoing.as_ref().filter(|outgoing| outgoing.container_id == container.id);
    outgoing.map_or(0, |outgoing| outgoing.generation)
}

fn endpoints(wanted: &WantedReplica<'_>, container: &Container) -> Vec<Endpoint> {
    let endpoint = |network: JoinedNetwork| {
        let address = container.networks.get(&network.scope.engine_name()).copied().flatten()?;
        Some(Endpoint { network: network.key, address })
    };
    wanted.deployment.networks_of(wanted.service).into_iter().filter_map(endpoint).collect()
}

/// Returns the endpoints that were reported for a container that is being replaced, if it still has them. The desired
/// spec may list different networks.
fn reported_endpoints(committed: Option<&ReplicaObserved>, container: &Container) -> Option<Vec<Endpoint>> {
    let observed = committed?;
    let reported = [Some(&observed.endpoints), observed.outgoing.as_ref().map(|outgoing| &outgoing.endpoints)];
    let has_endpoint =
        |endpoint: &Endpoint| container.networks.values().any(|address| *address == Some(endpoint.address));
    reported
        .into_iter()
        .flatten()
        .find(|endpoints| !endpoints.is_empty() && endpoints.iter().all(has_endpoint))
        .cloned()
}

/// A replica's state, with its reason.
struct Status {
    state: ReplicaState,
    code: Option<ErrorCode>,
    message: Option<String>,
    details: BTreeMap<String, String>,
}

impl Status {
    fn plain(state: ReplicaState) -> Self {
        Status { state, code: None, message: None, details: BTreeMap::new() }
    }

    fn with_message(state: ReplicaState, message: impl Into<String>) -> Self {
        Status { message: Some(message.into()), ..Status::plain(state) }
    }
}

fn status(
    world: &World<'_>,
    wanted: &WantedReplica<'_>,
    memory: &ReplicaMemory,
    current: Option<&Container>,
    being_replaced: bool,
) -> Status {
    let transitional = if being_replaced { ReplicaState::Updating } else { ReplicaState::Pending };
    let serves_traffic = current.is_some_and(|container| {
        is_serving(container, world.facts.now) && !memory.withdrawing.contains_key(&container.id)
    });
    match memory.final_state {
        Some(FinalState::Completed) => return Status::plain(ReplicaState::Completed),
        Some(FinalState::Failed) => return permanent_failure_status(memory),
        None => {}
    }
    // Report an ended job run as stopped only once no start is in progress, because the leader then starts the job's
    // next run.
    let may_run = world.facts.busy.contains(&wanted.desired.id)
        || current.is_some_and(|current| current.is_up() || current.state == ProcessState::Transitioning);
    if wanted.desired.role == ReplicaRole::EndedRun && !may_run {
        return Status::plain(ReplicaState::Stopped);
    }
    if let Some(status) = dependency_status(&start_order::unmet_dependencies(world, wanted, memory)) {
        return status;
    }
    if current.is_some_and(|current| !serves_traffic && world.facts.is_on_locked_volume(current)) {
        return Status::with_message(
            ReplicaState::Pending,
            "the container is stopped while its volume is being copied",
        );
    }
    if memory.is_exhausted() && memory.problem.is_none() && !serves_traffic {
        return exhausted_status(memory);
    }
    match current {
        Some(current) if current.is_up() => running_status(world, memory, current, transitional),
        Some(_) | None if wanted.service.exclusive && world.facts.permits.guard_error.is_some() => {
            guard_unavailable_status(world.facts.permits)
        }
        Some(current) if memory.problem.is_none() && current.state == ProcessState::Exited => exited_status(memory),
        Some(_) | None => waiting_status(wanted, memory, transitional),
    }
}

fn running_status(
    world: &World<'_>,
    memory: &ReplicaMemory,
    current: &Container,
    transitional: ReplicaState,
) -> Status {
    if current.state == ProcessState::Paused {
        return Status::with_message(ReplicaState::Degraded, "the container is paused");
    }
    if current.health == Some(Health::Unhealthy) && !memory.has_turned_unhealthy(current) {
        let details = [(AWAITS_HEALTH_DETAIL, "true"), ("health_output", &current.health_output)];
        let text = "the health check has never passed; the container keeps running, because it may still be starting";
        return Status {
            details: details.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            ..Status::with_message(ReplicaState::Degraded, text)
        };
    }
    if current.health == Some(Health::Unhealthy) {
        return Status {
            details: failure_details(memory),
            ..Status::with_message(ReplicaState::Degraded, "the health check is failing")
        };
    }
    if memory.withdrawing.contains_key(&current.id) {
        let is_shutdown = world.facts.shutdown_since_ms.is_some();
        let reason = if is_shutdown { "the node is shutting down" } else { "the container is being restarted" };
        return Status::with_message(ReplicaState::Degraded, reason);
    }
    if current.health == Some(Health::Unready) {
        return Status::with_message(
            ReplicaState::Degraded,
            format!("the container is not ready: {}", current.health_output),
        );
    }
    if current.health == Some(Health::Starting) {
        let mut details = BTreeMap::from([(AWAITS_HEALTH_DETAIL.to_owned(), "true".to_owned())]);
        // Include only the output of a JACO probe. The output of a Docker health check may differ each time, and each
        // change would be a write to the cluster state.
        if current.last_health_at_ms.is_none() && !current.health_output.is_empty() {
            details.insert("health_output".to_owned(), current.health_output.clone());
        }
        return Status {
            details,
            ..Status::with_message(transitional, "the container has started, but is not healthy yet")
        };
    }
    if !is_serving(current, world.facts.now) {
        return Status::plain(transitional);
    }
    let since = memory.running_since.as_ref().map_or(world.facts.now.wall_ms, |(_, since)| *since);
    if memory.is_flapping(world.facts.now) && world.facts.now.wall_ms.saturating_sub(since) < STABLE_UPTIME_MS {
        return Status::with_message(
            ReplicaState::Degraded,
            "the container failed several times within a minute, and receives no traffic until it has run for 10 s",
        );
    }
    if let Some(port) = memory.closed_port(current).map(|closed| closed.port) {
        let text = format!(
            "the container does not accept connections on route port {port}; it must listen on that port on all \
             addresses"
        );
        return Status::with_message(ReplicaState::Running, text);
    }
    Status::plain(ReplicaState::Running)
}

/// Returns the status of an exclusive replica on a node that never starts it, because the guard (the watchdog that
/// stops exclusive containers) is not running.
fn guard_unavailable_status(permits: &ExclusivePermits) -> Status {
    let reason = permits.guard_error.as_deref().unwrap_or_default();
    Status::with_message(
        ReplicaState::Pending,
        format!("`jacod guard`, the watchdog for `exclusive: true` services, is unavailable on the node: {reason}"),
    )
}

fn failure_details(memory: &ReplicaMemory) -> BTreeMap<String, String> {
    memory.failed_run.as_ref().map(FailedRun::details).unwrap_or_default()
}

fn permanent_failure_status(memory: &ReplicaMemory) -> Status {
    let mut details = failure_details(memory);
    details.insert(jaco_types::FINAL_DETAIL.to_owned(), "true".to_owned());
    let was_signaled = memory.failed_run.as_ref().is_some_and(|failed_run| failed_run.was_signaled);
    let cause = if was_signaled { "the container was stopped by a signal" } else { "the container failed" };
    let cause = memory.problem.as_ref().map_or(cause, |problem| &problem.message);
    Status {
        code: Some(ErrorCode::RestartExhausted),
        details,
        ..Status::with_message(
            ReplicaState::Failed,
            format!("{cause}, and the restart policy allows no more attempts until the next apply"),
        )
    }
}

fn exhausted_status(memory: &ReplicaMemory) -> Status {
    let cause = match &memory.failed_run {
        Some(failed_run) if failed_run.oom_killed => "the last run ran out of memory",
        Some(failed_run) if failed_run.exit_code == Some(0) => {
            "it exited with code 0; if it should run only once, set `restart: \"no\"`"
        }
        Some(failed_run) if failed_run.exit_code.is_some() => "the last run exited",
        Some(_) => "the last run failed its health check",
        None => "see the logs",
    };
    let mut details = failure_details(memory);
    let next = match memory.next_attempt_ms {
        Some(at_ms) => {
            let at = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(at_ms)).to_string();
            let text = format!("JACO keeps restarting it with backoff, next at {at}");
            details.insert("next_attempt".to_owned(), at);
            text
        }
        None => "JACO is restarting it again".to_owned(),
    };
    Status {
        state: ReplicaState::Failed,
        code: Some(ErrorCode::RestartExhausted),
        message: Some(format!("the container failed {} times in a row ({cause}); {next}", memory.failures)),
        details,
    }
}

fn exited_status(memory: &ReplicaMemory) -> Status {
    if memory.signaled_at.is_some() {
        let text = "the container was stopped by a signal; it is restarted if Docker is shutting down, and marked \
                    as failed otherwise";
        return Status::with_message(ReplicaState::Pending, text);
    }
    match &memory.failed_run {
        Some(failed_run) if memory.failures > 0 && failed_run.exit_code.is_some() => Status {
            state: ReplicaState::Failed,
            code: Some(ErrorCode::ContainerExited),
            message: Some(
                if failed_run.oom_killed {
                    "the container ran out of memory and exited"
                } else {
                    "the container exited"
                }
                .to_owned(),
            ),
            details: failure_details(memory),
        },
        Some(_) if memory.failures > 0 => Status {
            details: failure_details(memory),
            ..Status::with_message(
                ReplicaState::Degraded,
                "the health check failed, and the container is being restarted",
            )
        },
        Some(_) | None => Status::plain(ReplicaState::Pending),
    }
}

fn waiting_status(wanted: &WantedReplica<'_>, memory: &ReplicaMemory, transitional: ReplicaState) -> Status {
    if let Some(status) = dependency_status(&wanted.desired.waiting_on) {
        return status;
    }
    if let Some(problem) = &memory.problem {
        return Status {
            state: problem.state,
            code: Some(problem.code),
            message: Some(problem.message.clone()),
            details: problem.details.clone(),
        };
    }
    match memory.image {
        ImageState::Pulling if memory.failed_pulls == 0 => Status::plain(ReplicaState::Pulling),
        ImageState::Unknown | ImageState::Pulling | ImageState::Ready | ImageState::Failed => {
            Status::plain(transitional)
        }
    }
}

fn dependency_status(dependencies: &[ServiceName]) -> Option<Status> {
    let names = dependencies.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    (!names.is_empty()).then(|| Status {
        state: ReplicaState::Pending,
        code: Some(ErrorCode::DependsOnUnmet),
        message: Some(format!("waiting for {names}")),
        details: BTreeMap::from([("waiting_on".to_owned(), names)]),
    })
}
