//! Detects problems with the replicas of one service. Does no I/O.

use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentRevision, ErrorCode, NodeOperation, NodeStatus, Placement, ReplicaDesired, ReplicaObserved,
    ReplicaState, Rollout, RolloutState, ServiceName, ServiceSpec, StateChange, service_key, size_text,
};

use crate::problem::{Kind, Problem, first_root_cause};

const MINUTE_MS: u64 = 60_000;
/// How long a replica without a failure may take to pull its image, wait for dependencies and become healthy.
const STARTUP_PERIOD_MS: u64 = 10 * MINUTE_MS;
/// A replica is in a crash loop if it failed this often within `CRASH_LOOP_WINDOW_MS`, even if it is currently running.
const CRASH_LOOP_FAILURES: usize = 3;
const CRASH_LOOP_WINDOW_MS: u64 = 10 * MINUTE_MS;
/// How long an OOM kill is reported as a problem.
const OOM_KILL_WINDOW_MS: u64 = 60 * MINUTE_MS;

struct Replica<'a> {
    desired: &'a ReplicaDesired,
    /// What the replica's current node has reported, possibly about the previous container.
    observed: Option<&'a ReplicaObserved>,
    is_node_unresponsive: bool,
    /// Whether the node cannot run containers, or is evicted. Losing only the WireGuard mesh does not count, because
    /// the node may still serve its own clients.
    is_node_failing: bool,
}

impl Replica<'_> {
    fn is_working(&self) -> bool {
        let serves =
            |observed: &ReplicaObserved| observed.state == ReplicaState::Running || observed.outgoing.is_some();
        self.observed.is_some_and(|observed| {
            observed.state == ReplicaState::Completed
                || (serves(observed) && !self.is_node_unresponsive && !self.is_node_failing)
        })
    }

    /// Returns why the replica is not working, or `None` if it is merely starting.
    fn failure(&self) -> Option<String> {
        if self.is_node_unresponsive {
            return Some(format!("{} is not responding", self.desired.hostname));
        }
        if self.is_node_failing {
            return Some(format!("{} cannot serve traffic", self.desired.hostname));
        }
        let observed = self.observed.filter(|observed| observed.generation == self.desired.generation)?;
        let code = observed.code.filter(|code| *code != ErrorCode::DependsOnUnmet);
        let is_failure = matches!(observed.state, ReplicaState::Failed | ReplicaState::Degraded);
        // Use the code, because the message may contain the time of the next attempt.
        code.map(code_text).or_else(|| is_failure.then(|| observed.state.to_string()))
    }

    /// Returns when the replica stopped running, or when it was first reported.
    fn down_since_ms(&self) -> Option<u64> {
        let changes = self.observed?.history.iter().rev();
        changes.take_while(|change| change.state != ReplicaState::Running).last().map(|change| change.at_ms)
    }

    /// Returns the time of the oldest known failure, if the replica is in a crash loop.
    fn crash_loop_since_ms(&self, now_ms: u64) -> Option<u64> {
        let observed = self
            .observed
            .filter(|observed| !self.is_node_unresponsive && observed.generation == self.desired.generation)?;
        // Count consecutive failure states as one failure, because one failure may pass through several states. A
        // failed health check shows as `Degraded`.
        let is_failure = |change: &StateChange| matches!(change.state, ReplicaState::Failed | ReplicaState::Degraded);
        let periods = observed.history.chunk_by(|previous, next| is_failure(previous) == is_failure(next));
        let failures =
            periods.filter_map(<[StateChange]>::first).filter(|change| is_failure(change)).map(|change| change.at_ms);
        // Count no more failures than the container has restarts. The history also contains failures of earlier
        // containers, and periods in which the replica was merely not ready.
        let recent = failures.clone().filter(|at_ms| now_ms.abs_diff(*at_ms) < CRASH_LOOP_WINDOW_MS).count();
        let fails_often = recent.min(observed.restart_count as usize) >= CRASH_LOOP_FAILURES
            && observed.state != ReplicaState::Completed;
        let is_exhausted = observed.code == Some(ErrorCode::RestartExhausted) && !observed.has_ended();
        (fails_often || is_exhausted).then(|| failures.min().unwrap_or(now_ms))
    }
}

/// A service of the active revision that should be running.
pub(crate) struct Service<'a> {
    view: &'a View,
    now_ms: u64,
    deployment: &'a Deployment,
    applied_at_ms: u64,
    name: &'a ServiceName,
    subject: String,
    memory_limit: Option<u64>,
    /// The desired replica count, including unscheduled replicas.
    desired_count: usize,
    replicas: Vec<Replica<'a>>,
}

