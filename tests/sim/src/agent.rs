//! Models a node's runtime without Docker: starts and stops simulated containers, and reports their state.
//!
//! An exclusive container starts only while the node holds a lease, and only after a read during that lease has
//! confirmed that the node owns the replica's slot. A migration takes seconds, and keeps running without the daemon. A
//! new container goes through health verification, which a bad version fails. The database starts as it would on a real
//! node: based on its volume record and, after a move, on the leader's confirmation.

use std::collections::BTreeSet;
use std::sync::Arc;

use jaco_state::{Clock, Store, Transaction, View};
use jaco_testkit::{JumpingClock, SeededStore, replica_observed};
use jaco_types::{
    ENGINE_DETAIL, ErrorCode, ExclusiveSlot, MESH_ISOLATED_DETAIL, Node, NodeId, NodeSchedulability, NodeState,
    NodeStatus, PERMANENT_DETAIL, REPEATED_DETAIL, ReplicaDesired, ReplicaId, ReplicaObserved, ReplicaRole,
    ReplicaState, ServiceSpec, Stored, Tombstone, VerificationState, VolumeCopy,
};
use tokio::time::Instant;

use crate::database::{Phase, VOLUME, Volume};
use crate::disk::Daemon;
use crate::host::Guard;
use crate::random::Random;
use crate::sabotage::Sabotage;
use crate::versions::Workload;
use crate::world::{Container, World};

/// An image that does not exist in any registry.
pub(crate) const MISSING_IMAGE: &str = "missing";

pub(crate) struct Agent {
    pub(crate) world: Arc<World>,
    pub(crate) node: NodeId,
    pub(crate) store: SeededStore,
    pub(crate) clock: Arc<JumpingClock>,
    pub(crate) guard: Arc<Guard>,
    pub(crate) daemon: Arc<Daemon>,
    pub(crate) random: Random,
}

fn service_of<'a>(view: &'a View, desired: &ReplicaDesired) -> Option<&'a ServiceSpec> {
    view.spec(&desired.deployment, desired.revision)?.services.get(&desired.service)
}

/// Whether this node has reported that a job run completed.
fn has_completed(view: &View, desired: &ReplicaDesired) -> bool {
    view.get::<ReplicaObserved>(desired.id.as_str()).is_some_and(|seen| seen.node == desired.node && seen.has_ended())
}

impl Agent {
    pub(crate) async fn run(self) {
        let mut is_caught_up = false;
        loop {
            tokio::time::sleep(self.random.millis(100, 300)).await;
            let view = self.store.view();
            if view.get::<Tombstone>(&self.node.to_string()).is_some() {
                self.world.record_removed(self.node);
                return;
            }
            if view.get::<Node>(&self.node.to_string()).is_none() {
                continue;
            }
            let impairment = self.world.impairment(self.node);
            self.report_impairment(&view, impairment).await;
            // Containers keep running while Docker is down, as with `live-restore`.
            if impairment == Some(ENGINE_DETAIL) {
                continue;
            }
            self.reconcile(&view, is_caught_up).await;
            self.report(&view).await;
            if !is_caught_up && self.desired(&view).any(ReplicaDesired::is_run) {
                is_caught_up = self.store.linearizable_view().await.is_ok();
            }
        }
    }

