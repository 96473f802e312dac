//! Derives the observed state that this node reports for a replica. Pure.
//!
//! The same input produces the same observation, so an idle node has nothing to write.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use jaco_types::{
    AWAITS_HEALTH_DETAIL, ClusterMeta, Endpoint, ErrorCode, JoinedNetwork, Mishaps, Outgoing, ReplicaId,
    ReplicaObserved, ReplicaRole, ReplicaState, ServiceName,
};

use super::{
    Ending, FinalState, ImageState, Memory, SUSTAINED_MS, Wanted, World, is_serving, split, start_order, trial,
};
use crate::engine::{Container, Health, ProcessState};
use crate::lease::ExclusivePermits;

/// Returns a replica's observation without its history, or `None` if the cluster state should have none.
pub fn observe(world: &World<'_>, id: &ReplicaId) -> Option<ReplicaObserved> {
    let committed = world.records.committed.get(id).copied();
    let Some(wanted) = world.records.wanted.get(id) else { return unwanted(world, id, committed) };
    let fresh = Memory::default();
    let memory = world.memory.get(id).unwrap_or(&fresh);
    let split = split(world, id);
    let outgoing = split
        .outgoing
        .iter()
        .find(|container| is_serving(container, world.facts.now) && !memory.withdrawing.contains_key(&container.id))
        .map(|container| Outgoing {
            generation: generation_of(committed, container),
            container_id: container.id.clone(),
            endpoints: reported_endpoints(committed, container).unwrap_or_else(|| endpoints(wanted, container)),
        });
    let mut status = status(world, wanted, memory, split.current, outgoing.is_some());
    if let Some(current) = split.current.filter(|current| !current.files.kept.is_empty()) {
        status.details.insert(jaco_types::KEPT_FILES_DETAIL.to_owned(), current.files.kept.join(", "));
    }
    // An exited container is harmless, so a rollout must not wait forever if Docker cannot remove it.
    let is_awaited = |old: &&&Container| old.is_up() || memory.problem.is_none();
    let is_replaced =
        matches!(status.state, ReplicaState::Running | ReplicaState::Completed) && split.current.is_some();
    if let Some(old) = split.outgoing.iter().find(is_awaited)
        && is_replaced
    {
        status.details.insert(jaco_types::OLD_CONTAINER_DETAIL.to_owned(), old.id.clone());
    }
    if world.facts.shutdown_since_ms.is_some()
        && !matches!(status.state, ReplicaState::Failed | ReplicaState::Completed)
    {
        status.details.insert(jaco_types::SHUTDOWN_DETAIL.to_owned(), "true".to_owned());
    }
    let serves = status.state == ReplicaState::Running;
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
            Some(current) if serves => endpoints(wanted, current),
            Some(_) | None => Default::default(),
        },
        outgoing,
        trial: trial::judge(world, wanted, memory, split.current).map(|progress| progress.state),
        starting_endpoints: split
            .current
            .filter(|current| current.is_up() && !serves)
            .map(|current| endpoints(wanted, current))
            .unwrap_or_default(),
        started_at_ms: split.current.and_then(|container| container.started_at_ms),
        restart_count: memory.restart_count,
        failures: memory.failures,
        has_anonymous_volumes: split
            .current
            .or(split.outgoing.first().copied())
            .is_some_and(|found| !found.kept_volumes().is_empty() || found.files.has_changed_copy),
        mishaps: mishaps(world, memory),
        history: Vec::new(),
    })
}

fn mishaps(world: &World<'_>, memory: &Memory) -> Mishaps {
    let is_stored = world.records.view.cluster().is_some_and(ClusterMeta::has_probes);
    if is_stored { memory.mishaps.clone() } else { Mishaps::default() }
}