impl<'a> Service<'a> {
    pub(crate) fn new(
        view: &'a View,
        now_ms: u64,
        (deployment, revision): (&'a Deployment, &DeploymentRevision),
        (name, spec): (&'a ServiceName, &ServiceSpec),
        desired: &[&'a ReplicaDesired],
    ) -> Self {
        let status = |desired: &ReplicaDesired| view.get::<NodeStatus>(&desired.node.to_string());
        let replica = |desired: &'a ReplicaDesired| Replica {
            desired,
            observed: view.get::<ReplicaObserved>(desired.id.as_str()).filter(|observed| observed.node == desired.node),
            is_node_unresponsive: status(desired).is_some_and(NodeStatus::is_unresponsive),
            is_node_failing: status(desired)
                .is_some_and(|status| !status.conditions().can_run || status.is_being_evicted()),
        };
        let mut replicas = Vec::from_iter(desired.iter().copied().map(replica));
        let desired_count = if spec.placement == Placement::Global {
            // A global service needs replicas only on responsive nodes.
            replicas.retain(|replica| !replica.is_node_unresponsive);
            let details = &deployment.status_details;
            let is_this_service = details.get("service").is_some_and(|service| service == name.as_str());
            let unplaced = match details.get("missing") {
                Some(count) if is_this_service => count.parse().unwrap_or(1).max(1),
                Some(_) | None => 0,
            };
            replicas.len() + unplaced
        } else {
            deployment.replicas_of(name, spec) as usize
        };
        let subject = service_key(&deployment.name, name);
        Service {
            view,
            now_ms,
            deployment,
            applied_at_ms: revision.applied_at_ms,
            name,
            subject,
            memory_limit: spec.container.resources.memory,
            desired_count,
            replicas,
        }
    }

    pub(crate) fn problems(&self, node_problems: &[Problem]) -> Vec<Problem> {
        let oom_problem = self.oom_kills();
        let availability_problem = self.crash_loop().or_else(|| self.missing(node_problems));
        let availability_problem =
            availability_problem.map(|problem| self.with_root_cause(problem, oom_problem.as_ref()));
        oom_problem.into_iter().chain(availability_problem).collect()
    }

    /// Whether the service has no failure of its own, and so may be blocked by another service, a job or its data.
    pub(crate) fn has_no_own_failure(&self) -> bool {
        let has_own_failure = |replica: &Replica<'_>| {
            replica.failure().is_some_and(|failure| failure != code_text(ErrorCode::DataMissing))
                || replica.crash_loop_since_ms(self.now_ms).is_some()
        };
        !self.replicas.iter().any(has_own_failure)
            && self.placement_error().is_none_or(|code| code == ErrorCode::DataMissing)
    }

    fn working_count(&self) -> usize {
        let has_old_copy = |replica: &Replica<'_>| {
            let old_copy = replica.desired.id.old_copy().ok();
            old_copy.is_some_and(|id| self.view.version::<ReplicaDesired>(id.as_str()).is_some())
        };
        self.replicas.iter().filter(|replica| replica.is_working() || has_old_copy(replica)).count()
    }

    /// Returns why the scheduler cannot place one of the service's replicas.
    fn placement_error(&self) -> Option<ErrorCode> {
        let details = &self.deployment.status_details;
        let is_this_service = details.get("service").is_some_and(|service| service == self.name.as_str());
        if !is_this_service || self.replicas.len() >= self.desired_count {
            return None;
        }
        ErrorCode::parse(details.get("reason")?)
    }

    /// Links a problem to its root cause. During a rollout, the problem is marked as expected, because the rollout
    /// handles failures of its new containers itself, by aborting or pausing.
    fn with_root_cause(&self, mut problem: Problem, oom_problem: Option<&Problem>) -> Problem {
        let rollout = self.view.get::<Rollout>(&self.subject).filter(|rollout| rollout.worked_before);
        if rollout.is_some_and(|rollout| rollout.state == RolloutState::Paused && rollout.has_failure()) {
            problem.cause =
                problem.cause.or(Some(format!("{}:{}", Kind::RolloutFailed.as_str(), self.deployment.name)));
        }
        let is_being_verified = rollout.is_some_and(|rollout| {
            rollout.state == RolloutState::InProgress && self.now_ms.abs_diff(rollout.started_at_ms) < STARTUP_PERIOD_MS
        });
        problem.is_expected |= is_being_verified && problem.cause.is_none();
        problem.cause = problem.cause.or_else(|| first_root_cause(oom_problem));
        problem
    }

