//! Holds back the changed services of a new revision until its `pre_deploy` jobs have succeeded.

use std::collections::BTreeSet;

use jaco_state::View;
use jaco_types::{Deployment, DeploymentSpec, Job, JobRun, RunState, RunTrigger, ServiceName, service_key};

use crate::dependencies::planning_order;
use crate::deployment_update::{DeploymentUpdate, have_same_containers};

/// The state of the active revision's `pre_deploy` jobs.
#[derive(Default)]
pub(crate) struct PreDeploy<'a> {
    /// The jobs that have not succeeded yet. They run sequentially, in this order.
    pub(crate) awaited: Vec<&'a ServiceName>,
    /// The run of the first awaited job, once it exists.
    pub(crate) run: Option<&'a JobRun>,
    /// The direct and transitive dependencies of the first awaited job. They must not wait for that job.
    dependencies: BTreeSet<&'a ServiceName>,
}

pub(super) fn last_run(job: &Job) -> Option<&JobRun> {
    job.runs.iter().rfind(|run| run.trigger == RunTrigger::PreDeploy)
}

impl<'a> PreDeploy<'a> {
    pub(crate) fn of(
        view: &'a View,
        deployment: &Deployment,
        spec: &'a DeploymentSpec,
        update: &DeploymentUpdate<'_>,
    ) -> Self {
        let is_pre_deploy = |name: &&ServiceName| {
            spec.services.get(*name).and_then(|service| service.job.as_ref()).is_some_and(|job| job.pre_deploy)
        };
        if !spec.services.keys().any(|name| is_pre_deploy(&name)) || !update.needs_pre_deploy(spec) {
            return PreDeploy::default();
        }
        // A run counts for its own revision and for any revision with the same containers. A failed run counts for
        // another revision only if a command such as `jaco scale` created that revision.
        let is_applicable = |run: &&JobRun| {
            let has_same_containers =
                || view.spec(&spec.name, run.revision).is_some_and(|earlier| have_same_containers(earlier, spec));
            run.revision == deployment.active_revision
                || run.state == RunState::Pending
                || ((run.state != RunState::Failed || update.is_from_command) && has_same_containers())
        };
        let run_of = |name: &ServiceName| {
            view.get::<Job>(&service_key(&spec.name, name)).and_then(last_run).filter(is_applicable)
        };
        let jobs = planning_order(spec).into_iter().filter(is_pre_deploy);
        let awaited: Vec<_> =
            jobs.filter(|name| run_of(name).is_none_or(|run| run.state != RunState::Succeeded)).collect();
        let mut dependencies = BTreeSet::new();
        let mut unvisited = Vec::from_iter(awaited.first().copied());
        while let Some(name) = unvisited.pop() {
            unvisited.extend(
                spec.services
                    .get(name)
                    .into_iter()
                    .flat_map(|service| service.depends_on.keys())
                    .filter(|name| dependencies.insert(*name)),
            );
        }
        PreDeploy { run: awaited.first().and_then(|name| run_of(name)), awaited, dependencies }
    }

    /// Returns the job that a changed service must wait for.
    pub(crate) fn awaited_by(&self, service: &ServiceName) -> Option<&'a ServiceName> {
        if self.dependencies.contains(service) { None } else { self.awaited.first().copied() }
    }

    /// Whether the next job depends on a service that is not in the last stable revision.
    pub(crate) fn needs_new_service(&self, update: &DeploymentUpdate<'_>) -> bool {
        self.dependencies.iter().any(|name| update.stable_spec(name).is_none())
    }

    pub(super) fn needs_run(&self, job: &ServiceName) -> bool {
        self.awaited.first() == Some(&job) && self.run.is_none()
    }

    /// Returns the failed job and a sentence that gives the reason.
    pub(crate) fn failure(&self) -> Option<(&'a ServiceName, String)> {
        let (name, run) = self.awaited.first().zip(self.run.filter(|run| run.state == RunState::Failed))?;
        Some((name, format!("pre_deploy job {name} failed: {}", run.reason)))
    }
}
