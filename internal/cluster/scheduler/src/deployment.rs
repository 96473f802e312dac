//! Plans one deployment: its services, jobs and status, and the pruning of its old revisions.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jaco_state::Transaction;
use jaco_types::{
    ClusterMeta, DependencyCondition, Deployment, DeploymentRevision, DeploymentSpec, DeploymentStatus, ErrorCode,
    FailureAction, ReplicaDesired, ReplicaObserved, ReplicaRole, ReplicaState, RevisionCounter, Rollout, RolloutState,
    ServiceName, Stored,
};

use crate::cluster::Cluster;
use crate::constraints::{PlacementConstraints, by_service};
use crate::deployment_update::{DeploymentUpdate, new_rollout};
use crate::jobs::pre_deploy::PreDeploy;
use crate::jobs::{JobsInput, plan_jobs};
use crate::pass::Pass;
use crate::resources::Reservation;
use crate::service::{ServiceInput, observed, plan_service};
use crate::service_plan::{Change, CreateBlocker, PlannedReplica, ServicePlan};
use crate::{data, dependencies, draft, failure, intent, one_shots, status};

/// Number of newest revisions that a deployment keeps even if nothing refers to them.
const REVISION_HISTORY_LIMIT: usize = 10;

/// The planning result for one deployment.
#[derive(Default)]
pub(crate) struct DeploymentPlan {
    pub(crate) transactions: Vec<Transaction>,
    /// Whether work remains that a change to another deployment or node may unblock.
    pub(crate) needs_another_pass: bool,
    /// When the lease that an exclusive replica is waiting for expires, on the clock of [`crate::Facts::now`].
    pub(crate) lease_expires_at: Option<Duration>,
    /// The earliest timer, on the clock of [`crate::Facts::wall_ms`].
    pub(crate) wake_at_ms: Option<u64>,
    /// For a dry run: why replicas cannot be placed, by service.
    pub(crate) unplaced: BTreeMap<ServiceName, String>,
    /// For a dry run: the `pre_deploy` jobs that have yet to succeed.
    pub(crate) awaited_jobs: Vec<ServiceName>,
}

type ServicePlans<'a> = BTreeMap<&'a ServiceName, ServicePlan<'a>>;

/// Plans one deployment. `existing` lists its desired replicas in the view.
pub(crate) fn plan_deployment(
    pass: &Pass<'_>,
    cluster: &mut Cluster<'_>,
    deployment: &Deployment,
    existing: &[&ReplicaDesired],
) -> DeploymentPlan {
    let Some(revision) =
        pass.view.get::<DeploymentRevision>(&DeploymentRevision::key_of(&deployment.name, deployment.active_revision))
    else {
        // The revision is missing, or this version cannot read it, so leave the running replicas alone.
        let (status, status_details) = status::pending(ErrorCode::RevisionNotFound.as_str());
        let record = Deployment { status, status_details, ..deployment.clone() };
        if record == *deployment {
            return DeploymentPlan::default();
        }
        let transaction = draft::transaction(pass.view, pass.term, &deployment.name, &[Change::put(record)]);
        return DeploymentPlan { transactions: vec![transaction], ..DeploymentPlan::default() };
    };
    let spec = &with_autoscaled_counts(deployment, &revision.spec);
    let update = DeploymentUpdate::of(pass.view, deployment, revision);
    let pre_deploy = PreDeploy::of(pass.view, deployment, spec, &update);
    DeploymentPlanner { pass, deployment, spec, existing, update, pre_deploy }.plan(cluster)
}

fn with_autoscaled_counts<'a>(deployment: &Deployment, stored: &'a DeploymentSpec) -> Cow<'a, DeploymentSpec> {
    let mut spec = Cow::Borrowed(stored);
    if stored.services.values().any(|service| service.autoscale.is_some()) {
        spec.to_mut()
            .services
            .iter_mut()
            .for_each(|(name, service)| service.replicas = deployment.replicas_of(name, service));
    }
    spec
}