    fn oom_kills(&self) -> Option<Problem> {
        let recent = self.replicas.iter().filter_map(|replica| {
            let kills = replica.observed?.mishaps.memory_kills_ms.iter().copied();
            Some((kills.filter(|at_ms| self.now_ms.abs_diff(*at_ms) < OOM_KILL_WINDOW_MS).min()?, replica.desired))
        });
        let ((since_ms, first), subject) = (recent.min_by_key(|(at_ms, _)| *at_ms)?, &self.subject);
        let id = &first.id;
        let host = &first.hostname;
        let (limit, advice) = match self.memory_limit {
            Some(bytes) => (
                format!("at its limit of {}", size_text(bytes)),
                "raise the limit, or find out what uses so much memory".to_owned(),
            ),
            None => (
                format!("on {host}, where it has no memory limit"),
                format!("add memory to {host}, or set memory limits for its services"),
            ),
        };
        let what = format!("{subject} ran out of memory {limit}: the kernel killed a process in {id}");
        let advice =
            format!("{advice}; `jaco top {subject} --since 24h` shows gradual growth, but not spikes of a few seconds");
        Some(Problem { since_ms: Some(since_ms), ..Problem::new(Kind::MemoryKill, subject, &what, &advice) })
    }

    fn crash_loop(&self) -> Option<Problem> {
        let loops =
            self.replicas.iter().filter_map(|replica| Some((replica.crash_loop_since_ms(self.now_ms)?, replica)));
        let count = loops.clone().count();
        let subject = &self.subject;
        let (since_ms, first) = loops.min_by_key(|(since_ms, _)| *since_ms)?;
        let last_failure = first.observed.and_then(|observed| observed.mishaps.last_ending);
        let failure_detail = match last_failure.map(|last_failure| last_failure.exit_code) {
            Some(Some(code)) => format!(", with exit code {code}"),
            Some(None) => ", failing its health check".to_owned(),
            None => String::new(),
        };
        let what = format!("{subject} is in a crash loop{failure_detail} ({count} of {} replicas)", self.desired_count);
        Some(Problem {
            is_critical: count >= self.desired_count,
            since_ms: Some(since_ms),
            ..Problem::new(Kind::ReplicasLoop, subject, &what, &format!("check `jaco logs {subject} --tail 50`"))
        })
    }

    fn missing(&self, node_problems: &[Problem]) -> Option<Problem> {
        let working_count = self.working_count();
        let subject = &self.subject;
        if working_count >= self.desired_count {
            return None;
        }
        let not_working = Vec::from_iter(self.replicas.iter().filter(|replica| !replica.is_working()));
        let is_unplaced = self.replicas.len() < self.desired_count;
        let failure =
            not_working.iter().find_map(|replica| replica.failure()).or(self.placement_error().map(code_text));
        let is_on_affected_node = |problem: &&Problem| {
            let has_replica = not_working.iter().any(|replica| replica.desired.hostname.as_str() == problem.subject);
            problem.is_critical && (has_replica || (is_unplaced && problem.kind == Kind::NodeDown))
        };
        let node_cause = node_problems.iter().filter(is_on_affected_node).find(|problem| !problem.is_expected);

        let known_since_ms = not_working.iter().filter_map(|replica| replica.down_since_ms()).min();
        let is_unreported = !is_unplaced && known_since_ms.is_none();
        let is_starting =
            is_unreported || self.now_ms.abs_diff(known_since_ms.unwrap_or(self.applied_at_ms)) < STARTUP_PERIOD_MS;
        // The scheduler is deliberately delaying the replica, for example until a `pre_deploy` job has finished or an
        // earlier container has stopped.
        let is_delayed = not_working.is_empty()
            && self.deployment.status_details.get("reason").is_some_and(|reason| reason == "waiting");
        let is_node_restarting = node_cause.is_none() && not_working.iter().any(|replica| replica.is_node_unresponsive);
        // A drain leaves a service one replica short if the service is tied to the drained node, or needs one node per
        // replica.
        let is_short_by_drain = not_working.is_empty()
            && working_count > 0
            && self.view.count::<NodeOperation>() >= self.desired_count - working_count;

        let reason_suffix = failure.as_ref().map(|failure| format!(": {failure}")).unwrap_or_default();
        let what = format!("{subject} has {working_count} of {} replicas{reason_suffix}", self.desired_count);
        let never_ran = !self.deployment.outcomes.ran.contains(&self.deployment.active_revision);
        let command = if not_working.is_empty() { "explain" } else { "status" };
        Some(Problem {
            is_critical: working_count == 0,
            since_ms: known_since_ms
                .or(node_cause.and_then(|cause| cause.since_ms))
                .or(never_ran.then_some(self.applied_at_ms)),
            cause: node_cause.map(Problem::root),
            is_expected: (failure.is_none() && (is_starting || is_delayed)) || is_node_restarting || is_short_by_drain,
            ..Problem::new(
                Kind::ReplicasMissing,
                subject,
                &what,
                &format!("`jaco {command} {subject}` shows the reason"),
            )
        })
    }
}

fn code_text(code: ErrorCode) -> String {
    code.as_str().replace('_', " ")
}
