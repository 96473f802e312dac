//! Serves `/metrics` in the Prometheus text format, and `/ready`, on a loopback address.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode, header};
use hyper_util::rt::{TokioIo, TokioTimer};
use jaco_consensus::Observer;
use jaco_controlplane::Scheduling;
use jaco_data_plane::DataPlane;
use jaco_problems::{ProblemDetector, Selection};
use jaco_runtime::Runtime;
use jaco_state::{Clock, SystemClock};
use jaco_task::{Supervisor, TaskContext};
use jaco_types::{ReplicaObserved, ReplicaState};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::{encode, encode_registry};
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::node_store::NodeStore;

mod backups;
mod cluster;
mod ingress;
mod problems;
#[cfg(test)]
mod released;
mod replicas;
mod replication;
mod revocations;
#[cfg(test)]
mod tests;
mod usage;

use replicas::ReplicaScraper;
pub(crate) use revocations::Revocations;

/// Maximum number of concurrent connections: enough for a few scrapers and a person.
const MAX_CONNECTIONS: usize = 32;

/// A hung Docker daemon must not withhold the other metrics from a scraper, which times out after 10 s.
const USAGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Measures commit latency, from the proposal until this node applies it.
#[derive(Clone)]
pub(crate) struct CommitLatency(Histogram);

impl CommitLatency {
    pub(crate) fn new() -> Self {
        // 100 µs doubling to about 1.6 s.
        CommitLatency(Histogram::new(exponential_buckets(0.000_1, 2.0, 15)))
    }
}

impl Observer for CommitLatency {
    fn committed(&self, duration: Duration) {
        self.0.observe(duration.as_secs_f64());
    }
}

/// Measures the duration of `jaco apply` calls, from the request to its response.
#[derive(Clone)]
pub(crate) struct ApplyDuration(Histogram);

impl ApplyDuration {
    pub(crate) fn new() -> Self {
        // 1 ms doubling to about 16 s.
        ApplyDuration(Histogram::new(exponential_buckets(0.001, 2.0, 15)))
    }

    pub(crate) fn observe(&self, duration: Duration) {
        self.0.observe(duration.as_secs_f64());
    }
}

/// The components that the metrics are read from.
pub(crate) struct Sources {
    pub(crate) node: jaco_types::NodeId,
    pub(crate) node_store: NodeStore,
    pub(crate) scheduling: Scheduling,
    pub(crate) runtime: Arc<Runtime>,
    pub(crate) data_plane: Arc<DataPlane>,
    pub(crate) detector: Arc<ProblemDetector>,
    /// Returns the free space on the data directory's disk, in bytes.
    pub(crate) free_bytes: Box<dyn Fn() -> Option<u64> + Send + Sync>,
    pub(crate) supervisor: Supervisor,
    pub(crate) commits: CommitLatency,
    pub(crate) applies: ApplyDuration,
    pub(crate) revocations: Revocations,
    /// Set once the API is serving.
    pub(crate) ready: Arc<AtomicBool>,
    pub(crate) version: String,
}

/// Serves the metrics.
pub(crate) struct Metrics {
    registry: Registry,
    ready: Arc<AtomicBool>,
    runtime: Arc<Runtime>,
    data_plane: Arc<DataPlane>,
    detector: Arc<ProblemDetector>,
    node: jaco_types::NodeId,
    node_store: NodeStore,
    pub(crate) replicas: ReplicaScraper,
}

impl Metrics {
    pub(crate) fn new(sources: Sources) -> Self {
        let mut registry = Registry::with_prefix("jaco");
        registry.register(
            "raft_commit_latency_seconds",
            "Time from a Raft proposal until this node applies it",
            sources.commits.0.clone(),
        );
        registry.register(
            "apply_duration_seconds",
            "Time from the arrival of an apply request until its response",
            sources.applies.0.clone(),
        );
        registry.register(
            "token_revocation_propagation_seconds",
            "Time from a token revocation until this node applies it",
            sources.revocations.0.clone(),
        );
        let (ready, detector) = (Arc::clone(&sources.ready), Arc::clone(&sources.detector));
        let (node, runtime, node_store) = (sources.node, Arc::clone(&sources.runtime), sources.node_store.clone());
        let data_plane = Arc::clone(&sources.data_plane);
        registry.register_collector(Box::new(ComponentMetrics(sources)));
        Metrics { registry, ready, runtime, data_plane, detector, node, node_store, replicas: ReplicaScraper::new() }
    }