struct DeploymentPlanner<'a> {
    pass: &'a Pass<'a>,
    deployment: &'a Deployment,
    spec: &'a DeploymentSpec,
    existing: &'a [&'a ReplicaDesired],
    update: DeploymentUpdate<'a>,
    pre_deploy: PreDeploy<'a>,
}

impl<'a> DeploymentPlanner<'a> {
    fn plan(&self, cluster: &mut Cluster<'_>) -> DeploymentPlan {
        let DeploymentPlanner { pass, deployment, spec, .. } = *self;
        let (runs, replicas): (Vec<_>, Vec<_>) = self.existing.iter().copied().partition(|record| record.is_run());
        let mut changes = self.remove_dropped_services(cluster, &replicas);
        let mut services = self.plan_services(cluster, &replicas);
        self.fail_blocked_rollouts(&mut services);
        if let Some(abort) = self.abort(&mut services) {
            return DeploymentPlan { transactions: vec![abort], ..DeploymentPlan::default() };
        }
        let counter = pass.view.get::<RevisionCounter>(deployment.name.as_str());
        let mut data_nodes = data::nodes_after(pass.view, spec, &services);
        let jobs = plan_jobs(
            &JobsInput { pass, deployment, spec, services: &services, pre_deploy: &self.pre_deploy },
            cluster,
            &runs,
            &mut data_nodes,
        );
        let mut data_changes = Vec::new();
        if pass.view.records_volumes() {
            data_changes = data::record_writers(pass.view, cluster, spec, &services, &mut data_nodes);
            data_changes.extend(data::anonymous::mark_abandoned_copies(pass.view, cluster, spec, &services));
            data_changes.extend(data::anonymous::delete_unused_file_records(pass.view, spec));
        }
        if let Some(counter) = counter.filter(|counter| counter.data_nodes != data_nodes) {
            data_changes.push(Change::put(RevisionCounter { data_nodes, ..counter.clone() }));
        }
        // Data changes come first: a replica that abandons its data must not be deleted before that is stored.
        // Otherwise, the next pass could recreate it on the node with its old data.
        changes.splice(..0, data_changes);
        let record = self.updated_record(cluster, &services);
        let awaited_jobs = self.pre_deploy.awaited.iter().copied().cloned().collect();
        let mut planned = DeploymentPlan {
            needs_another_pass: jobs.is_waiting || !self.pre_deploy.awaited.is_empty(),
            wake_at_ms: jobs.wake_at_ms,
            awaited_jobs,
            ..DeploymentPlan::default()
        };
        for (name, plan) in services {
            planned.needs_another_pass |= plan.needs_another_pass || !plan.is_settled();
            planned.lease_expires_at = planned.lease_expires_at.into_iter().chain(plan.lease_expires_at).min();
            planned.wake_at_ms = planned.wake_at_ms.into_iter().chain(plan.wake_at_ms).min();
            match plan.blocker {
                Some(CreateBlocker::Unplaceable(placement_failure)) => {
                    drop(planned.unplaced.insert(name.clone(), placement_failure.nodes))
                }
                Some(CreateBlocker::DataMissing(reason)) => drop(planned.unplaced.insert(name.clone(), reason)),
                Some(CreateBlocker::NameTaken(_)) | None => {}
            }
            changes
                .extend(plan.rollout.filter(|rollout| pass.view.get(&rollout.key()) != Some(rollout)).map(Change::put));
            changes.extend(plan.changes);
        }
        DeploymentPlan { transactions: self.transactions(&changes, &jobs.changes, record), ..planned }
    }

