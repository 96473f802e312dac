//! Evaluates health verification, the period during a rollout in which a replica's new container must prove healthy.
//! Does no I/O.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use jaco_types::{ErrorCode, HealthTest, ReplicaState, ServiceSpec, VerificationState};

use super::completion::milliseconds;
use super::{ContainerRun, FinalState, ReplicaMemory, STABLE_UPTIME_MS, WantedReplica, World, is_serving};
use crate::engine::{Container, Health};

/// The minimum time that a container has after its start to pass its health check.
const MIN_HEALTH_TIMEOUT: Duration = Duration::from_secs(60);
/// Added to the time that a slow health check needs for its start period and retries.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(10);
/// The time after `monitor` ends within which the ports of a container's routes must accept connections.
const PORT_TIMEOUT_MS: u64 = 120_000;
/// Docker's health check defaults.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(30);
const DEFAULT_RETRIES: u32 = 3;

/// A health verification that has not passed yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct VerificationProgress {
    pub(super) state: VerificationState,
    /// The milliseconds until the state changes even if nothing else happens.
    pub(super) changes_in_ms: Option<u64>,
    /// Whether the monitoring period is over and only the final [`super::Step::Examine`] remains.
    pub(super) needs_final_check: bool,
}

impl VerificationProgress {
    fn new(state: VerificationState, changes_in_ms: Option<u64>) -> Self {
        VerificationProgress { state, changes_in_ms, needs_final_check: false }
    }
}

/// Returns the verification progress, or `None` if the replica needs no verification or has passed it.
pub(super) fn evaluate(
    world: &World<'_>,
    wanted: &WantedReplica<'_>,
    memory: &ReplicaMemory,
    current: Option<&Container>,
) -> Option<VerificationProgress> {
    let verification = wanted.desired.trial?;
    if memory.final_state == Some(FinalState::Completed) {
        return None;
    }
    let now = world.facts.now;
    let is_replica_fault = memory
        .problem
        .as_ref()
        .is_some_and(|problem| problem.state == ReplicaState::Failed || problem.code == ErrorCode::ImagePullFailed);
    let has_failed = memory.failures > 0 || (is_replica_fault && memory.keeps_failing());
    let state = if has_failed { VerificationState::Failed } else { VerificationState::Open };
    let Some(current) = current.filter(|current| current.is_up()) else {
        return Some(VerificationProgress::new(state, None));
    };
    // A service that must run to completion can still fail, however long it has been running.
    if wanted.deployment.awaits_completion_of(&wanted.desired.service) {
        return Some(VerificationProgress::new(state, None));
    }
    if is_serving(current, now) {
        let default_period = if current.health.is_some() { Duration::ZERO } else { world.facts.default_monitor };
        let monitor_ms = milliseconds(verification.monitor.unwrap_or(default_period)).max(if has_failed {
            STABLE_UPTIME_MS
        } else {
            0
        });
        let served_ms = if memory.running_since.is_some() { memory.serving_time.elapsed_ms(now) } else { 0 };
        let remaining_ms = monitor_ms.saturating_sub(served_ms);
        if remaining_ms > 0 {
            return Some(VerificationProgress::new(state, Some(remaining_ms)));
        }
        let closed_ms = memory.closed_port(current).map_or(0, |closed| now.mono_ms.saturating_sub(closed.since_ms));
        let state = if closed_ms >= PORT_TIMEOUT_MS { VerificationState::Failed } else { state };
        let has_passed = memory.verified_run.as_ref() == Some(&ContainerRun::of(current));
        return (!has_passed)
            .then_some(VerificationProgress { needs_final_check: true, ..VerificationProgress::new(state, None) });
    }
    let uptime = memory.uptime.as_ref().filter(|(run, _)| *run == ContainerRun::of(current));
    let uptime_ms = uptime.map_or(0, |(_, stopwatch)| stopwatch.elapsed_ms(now));
    let is_unhealthy = current.health == Some(Health::Unhealthy) && memory.policy.allows_slow_start;
    let timeout = verification_timeout(wanted.service).or(is_unhealthy.then_some(MIN_HEALTH_TIMEOUT));
    Some(match timeout.map(|timeout| milliseconds(timeout).saturating_sub(uptime_ms)) {
        Some(0) => VerificationProgress::new(VerificationState::Failed, None),
        changes_in_ms => VerificationProgress::new(state, changes_in_ms),
    })
}

/// Returns the addresses at which the service's routes reach a container. Empty if it has a health check, which is more
/// informative than a connection.
pub(super) fn routed_ports(wanted: &WantedReplica<'_>, container: &Container) -> Vec<SocketAddr> {
    let first_network = wanted.deployment.networks_of(wanted.service).into_iter().next();
    let address = first_network.and_then(|network| *container.networks.get(&network.scope.engine_name())?);
    let Some(address) = address else { return Vec::new() };
    if container.health.is_some() || wanted.desired.is_run() {
        return Vec::new();
    }
    let routes = wanted.deployment.routes.iter();
    let served = routes.filter(|route| route.service == wanted.desired.service && route.options.redirect.is_none());
    let ports: BTreeSet<u16> = served.map(|route| route.port).collect();
    ports.into_iter().map(|port| SocketAddr::new(address, port)).collect()
}

fn verification_timeout(service: &ServiceSpec) -> Option<Duration> {
    let probe = service.container.probe.as_ref().filter(|probe| probe.ready.is_some());
    probe.map(|probe| probe.start_period()).max(health_timeout(service))
}

/// Returns the timeout for the spec's health check. `None` for an image's health check, whose timing is not in the
/// spec; Docker's own result then ends the verification.
fn health_timeout(service: &ServiceSpec) -> Option<Duration> {
    let check = service
        .container
        .healthcheck
        .as_ref()
        .filter(|check| matches!(check.test, HealthTest::Command(_) | HealthTest::Shell(_)))?;
    let retry_time =
        check.interval.unwrap_or(DEFAULT_INTERVAL).saturating_mul(check.retries.unwrap_or(DEFAULT_RETRIES));
    Some(
        retry_time
            .saturating_add(check.start_period.unwrap_or_default())
            .saturating_add(TIMEOUT_MARGIN)
            .max(MIN_HEALTH_TIMEOUT),
    )
}
