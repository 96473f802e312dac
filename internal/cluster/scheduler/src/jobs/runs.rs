//! Advances a job run through its states: places it on a node, and detects when it finishes.

use jaco_types::{
    HealthVerification, NodeId, ReplaceOrder, ReplicaIndex, ReplicaRole, ReplicaState, VerificationState,
};

use super::*;
use crate::cluster::Availability;
use crate::rejection::{BoundBy, PlacementRequest};
use crate::service::observed;
use crate::service_plan::Put;
use crate::{admission, data, dependencies, failure};

/// Maximum length of a run's reason in characters, so that a job record with its full history stays small.
const MAX_REASON_CHARS: usize = 1000;

impl JobPlanner<'_> {
    /// Returns the run's state after this pass.
    pub(super) fn advance(&mut self, run: JobRun, cluster: &mut Cluster<'_>, data: &mut DataNodes) -> JobRun {
        let is_own = |replica: &&ReplicaDesired| {
            replica.is_run() && replica.deployment == self.job.deployment && replica.service == self.job.name
        };
        let replica = self.input.pass.view.get::<ReplicaDesired>(run.replica.as_str()).filter(is_own);
        if !run.is_active() {
            // A container that is kept only for its logs must not block a drain.
            let has_exited = overlap::unfinished_container(self.input.pass.view, cluster, &run).is_none();
            let must_be_deleted = |replica: &&ReplicaDesired| {
                cluster.get(replica.node).is_none_or(|node| node.is_abandoned || (node.has_operation && has_exited))
            };
            self.changes
                .extend(replica.filter(must_be_deleted).map(|replica| Change::Delete { id: replica.id.clone() }));
            return run;
        }
        if let Some(result) = self.result(&run, replica, cluster) {
            if let Some(replica) = replica {
                self.put(ReplicaDesired { role: ReplicaRole::EndedRun, ..replica.clone() }, None);
            }
            let (state, reason) = match result {
                Ok(()) => (RunState::Succeeded, String::new()),
                Err(reason) => {
                    self.audit("job_failed", &reason);
                    (RunState::Failed, reason)
                }
            };
            return JobRun { state, reason, ended_at_ms: Some(self.now_ms), ..run };
        }
        if run.state == RunState::Running {
            let unresponsive = replica.filter(|replica| cluster.may_still_run(replica.node));
            let reason = unresponsive.map(|replica| {
                format!("it may still be running on {}", overlap::describe_down_node(replica.hostname.as_str()))
            });
            return JobRun { reason: reason.unwrap_or_default(), ..run };
        }
        let Some(service) = self.service else { return run };
        match self.start(&run, service, cluster, data) {
            Ok(()) => JobRun {
                state: RunState::Running,
                reason: String::new(),
                revision: self.input.deployment.active_revision,
                ..run
            },
            Err(reason) => JobRun { reason: reason.chars().take(MAX_REASON_CHARS).collect(), ..run },
        }
    }

    /// Returns the result of an active run if it finishes in this pass. An error contains the reason for the failure.
    fn result(
        &self,
        run: &JobRun,
        replica: Option<&ReplicaDesired>,
        cluster: &Cluster<'_>,
    ) -> Option<Result<(), String>> {
        match replica.and_then(|replica| observed(self.input.pass.view, replica)) {
            Some(observation) if observation.state == ReplicaState::Completed => return Some(Ok(())),
            Some(observation) if observation.trial == Some(VerificationState::Failed) => {
                return Some(Err(failure::cause(observation)));
            }
            Some(_) | None => {}
        }
        let is_pending = run.state == RunState::Pending;
        let is_canceled =
            run.trigger == RunTrigger::PreDeploy && !self.input.pre_deploy.awaited.contains(&&self.job.name);
        let is_newest = self.job.runs.last().is_some_and(|last| last.number == run.number);
        // A `pre_deploy` run on a down node does not fail. A failure would abort the update, and the job would be
        // stopped halfway when its node returns.
        let is_lost = |replica: &ReplicaDesired| {
            let is_awaited = run.trigger == RunTrigger::PreDeploy && cluster.may_still_run(replica.node);
            !cluster.availability(replica.node).is_alive() && !is_awaited
        };
        let reasons = [
            (!is_pending && replica.is_none(), "its container was removed"),
            (replica.is_some_and(is_lost), "its node is down; it may have completed part of its work"),
            (replica.is_some_and(|replica| cluster.is_forced(replica.node)), "its node was drained with --force"),
            (
                self.deadline_of(run).is_some_and(|deadline| deadline <= self.now_ms),
                "it did not finish within its `deadline`",
            ),
            (self.spec.concurrency == Concurrency::Replace && !is_newest, "it was replaced by a newer run"),
            (is_pending && (is_canceled || self.service.is_none()), "its revision is no longer active"),
            (self.service.is_some_and(|service| service.stopped.is_some()), "the job was stopped"),
        ];
        reasons.into_iter().find_map(|(applies, reason)| applies.then(|| Err(reason.to_owned())))
    }

    /// Creates the replica for a pending run. An error describes what the run is waiting for.
    fn start(
        &mut self,
        run: &JobRun,
        service: &ServiceSpec,
        cluster: &mut Cluster<'_>,
        data: &mut DataNodes,
    ) -> Result<(), String> {
        let JobsInput { pass, deployment, spec, .. } = *self.input;
        if let Some(wait_reason) = self.wait_reason(run, service, cluster) {
            return Err(format!("it is waiting for {wait_reason}"));
        }
        if let Some(ambiguous) = data::ambiguous_data(pass.view, spec, &self.job.name, service) {
            return Err(ambiguous.describe(pass.view));
        }
        if let Some(reason) = data::awaited::job_wait_reason(pass.view, spec, &self.job.name) {
            return Err(reason);
        }
        let waiting = data::awaited::waiting_nodes(pass.view, spec, &self.job.name);
        let excluded = admission::excluded(pass.view, cluster, spec, service);
        let request = PlacementRequest {
            service,
            excluded: &excluded,
            bound_node: self.bound_node(service, cluster, data),
            counts: BTreeMap::new(),
        };
        let candidates = cluster.eligible().filter(|node| request.rejection(cluster, node).is_none());
        let node = candidates
            .filter(|node| !waiting.contains_key(&node.id))
            .min_by_key(|node| (!node.is_rebalance_target(), node.load.replicas));
        let node = node.ok_or_else(|| {
            waiting.into_values().next().unwrap_or_else(|| format!("no node is eligible: {}", request.summary(cluster)))
        })?;
        let record = ReplicaDesired {
            id: run.replica.clone(),
            deployment: deployment.name.clone(),
            service: self.job.name.clone(),
            index: ReplicaIndex::Index(run.number),
            role: ReplicaRole::Run,
            node: node.id,
            hostname: node.hostname.clone(),
            revision: deployment.active_revision,
            spec_hash: service.hash(),
            generation: deployment.active_revision,
            attempt: deployment.attempt,
            order: ReplaceOrder::StopFirst,
            waiting_on: Vec::new(),
            trial: Some(HealthVerification::default()),
            outgoing_revision: None,
        };
        let node = record.node;
        for mount in data::data_mounts(spec, service).filter(|mount| mount.is_written) {
            let data_node = data.entry(mount.key.clone()).or_default().entry(0).or_insert(node);
            *data_node = if has_data(cluster, service, &mount, *data_node) { *data_node } else { node };
        }
        cluster.add_load(node, &Reservation::of(service));
        self.put(record, Some(node));
        Ok(())
    }

    /// Returns the service, job or container that must be ready or gone before a run starts.
    fn wait_reason(&self, run: &JobRun, service: &ServiceSpec, cluster: &Cluster<'_>) -> Option<String> {
        let JobsInput { pass: Pass { view, .. }, spec, services, pre_deploy, .. } = *self.input;
        let migration = pre_deploy.awaited.first().filter(|name| ***name != self.job.name);
        if let Some(name) = dependencies::unmet(spec, service, services, false).first().or(migration.copied()) {
            return Some(name.to_string());
        }
        if let Some(unfinished) = self.blocking_container(run, cluster) {
            return Some(unfinished.wait_reason(cluster));
        }
        // A run that this pass has started is not in the view yet.
        let is_migration = |run: &JobRun| run.trigger == RunTrigger::PreDeploy;
        let mut running = self.job.runs.iter().filter(|other| other.state == RunState::Running);
        if let Some(other) = running.find(|other| is_migration(run) || is_migration(other)) {
            return Some(format!("{} to exit", other.replica));
        }
        let is_name_taken = view.version::<ReplicaDesired>(run.replica.as_str()).is_some();
        is_name_taken.then(|| format!("the name {}, which is in use by a replica", run.replica))
    }

    /// Returns a container that a run must not overlap with: a `pre_deploy` run of its deployment, or another run of
    /// its job.
    fn blocking_container(&self, run: &JobRun, cluster: &Cluster<'_>) -> Option<overlap::UnfinishedContainer<'_>> {
        let view = self.input.pass.view;
        let all_runs = view.of_deployment::<Job>(&self.job.deployment).flat_map(|job| &job.runs);
        let mut migrations = all_runs.filter(|other| other.trigger == RunTrigger::PreDeploy);
        let migration = migrations.find_map(|other| overlap::unfinished_container(view, cluster, other));
        let runs_alone = self.spec.concurrency != Concurrency::Allow || run.trigger == RunTrigger::PreDeploy;
        if migration.is_some() || !runs_alone {
            return migration;
        }
        let earlier = self.job.runs.iter().find_map(|other| overlap::unfinished_container(view, cluster, other));
        earlier.or_else(|| overlap::leftover_container(view, cluster, &self.job))
    }

    /// Returns the node that stores the job's data, or else the node of its fixed-subnet network.
    fn bound_node(&self, service: &ServiceSpec, cluster: &Cluster<'_>, data: &DataNodes) -> Option<(NodeId, BoundBy)> {
        let spec = self.input.spec;
        let owner = self.spec.copy_of.as_ref().unwrap_or(&self.job.name);
        let data_node = data::data_mounts(spec, service).find_map(|mount| {
            let stored = data::data_locations(self.input.pass.view, spec, owner, &mount)
                .into_values()
                .next()
                .map(|location| location.node);
            // Replicas that this pass has placed are not in the view yet.
            let keys = [data::service_entry_key(&mount.key, owner), mount.key.clone()];
            let placed = keys.iter().find_map(|key| data.get(key)?.values().next().copied());
            stored.into_iter().chain(placed).find(|node| has_data(cluster, service, &mount, *node))
        });
        let shares_subnet = |other: &ServiceSpec| {
            spec.fixed_subnets_of(other).any(|subnet| spec.fixed_subnets_of(service).any(|own| own == subnet))
        };
        let mut neighbors =
            self.input.services.iter().filter(|(name, _)| spec.services.get(**name).is_some_and(shares_subnet));
        data_node
            .map(|node| (node, BoundBy::Data))
            .or_else(|| neighbors.find_map(|(_, plan)| Some((plan.replicas.first()?.record.node, BoundBy::Services))))
    }

    fn put(&mut self, record: ReplicaDesired, placed: Option<NodeId>) {
        self.changes.push(Change::Put(Box::new(Put { record, placed, old_copy: None, slot: None })));
    }
}

/// Whether the data on a node is still current, because no operator has abandoned it.
fn has_data(cluster: &Cluster<'_>, service: &ServiceSpec, mount: &data::DataMount<'_>, node: NodeId) -> bool {
    if mount.tracked.is_some() && service.reschedule != jaco_types::Reschedule::Always {
        !cluster.abandons_volumes(node)
    } else {
        cluster.availability(node) != Availability::Removed && !cluster.is_forced(node)
    }
}
