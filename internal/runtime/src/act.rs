//! Carries out one step of a plan on the engine.
//!
//! Every step ends in bounded time. Whether it succeeds, fails or is cut short, the next plan can continue from what it leaves behind.

mod create;
mod examine;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use jaco_types::{
    ClusterMeta, DeploymentSpec, ErrorCode, Hook, HostAccess, PERMANENT_DETAIL, ReplicaDesired, ReplicaId,
    ReplicaState, ServiceName, ServiceSpec, UserError, label,
};
use tokio::sync::Semaphore;

use crate::anonymous_volumes;
use crate::container::{self, CreateError, CreateInput, CreateRequest};
use crate::engine::{ApiVersion, Container, Engine, EngineError, ExecCommand, Image, NewContainer};
use crate::files::holding::Holding;
use crate::files::{Files, Moment};
use crate::hooks::{self, HOOKS_LIMIT};
use crate::last_output;
use crate::lease::{StartDenied, StartRight};
use crate::network::{NetworkError, Networks};
use crate::plan::{Problem, Step};
use crate::port_probe::PortProbe;
use crate::progress::{ProgressTable, Stats, count};
use crate::specs::SpecOpener;
use crate::stored_logs::StoredLogs;
use crate::traffic::Traffic;

/// Longest time of a whole step, without a container's stop grace. The limits of its single calls add up to far more than a user waits.
const STEP_LIMIT: Duration = Duration::from_secs(180);

/// Longest time for fetching and unpacking the files of a replica, which may include the data of `--copy-data`.
const FILES_LIMIT: Duration = Duration::from_hours(1);

/// A step with everything that it needs. A copy, because the store and the containers change while the step runs.
#[derive(Debug, Clone)]
pub(crate) struct Job {
    pub(crate) id: ReplicaId,
    pub(crate) step: Step,
    pub(crate) cluster: ClusterMeta,
    pub(crate) api: ApiVersion,
    /// The wanted replica; `None` when the replica is to be removed.
    pub(crate) target: Option<Target>,
    /// Addresses of the container that the step stops; empty when it is down.
    pub(crate) addresses: Vec<IpAddr>,
    /// Anonymous volumes that stay when the step removes its container.
    pub(crate) kept_volumes: BTreeSet<String>,
    /// The anonymous volumes and files of the container that the step starts or removes.
    pub(crate) holding: Option<Holding>,
    /// The hooks of the container that the step stops.
    pub(crate) pre_stop: Vec<Hook>,
}

/// The wanted replica of a job.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    pub(crate) desired: ReplicaDesired,
    pub(crate) raft_index: u64,
    /// Epoch of its slot, for an exclusive replica.
    pub(crate) epoch: Option<u64>,
    pub(crate) spec: Arc<DeploymentSpec>,
    /// Engine ids of the containers whose namespaces or volumes it shares, by their service.
    pub(crate) siblings: BTreeMap<ServiceName, String>,
    /// Whether it may bind only the paths that this node allows to every deployment.
    pub(crate) limited_binds: bool,
    /// Anonymous volumes that its container takes over, by their path in the container.
    pub(crate) volumes: BTreeMap<String, String>,
    /// The command of `jaco run`.
    pub(crate) one_off: Option<ExecCommand>,
}

impl Target {
    /// Its service as the revision has it, without filled placeholders. The target's own stands in for a revision that has just gone.
    pub(crate) fn stored_service<'a>(&'a self, view: &'a jaco_state::View) -> Option<&'a ServiceSpec> {
        let ReplicaDesired { deployment, revision, service, .. } = &self.desired;
        view.spec(deployment, *revision).unwrap_or(&self.spec).services.get(service)
    }

    /// The spec with its placeholders filled. For `jaco run` it has the command, and nothing that only one container can have.
    pub(crate) fn adjusted(&self, mut spec: Arc<DeploymentSpec>) -> Arc<DeploymentSpec> {
        if spec.services.get(&self.desired.service).is_some_and(|service| service.templates.is_some()) {
            let first = (self.one_off.is_some() || self.desired.is_run()).then(|| spec.first_replica(&self.desired));
            Arc::make_mut(&mut spec).fill_templates(&self.desired.service, first.as_ref().unwrap_or(&self.desired));
        }
        let Some(run) = &self.one_off else { return spec };
        if let Some(ServiceSpec { container, .. }) = Arc::make_mut(&mut spec).services.get_mut(&self.desired.service) {
            if !run.command.is_empty() {
                container.command = Some(run.command.clone());
            }
            if !run.user.is_empty() {
                container.user = Some(run.user.clone());
            }
            if !run.working_dir.is_empty() {
                container.working_dir = Some(run.working_dir.clone());
            }
            container.environment.extend(
                run.environment
                    .iter()
                    .filter_map(|text| text.split_once('='))
                    .map(|(name, value)| (name.into(), value.into())),
            );
            container.tty = run.terminal.is_some();
            container.stdin_open = run.stdin;
            container.container_name = None;
            container.hooks = Default::default();
            container.labels.insert(label::ONE_OFF.to_owned(), "true".to_owned());
            container.networks.values_mut().for_each(|network| network.ipv4_address = None);
        }
        spec
    }
}

