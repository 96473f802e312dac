//! Plans job runs: starts them when they are due, tracks them to completion, and keeps the most recent ones.
//!
//! A run is an entry in its job's record. While it has a container, it also has a desired replica, and both change in
//! one transaction. A run is never retried on another node, because its first container may still be running.

mod overlap;
pub(crate) mod pre_deploy;
mod runs;

use std::collections::{BTreeMap, BTreeSet};

use jaco_state::View;
use jaco_types::{
    Concurrency, Deployment, DeploymentSpec, Job, JobRun, JobSpec, JobTimer, ReplicaDesired, ReplicaId,
    ReplicaObserved, RunState, RunTrigger, ServiceName, ServiceSpec, service_key,
};

use crate::cluster::Cluster;
use crate::data::DataNodes;
use crate::pass::Pass;
use crate::resources::Reservation;
use crate::service_plan::{Change, ServicePlan};
use pre_deploy::PreDeploy;

/// A timer whose `set_at_ms` is more than this far in the future was set by a wrong clock, and is reset. With a smaller
/// skew, the timer is kept so that no run is repeated.
const MAX_CLOCK_SKEW_MS: u64 = 3_600_000;

/// The input for planning one deployment's jobs.
pub(crate) struct JobsInput<'a> {
    pub(crate) pass: &'a Pass<'a>,
    pub(crate) deployment: &'a Deployment,
    pub(crate) spec: &'a DeploymentSpec,
    pub(crate) services: &'a BTreeMap<&'a ServiceName, ServicePlan<'a>>,
    pub(crate) pre_deploy: &'a PreDeploy<'a>,
}

#[derive(Default)]
pub(crate) struct JobsPlan {
    /// Each group must be committed as one transaction.
    pub(crate) changes: Vec<Vec<Change>>,
    /// The earliest timer or deadline.
    pub(crate) wake_at_ms: Option<u64>,
    /// Whether a run is waiting for a node or for another container.
    pub(crate) is_waiting: bool,
}

/// Plans all jobs of a deployment. `replicas` lists the desired replicas of their runs. The nodes of new volumes are
/// added to `data`.
pub(crate) fn plan_jobs(
    input: &JobsInput<'_>,
    cluster: &mut Cluster<'_>,
    replicas: &[&ReplicaDesired],
    data: &mut DataNodes,
) -> JobsPlan {
    let view = input.pass.view;
    let deployment = input.deployment;
    let jobs = view.jobs_of(deployment);
    let mut plan = JobsPlan::default();
    let mut kept = BTreeSet::new();
    for (name, spec) in &jobs {
        let before = job_record(view, deployment, name);
        let service = input.spec.services.get(*name).filter(|service| service.job.is_some());
        let mut planner = JobPlanner {
            input,
            spec,
            service,
            job: before.clone(),
            changes: Vec::new(),
            now_ms: input.pass.facts.wall_ms,
        };
        planner.plan(cluster, data);
        plan.wake_at_ms = planner.deadlines().chain(plan.wake_at_ms).min();
        let JobPlanner { job, mut changes, .. } = planner;
        plan.is_waiting |= job.runs.iter().any(|run| run.state == RunState::Pending);
        // The replica of a pruned run is deleted in the next pass, after the record without the run is committed.
        kept.extend(before.runs.iter().map(|run| run.replica.clone()));
        changes.extend((job != before).then(|| Change::put(job)));
        plan.changes.push(changes);
    }
    for replica in replicas.iter().filter(|replica| !kept.contains(&replica.id)) {
        cluster.remove_load(replica.node, &Reservation::of_replica(view, replica));
        plan.changes.push(vec![Change::Delete { id: replica.id.clone() }]);
    }
    plan.changes.extend(
        view.of_deployment::<Job>(&deployment.name)
            .filter(|job| !jobs.contains_key(&job.name))
            .map(|job| vec![Change::delete(job)]),
    );
    plan.changes.retain(|group| !group.is_empty());
    plan
}

/// Returns a job's stored record, or an empty record.
pub(crate) fn job_record(view: &View, deployment: &Deployment, name: &ServiceName) -> Job {
    let stored = view.get::<Job>(&service_key(&deployment.name, name)).cloned();
    stored.unwrap_or_else(|| Job {
        deployment: deployment.name.clone(),
        name: name.clone(),
        runs: Vec::new(),
        timer: None,
    })
}

