//! Tracks Docker's availability and its containers.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::StreamExt;
use jaco_types::{ClusterMeta, label};
use tokio::time::Instant;

use super::{EngineUpdate, RETRY_DELAY_MS, Reconciler, TaskResult};
use crate::act::Inspection;
use crate::engine::{ApiVersion, EngineError, ProcessState};
use crate::labels::replica_of;
use crate::now::Now;
use crate::plan::{NodeRecords, is_serving, owner_of};
use crate::progress::count;
use crate::runtime::Shared;

/// The number of concurrent inspections during a full listing.
const MAX_CONCURRENT_INSPECTIONS: usize = 8;

/// Whether Docker responds.
pub(super) enum EngineState {
    Unknown,
    /// Docker is unavailable, for this reason.
    Down(String),
    Up(EngineUp),
}

/// State that is valid only while Docker is up. It is reset whenever Docker comes back.
///
/// The containers are stored elsewhere, so that they keep their last known state if Docker cannot inspect them after a
/// restart. So is the listing in progress, because two listings must not run concurrently.
pub(super) struct EngineUp {
    pub(super) api: ApiVersion,
    /// Whether a full listing has completed.
    pub(super) listed: bool,
    /// Whether the last full listing failed to inspect some containers, whose replicas are therefore unknown.
    pub(super) has_unreadable: bool,
    /// Why the last full listing failed.
    pub(super) list_failure: Option<String>,
    /// Whether the containers were watched continuously since the last plan.
    pub(super) was_watched: bool,
}

impl EngineUp {
    fn new(api: ApiVersion) -> Self {
        EngineUp { api, listed: false, has_unreadable: false, list_failure: None, was_watched: false }
    }
}

impl EngineState {
    pub(super) fn up(&self) -> Option<&EngineUp> {
        match self {
            EngineState::Up(engine) => Some(engine),
            EngineState::Unknown | EngineState::Down(_) => None,
        }
    }

    pub(super) fn is_listed(&self) -> bool {
        self.up().is_some_and(|engine| engine.listed)
    }
}

/// A full listing of this cluster's containers.
pub(super) struct Listing {
    sequence: u64,
    inspections: Vec<Inspection>,
    /// The containers that Docker could not inspect.
    unreadable: Vec<(String, EngineError)>,
}

impl Reconciler {
    pub(super) fn engine_updated(&mut self, update: EngineUpdate) {
        match update {
            EngineUpdate::Up(version, history) => {
                if let Some(report) = self.engine_failures.recovered(Instant::now()) {
                    tracing::info!(away = ?report.duration, "the Docker daemon is available again");
                }
                if matches!(self.engine, EngineState::Down(_)) {
                    self.engine_since_ms = self.now().wall_ms;
                }
                // Ignore a Docker start time in the future. It means that the clock was set back, and would make every
                // later exit look like a shutdown.
                let started_at_ms = history.started_at_ms.filter(|started| *started <= self.now().wall_ms);
                self.engine_since_ms = self.engine_since_ms.max(started_at_ms.unwrap_or(0));
                history.signals.iter().for_each(|event| self.signals.record(event));
                self.engine = EngineState::Up(EngineUp::new(version.api));
                self.listing.not_before = 0;
                self.node_reporting.not_before = 0;
            }
            EngineUpdate::Event(event) => {
                self.signals.record(&event);
                let replica = self.containers.get(&event.container).and_then(replica_of);
                if let Some(at_ms) = event.oom_kill_ms {
                    self.record_oom_kill(&event.container, at_ms);
                }
                let busy = replica.is_some_and(|id| self.busy.contains(&id));
                // The step in progress probably caused the event, and inspects the container when it finishes.
                let is_caused_by_step = matches!(event.action.as_str(), "create" | "start" | "rename");
                if !(busy && is_caused_by_step) {
                    self.inspect(event.container);
                }
            }
            EngineUpdate::Down(reason) => {
                if self.engine.up().is_some() {
                    count(&self.shared.runner.stats.engine_losses);
                    let now = self.now();
                    self.memory.values_mut().for_each(|memory| memory.engine_lost(now));
                }
                if let Some(report) = self.engine_failures.failed(&reason, Instant::now()) {
                    tracing::warn!(%reason, away = ?report.duration, "the Docker daemon is unavailable");
                }
                self.engine = EngineState::Down(reason);
                self.node_reporting.not_before = 0;
            }
        }
    }

