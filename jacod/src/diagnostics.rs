//! Collects the files for a debug bundle, and reports the state of the daemon's tasks.
//!
//! No file contains a secret: no compose files or `jaco.yaml`, container environments, third-party labels, keys or
//! tokens. Every field is listed explicitly, so that a field added to a struct later does not end up in bundles
//! automatically.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use jaco_api::Diagnostics;
use jaco_consensus::Status;
use jaco_proto::v1::{DiagnosticFile, Loop};
use jaco_runtime::engine::{Container, EngineVersion};
use jaco_runtime::{DockerEngine, Engine, EngineError};
use jaco_state::{BoxFuture, Clock, View};
use jaco_task::Supervisor;
use jaco_types::{ClusterMeta, UserError, label};
use serde_json::{Value, json};

use crate::VERSION;
use crate::config::Config;
use crate::logging::Logging;
use crate::metrics::{ApplyDuration, Metrics};

/// The total timeout for all Docker queries.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(8);
/// The labels that are included. JACO sets their values itself.
const LABELS: [&str; 8] = [
    label::CLUSTER_ID,
    label::DEPLOYMENT,
    label::SERVICE,
    label::REPLICA_ID,
    label::REPLICA_INDEX,
    label::RAFT_INDEX,
    label::SPEC_HASH,
    label::EPOCH,
];
/// Maximum number of containers that are described.
const MAX_CONTAINERS: usize = 500;
/// Maximum size of one file. A larger file is truncated, with a note.
const MAX_FILE_BYTES: usize = 1 << 20;

/// The components whose state operators can inspect.
pub(crate) struct NodeDiagnostics {
    pub(crate) config: Config,
    pub(crate) node_store: crate::node_store::NodeStore,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) applies: ApplyDuration,
    pub(crate) logging: Arc<Logging>,
    pub(crate) supervisor: Supervisor,
    pub(crate) clock: Arc<dyn Clock>,
}

impl Diagnostics for NodeDiagnostics {
    fn loops(&self) -> Vec<Loop> {
        let now_ms = self.clock.now_ms();
        self.supervisor
            .status()
            .into_iter()
            .map(|task| Loop {
                name: task.name,
                state: task.state.as_str().to_owned(),
                runs: task.runs,
                errors_in_a_row: task.consecutive_errors,
                last_error: task.last_error,
                last_run_at_ms: task.since_last_run.map(|since| now_ms.saturating_sub(millis(since))),
                lag_ms: millis(task.lag),
            })
            .collect()
    }

    fn log_level(&self) -> String {
        self.logging.level()
    }

    fn set_log_level(&self, level: &str) -> Result<(), UserError> {
        self.logging.set_level(level)
    }

    fn metrics(&self) -> BoxFuture<'_, Result<String, UserError>> {
        Box::pin(async {
            self.metrics.text().await.map_err(|error| UserError::internal("cannot encode the metrics", error))
        })
    }

    fn replica_metrics(
        &self,
        address: std::net::SocketAddr,
        path: String,
    ) -> BoxFuture<'_, Result<bytes::Bytes, UserError>> {
        Box::pin(async move { self.metrics.replicas.fetch(address, &path).await })
    }

    fn record_apply_duration(&self, duration: Duration) {
        self.applies.observe(duration);
    }

    fn collect(&self) -> BoxFuture<'_, Vec<DiagnosticFile>> {
        Box::pin(async {
            let view = self.node_store.view();
            let config = view.cluster().map_or_else(|| self.config.clone(), |cluster| self.config.in_cluster(cluster));
            let metrics =
                self.metrics.text().await.unwrap_or_else(|error| format!("cannot encode the metrics: {error}\n"));
            let engine = DockerEngine::new(self.config.docker_socket.display().to_string());
            let engine = tokio::time::timeout(ENGINE_TIMEOUT, describe_engine(&engine, view.cluster())).await;
            let timed_out = |_elapsed| json!({ "error": format!("Docker did not respond within {ENGINE_TIMEOUT:?}") });
            vec![
                file("config.yaml", config.to_yaml().into_bytes()),
                json_file("engine.json", &engine.unwrap_or_else(timed_out)),
                json_file("host.json", &host(&self.config.data_dir)),
                file("log.jsonl", self.logging.recent().text()),
                file("metrics.txt", metrics.into_bytes()),
                json_file(
                    "raft.json",
                    &self.node_store.raft().map_or_else(|| json!({}), |store| raft(&store.status())),
                ),
                json_file("store.json", &store(&view)),
            ]
        })
    }
}

fn file(name: &str, mut data: Vec<u8>) -> DiagnosticFile {
    if data.len() > MAX_FILE_BYTES {
        data.truncate(MAX_FILE_BYTES);
        data.extend_from_slice(b"\n(truncated)\n");
    }
    DiagnosticFile { name: name.to_owned(), data }
}