impl Job {
    fn service(&self) -> Option<&ServiceSpec> {
        let target = self.target.as_ref()?;
        target.spec.services.get(&target.desired.service)
    }
}

/// The result of inspecting a container. Of two results, the one with the higher `sequence` is newer.
#[derive(Debug)]
pub(crate) struct Inspection {
    pub(crate) sequence: u64,
    pub(crate) id: String,
    /// `None` when the container does not exist.
    pub(crate) found: Option<Container>,
}

/// How a step ended.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) id: ReplicaId,
    pub(crate) step: Step,
    pub(crate) generation: Option<u64>,
    pub(crate) result: Result<(), StepError>,
    pub(crate) inspections: Vec<Inspection>,
}

/// Why a step failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StepError {
    /// The engine is away, or behind the facts: no failure of the replica, and tried again when the engine is back.
    EngineAway(String),
    /// The image was removed between its pull and the creation.
    ImageGone,
    /// The cluster does not let this node run the replica now, or its spec cannot be opened yet: no failure, and tried again.
    Denied(String),
    /// A container on trial accepts no connection on this port yet.
    PortClosed(u16),
    /// A problem that users must see.
    Problem(Problem),
}

impl From<UserError> for StepError {
    fn from(error: UserError) -> Self {
        let is_permanent = error.details.contains_key(PERMANENT_DETAIL);
        StepError::Problem(problem(error.code, error.message).permanent_if(is_permanent))
    }
}

/// For a step that is carried out for `jaco run`, where no plan tries it again.
impl From<StepError> for UserError {
    fn from(error: StepError) -> Self {
        match error {
            StepError::Problem(problem) => UserError::new(problem.code, problem.message),
            StepError::EngineAway(reason) | StepError::Denied(reason) => UserError::new(ErrorCode::DockerError, reason),
            StepError::PortClosed(port) => UserError::new(ErrorCode::DockerError, format!("its port {port} is closed")),
            StepError::ImageGone => {
                UserError::new(ErrorCode::ImagePullFailed, "the image was removed meanwhile; try again")
            }
        }
    }
}

pub(crate) struct StepRunner {
    pub(crate) files: Files,
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) networks: Arc<dyn Networks>,
    pub(crate) start_right: StartRight,
    pub(crate) specs: Arc<dyn SpecOpener>,
    pub(crate) traffic: Arc<dyn Traffic>,
    pub(crate) logs: Arc<dyn StoredLogs>,
    pub(crate) withdraw_limit: Duration,
    pub(crate) probe_port: PortProbe,
    /// Limits how many containers are created or started at a time: more would only compete for the disk.
    pub(crate) starts: Semaphore,
    pub(crate) progress: ProgressTable,
    pub(crate) stats: Arc<Stats>,
    /// Number of the next inspection or listing.
    pub(crate) sequence: AtomicU64,
    /// Paths that every deployment may bind here.
    pub(crate) allowed_binds: BTreeSet<String>,
}

impl StepRunner {
    pub(crate) async fn inspect(&self, container: &str) -> Result<Inspection, EngineError> {
        let sequence = self.sequence.fetch_add(1, Ordering::Relaxed);
        let mut found = self.engine.inspect(container).await?;
        if let Some(found) = found.as_mut().filter(|found| last_output::is_wanted(found)) {
            found.last_log = last_output::read(self.engine.as_ref(), found).await;
        }
        if let Some(found) = &mut found {
            self.files.describe(found).await;
        }
        Ok(Inspection { sequence, id: container.to_owned(), found })
    }

    pub(crate) async fn perform(&self, job: Job) -> Outcome {
        let span = tracing::info_span!(target: jaco_types::TRACE_TARGET, "container step", replica = %job.id, step = ?job.step);
        tracing::Instrument::instrument(self.perform_within_limit(job), span).await
    }