    /// Serves requests on the listener until `context` stops.
    pub(crate) async fn serve(
        self: Arc<Self>,
        listener: TcpListener,
        context: TaskContext,
    ) -> Result<(), std::io::Error> {
        let mut connections = JoinSet::new();
        loop {
            let accepted = tokio::select! {
                () = context.shutdown.cancelled() => return Ok(()),
                Some(_) = connections.join_next() => continue,
                accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => accepted,
            };
            let (stream, _) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a metrics connection");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };
            let metrics = Arc::clone(&self);
            connections.spawn(async move {
                let metrics = &*metrics;
                let service = service_fn(|request| async move { Ok::<_, Infallible>(metrics.handle(request).await) });
                // A client that disconnects early is not an error.
                let _ = hyper::server::conn::http1::Builder::new()
                    .timer(TokioTimer::new())
                    .header_read_timeout(Duration::from_secs(10))
                    .serve_connection(TokioIo::new(stream), service)
                    .await;
            });
        }
    }

    /// Returns the current metrics in the Prometheus text format.
    pub(crate) async fn text(&self) -> Result<String, std::fmt::Error> {
        let usage = tokio::time::timeout(USAGE_TIMEOUT, self.runtime.usage()).await.unwrap_or_default();
        let mut measured = Registry::with_prefix("jaco");
        measured.register_collector(Box::new(usage::UsageCollector::new(&usage, &self.node_store.view(), self.node)));
        // A worker sees too little of the cluster to detect its problems.
        if self.node_store.raft().is_some() {
            let findings = self.detector.detect(&self.node_store.view(), Selection::default()).await;
            measured.register_collector(Box::new(problems::Problems(findings.into_visible().collect())));
            let volumes = self.detector.replicated_volumes(&self.node_store.view()).await;
            measured.register_collector(Box::new(replication::ReplicatedVolumes(volumes)));
        }
        self.data_plane.refresh_stats().await;
        let mut text = String::new();
        encode_registry(&mut text, &self.registry)?;
        encode(&mut text, &measured).map(|()| text)
    }

    async fn handle(&self, request: Request<Incoming>) -> Response<Full<Bytes>> {
        match (request.method(), request.uri().path()) {
            (&Method::GET, "/metrics") => match self.text().await {
                Ok(text) => reply(StatusCode::OK, jaco_api::OPENMETRICS, text),
                Err(error) => reply(StatusCode::INTERNAL_SERVER_ERROR, "text/plain", format!("{error}\n")),
            },
            (&Method::GET, "/ready") if self.ready.load(Ordering::Acquire) => {
                reply(StatusCode::OK, "text/plain", "ready\n".to_owned())
            }
            (&Method::GET, "/ready") => reply(StatusCode::SERVICE_UNAVAILABLE, "text/plain", "starting\n".to_owned()),
            (_, _) => reply(
                StatusCode::NOT_FOUND,
                "text/plain",
                "not found; the available paths are /metrics and /ready\n".to_owned(),
            ),
        }
    }
}

fn reply(status: StatusCode, content_type: &'static str, text: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static(content_type));
    response
}

/// Collects the values that other components already track. They are read on each request.
struct ComponentMetrics(Sources);

impl std::fmt::Debug for ComponentMetrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ComponentMetrics")
    }
}

impl Collector for ComponentMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        self.consensus(&mut encoder)?;
        self.replicas(&mut encoder)?;
        self.containers(&mut encoder)?;
        if let Some(free) = (self.0.free_bytes)() {
            gauge(&mut encoder, "disk_free_bytes", "Free space on the disk that holds the data directory", free)?;
        }
        ingress::ingress(&mut encoder, &self.0.data_plane.stats())?;
        let draining = self.0.data_plane.draining_processes() as u64;
        gauge(
            &mut encoder,
            "data_plane_draining",
            "Replaced data plane processes that still have connections",
            draining,
        )?;
        let view = self.0.node_store.view();
        let now_ms = SystemClock::new().now_ms();
        ingress::certificates(&mut encoder, &jaco_certificates::statuses(&view, now_ms), now_ms)?;
        cluster::encode(&mut encoder, &view, &self.0.version)?;
        backups::encode(&mut encoder, &view, now_ms)?;
        self.loops(&mut encoder)
    }
}

