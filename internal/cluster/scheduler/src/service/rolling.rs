//! Maintains a service's rollout record, and chooses the replicas to replace in a pass.

use jaco_types::{DeploymentSpec, FailureAction, Rollout, RolloutState, VerificationState, service_key};

use super::timed_wait::TimedWait;
use super::*;
use crate::failure::{self, Failure};
use crate::rollout::{Decision, ReplicaCounts, next_step};

/// Time after an apply by which the nodes have tried to open a newly published port.
const PORT_CHECK_DELAY_MS: u64 = 1_500;
/// With `max_5xx`, a rollout stays open this long after its last health verification, so that requests reach the new
/// containers.
const ERROR_RATE_WINDOW_MS: u64 = 10_000;

/// When a replica gets its new container.
enum Timing {
    /// Not in this pass.
    Keep,
    /// Immediately, because that costs no capacity.
    Now,
    /// As part of a batch.
    InBatch,
}

impl<'a> ServicePlanner<'a, '_, '_> {
    pub(super) fn stored_rollout(&self) -> Option<&'a Rollout> {
        self.input.view.get(&service_key(&self.input.deployment.name, self.input.name))
    }

    /// Returns the service's open rollout: the stored one (carried over to the active revision if necessary) or a new
    /// one. `records` lists the service's replicas, including standby replicas and the old copies of moving replicas.
    pub(super) fn current_rollout(&self, cluster: &Cluster<'_>, records: &[&ReplicaDesired]) -> Option<Rollout> {
        let ServiceInput { deployment, update, name, spec, facts, .. } = self.input;
        let open = self.stored_rollout().filter(|stored| stored.is_open());
        // A command such as `jaco scale` also creates a revision, but must neither restart a rollout nor resume a
        // paused one.
        let is_same_update = self.has_rollout_for_revision() || update.is_from_command;
        if let Some(open) = open.filter(|open| open.target_hash == self.hash && is_same_update) {
            return Some(Rollout { target_revision: deployment.active_revision, ..open.clone() });
        }
        if !cluster.has_rollouts || (open.is_none() && !self.needs_rollout(records)) {
            return None;
        }
        let mut rollout = crate::deployment_update::new_rollout(deployment, name, spec, facts.wall_ms);
        // A later update that leaves a broken service unchanged did not break it, and must be able to become the last
        // stable revision (the last one whose rollouts all completed).
        let stays_broken = self.policy.failure_action == FailureAction::Continue
            && open.is_some_and(|open| open.target_hash == self.hash && open.has_failure() && open.step == 0);
        let worked = self.worked_without_replicas(records)
            || open.map_or_else(|| records.iter().any(|record| self.is_working(record)), |open| open.worked_before);
        rollout.worked_before = worked && !stays_broken;
        if let Some(paused) = open.filter(|open| open.state == RolloutState::Paused && update.is_from_command) {
            rollout.state = RolloutState::Paused;
            rollout.reason = paused.reason.clone();
        }
        Some(rollout)
    }

    fn has_rollout_for_revision(&self) -> bool {
        self.stored_rollout().is_some_and(|stored| stored.target_revision == self.input.deployment.active_revision)
    }

    /// Whether the active revision has something to verify: changed replicas, the first replicas of a service that
    /// worked before, or a new port.
    fn needs_rollout(&self, records: &[&ReplicaDesired]) -> bool {
        let ServiceInput { update, name, spec, .. } = self.input;
        let has_outdated =
            records.iter().any(|record| record.role == ReplicaRole::Current && record.spec_hash != self.hash);
        let has_new_port = update.new_ports(name, spec).next().is_some();
        has_outdated || (!self.has_rollout_for_revision() && (has_new_port || self.worked_without_replicas(records)))
    }

    /// Whether the service worked in the last stable revision although no replica is left to prove it, because it was
    /// renamed, is scaled to zero, or is in the middle of a stop-first move. Only a service that worked is rolled back
    /// after a failure.
    fn worked_without_replicas(&self, records: &[&ReplicaDesired]) -> bool {
        let ServiceInput { deployment, update, name, spec, takes_over_traffic: takes_over, .. } = self.input;
        let last_stable_ran =
            deployment.outcomes.baseline.is_some_and(|last_stable| deployment.outcomes.ran.contains(&last_stable));
        let was_in_use = |before: &ServiceSpec| spec.autoscale.is_some() || (before.replicas > 0 && last_stable_ran);
        *takes_over
            || (records.is_empty() && update.stable_spec(name).is_some_and(was_in_use) && update.is_changed(name, spec))
    }

    fn is_working(&self, record: &ReplicaDesired) -> bool {
        observed(self.input.view, record).is_some_and(|observation| {
            observation.outgoing.is_some()
                || matches!(observation.state, ReplicaState::Running | ReplicaState::Completed)
        })
    }

    /// Returns the revision and spec hash for a replica that is created while the rollout is paused, or that the
    /// autoscaler adds while the service waits for a migration, such as a `pre_deploy` job.
    ///
    /// Returns `None` for a stateful replica, whose data the new version may already have converted.
    pub(super) fn last_stable_while_frozen(&self, instance: &Instance<'a>) -> Option<(u64, SpecHash)> {
        let is_frozen = self.is_paused() || (self.input.awaits_migration && self.input.spec.autoscale.is_some());
        if !is_frozen {
            return None;
        }
        let hash = self.input.update.stable_spec(self.input.name)?.hash();
        let last_stable = self.input.deployment.outcomes.baseline?;
        if hash == self.hash || self.data_node(instance).is_some() {
            return None;
        }
        Some((last_stable, hash))
    }

    fn is_paused(&self) -> bool {
        self.plan.rollout.as_ref().is_some_and(|rollout| rollout.state == RolloutState::Paused)
    }

    /// Returns the health verification request for the containers that this pass creates.
    pub(super) fn verification(&self) -> Option<HealthVerification> {
        self.plan
            .rollout
            .as_ref()
            .filter(|rollout| rollout.is_open())
            .map(|_| HealthVerification { monitor: self.policy.monitor })
    }

    /// Whether replicas currently keep their old spec, even if they must be rescheduled.
    pub(super) fn is_frozen(&self) -> bool {
        self.input.awaits_migration || self.is_paused()
    }

    /// Returns the positions of the instances whose replica is replaced in this pass. `created` is the number of new
    /// replicas.
    ///
    /// Replicas whose replacement costs no capacity are chosen immediately. The others follow at the pace of the
    /// rollout. Without a rollout, they are stop-first moves and go one at a time.
    pub(super) fn choose_replacements(
        &mut self,
        cluster: &Cluster<'_>,
        instances: &[Instance<'a>],
        created: usize,
    ) -> BTreeSet<usize> {
        let replicas: Vec<&ExistingReplica<'a>> =
            instances.iter().filter_map(|instance| instance.replica.as_ref()).collect();
        let missing = created + self.waiting;
        let all_serving = missing == 0 && replicas.iter().all(|replica| replica.is_verified());
        let max_concurrent_moves = usize::from(all_serving);
        let batch = self.advance_rollout(cluster, &replicas, missing).unwrap_or(max_concurrent_moves);
        let mut chosen = BTreeSet::new();
        let mut batch_candidates = Vec::new();
        for (position, instance) in instances.iter().enumerate() {
            match self.timing_of(instance) {
                Timing::Keep => {}
                Timing::Now => chosen.extend([position]),
                Timing::InBatch => batch_candidates.push(position),
            }
        }
        if self.input.unmet.is_empty() && self.input.still_updating.is_empty() {
            chosen.extend(batch_candidates.into_iter().take(batch));
        } else if replicas.iter().any(|replica| replica.outdated()) {
            self.plan.blocked_by =
                if self.input.unmet.is_empty() { &self.input.still_updating } else { &self.input.unmet }.clone();
        }
        chosen
    }

    fn timing_of(&self, instance: &Instance<'a>) -> Timing {
        let Some(replica) = &instance.replica else { return Timing::Keep };
        let keeps_spec = replica.same_spec || self.is_frozen();
        if keeps_spec && replica.stays {
            return Timing::Keep;
        }
        if self.moving.contains(&instance.number) && replica.is_serving {
            // A moving replica can be replaced during health verification, because its old copy is still serving. In
            // any other case, the move must finish first.
            return if replica.stays && replica.is_verifying() { Timing::Now } else { Timing::Keep };
        }
        // The dependencies belong to the active revision, so they do not hold back a replica that moves with its old
        // spec.
        let can_start = self.input.unmet.is_empty() || !replica.same_spec;
        let overlaps_during_move = keeps_spec && can_start && self.order == ReplaceOrder::StartFirst;
        if replica.can_stop_safely() || overlaps_during_move { Timing::Now } else { Timing::InBatch }
    }

    fn has_failed(&self, replica: &ExistingReplica<'_>) -> bool {
        let attempt = self.input.deployment.attempt;
        replica.same_spec
            && replica.observed.is_some_and(|observation| {
                observation.attempt == attempt && observation.trial == Some(VerificationState::Failed)
            })
    }

    fn counts(&self, cluster: &Cluster<'_>, replicas: &[&ExistingReplica<'a>], missing: usize) -> ReplicaCounts {
        let mut counts = ReplicaCounts { starting: missing as u32, ..ReplicaCounts::default() };
        for replica in replicas {
            let is_lost = !cluster.availability(replica.record.node).is_alive() && replica.stays;
            let has_unrelated_failure = replica.same_spec
                && replica.record.trial.is_none()
                && replica.observed.is_some_and(|observation| observation.failures > 0);
            let group = if replica.same_spec && replica.is_verified() {
                &mut counts.verified
            } else if is_lost || has_unrelated_failure {
                &mut counts.down
            } else if self.has_failed(replica) {
                &mut counts.failed
            } else if replica.same_spec || replica.can_stop_safely() {
                &mut counts.starting
            } else {
                &mut counts.outdated
            };
            *group += 1;
        }
        counts
    }

    /// Returns the policy's decision and the failure that caused it. Also checks newly published ports and route error
    /// rates.
    fn decide(
        &mut self,
        rollout: &Rollout,
        counts: ReplicaCounts,
        replicas: &[&ExistingReplica<'a>],
    ) -> (Decision, Option<Failure>) {
        let ServiceInput { view, facts, update, name, spec, .. } = self.input;
        let attempt = self.input.deployment.attempt;
        let monitors_errors = rollout.worked_before
            && update.can_roll_back()
            && view.active_spec(&rollout.deployment).is_some_and(DeploymentSpec::has_max_5xx);
        let errors =
            rollout.more_errors.as_ref().filter(|increase| increase.is_over_limit && increase.attempt == attempt);
        let port_failure = update.new_ports(name, spec).find_map(|port| failure::of_port(view, port));
        let failure = if monitors_errors { port_failure.or(errors.map(failure::of_error_rate)) } else { port_failure };
        match self.policy.failure_action {
            FailureAction::Rollback if failure.is_some() => return (Decision::Abort, failure),
            FailureAction::Pause if failure.is_some() => return (Decision::Pause, failure),
            FailureAction::Rollback | FailureAction::Pause | FailureAction::Continue => {}
        }
        let decision = next_step(rollout, &self.policy, counts, facts.wall_ms);
        let ports_tried_ms = rollout.started_at_ms + PORT_CHECK_DELAY_MS;
        let awaits_ports = update.new_ports(name, spec).next().is_some()
            && (rollout.started_at_ms..ports_tried_ms).contains(&facts.wall_ms);
        if decision == Decision::Complete && awaits_ports {
            self.plan.wake_at(ports_tried_ms);
            return (Decision::Wait, None);
        }
        let since_ms = match TimedWait::of(rollout) {
            // A time in the future was written by a leader whose clock was ahead.
            Some(TimedWait::ErrorRate { since_ms }) => since_ms.min(facts.wall_ms),
            Some(TimedWait::Delay { .. }) | None => facts.wall_ms,
        };
        let until_ms = since_ms + ERROR_RATE_WINDOW_MS;
        if decision == Decision::Complete && monitors_errors && facts.wall_ms < until_ms {
            return (Decision::Delay { since_ms, until_ms }, None);
        }
        let first_failed = replicas.iter().find(|replica| self.has_failed(replica));
        (decision, first_failed.and_then(|replica| replica.observed).map(failure::of_replica))
    }

    /// Updates the rollout record, and returns how many serving replicas may be replaced. Returns `None` if no rollout
    /// is in progress.
    fn advance_rollout(
        &mut self,
        cluster: &Cluster<'_>,
        replicas: &[&ExistingReplica<'a>],
        missing: usize,
    ) -> Option<usize> {
        let counts = self.counts(cluster, replicas, missing);
        let record = self.plan.rollout.as_mut()?;
        record.step = counts.verified;
        record.total = counts.total();
        if record.state != RolloutState::InProgress {
            return None;
        }
        let before = record.clone();
        let (decision, failure) = self.decide(&before, counts, replicas);
        let Failure { reason, details } = failure.unwrap_or_default();
        let mut rollout = Rollout { reason, details, batch_ended_at_ms: None, ..before.clone() };
        let mut batch = 0;
        match decision {
            Decision::Replace(count) => {
                batch = count as usize;
                rollout.batch_ended_at_ms = before.batch_ended_at_ms;
            }
            Decision::Delay { since_ms, until_ms } => {
                let is_after_last_batch = counts.outdated == 0;
                let wait =
                    if is_after_last_batch { TimedWait::ErrorRate { since_ms } } else { TimedWait::Delay { since_ms } };
                wait.write_to(&mut rollout);
                self.plan.wake_at(until_ms);
            }
            Decision::Hold => {
                rollout.reason = "it is waiting for replicas that are down for unrelated reasons".to_owned();
                if rollout.reason != before.reason {
                    self.audit("rollout_invariant_hold", [("down", counts.down.to_string())]);
                }
            }
            Decision::Pause => rollout.state = RolloutState::Paused,
            Decision::Abort if rollout.worked_before && self.input.update.can_roll_back() => {
                rollout.state = RolloutState::Aborted
            }
            // If a rollback is impossible, the failed replicas keep retrying and the others stay unchanged.
            Decision::Abort | Decision::Wait => {}
            Decision::Complete => rollout.state = RolloutState::Completed,
        }
        if rollout.is_open()
            && rollout.reason.is_empty()
            && let Some(awaited) = self.input.unmet.first().or(self.input.still_updating.first())
        {
            rollout.reason = format!("it is waiting for {awaited}");
        }
        self.plan.rollout = Some(rollout);
        Some(batch)
    }
}