    async fn perform_within_limit(&self, job: Job) -> Outcome {
        let mut touched = Vec::new();
        let limit = match &job.step {
            Step::Halt { grace, .. } | Step::Retire { grace, .. } | Step::Fence { grace, .. } => {
                STEP_LIMIT.saturating_add(*grace)
            }
            Step::Pull
            | Step::Create
            | Step::Rename { .. }
            | Step::Start { .. }
            | Step::Examine { .. }
            | Step::Withdraw { .. } => STEP_LIMIT,
        };
        let provided = Box::pin(self.provide_files(&job)).await;
        // The limit does not include the wait for a turn, which is long when many replicas start on a slow engine.
        let turn = match &job.step {
            Step::Create | Step::Start { .. } => self.starts.acquire().await.ok(),
            Step::Pull
            | Step::Rename { .. }
            | Step::Examine { .. }
            | Step::Withdraw { .. }
            | Step::Halt { .. }
            | Step::Retire { .. }
            | Step::Fence { .. } => None,
        };
        let work = async {
            provided?;
            self.carry_out(&job, &mut touched).await
        };
        let mut result = tokio::time::timeout(limit, work).await.unwrap_or_else(|_| {
            Err(docker_problem(format!("the step did not end within {} s; it is tried again", limit.as_secs())))
        });
        drop(turn);
        if let (Ok(()), Step::Start { container, .. }) = (&result, &job.step) {
            result = self.run_post_start(&job, container).await;
        }
        let mut inspections = Vec::new();
        for container in touched {
            match self.inspect(&container).await {
                Ok(inspection) => inspections.push(inspection),
                Err(error) if error.is_unreachable() || matches!(job.step, Step::Examine { .. }) => {
                    result = Err(StepError::EngineAway(error.to_string()));
                }
                // The next event or the next full listing inspects it again.
                Err(error) => tracing::debug!(%container, %error, "the container cannot be inspected"),
            }
        }
        if matches!(result, Err(StepError::Problem(_))) {
            count(&self.stats.step_failures);
        }
        let generation = job.target.as_ref().map(|target| target.desired.generation);
        Outcome { id: job.id, step: job.step, generation, result, inspections }
    }

    async fn provide_files(&self, job: &Job) -> Result<(), StepError> {
        let moment = match job.step {
            Step::Create => Moment::Create,
            Step::Start { .. } => Moment::Start,
            Step::Pull
            | Step::Rename { .. }
            | Step::Examine { .. }
            | Step::Withdraw { .. }
            | Step::Halt { .. }
            | Step::Fence { .. }
            | Step::Retire { .. } => return Ok(()),
        };
        let Some(target) = &job.target else { return Ok(()) };
        let provided =
            tokio::time::timeout(FILES_LIMIT, self.files.provide(&target.desired, &target.spec, moment)).await;
        Ok(provided.map_err(|_| {
            docker_problem("its files were not in place within an hour; it is tried again".to_owned())
        })??)
    }

    /// A container whose hook fails is killed, so that it does not serve half prepared.
    async fn run_post_start(&self, job: &Job, container: &str) -> Result<(), StepError> {
        let Some(target) = &job.target else { return Ok(()) };
        let spec = self.clear_spec(target)?;
        let commands =
            spec.services.get(&target.desired.service).map_or(&[][..], |service| &service.container.hooks.post_start);
        let Err(failure) = hooks::run(&*self.engine, container, "post_start", commands, HOOKS_LIMIT).await else {
            return Ok(());
        };
        // The kill fails when the container has ended by itself.
        drop(self.engine.kill(container, "SIGKILL").await);
        Err(UserError::from(failure).into())
    }

    /// A hook that fails does not keep the container from being stopped.
    async fn prepare_stop(&self, job: &Job, container: &str) {
        self.drain_traffic(job, container).await;
        if let Err(error) = hooks::run(&*self.engine, container, "pre_stop", &job.pre_stop, HOOKS_LIMIT).await {
            let error = UserError::from(error);
            tracing::warn!(replica = %job.id, %error, "the container is stopped all the same");
        }
    }

    async fn carry_out(&self, job: &Job, touched: &mut Vec<String>) -> Result<(), StepError> {
        match &job.step {
            // The reconciler does these itself.
            Step::Pull | Step::Withdraw { .. } => Ok(()),
            Step::Create => self.create(job, touched).await,
            Step::Rename { container, name } => {
                touched.push(container.clone());
                self.engine.rename(container, name).await.map_err(|error| step_error(job, &error))
            }
            Step::Start { container, .. } => {
                touched.push(container.clone());
                // After a boot the firewall is gone, and a user may have removed the networks.
                self.prepare_networks(job).await?;
                // A node without a leader must still start its containers. It reports their data when it has one.
                if let Err(error) = self.report_holding(job, true).await {
                    tracing::debug!(replica = %job.id, %error, "its anonymous volumes are not recorded yet");
                }
                self.confirm_right(job).await.map_err(|denied| denied_step(job, &denied))?;
                self.engine.start(container).await.map_err(|error| step_error(job, &error))?;
                count(&self.stats.container_starts);
                Ok(())
            }
            Step::Examine { run, ports } => self.examine(&run.container, ports, touched).await,
            Step::Halt { container, grace } => {
                touched.push(container.clone());
                self.prepare_stop(job, container).await;
                self.engine.stop(container, *grace).await.map_err(|error| step_error(job, &error))?;
                count(&self.stats.container_stops);
                Ok(())
            }
            // Requests in flight are cut off: the right to run the container is over.
            Step::Fence { container, grace } => {
                touched.push(container.clone());
                self.engine.stop(container, *grace).await.map_err(|error| step_error(job, &error))?;
                count(&self.stats.container_stops);
                Ok(())
            }
            Step::Retire { container, grace } => {
                touched.push(container.clone());
                self.prepare_stop(job, container).await;
                self.engine.stop(container, *grace).await.map_err(|error| step_error(job, &error))?;
                self.logs.read_to_end(container).await;
                // The container is the last thing that knows whose the data is.
                self.report_holding(job, false).await.map_err(|error| StepError::Denied(error.message))?;
                self.engine.remove(container, &job.kept_volumes).await.map_err(|error| step_error(job, &error))?;
                count(&self.stats.container_stops);
                Ok(())
            }
        }
    }