fn json_file(name: &str, value: &Value) -> DiagnosticFile {
    file(name, format!("{value:#}\n").into_bytes())
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Describes Docker and this cluster's containers in it.
async fn describe_engine(engine: &dyn Engine, cluster: Option<&ClusterMeta>) -> Value {
    let version = match engine.version().await {
        Ok(EngineVersion { engine, api }) => json!({ "engine": engine, "api": api.to_string() }),
        Err(error) => return json!({ "error": error.to_string() }),
    };
    let containers = match cluster {
        Some(cluster) => containers(engine, &cluster.cluster_id).await,
        None => Ok(Vec::new()),
    };
    match containers {
        Ok(containers) => json!({ "version": version, "containers": containers }),
        Err(error) => json!({ "version": version, "error": error.to_string() }),
    }
}

async fn containers(engine: &dyn Engine, cluster_id: &str) -> Result<Vec<Value>, EngineError> {
    let mut found = Vec::new();
    for id in engine.list(label::CLUSTER_ID, cluster_id).await?.iter().take(MAX_CONTAINERS) {
        // Skip a container that was removed in the meantime.
        if let Some(container) = engine.inspect(id).await? {
            found.push(describe(&container));
        }
    }
    found.sort_by_key(|container| container["name"].to_string());
    Ok(found)
}

fn describe(container: &Container) -> Value {
    let jaco_labels = container.labels.iter().filter(|(name, _)| LABELS.contains(&name.as_str()));
    json!({
        "id": container.id,
        "name": container.name,
        "image": container.image,
        "state": format!("{:?}", container.state).to_ascii_lowercase(),
        "health": container.health.map(|health| format!("{health:?}").to_ascii_lowercase()),
        "exit_code": container.exit_code,
        "oom_killed": container.oom_killed,
        "has_start_error": !container.error.is_empty(),
        "created_at_ms": container.created_at_ms,
        "started_at_ms": container.started_at_ms,
        "finished_at_ms": container.finished_at_ms,
        "networks": container.networks,
        "labels": jaco_labels.collect::<BTreeMap<_, _>>(),
    })
}

fn raft(status: &Status) -> Value {
    let members = status.members.iter().map(|member| {
        json!({
            "node_id": member.node_id.to_string(),
            "address": member.address,
            "voter": member.voter,
            "matched": member.matched,
            "lag": member.lag,
            "heard_ms_ago": member.since_response.map(millis),
        })
    });
    json!({
        "term": status.term,
        "leader": status.leader.map(|leader| leader.to_string()),
        "is_leader": status.is_leader,
        "quorum_acked_ms_ago": status.since_quorum_ack.map(millis),
        "applied_index": status.applied_index,
        "last_index": status.last_index,
        "snapshot_index": status.snapshot_index,
        "membership_is_changing": status.is_changing_membership,
        "members": members.collect::<Vec<_>>(),
        "log": format!("{:?}", status.log),
        "store_bytes": status.store.bytes,
        "store_quota_bytes": status.store.quota,
    })
}

/// Returns the record counts of the cluster state, and the cluster record, which contains no secrets.
fn store(view: &View) -> Value {
    let cluster = view.cluster().map(|cluster| {
        json!({
            "cluster_id": cluster.cluster_id,
            "name": cluster.name,
            "incarnation": format!("{:016x}", cluster.incarnation),
            "feature_level": cluster.feature_level,
            "created_at_ms": cluster.created_at_ms,
            "ipam_pool": cluster.ipam_pool.to_string(),
            "extra_ipam_pools": cluster.extra_ipam_pools,
            "mesh_cidr": cluster.mesh_cidr.to_string(),
            "node_down_after_ms": cluster.node_down_after_ms,
        })
    });
    json!({
        "jacod": VERSION,
        "cluster": cluster,
        "index": view.index(),
        "now_ms": view.now_ms(),
        "nodes": view.count::<jaco_types::Node>(),
        "deployments": view.count::<jaco_types::Deployment>(),
        "replicas_desired": view.count::<jaco_types::ReplicaDesired>(),
        "replicas_observed": view.count::<jaco_types::ReplicaObserved>(),
        "node_operations": view.count::<jaco_types::NodeOperation>(),
    })
}

/// Returns information about the host, with `null` for values that cannot be read.
fn host(data_dir: &Path) -> Value {
    let read = |path: &str| std::fs::read_to_string(path).ok().map(|text| text.trim().to_owned());
    let system = read("/etc/os-release").and_then(|text| {
        let name = text.lines().find_map(|line| line.strip_prefix("PRETTY_NAME="))?;
        Some(name.trim_matches('"').to_owned())
    });
    let memory = read("/proc/meminfo").map(|text| text.lines().take(5).map(str::to_owned).collect::<Vec<_>>());
    let disk = jaco_fs::disk_space(data_dir).ok().map(|(free, size)| json!({ "bytes": size, "available_bytes": free }));
    json!({
        "system": system,
        "kernel": read("/proc/sys/kernel/osrelease"),
        "processors": std::thread::available_parallelism().ok(),
        "load": read("/proc/loadavg"),
        "uptime": read("/proc/uptime"),
        "memory": memory,
        "cgroup_v2": Path::new("/sys/fs/cgroup/cgroup.controllers").exists(),
        "data_disk": disk,
    })
}

#[cfg(test)]
mod tests;
