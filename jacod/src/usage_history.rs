//! Samples this node and its containers, volumes and routes every 10 s, for the usage history and the node health data.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use jaco_data_plane::DataPlane;
use jaco_ingress::{RequestStats, RouteStats};
use jaco_problems::{DiskForecasters, RecentResponses};
use jaco_proto::v1;
use jaco_runtime::{DockerEngine, NodeUsage, Runtime, Usage, UsagePeriod};
use jaco_state::{Clock, Store, commit};
use jaco_task::{Backoff, OnExit, Supervisor, TaskContext};
use jaco_types::{EngineInfo, NodeId, ReplicaObserved, Route, Stored, VolumeCopy};
use jaco_usage::{
    History, RequestCounters, ResourceUsage, SAMPLE_MS, Sample, VolumeSchedule, has_space, is_measured, next_sample_ms,
};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::disks::{local_series, measure_disks, pressure, pressure_report};

pub(crate) const USAGE_HISTORY: &str = "usage-history";

/// Volume sizes by Docker volume name.
type Sizes = BTreeMap<String, u64>;

pub(crate) struct Sampler {
    pub(crate) history: Arc<History>,
    pub(crate) node_health: watch::Sender<v1::Vitals>,
    pub(crate) node: NodeId,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) runtime: Arc<Runtime>,
    pub(crate) data_plane: Arc<DataPlane>,
    pub(crate) engine: Arc<DockerEngine>,
    pub(crate) data_dir: PathBuf,
    pub(crate) reboot_socket: crate::reboot::RebootSocket,
}

impl Sampler {
    pub(crate) fn spawn(self, supervisor: &Supervisor) {
        let sampler = Arc::new(self);
        supervisor.spawn_service(USAGE_HISTORY, OnExit::Restart(Backoff::default()), move |context: TaskContext| {
            let sampler = Arc::clone(&sampler);
            async move {
                let sizes = watch::Sender::default();
                let engine = watch::Sender::default();
                tokio::select! {
                    () = context.shutdown.cancelled() => {}
                    () = sampler.take_samples(&sizes, &engine) => {}
                    () = sampler.poll_engine(&sizes, &engine) => {}
                    () = sampler.report_disk_pressure(&engine) => {}
                }
                drop(tokio::task::spawn_blocking(move || sampler.history.write()).await);
                Ok::<(), Infallible>(())
            }
        });
    }

    async fn take_samples(&self, sizes: &watch::Sender<Sizes>, engine: &watch::Sender<EngineInfo>) {
        let mut period = UsagePeriod::default();
        let mut route_stats = (Instant::now(), self.data_plane.stats().routes);
        let mut recent_responses = RecentResponses::default();
        let mut disk_watches = DiskForecasters::default();
        // This reading starts the first sampling period, which would otherwise have no sample and lose its requests.
        self.runtime.usage_in(&mut period).await;
        loop {
            // A sample covers the interval that has just ended.
            let now_ms = self.clock.now_ms();
            let end_ms = next_sample_ms(now_ms);
            sleep(Duration::from_millis(end_ms - now_ms)).await;
            self.data_plane.refresh_stats().await;
            let (previous_at, previous_stats) =
                std::mem::replace(&mut route_stats, (Instant::now(), self.data_plane.stats().routes));
            let usage = self.runtime.usage_in(&mut period).await;
            let EngineInfo { data_root, layer_root, ignored_limits } = engine.borrow().clone();
            let data_dir = self.data_dir.clone();
            let disks =
                tokio::task::spawn_blocking(move || measure_disks(&data_dir, [&data_root, &layer_root].map(Path::new)));
            let Some((machine, disks)) = usage.host.zip(disks.await.ok().flatten()) else { continue };

            let used_bytes = (disks.data.used_bytes, disks.engine.as_ref().map(|disk| disk.used_bytes));
            let mut sample = Sample::new(end_ms - SAMPLE_MS, resource_usage(&machine), used_bytes);
            self.add_containers(&mut sample, &usage, &sizes.borrow());
            for route in self.store.view().list::<Route>() {
                let responses =
                    response_totals(&route_stats.1, &route.key()).since(response_totals(&previous_stats, &route.key()));
                sample.add_route(route, responses, route_stats.0 - previous_at);
                recent_responses.add(route.key(), end_ms, responses.requests, responses.errors);
            }
            let history = Arc::clone(&self.history);
            let recorded = tokio::task::spawn_blocking(move || {
                history.record(sample, has_space(disks.data.free_bytes));
                (disk_watches.report(disks, |request| local_series(&history, request, end_ms), end_ms), disk_watches)
            });
            let disks;
            (disks, disk_watches) = recorded.await.unwrap_or_default();
            let (routes, ignored_limits) = (recent_responses.report(end_ms), Vec::from_iter(ignored_limits));
            let reboot_reason = self.reboot_socket.pending_reason().unwrap_or_default();
            self.node_health.send_replace(v1::Vitals {
                disks,
                routes,
                ignored_limits,
                reboot_reason,
                ..Default::default()
            });
        }
    }