    /// Inspects a container, or queues another inspection if one is in progress.
    pub(super) fn inspect(&mut self, id: String) {
        if let Some(is_queued) = self.inspecting.get_mut(&id) {
            *is_queued = true;
            return;
        }
        self.inspecting.insert(id.clone(), false);
        let shared = Arc::clone(&self.shared);
        self.tasks.spawn(async move {
            let result = shared.runner.inspect(&id).await;
            TaskResult::Inspected { id, result: Box::new(result) }
        });
    }

    pub(super) fn list_all(&mut self, cluster: &ClusterMeta, now: Now) {
        let reconnections = self.network.as_ref().map_or(0, |network| network.reconnections);
        if reconnections != self.listed_reconnections {
            self.listing.not_before = 0;
        }
        if self.engine.up().is_none() || !self.listing.is_due(now) {
            return;
        }
        self.listing.begin();
        self.listed_reconnections = reconnections;
        let (shared, cluster_id) = (Arc::clone(&self.shared), cluster.cluster_id.clone());
        self.tasks.spawn(async move { TaskResult::Listed(list(&shared, &cluster_id).await) });
    }

    pub(super) fn listing_finished(&mut self, result: Result<Listing, EngineError>, now: Now) {
        self.listing.end();
        let listing = match result {
            Ok(listing) => {
                self.list_failures.recovered(Instant::now());
                listing
            }
            Err(error) => {
                let reason = error.to_string();
                if !error.is_unreachable() && self.list_failures.failed(&reason, Instant::now()).is_some() {
                    tracing::warn!(%error, "cannot list Docker containers");
                }
                if let EngineState::Up(engine) = &mut self.engine {
                    engine.list_failure = Some(reason);
                }
                self.listing.not_before = now.mono_ms + RETRY_DELAY_MS;
                return;
            }
        };
        for (container, error) in &listing.unreadable {
            tracing::warn!(%container, %error, "cannot inspect the container; leaving it unchanged");
        }
        if let EngineState::Up(engine) = &mut self.engine {
            engine.listed = true;
            engine.has_unreadable = !listing.unreadable.is_empty();
            engine.list_failure = None;
        }
        let unreadable = listing.unreadable.iter().map(|(id, _)| id);
        let found: BTreeSet<&String> =
            listing.inspections.iter().map(|inspection| &inspection.id).chain(unreadable).collect();
        // A container that was inspected after the listing began may be newer than the listing.
        let is_newer = |sequence: &u64| *sequence > listing.sequence;
        let inspected = &self.inspected;
        self.containers.retain(|id, _| found.contains(id) || inspected.get(id).is_some_and(is_newer));
        self.inspected.retain(|id, sequence| found.contains(id) || is_newer(sequence));
        for inspection in listing.inspections {
            self.apply_inspection(inspection, now);
        }
        self.signals.retain(|id| self.containers.contains_key(id));
        self.shared.frozen.retain(|id| self.containers.contains_key(id));
        self.probes.retain(|id, _| self.containers.contains_key(id));
        self.listing.not_before = now.after(self.shared.resync_interval);
    }

    pub(super) fn inspection_finished(&mut self, id: String, result: Result<Inspection, EngineError>, now: Now) {
        match result {
            Ok(inspection) => self.apply_inspection(inspection, now),
            Err(error) => {
                tracing::debug!(container = %id, %error, "cannot inspect the container");
                self.listing.not_before = self.listing.not_before.min(now.mono_ms + RETRY_DELAY_MS);
            }
        }
        if self.inspecting.remove(&id) == Some(true) {
            self.inspect(id);
        }
    }