    async fn report_holding(&self, job: &Job, is_up: bool) -> Result<(), UserError> {
        let Some(mut holding) = job.holding.clone() else { return Ok(()) };
        holding.is_up = is_up;
        self.files.report_holding(&holding).await
    }

    /// Checks that an exclusive replica may be started now; any other replica may. The start must follow at once, because the right may
    /// end soon.
    async fn confirm_right(&self, job: &Job) -> Result<(), StartDenied> {
        let Some((target, service)) = job.target.as_ref().zip(job.service()) else { return Ok(()) };
        if !service.exclusive {
            return Ok(());
        }
        self.start_right.confirm(&target.desired.id, target.epoch, service.container.stop_grace_period).await
    }

    /// Lets requests in flight finish before the stop signal.
    async fn drain_traffic(&self, job: &Job, container: &str) {
        if job.addresses.is_empty() {
            return;
        }
        let drained = self.traffic.withdraw(container.to_owned(), self.withdraw_limit);
        if tokio::time::timeout(self.withdraw_limit, drained).await.is_err() {
            tracing::warn!(replica = %job.id, "requests were still in flight at the stop");
        }
    }
}

pub(crate) fn docker_problem(message: String) -> StepError {
    StepError::Problem(problem(ErrorCode::DockerError, message))
}

fn permanent_problem(message: String) -> StepError {
    StepError::Problem(problem(ErrorCode::DockerError, message).permanent_if(true))
}

pub(crate) fn problem(code: ErrorCode, message: String) -> Problem {
    Problem { state: ReplicaState::Failed, code, message, details: BTreeMap::new() }
}

fn denied_step(job: &Job, denied: &StartDenied) -> StepError {
    tracing::debug!(replica = %job.id, error = denied as &dyn std::error::Error, "an exclusive replica is not started now");
    StepError::Denied(denied.to_string())
}

fn step_error(job: &Job, error: &EngineError) -> StepError {
    let message = error.to_string();
    match error {
        EngineError::Unreachable { .. } => StepError::EngineAway(message),
        EngineError::Refused { .. } | EngineError::NotFound { .. }
            if message.contains("bind source path does not exist") =>
        {
            let source = message.rsplit(": ").next().unwrap_or_default().trim().to_owned();
            let text =
                format!("the bind's source {source:?} does not exist on this node; mount its disk, or create it");
            let mut problem = problem(ErrorCode::BindSourceMissing, text);
            problem.details.insert("source".to_owned(), source);
            StepError::Problem(problem)
        }
        EngineError::Refused { .. }
        | EngineError::NotFound { .. }
        | EngineError::Conflict { .. }
        | EngineError::Timeout { .. }
        | EngineError::Invalid { .. } => {
            tracing::debug!(replica = %job.id, step = ?job.step, %error, "the engine refused a step");
            StepError::Problem(problem(ErrorCode::DockerError, message).permanent_if(error.is_container_invalid()))
        }
    }
}

fn network_error(job: &Job, error: NetworkError) -> StepError {
    match error {
        NetworkError::Engine(error) => step_error(job, &error),
        NetworkError::NotReady(error) => {
            StepError::Problem(Problem { state: ReplicaState::Pending, ..problem(error.code, error.message) })
        }
        NetworkError::Failed(error) => StepError::Problem(problem(error.code, error.message)),
    }
}

fn create_error(error: &CreateError) -> StepError {
    match error {
        CreateError::SiblingMissing { service } => {
            let mut waiting =
                Problem { state: ReplicaState::Pending, ..problem(ErrorCode::DependsOnUnmet, error.to_string()) };
            waiting.details.insert("waiting_on".to_owned(), service.to_string());
            StepError::Problem(waiting)
        }
        CreateError::UnknownWord { .. } | CreateError::EngineTooOld { .. } => permanent_problem(error.to_string()),
    }
}
