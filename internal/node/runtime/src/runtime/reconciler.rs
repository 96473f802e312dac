//! Reconciles this node's containers with the desired state: watches the cluster state and Docker, plans, starts steps,
//! and reports.
//!
//! A single task owns all state of the control loop. Anything slow runs in a separate task, which returns its result as
//! a [`TaskResult`].

mod activity;
mod containers;
mod fencing;
mod probes;
mod report_limiter;
mod reports;
mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use jaco_state::{ProposeError, WatchFrom};
use jaco_task::{CancellationToken, FailureLog, TaskHeartbeat};
use jaco_types::{ClusterMeta, DeploymentName, ReplicaId};
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinSet};

use super::engine_events::{self, EngineUpdate};
use super::interventions::VolumeUsers;
use super::job::job;
use super::shutdown::Shutdown;
use super::{RuntimeError, Shared, relevance, report};
use crate::act::{Inspection, Job, Outcome};
use crate::engine::{Container, EngineError};
use crate::files::data_mounts::DataMounts;
use crate::network::NetworkStatus;
use crate::now::Now;
use crate::plan::{
    ContainerRun, Facts, NodeRecords, NodeRecovery, ReplicaMemory, Signals, Step, World, plan, shutdown,
};
use crate::probe::Prober;
use crate::pull::PullError;
use crate::stored_logs;
use activity::{Activity, NEVER};
use containers::{EngineState, Listing};
use fencing::GuardState;
use report_limiter::ReportLimiter;

/// The delay before retrying a cluster state or Docker call that is not specific to a replica, in milliseconds.
const RETRY_DELAY_MS: u64 = 1_000;

/// The result of a background task.
enum TaskResult {
    EngineEventsEnded,
    CaughtUp(bool),
    Listed(Result<Listing, EngineError>),
    Inspected {
        id: String,
        result: Box<Result<Inspection, EngineError>>,
    },
    Step(Box<Outcome>),
    Pulled {
        id: ReplicaId,
        generation: u64,
        result: Result<(), PullError>,
    },
    /// `None` if the container has gone in the meantime.
    Probed(Option<Box<(ContainerRun, Prober)>>),
    Reported(Result<(), ProposeError>),
    NodeReported(Result<(), ProposeError>),
}

/// The state of the control loop.
pub(super) struct Reconciler {
    shared: Arc<Shared>,
    tasks: JoinSet<TaskResult>,
    engine_updates: mpsc::Receiver<EngineUpdate>,
    /// Passed to the task that watches Docker, which starts once there is a cluster.
    update_sender: Option<mpsc::Sender<EngineUpdate>>,
    engine: EngineState,
    containers: BTreeMap<String, Container>,
    /// For each container, the sequence number of the inspection that provided its state or found it removed.
    inspected: BTreeMap<String, u64>,
    /// The containers that are being inspected, and whether each must be inspected again afterward.
    inspecting: BTreeMap<String, bool>,
    signals: Signals,
    /// The active probes, by container ID.
    probes: BTreeMap<String, probes::ActiveProbe>,
    network: Option<NetworkStatus>,
    /// The value of `NetworkStatus::reconnections` when the last full listing began.
    listed_reconnections: u64,
    memory: BTreeMap<ReplicaId, ReplicaMemory>,
    /// The deployments that have replicas on this node.
    deployments: BTreeSet<DeploymentName>,
    /// The replicas with a step in progress.
    busy: BTreeSet<ReplicaId>,
    /// IDs of containers that are being stopped and removed.
    retiring: BTreeSet<String>,
    caught_up: bool,
    recovery: NodeRecovery,
    /// See [`Facts::engine_since_ms`].
    engine_since_ms: u64,
    /// The versions of the registry credentials at the last pass.
    credential_versions: Vec<u64>,
    /// Whether stateful replicas were waiting for `accept-data` at the last pass.
    was_awaiting_acceptance: bool,
    catching_up: Activity,
    listing: Activity,
    reporting: Activity,
    report_limiter: ReportLimiter,
    node_reporting: Activity,
    guard: GuardState,
    report_failures: FailureLog,
    engine_failures: FailureLog,
    list_failures: FailureLog,
}