    /// Removes the replicas and rollouts of services that are not in the active revision.
    fn remove_dropped_services(&self, cluster: &mut Cluster<'_>, replicas: &[&ReplicaDesired]) -> Vec<Change> {
        let view = self.pass.view;
        let is_dropped = |service: &ServiceName| !self.spec.services.contains_key(service);
        // Keep these replicas until the `pre_deploy` jobs have succeeded, because a failed job must leave everything
        // unchanged. The exception is a job that depends on a new service. That service may be a renamed database,
        // whose predecessor must be removed first.
        let keeps_until_migrated =
            !self.pre_deploy.awaited.is_empty() && !self.pre_deploy.needs_new_service(&self.update);
        let is_kept = |record: &ReplicaDesired| {
            let Some(service) = self.update.stable_spec(&record.service) else { return false };
            let mut added = self.spec.services.iter().filter(|(name, _)| self.update.stable_spec(name).is_none());
            let may_have_successor =
                service.has_named_data() || added.any(|(_, new)| data::anonymous::write_same_file(service, new));
            let keeps_for_abort = !may_have_successor && self.update.keeps_until_complete(cluster, record);
            keeps_until_migrated || keeps_for_abort
        };
        let removed: Vec<_> =
            replicas.iter().filter(|record| is_dropped(&record.service) && !is_kept(record)).collect();
        let mut changes: Vec<Change> = view
            .of_deployment::<Rollout>(&self.spec.name)
            .filter(|rollout| is_dropped(&rollout.service))
            .map(Change::delete)
            .collect();
        for record in removed {
            changes.push(Change::Delete { id: record.id.clone() });
            cluster.remove_load(record.node, &Reservation::of_replica(view, record));
        }
        changes
    }