/// Returns the observation of a replica that is no longer desired: `stopped` without endpoints until its containers are
/// gone, then `None`.
fn unwanted(world: &World<'_>, id: &ReplicaId, committed: Option<&ReplicaObserved>) -> Option<ReplicaObserved> {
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
        mishaps: world.memory.get(id).map_or_else(|| committed.mishaps.clone(), |memory| mishaps(world, memory)),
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

fn endpoints(wanted: &Wanted<'_>, container: &Container) -> Vec<Endpoint> {
    let endpoint = |network: JoinedNetwork| {
        let address = container.networks.get(&network.scope.engine_name()).copied().flatten()?;
        Some(Endpoint { network: network.key, address })
    };
    wanted.deployment.networks_of(wanted.service).into_iter().filter_map(endpoint).collect()
}

/// Returns the endpoints that were reported for an outgoing container, if it still has them. The desired spec may list
/// different networks.
fn reported_endpoints(committed: Option<&ReplicaObserved>, container: &Container) -> Option<Vec<Endpoint>> {
    let observed = committed?;
    let reported = [Some(&observed.endpoints), observed.outgoing.as_ref().map(|outgoing| &outgoing.endpoints)];
    let has = |endpoint: &Endpoint| container.networks.values().any(|address| *address == Some(endpoint.address));
    reported.into_iter().flatten().find(|endpoints| !endpoints.is_empty() && endpoints.iter().all(has)).cloned()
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

    fn because(state: ReplicaState, message: impl Into<String>) -> Self {
        Status { message: Some(message.into()), ..Status::plain(state) }
    }
}

fn status(
    world: &World<'_>,
    wanted: &Wanted<'_>,
    memory: &Memory,
    current: Option<&Container>,
    being_replaced: bool,
) -> Status {
    let on_its_way = if being_replaced { ReplicaState::Updating } else { ReplicaState::Pending };
    let serves =
        current.is_some_and(|now| is_serving(now, world.facts.now) && !memory.withdrawing.contains_key(&now.id));
    match memory.final_state {
        Some(FinalState::Completed) => return Status::plain(ReplicaState::Completed),
        Some(FinalState::Failed) => return given_up(memory),
        None => {}
    }
    // The leader starts the job's next run after this report, so any start in progress must have finished.
    let may_run = world.facts.busy.contains(&wanted.desired.id)
        || current.is_some_and(|current| current.is_up() || current.state == ProcessState::Changing);
    if wanted.desired.role == ReplicaRole::EndedRun && !may_run {
        return Status::plain(ReplicaState::Stopped);
    }
    if let Some(status) = waiting_for(&start_order::awaited(world, wanted, memory)) {
        return status;
    }
    if current.is_some_and(|current| !serves && world.facts.is_on_held_volume(current)) {
        return Status::because(ReplicaState::Pending, "the container is stopped while its volume is being copied");
    }
    if memory.is_exhausted() && memory.problem.is_none() && !serves {
        return exhausted(memory);
    }
    match current {
        Some(current) if current.is_up() => up(world, memory, current, on_its_way),
        Some(_) | None if wanted.service.exclusive && world.facts.permits.unguarded.is_some() => {
            unguarded(world.facts.permits)
        }
        Some(current) if memory.problem.is_none() && current.state == ProcessState::Exited => ended(memory),
        Some(_) | None => waiting(wanted, memory, on_its_way),
    }
}

fn up(world: &World<'_>, memory: &Memory, current: &Container, on_its_way: ReplicaState) -> Status {
    if current.state == ProcessState::Paused {
        return Status::because(ReplicaState::Degraded, "the container is paused");
    }
    if current.health == Some(Health::Unhealthy) {
        return Status {
            details: ending_details(memory),
            ..Status::because(ReplicaState::Degraded, "the health check is failing")
        };
    }
    if memory.withdrawing.contains_key(&current.id) {
        let is_shutdown = world.facts.shutdown_since_ms.is_some();
        let why = if is_shutdown { "the node is shutting down" } else { "the container is being restarted" };
        return Status::because(ReplicaState::Degraded, why);
    }
    if current.health == Some(Health::Unready) {
        return Status::because(
            ReplicaState::Degraded,
            format!("the container is not ready: {}", current.health_output),
        );
    }
    if current.health == Some(Health::Starting) {
        let mut details = BTreeMap::from([(AWAITS_HEALTH_DETAIL.to_owned(), "true".to_owned())]);
        // The output of a Docker health check may differ each time, and each change would be a write to the cluster
        // state.
        if current.last_health_at_ms.is_none() && !current.health_output.is_empty() {
            details.insert("health_output".to_owned(), current.health_output.clone());
        }
        return Status { details, ..Status::because(on_its_way, "the container has started, but is not healthy yet") };
    }
    if !is_serving(current, world.facts.now) {
        return Status::plain(on_its_way);
    }
    let since = memory.running_since.as_ref().map_or(world.facts.now.wall_ms, |(_, since)| *since);
    if memory.flapping(world.facts.now) && world.facts.now.wall_ms.saturating_sub(since) < SUSTAINED_MS {
        return Status::because(
            ReplicaState::Degraded,
            "the container failed several times within a minute, and receives no traffic until it has run for 10 s",
        );
    }
    if let Some(port) = memory.closed_port(current).map(|closed| closed.port) {
        let text = format!(
            "the container does not accept connections on route port {port}; it must listen on that port on all \
             addresses"
        );
        return Status::because(ReplicaState::Running, text);
    }
    Status::plain(ReplicaState::Running)
}

/// Returns the status of an exclusive replica on a node that has no guard and therefore never starts it.
fn unguarded(permits: &ExclusivePermits) -> Status {
    let reason = permits.unguarded.as_deref().unwrap_or_default();
    Status::because(
        ReplicaState::Pending,
        format!("the guard for exclusive containers is unavailable on the node: {reason}"),
    )
}

fn ending_details(memory: &Memory) -> BTreeMap<String, String> {
    memory.ending.as_ref().map(Ending::details).unwrap_or_default()
}

fn given_up(memory: &Memory) -> Status {
    let mut details = ending_details(memory);
    details.insert(jaco_types::FINAL_DETAIL.to_owned(), "true".to_owned());
    let is_cut_off = memory.ending.as_ref().is_some_and(|ending| ending.is_cut_off);
    let how = if is_cut_off { "the container was stopped by a signal" } else { "the container failed" };
    let how = memory.problem.as_ref().map_or(how, |problem| &problem.message);
    Status {
        code: Some(ErrorCode::RestartExhausted),
        details,
        ..Status::because(
            ReplicaState::Failed,
            format!("{how}, and the restart policy allows no more attempts until the next apply"),
        )
    }
}

fn exhausted(memory: &Memory) -> Status {
    let how = match &memory.ending {
        Some(ending) if ending.oom_killed => "the last run ran out of memory",
        Some(ending) if ending.exit_code == Some(0) => {
            "it exited with code 0; if it should run only once, set `restart: \"no\"`"
        }
        Some(ending) if ending.exit_code.is_some() => "the last run exited",
        Some(_) => "the last run failed its health check",
        None => "see the logs",
    };
    let mut details = ending_details(memory);
    let next = match memory.next_attempt_ms {
        Some(at_ms) => {
            let at = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(at_ms)).to_string();
            let text = format!("next attempt at {at}");
            details.insert("next_attempt".to_owned(), at);
            text
        }
        None => "retrying now".to_owned(),
    };
    Status {
        state: ReplicaState::Failed,
        code: Some(ErrorCode::RestartExhausted),
        message: Some(format!("the container failed {} times in a row ({how}); {next}", memory.failures)),
        details,
    }
}