/// Adds a pending run. Returns its number, or `None` if the job's `concurrency` does not allow another run.
pub(crate) fn add_run(view: &View, job: &mut Job, spec: &JobSpec, trigger: RunTrigger, now_ms: u64) -> Option<u32> {
    let max_active = match spec.concurrency {
        Concurrency::Forbid => 1,
        Concurrency::Allow | Concurrency::Replace => JobSpec::MAX_ACTIVE_RUNS,
    };
    if job.runs.iter().filter(|run| run.is_active()).count() >= max_active {
        return None;
    }
    // A container of an earlier deployment with the same name must not be mistaken for this run.
    let is_free = |id: &ReplicaId| {
        view.version::<ReplicaDesired>(id.as_str()).or(view.version::<ReplicaObserved>(id.as_str())).is_none()
    };
    let numbers = job.runs.last().map_or(0, |run| run.number).checked_add(1)?..u32::MAX;
    let (number, replica) = numbers
        .map_while(|number| Some((number, ReplicaId::indexed(&job.deployment, &job.name, number).ok()?)))
        .find(|(_, id)| is_free(id))?;
    let revision = view.get::<Deployment>(job.deployment.as_str())?.active_revision;
    job.runs.push(JobRun {
        number,
        replica,
        trigger,
        revision,
        state: RunState::Pending,
        reason: String::new(),
        created_at_ms: now_ms,
        ended_at_ms: None,
    });
    Some(number)
}

struct JobPlanner<'a> {
    input: &'a JobsInput<'a>,
    spec: &'a JobSpec,
    /// The job's settings in the active revision, or `None` if the job exists only in a revision whose update was
    /// aborted.
    service: Option<&'a ServiceSpec>,
    job: Job,
    changes: Vec<Change>,
    now_ms: u64,
}

impl JobPlanner<'_> {
    fn plan(&mut self, cluster: &mut Cluster<'_>, data: &mut DataNodes) {
        for position in 0..self.job.runs.len() {
            self.job.runs[position] = self.advance(self.job.runs[position].clone(), cluster, data);
        }
        self.run_schedule();
        if self.input.pre_deploy.needs_run(&self.job.name) {
            add_run(self.input.pass.view, &mut self.job, self.spec, RunTrigger::PreDeploy, self.now_ms);
        }
        self.prune_old_runs(cluster);
    }

    /// Adds a run if the timer is due. After an outage, a single run makes up for all missed runs.
    fn run_schedule(&mut self) {
        let is_enabled = self.service.is_some_and(|service| service.stopped.is_none());
        let schedule = if is_enabled { self.spec.schedule.as_ref() } else { None };
        self.job
            .timer
            .take_if(|timer| Some(&timer.schedule) != schedule || timer.set_at_ms > self.now_ms + MAX_CLOCK_SKEW_MS);
        let is_due = self.job.timer.take_if(|timer| timer.due_at_ms <= self.now_ms).is_some();
        if is_due
            && add_run(self.input.pass.view, &mut self.job, self.spec, RunTrigger::Schedule, self.now_ms).is_none()
        {
            self.audit("job_skipped", "an earlier run is still active");
        }
        if let (None, Some(schedule)) = (&self.job.timer, schedule) {
            let due_at_ms = schedule.next_after(self.now_ms).ok().filter(|due_at_ms| *due_at_ms > self.now_ms);
            self.job.timer =
                due_at_ms.map(|due_at_ms| JobTimer { schedule: schedule.clone(), set_at_ms: self.now_ms, due_at_ms });
        }
    }

    fn prune_old_runs(&mut self, cluster: &Cluster<'_>) {
        let ended = self.job.runs.iter().rev().filter(|run| !run.is_active());
        // Keep the last `pre_deploy` run, because it proves that the job does not need to run again.
        let last_pre_deploy = pre_deploy::last_run(&self.job).map(|run| run.number);
        let old: Vec<u32> = ended
            .skip(self.spec.history as usize)
            .filter(|run| overlap::unfinished_container(self.input.pass.view, cluster, run).is_none())
            .map(|run| run.number)
            .filter(|number| Some(*number) != last_pre_deploy)
            .collect();
        self.job.runs.retain(|run| !old.contains(&run.number));
    }

    fn deadline_of(&self, run: &JobRun) -> Option<u64> {
        if !run.is_active() {
            return None;
        }
        Some(run.created_at_ms.saturating_add(crate::facts::millis(self.spec.deadline?)))
    }

    fn deadlines(&self) -> impl Iterator<Item = u64> {
        self.job
            .runs
            .iter()
            .filter_map(|run| self.deadline_of(run))
            .chain(self.job.timer.as_ref().map(|timer| timer.due_at_ms))
    }

    fn audit(&mut self, event: &'static str, reason: &str) {
        let payload = vec![
            ("deployment", self.job.deployment.to_string()),
            ("job", self.job.name.to_string()),
            ("reason", reason.to_owned()),
        ];
        self.changes.push(Change::Audit { event, payload });
    }
}
