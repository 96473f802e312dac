//! Executes one step of a plan, such as creating, starting or stopping a replica's container, through Docker.
//!
//! Every step has a timeout. Whether it succeeds, fails or is interrupted, the next plan can continue from the state
//! that it leaves.

mod create;
mod error;
mod examine;
mod job;
mod volumes;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use jaco_types::{ReplicaId, UserError};
use tokio::sync::Semaphore;

use crate::engine::{Container, Engine, EngineError};
use crate::files::{Files, LifecycleStage};
use crate::hooks::{self, HOOKS_TIMEOUT};
use crate::last_output;
use crate::lease::{StartDenied, StartGate};
use crate::network::Networks;
use crate::plan::Step;
use crate::port_probe::PortProbe;
use crate::progress::{ProgressTable, Stats, count};
use crate::specs::SpecDecryptor;
use crate::stored_logs::StoredLogs;
use crate::traffic::Traffic;
pub(crate) use error::StepError;
use error::{denied_step, docker_problem, start_error, step_error};
pub(crate) use job::{Job, Target};

/// Timeout for an entire step, excluding the container's stop grace period. The timeouts of its individual calls add up
/// to far longer than a user would wait.
const STEP_TIMEOUT: Duration = Duration::from_secs(180);

/// Timeout for fetching and unpacking a replica's files, which may include data from `--copy-data`.
const FILES_TIMEOUT: Duration = Duration::from_hours(1);

/// The result of inspecting a container. Of two results, the one with the higher `sequence` is newer.
#[derive(Debug)]
pub(crate) struct Inspection {
    pub(crate) sequence: u64,
    pub(crate) id: String,
    /// `None` when the container does not exist.
    pub(crate) found: Option<Container>,
}

/// The result of a step.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) id: ReplicaId,
    pub(crate) step: Step,
    pub(crate) generation: Option<u64>,
    pub(crate) result: Result<(), StepError>,
    pub(crate) inspections: Vec<Inspection>,
}

pub(crate) struct StepRunner {
    pub(crate) files: Files,
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) networks: Arc<dyn Networks>,
    pub(crate) start_gate: StartGate,
    pub(crate) specs: Arc<dyn SpecDecryptor>,
    pub(crate) traffic: Arc<dyn Traffic>,
    pub(crate) logs: Arc<dyn StoredLogs>,
    pub(crate) drain_timeout: Duration,
    pub(crate) probe_port: PortProbe,
    /// Limits concurrent container creations and starts, because more would only compete for disk I/O.
    pub(crate) start_permits: Semaphore,
    pub(crate) progress: ProgressTable,
    pub(crate) stats: Arc<Stats>,
    /// Sequence number of the next inspection or listing.
    pub(crate) sequence: AtomicU64,
    /// Host paths that any deployment may bind mount on this node.
    pub(crate) allowed_binds: BTreeSet<String>,
}

impl StepRunner {
    pub(crate) async fn inspect(&self, container: &str) -> Result<Inspection, EngineError> {
        let sequence = self.sequence.fetch_add(1, Ordering::Relaxed);
        let mut found = self.engine.inspect(container).await?;
        if let Some(found) = found.as_mut().filter(|found| last_output::should_read(found)) {
            found.last_log = last_output::read(self.engine.as_ref(), found).await;
        }
        if let Some(found) = &mut found {
            self.files.describe(found).await;
        }
        Ok(Inspection { sequence, id: container.to_owned(), found })
    }

    pub(crate) async fn perform(&self, job: Job) -> Outcome {
        let span = tracing::info_span!(target: jaco_types::TRACE_TARGET, "container step", replica = %job.id, step = ?job.step);
        tracing::Instrument::instrument(self.perform_with_timeout(job), span).await
    }

    async fn perform_with_timeout(&self, job: Job) -> Outcome {
        let mut touched = Vec::new();
        let timeout = match &job.step {
            Step::Halt { grace, .. } | Step::Retire { grace, .. } | Step::Fence { grace, .. } => {
                STEP_TIMEOUT.saturating_add(*grace)
            }
            Step::Pull
            | Step::Create
            | Step::Rename { .. }
            | Step::Start { .. }
            | Step::Examine { .. }
            | Step::Withdraw { .. } => STEP_TIMEOUT,
        };
        let provided = Box::pin(self.provide_files(&job)).await;
        // The timeout excludes the wait for a permit, which is long when many replicas start on a slow Docker daemon.
        let permit = match &job.step {
            Step::Create | Step::Start { .. } => self.start_permits.acquire().await.ok(),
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
            self.execute(&job, &mut touched).await
        };
        let mut result = tokio::time::timeout(timeout, work).await.unwrap_or_else(|_| {
            Err(docker_problem(format!("the container operation timed out after {} s; retrying", timeout.as_secs())))
        });
        drop(permit);
        if let (Ok(()), Step::Start { container, .. }) = (&result, &job.step) {
            result = self.run_post_start(&job, container).await;
        }
        let mut inspections = Vec::new();
        for container in touched {
            match self.inspect(&container).await {
                Ok(inspection) => inspections.push(inspection),
                Err(error) if error.is_unreachable() || matches!(job.step, Step::Examine { .. }) => {
                    result = Err(StepError::EngineUnavailable(error.to_string()));
                }
                // The next event or the next full listing inspects it again.
                Err(error) => tracing::debug!(%container, %error, "cannot inspect the container"),
            }
        }
        if matches!(result, Err(StepError::Problem(_) | StepError::Unstartable(_))) {
            count(&self.stats.step_failures);
        }
        let generation = job.target.as_ref().map(|target| target.desired.generation);
        Outcome { id: job.id, step: job.step, generation, result, inspections }
    }