impl Reconciler {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        let (sender, engine_updates) = mpsc::channel(256);
        let guard = GuardState::adopt(&shared);
        let uptime_s = rustix::time::clock_gettime(rustix::time::ClockId::Boottime).tv_sec.unsigned_abs();
        let booted_ms = shared.clock.now_ms().saturating_sub(uptime_s * 1000);
        Reconciler {
            shared,
            tasks: JoinSet::new(),
            engine_updates,
            update_sender: Some(sender),
            engine: EngineState::Unknown,
            containers: BTreeMap::new(),
            inspected: BTreeMap::new(),
            inspecting: BTreeMap::new(),
            signals: Signals::default(),
            probes: BTreeMap::new(),
            network: None,
            listed_reconnections: 0,
            memory: BTreeMap::new(),
            deployments: BTreeSet::new(),
            busy: BTreeSet::new(),
            retiring: BTreeSet::new(),
            caught_up: false,
            recovery: NodeRecovery::default(),
            engine_since_ms: booted_ms,
            credential_versions: Vec::new(),
            was_awaiting_acceptance: false,
            catching_up: Activity::default(),
            listing: Activity::default(),
            reporting: Activity::default(),
            report_limiter: ReportLimiter::default(),
            node_reporting: Activity::default(),
            guard,
            report_failures: FailureLog::default(),
            engine_failures: FailureLog::default(),
            list_failures: FailureLog::default(),
        }
    }

    pub(super) async fn run(mut self, stop: CancellationToken, heartbeat: TaskHeartbeat) -> Result<(), RuntimeError> {
        let mut watcher = self.shared.store.watch(WatchFrom::Now);
        let mut lease = self.shared.exclusive.as_ref().map(|exclusive| exclusive.lease.subscribe());
        let mut network = self.shared.runner.networks.status();
        network.mark_changed();
        let mut interventions = self.shared.interventions.subscribe();
        let mut shutdown = self.shared.shutdown.subscribe();
        let mut gates = self.shared.runner.files.gates.0.subscribe();
        let mut wake_at = self.pass();
        loop {
            heartbeat.beat();
            let renewals = if self.needs_lease_renewals() { lease.as_mut() } else { None };
            let wait = Duration::from_millis(wake_at.saturating_sub(self.now().mono_ms));
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                event = watcher.next() => match event {
                    None => return if stop.is_cancelled() { Ok(()) } else { Err(RuntimeError::StoreStopped) },
                    Some(event) if !relevance::concerns(&event, self.shared.node, &self.deployments) => continue,
                    Some(_) => {}
                },
                Some(update) = self.engine_updates.recv() => self.engine_updated(update),
                Some(task_result) = self.tasks.join_next() => self.finish(task_result)?,
                Ok(()) = network.changed() => self.network.clone_from(&network.borrow()),
                () = fencing::renewed(renewals) => {}
                Ok(()) = interventions.changed() => {}
                Ok(()) = shutdown.changed() => {}
                Ok(()) = gates.changed() => {}
                () = tokio::time::sleep(wait) => {}
            }
            // One pass handles everything that has arrived so far.
            while watcher.try_next().is_some() {}
            while let Ok(update) = self.engine_updates.try_recv() {
                self.engine_updated(update);
            }
            while let Some(task_result) = self.tasks.try_join_next() {
                self.finish(task_result)?;
            }
            wake_at = self.pass();
        }
    }

    fn now(&self) -> Now {
        let mono_ms = u64::try_from(self.shared.clock.monotonic().as_millis()).unwrap_or(u64::MAX);
        Now { wall_ms: self.shared.clock.now_ms(), mono_ms }
    }

    fn finish(&mut self, task_result: Result<TaskResult, JoinError>) -> Result<(), RuntimeError> {
        let now = self.now();
        match task_result.map_err(|error| RuntimeError::TaskFailed(error.to_string()))? {
            TaskResult::EngineEventsEnded | TaskResult::Probed(None) => {}
            TaskResult::Probed(Some(changed)) => self.probe_changed(changed.0, changed.1),
            TaskResult::CaughtUp(caught_up) => {
                self.catching_up.end();
                self.caught_up = caught_up;
                self.catching_up.not_before = if caught_up { NEVER } else { now.mono_ms + RETRY_DELAY_MS };
            }
            TaskResult::Listed(result) => self.listing_finished(result, now),
            TaskResult::Inspected { id, result } => self.inspection_finished(id, *result, now),
            TaskResult::Step(outcome) => self.step_finished(*outcome, now),
            TaskResult::Pulled { id, generation, result } => self.pull_finished(&id, generation, result, now),
            TaskResult::Reported(result) => self.report_finished(result, now),
            TaskResult::NodeReported(result) => self.node_report_finished(result, now),
        }
        Ok(())
    }

    /// Plans and starts everything that is due. Returns the monotonic time of the next deadline.
    fn pass(&mut self) -> u64 {
        let view = self.shared.store.view();
        let now = self.now();
        let next_resync = now.after(self.shared.resync_interval);
        let Some(cluster) = view.cluster() else { return next_resync };
        let mut records = NodeRecords::read(&view, self.shared.node);
        records.blocked.extend(self.shared.interventions.borrow().one_offs.iter().cloned());
        let recovery_check = self.keep_expected(&mut records, now);
        self.watch_credentials(&view);
        self.watch_data_acceptance(&view);
        let mounted = self.containers.values().flat_map(|container| container.files.directories.iter().cloned());
        let all_mounts =
            self.containers.values().filter_map(|container| DataMounts::of(&view, self.shared.node, container));
        let is_inventory_complete = self.engine.is_listed() && self.has_complete_inventory();
        self.shared.mounted_directories.send_replace(is_inventory_complete.then(|| mounted.collect()));
        self.shared.all_mounts.send_replace(is_inventory_complete.then(|| all_mounts.collect()));
        self.watch_engine(cluster);
        self.catch_up(now);
        self.list_all(cluster, now);
        self.report_node(&records, now);
        let mut plan_deadline = None;
        if self.engine.is_listed() {
            self.shared.runner.networks.sync_containers(&self.containers);
            self.shared.runner.logs.follow(stored_logs::logged(&records, &self.containers));
            plan_deadline = self.reconcile(&records, cluster, now);
        } else if self.needs_lease_renewals() {
            // Docker is unavailable, but its containers may still be running, so the guard (the watchdog that stops
            // exclusive containers when the lease expires) needs the renewed lease.
            self.update_guard(self.guard.orders.containers.clone());
        }
        let listing = self.engine.up().map(|_| &self.listing);
        let activities = [&self.catching_up, &self.reporting, &self.node_reporting, &self.guard.retry];
        let deadlines = activities.into_iter().chain(listing).filter_map(|activity| activity.wake_at(now));
        deadlines.chain(plan_deadline).chain(recovery_check).fold(next_resync, u64::min)
    }

    /// Blocks steps for the replicas that a recovering node expects to be scheduled again, so that their containers are
    /// kept. Returns when to check them again.
    fn keep_expected(&mut self, records: &mut NodeRecords<'_>, now: Now) -> Option<u64> {
        self.recovery = self.recovery.advance(records, now);
        let expected = self.recovery.expected(records, &self.containers, now);
        if expected.is_empty() || *self.shared.shutdown.borrow() != Shutdown::None {
            return None;
        }
        records.blocked.extend(expected);
        self.recovery.next_check(now)
    }

    fn watch_engine(&mut self, cluster: &ClusterMeta) {
        if let Some(sender) = self.update_sender.take() {
            let (shared, cluster_id) = (Arc::clone(&self.shared), cluster.cluster_id.clone());
            self.tasks.spawn(async move {
                engine_events::follow(shared, cluster_id, sender).await;
                TaskResult::EngineEventsEnded
            });
        }
    }

    /// Waits until the local cluster state includes everything that was committed before this process started. Nothing
    /// is removed before then.
    fn catch_up(&mut self, now: Now) {
        if !self.catching_up.is_due(now) {
            return;
        }
        self.catching_up.begin();
        let shared = Arc::clone(&self.shared);
        self.tasks.spawn(async move {
            let view = tokio::time::timeout(Duration::from_secs(10), shared.store.linearizable_view()).await;
            TaskResult::CaughtUp(matches!(view, Ok(Ok(_))))
        });
    }

    /// Plans, reports, and starts the steps. Returns the next deadline of the plan or the lease.
    fn reconcile(&mut self, records: &NodeRecords<'_>, cluster: &ClusterMeta, now: Now) -> Option<u64> {
        let permits = self.permits(records.view, now);
        let EngineState::Up(engine) = &mut self.engine else { return None };
        let api = engine.api;
        let watched = std::mem::replace(&mut engine.was_watched, true);
        self.deployments.clone_from(&records.deployments);
        let users = VolumeUsers { records, containers: &self.containers, busy: &self.busy };
        self.shared.interventions.send_if_modified(|all| all.advance_locks(&users));
        let mut locked_volumes = self.shared.interventions.borrow().locked_volumes();
        locked_volumes.extend(self.follow_gates(records));
        let frozen_replicas = self.shared.interventions.borrow().settled_replicas(records, &self.containers);
        self.shared.shutdown.send_if_modified(|shutdown| shutdown.begin(now.mono_ms, self.containers.values()));
        let shutdown_since_ms = self.shared.shutdown.borrow().since_ms();
        let facts = Facts {
            now,
            caught_up: self.caught_up,
            was_watched: watched,
            is_reporting: self.reporting.is_in_progress(),
            permits: &permits,
            containers: &self.containers,
            signals: &self.signals,
            busy: &self.busy,
            retiring: &self.retiring,
            locked_volumes: &locked_volumes,
            frozen: &frozen_replicas,
            engine_since_ms: self.engine_since_ms,
            shutdown_since_ms,
            default_monitor: self.shared.default_monitor,
        };
        let mut world = World::new(records, facts, &mut self.memory);
        self.shared.runner.progress.retain(|id| world.is_tracked(id));
        let plan = plan(&world);
        if let Some(since_ms) = shutdown_since_ms
            && shutdown::is_complete(&world)
        {
            let complete = Shutdown::Complete { since_ms };
            self.shared.shutdown.send_if_modified(|state| std::mem::replace(state, complete) != complete);
        }
        let guarded = fencing::guarded(&world, &plan);
        let mut jobs: Vec<Job> = plan.steps.into_iter().map(|(id, step)| job(&world, cluster, api, id, step)).collect();
        let unavailable = self.shared.runner.files.gates.unavailable(records.view);
        jobs.retain(|job| {
            !matches!(job.step, Step::Create | Step::Start { .. }) || job.volumes().is_disjoint(&unavailable)
        });
        let observed = report::observe_all(&mut world);
        let present = world.present;
        self.report(records, &observed, &present, now);
        let may_start = self.update_guard(guarded);
        let mut wake_at = fencing::lease_expiry(&permits, now).into_iter().chain(plan.wake_at).min();
        for job in jobs {
            if !may_start && fencing::is_exclusive_start(&job) {
                continue;
            }
            // The next pass follows immediately, and reports the container as removed from routing.
            if matches!(job.step, Step::Withdraw { .. }) {
                wake_at = Some(now.mono_ms);
            }
            self.start_step(job, now);
        }
        wake_at
    }
}