    /// Updates the known container from an inspection, unless a later inspection was already applied.
    pub(super) fn apply_inspection(&mut self, inspection: Inspection, now: Now) {
        if self.inspected.get(&inspection.id).is_some_and(|applied| *applied > inspection.sequence) {
            return;
        }
        let Some(mut container) = inspection.found else {
            self.probes.remove(&inspection.id);
            // An earlier inspection may still be in flight, and would resurrect the container. A later listing drops
            // this entry.
            self.inspected.insert(inspection.id.clone(), inspection.sequence);
            if let Some(removed) = self.containers.remove(&inspection.id)
                && let Some(memory) = replica_of(&removed).and_then(|id| self.memory.get_mut(&id))
            {
                memory.withdrawing.remove(&removed.id);
                memory.expected_stops.remove(&removed.id);
            }
            return;
        };
        // Do not rely on Docker's filter: only the label proves that a container belongs to this cluster.
        let view = self.shared.store.view();
        if view.cluster().is_none_or(|cluster| cluster.cluster_id != container.label(label::CLUSTER_ID)) {
            return;
        }
        if let Some(id) = replica_of(&container) {
            self.sync_probe(&view, &mut container, now);
            // Treat a container that a backup has paused as running. Its requests are only delayed briefly, but would
            // fail if it were removed from routing.
            if container.state == ProcessState::Paused
                && self.shared.frozen.was_frozen(&container.id, inspection.sequence)
            {
                container.state = ProcessState::Running;
            }
            let health_at = match container.last_health_at_ms {
                None if is_serving(&container, now) => Some(now.wall_ms),
                checked_at => checked_at,
            };
            self.shared
                .runner
                .progress
                .update(&id, |progress| progress.last_health_at_ms = health_at.or(progress.last_health_at_ms));
            self.inspected.insert(container.id.clone(), inspection.sequence);
            self.containers.insert(container.id.clone(), container);
        }
    }

    fn record_oom_kill(&mut self, container: &str, at_ms: u64) {
        let view = self.shared.store.view();
        let records = NodeRecords::read(&view, self.shared.node);
        let Some(container) = self.containers.get(container) else { return };
        // Record the OOM kill for both the replica and its `.old` record (which keeps the container serving while the
        // replica moves), because the replica may reuse the container.
        for id in owner_of(&records.wanted, container).into_iter().chain(replica_of(container)) {
            self.memory.entry(id).and_modify(|memory| memory.failure_history.record_oom_kill(at_ms));
        }
    }
}

async fn list(shared: &Shared, cluster_id: &str) -> Result<Listing, EngineError> {
    let runner = &shared.runner;
    let sequence = runner.sequence.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    let ids = runner.engine.list(label::CLUSTER_ID, cluster_id).await?;
    let results: Vec<(String, Result<Inspection, EngineError>)> = futures_util::stream::iter(ids)
        .map(|id| async move {
            let result = runner.inspect(&id).await;
            (id, result)
        })
        .buffer_unordered(MAX_CONCURRENT_INSPECTIONS)
        .collect()
        .await;
    let mut listing = Listing { sequence, inspections: Vec::new(), unreadable: Vec::new() };
    for (id, result) in results {
        match result {
            Ok(inspection) => listing.inspections.push(inspection),
            Err(error) if error.is_unreachable() => return Err(error),
            // It holds its replica's name. Its volumes stay, and the replacement finds them in the cluster state.
            Err(error) if error.is_layer_lost() && runner.engine.remove(&id, &BTreeSet::new()).await.is_ok() => {
                tracing::warn!(container = %id, %error, "removed a container whose writable layer is lost");
            }
            // A container that Docker cannot inspect must not prevent the others from being managed.
            Err(error) => listing.unreadable.push((id, error)),
        }
    }
    Ok(listing)
}