    fn desired<'a>(&self, view: &'a View) -> impl Iterator<Item = &'a ReplicaDesired> + use<'a> {
        let node = self.node;
        view.list::<ReplicaDesired>().filter(move |desired| desired.node == node)
    }

    /// Reconciles the containers. After a power failure, the view may be older than what this node has reported, so a
    /// job run starts only once the store has caught up.
    async fn reconcile(&self, view: &View, is_caught_up: bool) {
        let running = self.world.containers(self.node);
        let wanted: BTreeSet<(&ReplicaId, u64)> = self
            .desired(view)
            .filter(|desired| desired.role != ReplicaRole::EndedRun)
            .map(|desired| (&desired.id, desired.generation))
            .collect();
        for (replica, container) in &running {
            let is_locked = container.workload == Workload::Database && self.daemon.is_locked();
            if (is_locked || !wanted.contains(&(replica, container.generation))) && container.gone_at.is_none() {
                self.world.trace.note(format_args!("node {} stops {replica}", self.node));
                let max_ms = if is_locked { 300 } else { 3_000 };
                self.world.stop_container(self.node, replica, Instant::now() + self.random.millis(0, max_ms));
            }
        }
        for desired in self.desired(view) {
            let is_due = !desired.is_run()
                || (desired.role == ReplicaRole::Run && is_caught_up && !has_completed(view, desired));
            if is_due && !running.contains_key(&desired.id) && desired.waiting_on.is_empty() {
                self.start(view, desired).await;
            }
        }
    }

    async fn start(&self, view: &View, desired: &ReplicaDesired) {
        let Some(service) = service_of(view, desired) else { return };
        let (exclusive, program) = (service.exclusive, Workload::of(service));
        if service.container.image == MISSING_IMAGE {
            return;
        }
        if exclusive && !self.world.is_broken(Sabotage::NoLease) && !self.may_start_exclusive(desired).await {
            return;
        }
        if program == Workload::Database && !self.ensure_volume(view, desired).await {
            return;
        }
        self.world.trace.note(format_args!("node {} starts {} ({})", self.node, desired.id, desired.generation));
        // Some migrations outlast the timeout after which an unresponsive node is marked down.
        let max_ms = if desired.is_run() && self.random.percent(40) { 9_000 } else { 800 };
        let done_at = Instant::now() + self.random.millis(100, max_ms);
        let container =
            Container { generation: desired.generation, exclusive, workload: program, done_at, gone_at: None };
        self.world.start_container(self.node, &desired.id, container);
    }

    /// Returns whether the database may start on this node's volume, and creates the volume if it is missing.
    async fn ensure_volume(&self, view: &View, desired: &ReplicaDesired) -> bool {
        let phase = || self.world.database.lock().volumes.get(&self.node).map(|volume| volume.phase);
        let (before, mut view) = (phase(), view.clone());
        if before == Some(Phase::Moved) {
            let Ok(current) = self.store.linearizable_view().await else { return false };
            view = current;
        }
        let is_wanted = self.desired(&view).any(|wanted| wanted.id == desired.id);
        let is_valid =
            view.copy_on(VOLUME, self.node).is_none_or(|copy| copy.unusable_reason(before.is_some()).is_none());
        if !is_wanted || !is_valid || before == Some(Phase::Receiving) || phase() != before || self.daemon.is_locked() {
            return false;
        }
        let mut data = self.world.database.lock();
        data.volumes.entry(self.node).or_insert(Volume { rows: Vec::new(), phase: Phase::InUse }).phase = Phase::InUse;
        true
    }

    /// Whether this node may start an exclusive replica now.
    async fn may_start_exclusive(&self, desired: &ReplicaDesired) -> bool {
        if !self.guard.may_start(self.clock.monotonic()) {
            return false;
        }
        // The node's local view may be stale if the node is partitioned.
        let Ok(view) = self.store.linearizable_view().await else { return false };
        let key = desired.id.as_str();
        let is_owner = view.get::<ExclusiveSlot>(key).is_some_and(|slot| slot.owner == self.node && !slot.released);
        let is_wanted = view.get::<ReplicaDesired>(key) == Some(desired);
        is_owner && is_wanted && self.guard.may_start(self.clock.monotonic())
    }

    async fn report_impairment(&self, view: &View, impairment: Option<&str>) {
        let key = self.node.to_string();
        let Some(before) = view.get::<NodeStatus>(&key) else { return };
        let mut status = before.clone();
        status.details.retain(|detail, _| ![ENGINE_DETAIL, MESH_ISOLATED_DETAIL].contains(&detail.as_str()));
        status.details.extend(impairment.map(|detail| (detail.to_owned(), String::new())));
        if impairment == Some(ENGINE_DETAIL) && status.state == NodeState::Ready {
            status.state = NodeState::Joining;
        }
        if status != *before {
            let mut transaction = Transaction::new("runtime");
            transaction.check_unchanged::<NodeStatus>(key.clone(), view.version::<NodeStatus>(&key)).put(status);
            // On failure, the next pass retries.
            drop(self.store.propose(transaction).await);
        }
    }

    async fn report(&self, view: &View) {
        let mut transaction = Transaction::new("runtime");
        let running = self.world.containers(self.node);
        let wanted =
            |id: &ReplicaId| view.get::<ReplicaDesired>(id.as_str()).is_some_and(|desired| desired.node == self.node);
        self.status(view, &mut transaction, running.keys().all(wanted));
        for desired in self.desired(view) {
            let observed = self.observe(view, desired, running.get(&desired.id));
            let key = desired.id.as_str();
            if view.get::<ReplicaObserved>(key) != Some(&observed) {
                transaction.check_unchanged::<ReplicaObserved>(key, view.version::<ReplicaObserved>(key)).put(observed);
            }
        }
        for observed in view.list::<ReplicaObserved>().filter(|observed| observed.node == self.node) {
            if !wanted(&observed.id) && !running.contains_key(&observed.id) {
                let key = observed.id.as_str();
                let version = view.version::<ReplicaObserved>(key);
                transaction.check_unchanged::<ReplicaObserved>(key, version).delete::<ReplicaObserved>(key);
            }
        }
        for slot in view.list::<ExclusiveSlot>().filter(|slot| slot.owner == self.node && !slot.released) {
            if !wanted(&slot.replica) && !running.contains_key(&slot.replica) {
                let key = slot.replica.as_str();
                transaction.check_unchanged::<ExclusiveSlot>(key, view.version::<ExclusiveSlot>(key));
                transaction.put(ExclusiveSlot { released: true, ..slot.clone() });
            }
        }
        let has_rows = self.world.hosts_running(Workload::Database).contains(&self.node);
        if let Some(copy) = view.copy_on(VOLUME, self.node).filter(|copy| has_rows && !copy.is_written) {
            transaction.check_unchanged::<VolumeCopy>(copy.key(), view.version::<VolumeCopy>(&copy.key()));
            transaction.put(VolumeCopy { is_written: true, ..copy.clone() });
        }
        if transaction.is_empty() {
            return;
        }
        if let Err(error) = self.store.propose(transaction).await {
            self.world.trace.note(format_args!("node {} cannot report: {error}", self.node));
        }
    }

    fn observe(&self, view: &View, desired: &ReplicaDesired, container: Option<&Container>) -> ReplicaObserved {
        let plain = |state| replica_observed(desired, state);
        let verifying = |state, trial| ReplicaObserved { trial: desired.trial.map(|_| trial), ..plain(state) };
        if has_completed(view, desired) {
            return plain(ReplicaState::Completed);
        }
        if desired.role == ReplicaRole::EndedRun && container.is_none() {
            return plain(ReplicaState::Stopped);
        }
        if service_of(view, desired).is_some_and(|service| service.container.image == MISSING_IMAGE) {
            let details = [PERMANENT_DETAIL, REPEATED_DETAIL].map(|key| (key.to_owned(), "true".to_owned())).into();
            let code = Some(ErrorCode::ImagePullFailed);
            return ReplicaObserved { code, details, started_at_ms: None, ..plain(ReplicaState::Pending) };
        }
        let current =
            container.filter(|container| container.generation == desired.generation && container.gone_at.is_none());
        let Some(container) = current else { return verifying(ReplicaState::Pending, VerificationState::Open) };
        let is_done = container.done_at <= Instant::now();
        match container.workload {
            Workload::Migration(_) if is_done || self.world.is_broken(Sabotage::EarlyResults) => {
                plain(ReplicaState::Completed)
            }
            Workload::Web { crashes: true, .. } if !self.world.is_broken(Sabotage::BlindTrials) => ReplicaObserved {
                code: Some(ErrorCode::ContainerExited),
                failures: 1,
                ..verifying(ReplicaState::Failed, VerificationState::Failed)
            },
            Workload::Migration(_) | Workload::Web { .. } if !is_done => {
                verifying(ReplicaState::Running, VerificationState::Open)
            }
            Workload::Migration(_) | Workload::Web { .. } | Workload::Database | Workload::Other => {
                plain(ReplicaState::Running)
            }
        }
    }

    fn status(&self, view: &View, transaction: &mut Transaction, clean: bool) {
        let key = self.node.to_string();
        let Some(status) = view.get::<NodeStatus>(&key) else { return };
        if status.state == NodeState::Joining && clean {
            transaction.check_unchanged::<NodeStatus>(key.clone(), view.version::<NodeStatus>(&key));
            transaction.put(NodeStatus { state: NodeState::Ready, ..status.clone() });
        }
        let ready = status.state == NodeState::Ready;
        if view.get::<NodeSchedulability>(&key).map(|known| known.schedulable) != Some(ready) {
            let version = view.version::<NodeSchedulability>(&key);
            transaction.check_unchanged::<NodeSchedulability>(key.clone(), version);
            transaction.check_unchanged::<NodeStatus>(key.clone(), view.version::<NodeStatus>(&key));
            transaction.put(NodeSchedulability { id: self.node, schedulable: ready });
        }
    }
}