    async fn provide_files(&self, job: &Job) -> Result<(), StepError> {
        let stage = match job.step {
            Step::Create => LifecycleStage::Create,
            Step::Start { .. } => LifecycleStage::Start,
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
            tokio::time::timeout(FILES_TIMEOUT, self.files.provide(&target.desired, &target.spec, stage)).await;
        Ok(provided.map_err(|_| {
            docker_problem("preparing the replica's files timed out after 1 hour; retrying".to_owned())
        })??)
    }

    /// Runs the `post_start` hooks. If one fails, kills the container so that it does not serve requests while partly
    /// initialized.
    async fn run_post_start(&self, job: &Job, container: &str) -> Result<(), StepError> {
        let Some(target) = &job.target else { return Ok(()) };
        let spec = self.decrypted_spec(target)?;
        let commands =
            spec.services.get(&target.desired.service).map_or(&[][..], |service| &service.container.hooks.post_start);
        let Err(failure) = hooks::run(&*self.engine, container, "post_start", commands, HOOKS_TIMEOUT).await else {
            return Ok(());
        };
        // The kill fails if the container has already exited.
        drop(self.engine.kill(container, "SIGKILL").await);
        Err(UserError::from(failure).into())
    }

    /// Drains traffic and runs the `pre_stop` hooks. A failed hook does not prevent the stop.
    async fn prepare_stop(&self, job: &Job, container: &str) {
        self.drain_traffic(job, container).await;
        if let Err(error) = hooks::run(&*self.engine, container, "pre_stop", &job.pre_stop, HOOKS_TIMEOUT).await {
            let error = UserError::from(error);
            tracing::warn!(replica = %job.id, %error, "pre_stop hook failed; stopping the container anyway");
        }
    }

    async fn execute(&self, job: &Job, touched: &mut Vec<String>) -> Result<(), StepError> {
        match &job.step {
            // The reconciler executes these steps itself.
            Step::Pull | Step::Withdraw { .. } => Ok(()),
            Step::Create => self.create(job, touched).await,
            Step::Rename { container, name } => {
                touched.push(container.clone());
                self.engine.rename(container, name).await.map_err(|error| step_error(job, &error))
            }
            Step::Start { container, .. } => {
                touched.push(container.clone());
                // Set up the networks before each start, because a reboot clears the firewall rules, and a user may
                // have removed the networks.
                self.prepare_networks(job).await?;
                // A node without a leader must still start its containers. Their anonymous volumes and writable files
                // are recorded once a leader is elected.
                if let Err(error) = self.report_data_mounts(job, true).await {
                    tracing::debug!(replica = %job.id, %error, "cannot record the replica's anonymous volumes yet");
                }
                self.confirm_start(job).await.map_err(|denied| denied_step(job, &denied))?;
                let permit = self.files.gates.permit_start(&self.files.store.view(), container, &job.volumes());
                let _permit =
                    permit.ok_or_else(|| StepError::Denied("a replicated volume is unavailable".to_owned()))?;
                if let Err(error) = self.engine.start(container).await {
                    return Err(start_error(job, container, &error).await);
                }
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
            // In-flight requests are not drained, because this node is no longer allowed to run the container.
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
                // Record which replica owns the anonymous volumes and modified files before removing the container,
                // because only its labels identify that replica.
                self.report_data_mounts(job, false).await.map_err(|error| StepError::Denied(error.message))?;
                self.engine.remove(container, &job.kept_volumes).await.map_err(|error| step_error(job, &error))?;
                count(&self.stats.container_stops);
                Ok(())
            }
        }
    }

    async fn report_data_mounts(&self, job: &Job, is_up: bool) -> Result<(), UserError> {
        let Some(mut data_mounts) = job.data_mounts.clone() else { return Ok(()) };
        data_mounts.is_up = is_up;
        self.files.report_data_mounts(&data_mounts).await
    }

    /// Checks that an exclusive replica (one that must never run twice) may start now. Other replicas always may. The
    /// start must follow immediately, because the permission may expire soon.
    async fn confirm_start(&self, job: &Job) -> Result<(), StartDenied> {
        let Some((target, service)) = job.target.as_ref().zip(job.service()) else { return Ok(()) };
        if !service.exclusive {
            return Ok(());
        }
        self.start_gate.confirm(&target.desired.id, target.epoch, service.container.stop_grace_period).await
    }

    /// Lets requests in flight finish before the stop signal.
    async fn drain_traffic(&self, job: &Job, container: &str) {
        if job.addresses.is_empty() {
            return;
        }
        let drained = self.traffic.withdraw(container.to_owned(), self.drain_timeout);
        if tokio::time::timeout(self.drain_timeout, drained).await.is_err() {
            tracing::warn!(replica = %job.id, "draining timed out; stopping the container with requests still in flight");
        }
    }
}