    /// Runs separately from the sampling, which waits for Docker and writes to disk.
    async fn report_disk_pressure(&self, engine: &watch::Sender<EngineInfo>) {
        let mut current_pressure = None;
        loop {
            sleep(Duration::from_millis(SAMPLE_MS)).await;
            let EngineInfo { data_root, layer_root, .. } = engine.borrow().clone();
            let (data_dir, has_pressure, has_engine_dirs) =
                (self.data_dir.clone(), current_pressure.is_some(), !data_root.is_empty());
            let measure = move || pressure(&[Path::new(&data_root), Path::new(&layer_root), &data_dir], has_pressure);
            current_pressure = tokio::task::spawn_blocking(measure).await.unwrap_or_default();
            // Keep an earlier report about Docker's directories until Docker has reported where they are.
            if (has_engine_dirs || current_pressure.is_some())
                && let Some(report) = pressure_report(&self.store.view(), self.node, current_pressure.clone())
                && let Err(error) = commit(&self.store, report).await
            {
                tracing::debug!(%error, "cannot report the disk state; retrying with the next sample");
            }
        }
    }

    fn add_containers(&self, sample: &mut Sample, usage: &NodeUsage, sizes: &Sizes) {
        let view = self.store.view();
        for (id, usage) in &usage.replicas {
            if let Some(replica) = view.get::<ReplicaObserved>(id.as_str()) {
                sample.add_replica(&replica.deployment, &replica.service, resource_usage(usage));
            }
        }
        for copy in view.on_node::<VolumeCopy>(self.node).filter(|copy| is_measured(copy)) {
            if let Some(bytes) = sizes.get(&copy.volume) {
                sample.add_volume(&copy.deployment, copy.name(), *bytes);
            }
        }
    }

    /// Runs the Docker queries that may be slow, so that no sample waits for them.
    async fn poll_engine(&self, sizes: &watch::Sender<Sizes>, engine: &watch::Sender<EngineInfo>) {
        let mut schedule = VolumeSchedule::default();
        loop {
            // If Docker does not respond, keep the previous info: its disk still exists.
            if let Some(info) = self.engine.info().await {
                engine.send_replace(info.clone());
            }
            sleep(VolumeSchedule::POLL_INTERVAL).await;
            let started = Instant::now();
            if !schedule.poll(self.store.view().on_node::<VolumeCopy>(self.node), started) {
                continue;
            }
            let measured = self.engine.volume_sizes().await;
            sizes.send_replace(measured.unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot measure volume sizes");
                Sizes::new()
            }));
            sleep(VolumeSchedule::cooldown_after(started.elapsed())).await;
        }
    }
}

fn resource_usage(usage: &Usage) -> ResourceUsage {
    ResourceUsage {
        cpus: usage.cpus,
        memory_bytes: usage.memory_bytes,
        received_per_second: usage.received_per_second,
        sent_per_second: usage.sent_per_second,
        read_per_second: usage.read_per_second,
        written_per_second: usage.written_per_second,
    }
}

/// Returns a route's response totals since the ingress created it.
fn response_totals(routes: &BTreeMap<String, RouteStats>, route: &str) -> RequestCounters {
    let Some(RequestStats { requests, duration_micros, .. }) = routes.get(route).map(|stats| &stats.finished) else {
        return RequestCounters::default();
    };
    let [.., errors] = *requests;
    RequestCounters { requests: requests.iter().sum(), errors, duration: Duration::from_micros(*duration_micros) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_status_classes_count_as_responses_and_only_5xx_as_errors() {
        let finished = RequestStats { requests: [1, 10, 2, 3, 4], duration_micros: 7, ..RequestStats::default() };
        let routes = BTreeMap::from([("a.test".to_owned(), RouteStats { finished, ..RouteStats::default() })]);
        let expected = RequestCounters { requests: 20, errors: 4, duration: Duration::from_micros(7) };
        assert_eq!(
            ["a.test", "b.test"].map(|route| response_totals(&routes, route)),
            [expected, RequestCounters::default()]
        );
    }
}