    fn plan_services(&self, cluster: &mut Cluster<'_>, replicas: &[&'a ReplicaDesired]) -> ServicePlans<'a> {
        let DeploymentPlanner { pass: &Pass { view, facts, .. }, deployment, spec, .. } = *self;
        let without_standbys: Vec<_> =
            replicas.iter().copied().filter(|record| record.role != ReplicaRole::Spare).collect();
        let mut constraints = PlacementConstraints::of_services(view, cluster, spec, &without_standbys);
        let by_service = by_service(replicas);
        let mut planned = BTreeMap::new();
        for name in dependencies::planning_order(spec) {
            let Some(service) = spec.services.get(name) else { continue };
            let mut job = self.pre_deploy.awaited_by(name);
            if job.is_some() && !self.update.is_changed(name, service) {
                job = None;
            }
            let service_replicas = by_service.get(name).map_or(&[][..], Vec::as_slice);
            let is_serving = service_replicas.iter().any(|record| {
                view.get::<ReplicaObserved>(record.id.as_str())
                    .is_some_and(|observation| observation.state == ReplicaState::Running)
            });
            let unmet = dependencies::unmet(spec, service, &planned, is_serving);
            let must_complete = |name: &ServiceName| {
                service
                    .depends_on
                    .get(name)
                    .is_some_and(|dependency| dependency.condition == DependencyCondition::Completed)
            };
            let awaits_migration = job.is_some() || unmet.iter().any(must_complete);
            let is_on_failed_nodes = |name: &&ServiceName| {
                !must_complete(name) && planned.get(name).is_some_and(dependencies::all_replicas_on_failed_nodes)
            };
            let input = ServiceInput {
                view,
                facts,
                deployment,
                name,
                spec: service,
                unmet_on_failed_nodes: Vec::from_iter(unmet.iter().filter(is_on_failed_nodes).cloned()),
                unmet: job.cloned().into_iter().chain(unmet).collect(),
                still_updating: if is_serving { dependencies::still_updating(service, &planned) } else { Vec::new() },
                colocated: dependencies::colocated_services(service)
                    .iter()
                    .filter_map(|colocated| planned.get(colocated))
                    .collect(),
                constraints: constraints.remove(name).unwrap_or_default(),
                update: &self.update,
                awaits_migration,
                takes_over_traffic: self.update.takes_over(spec, name, service),
                receives_requests: !service.ports.is_empty() || spec.routes.iter().any(|route| route.service == *name),
                services: &spec.services,
            };
            let plan = plan_service(&input, cluster, service_replicas);
            drop(input);
            planned.insert(name, plan);
        }
        planned
    }

    /// Fails the rollouts that are waiting for a dependency that this update changed and that cannot start. The
    /// dependency may have no rollout of its own.
    fn fail_blocked_rollouts(&self, services: &mut ServicePlans<'_>) {
        let is_dependency = |name: &ServiceName| {
            self.spec
                .services
                .values()
                .any(|service| service.depends_on.get(name).is_some_and(|dependency| dependency.required))
        };
        let is_changed = |name: &ServiceName| {
            self.spec.services.get(name).is_some_and(|service| self.update.is_changed(name, service))
        };
        let cannot_start = |replica: &&PlannedReplica<'_>| {
            replica.record.trial.is_none()
                && matches!(replica.code, Some(ErrorCode::RestartExhausted | ErrorCode::ImagePullFailed))
        };
        let mut failing =
            services.values().flat_map(|plan| &plan.replicas).filter(cannot_start).map(|replica| &replica.record);
        let blocker = failing.find(|record| {
            self.update.can_roll_back() && is_changed(&record.service) && is_dependency(&record.service)
        });
        let Some(failure) = blocker.and_then(|record| observed(self.pass.view, record)).map(failure::of_replica) else {
            return;
        };
        for rollout in
            services.values_mut().filter(|plan| !plan.blocked_by.is_empty()).filter_map(|plan| plan.rollout.as_mut())
        {
            let rolls_back = self
                .spec
                .services
                .get(&rollout.service)
                .is_some_and(|service| self.update.policy(service).failure_action == FailureAction::Rollback);
            if rolls_back && rollout.worked_before && rollout.state == RolloutState::InProgress {
                rollout.state = RolloutState::Aborted;
                rollout.reason = failure.reason.clone();
                rollout.details = failure.details.clone();
            }
        }
    }

    /// Returns the transaction that rolls back to the last stable revision (the last one whose rollouts all completed)
    /// if a rollout or a `pre_deploy` job has failed.
    ///
    /// A rollback is impossible if another deployment has claimed a route, port or name of that revision. In that case,
    /// and also if only an operator may roll back, the failed rollouts are paused instead.
    fn abort(&self, services: &mut ServicePlans<'_>) -> Option<Transaction> {
        let Pass { view, term, facts } = *self.pass;
        let failed: Vec<&mut Rollout> = services
            .values_mut()
            .filter_map(|plan| plan.rollout.as_mut())
            .filter(|rollout| rollout.state == RolloutState::Aborted)
            .collect();
        let cause = failed.first().map(|rollout| Rollout::clone(rollout)).or_else(|| {
            let (job, reason) = self.pre_deploy.failure()?;
            let details = [("cause".to_owned(), ErrorCode::JobFailed.to_string())].into();
            Some(Rollout {
                reason,
                details,
                total: 1,
                ..new_rollout(self.deployment, job, self.spec.services.get(job)?, facts.wall_ms)
            })
        })?;
        let aborted = match self.update.abort_blocker(view, self.spec) {
            Some(reason) => Err(reason),
            None => intent::abort(draft::begin(view, term, &self.spec.name), view, self.deployment, cause)
                .map_err(|error| error.message),
        };
        if let Err(obstacle) = &aborted {
            for rollout in failed {
                rollout.state = RolloutState::Paused;
                rollout.reason += &format!("; cannot roll back: {obstacle}");
            }
        }
        aborted.ok()
    }

    /// Whether the update has completed, so that the active revision becomes the last stable revision.
    fn has_completed(&self, services: &ServicePlans<'_>) -> bool {
        // A service that was broken before the update may keep failing. Do not wait for it, or a later abort would undo
        // the updates of the other services too.
        let is_failed_repair = |rollout: &Rollout| {
            !rollout.worked_before && rollout.has_failure() && rollout.state == RolloutState::InProgress
        };
        let is_pending = |rollout: &Rollout| rollout.is_open() && !is_failed_repair(rollout);
        let is_in_progress =
            |plan: &ServicePlan<'_>| plan.rollout.as_ref().is_some_and(is_pending) || plan.has_no_eligible_node;
        // Ignore the remaining replicas of a service that is scaled to 0, because they are removed only after the
        // revision becomes the last stable revision.
        let has_nothing_to_run = |plan: &ServicePlan<'_>| {
            plan.replicas.is_empty()
                && plan.blocker.is_none()
                && (!plan.has_leftovers || plan.desired_replicas == Some(0))
        };
        let has_run = services.values().flat_map(|plan| &plan.replicas).any(PlannedReplica::is_working)
            || services.values().all(has_nothing_to_run);
        has_run && self.pre_deploy.awaited.is_empty() && !services.values().any(is_in_progress)
    }

    /// Returns the deployment record with its status and the results of its revisions (`outcomes`) after the pass.
    fn updated_record(&self, cluster: &Cluster<'_>, services: &ServicePlans<'_>) -> Deployment {
        let (status, status_details) = status::evaluate(services, &self.pre_deploy);
        let active = self.deployment.active_revision;
        let mut outcomes = self.deployment.outcomes.clone();
        if cluster.has_rollouts && self.has_completed(services) {
            outcomes.baseline = Some(active);
            outcomes.is_returning = false;
        }
        if cluster.has_rollouts && status == DeploymentStatus::Active {
            outcomes.ran.retain(|revision| *revision != active);
            outcomes.ran.push(active);
            outcomes.aborted.remove(&active);
        }
        if self.pass.view.cluster().is_some_and(ClusterMeta::records_one_shots) {
            one_shots::record_completed(&mut outcomes, active, services);
        }
        Deployment { status, status_details, outcomes, ..self.deployment.clone() }
    }

    /// Returns the revisions that can be deleted. The newest [`REVISION_HISTORY_LIMIT`] are retained, as are those that a
    /// replica or sandbox runs and those that an abort or rollback would return to.
    fn expired_revisions(&self) -> Vec<u64> {
        let deployment = self.deployment;
        let targets = [
            Some(deployment.active_revision),
            deployment.previous_revision,
            deployment.outcomes.baseline,
            deployment.previous_working_revision(),
        ];
        let sandbox_revisions =
            self.pass.view.of_deployment::<jaco_types::Sandbox>(&deployment.name).map(|sandbox| sandbox.revision);
        let needed: BTreeSet<u64> = self
            .existing
            .iter()
            .map(|record| record.revision)
            .chain(sandbox_revisions)
            .chain(targets.into_iter().flatten())
            .collect();
        let numbers: Vec<u64> = self
            .pass
            .view
            .of_deployment::<DeploymentRevision>(&deployment.name)
            .map(|revision| revision.revision)
            .collect();
        let excess = numbers.len().saturating_sub(REVISION_HISTORY_LIMIT);
        numbers.into_iter().take(excess).filter(|number| !needed.contains(number)).collect()
    }

    fn transactions(
        &self,
        changes: &[Change],
        job_changes: &[Vec<Change>],
        mut record: Deployment,
    ) -> Vec<Transaction> {
        let Pass { view, term, .. } = self.pass;
        let name = &self.deployment.name;
        let groups = draft::chunks(changes).into_iter().chain(job_changes.iter().map(Vec::as_slice));
        let mut transactions: Vec<Transaction> =
            groups.map(|changes| draft::transaction(view, *term, name, changes)).collect();
        // One of several transactions may be rejected, so leave the status update to the next pass.
        if transactions.len() > 1 {
            return transactions;
        }
        let mut transaction = transactions.pop().unwrap_or_else(|| draft::begin(view, *term, name));
        for expired in self.expired_revisions() {
            transaction.delete::<DeploymentRevision>(DeploymentRevision::key_of(name, expired));
            record.outcomes.ran.retain(|revision| *revision != expired);
            record.outcomes.aborted.remove(&expired);
            record.outcomes.completed.remove(&expired);
        }
        if record != *self.deployment {
            transaction.put(record);
        }
        if transaction.is_empty() { Vec::new() } else { vec![transaction] }
    }
}