fn ended(memory: &Memory) -> Status {
    if memory.cut_off_at.is_some() {
        let text = "the container was stopped by a signal; it is restarted if Docker is shutting down, and marked \
                    as failed otherwise";
        return Status::because(ReplicaState::Pending, text);
    }
    match &memory.ending {
        Some(ending) if memory.failures > 0 && ending.exit_code.is_some() => Status {
            state: ReplicaState::Failed,
            code: Some(ErrorCode::ContainerExited),
            message: Some(
                if ending.oom_killed { "the container ran out of memory and exited" } else { "the container exited" }
                    .to_owned(),
            ),
            details: ending_details(memory),
        },
        Some(_) if memory.failures > 0 => Status {
            details: ending_details(memory),
            ..Status::because(ReplicaState::Degraded, "the health check failed, and the container is being restarted")
        },
        Some(_) | None => Status::plain(ReplicaState::Pending),
    }
}

fn waiting(wanted: &Wanted<'_>, memory: &Memory, on_its_way: ReplicaState) -> Status {
    if let Some(status) = waiting_for(&wanted.desired.waiting_on) {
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
        ImageState::Unknown | ImageState::Pulling | ImageState::Ready | ImageState::Failed => Status::plain(on_its_way),
    }
}

fn waiting_for(dependencies: &[ServiceName]) -> Option<Status> {
    let names = dependencies.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    (!names.is_empty()).then(|| Status {
        state: ReplicaState::Pending,
        code: Some(ErrorCode::DependsOnUnmet),
        message: Some(format!("waiting for {names}")),
        details: BTreeMap::from([("waiting_on".to_owned(), names)]),
    })
}