fn counter(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, value: u64) -> Result<(), std::fmt::Error> {
    let metric = ConstCounter::new(value);
    metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
}

fn gauge(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, value: u64) -> Result<(), std::fmt::Error> {
    let metric = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
    metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
}

type Labels = Vec<(&'static str, String)>;

/// Encodes a gauge with one series per label set.
fn gauges(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    mut series: impl Iterator<Item = (Labels, f64)>,
) -> Result<(), std::fmt::Error> {
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    series.try_for_each(|(labels, value)| match labels.is_empty() {
        true => family.encode_gauge(&value),
        false => family.encode_family(&labels)?.encode_gauge(&value),
    })
}

impl ComponentMetrics {
    fn consensus(&self, encoder: &mut DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let has_quorum = self.0.node_store.since_quorum_contact() <= jaco_api::PARTITION_TIMEOUT;
        gauge(encoder, "raft_has_majority", "1 while this node is in contact with a quorum", has_quorum.into())?;
        let Some(status) = self.0.node_store.raft().map(|raft| raft.status()) else { return Ok(()) };
        gauge(encoder, "raft_applied_index", "Last Raft log index applied on this node", status.applied_index)?;
        gauge(encoder, "raft_term", "Current Raft term", status.term)?;
        gauge(encoder, "raft_is_leader", "1 while this node is the leader", u64::from(status.is_leader))?;
        gauge(encoder, "store_bytes", "Total size of all records in the cluster state", status.store.bytes)?;
        gauge(encoder, "store_quota_bytes", "Cluster state size at which an apply is rejected", status.store.quota)?;
        let stats = self.0.scheduling.stats();
        counter(encoder, "scheduler_passes", "Scheduler planning passes", stats.passes)?;
        counter(encoder, "scheduler_commits", "Plans committed", stats.commits)?;
        counter(
            encoder,
            "scheduler_refusals",
            "Plans rejected because the cluster state changed in the meantime",
            stats.rejections,
        )
    }

    fn replicas(&self, encoder: &mut DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let view = self.0.node_store.view();
        let mut family = encoder.encode_descriptor("replica_state", "Replicas by state", None, MetricType::Gauge)?;
        for state in ReplicaState::ALL {
            let count = view.list::<ReplicaObserved>().filter(|observed| observed.state == *state).count();
            let metric = ConstGauge::new(i64::try_from(count).unwrap_or(i64::MAX));
            metric.encode(family.encode_family(&[("state", state.as_str())])?)?;
        }
        Ok(())
    }

    fn containers(&self, encoder: &mut DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let stats = self.0.runtime.stats().snapshot();
        counter(encoder, "runtime_container_starts", "Containers started", stats.container_starts)?;
        counter(encoder, "runtime_container_creates", "Containers created", stats.container_creates)
    }

    fn loops(&self, encoder: &mut DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let tasks = self.0.supervisor.status();
        let lag = tasks
            .iter()
            .find(|task| task.name == crate::stop_order::SCHEDULER)
            .map(|task| task.lag)
            .unwrap_or_default();
        let metric = ConstGauge::new(lag.as_secs_f64());
        let name = "scheduler_reconcile_lag_seconds";
        metric.encode(encoder.encode_descriptor(
            name,
            "Delay of the last planning pass",
            None,
            metric.metric_type(),
        )?)?;
        let mut family = encoder.encode_descriptor(
            "task_errors",
            "Failures of each daemon task since it started",
            None,
            MetricType::Counter,
        )?;
        for task in &tasks {
            ConstCounter::new(task.errors_total).encode(family.encode_family(&[("task", task.name.as_str())])?)?;
        }
        Ok(())
    }
}
