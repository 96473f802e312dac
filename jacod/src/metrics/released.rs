//! Tests that the released metrics are still there, with their types and labels.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use jaco_consensus::{Options as StoreOptions, ReplicatedStore};
use jaco_controlplane::Scheduling;
use jaco_data_plane::{Channels, DataPlane};
use jaco_ingress::{RouteStats, Stats};
use jaco_network::Discovery;
use jaco_runtime::{DockerEngine, NodeUsage, Runtime, Usage};
use jaco_state::{Store, Transaction};
use jaco_task::{OnExit, Supervisor, TaskContext};
use jaco_testkit::{cluster_meta, deployed, deployment_spec, ready_node, replica_desired, replica_observed, service};
use jaco_types::{
    Actor, BackupResult, BackupSubject, CustomCertificate, DeploymentSpec, Domain, Mount, NodeId, Pair,
    ReplicaObserved, ReplicaState, ReplicatedVolume, VolumeCopy, VolumeName,
};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;

use super::usage::UsageCollector;
use super::{ApplyDuration, CommitLatency, Metrics, Revocations, Sources};
use crate::released::record::Interface;

const NODE: NodeId = NodeId(1);

#[tokio::test]
async fn names_types_and_labels() {
    let folder = tempfile::tempdir().unwrap();
    let store = ReplicatedStore::open(StoreOptions::new(folder.path(), NODE)).await.unwrap();
    store.initialize(cluster_meta(), one_of_each_record()).await.unwrap();
    let channels = Channels {
        sockets: Arc::default(),
        routes: tokio::sync::watch::channel(None).1,
        resolver: Default::default(),
        failed_requests: crate::failed_requests::queue().0,
        dashboard: crate::dashboard_site::queue().0,
        log_level: Box::new(String::new),
        log: Box::new(drop),
    };
    let data_plane = Arc::new(DataPlane::new(folder.path().join("data-plane"), channels));
    let supervisor = Supervisor::new();
    supervisor.spawn_service("idle", OnExit::StopNode, |context: TaskContext| async move {
        context.shutdown.cancelled().await;
        Ok::<_, Infallible>(())
    });
    let metrics = Metrics::new(Sources {
        node: NODE,
        node_store: crate::node_store::NodeStore::Raft(store.clone()),
        scheduling: Scheduling::new(Arc::new(store.clone())),
        runtime: Arc::new(runtime_without_engine(folder.path(), &store, &data_plane)),
        data_plane,
        supervisor: supervisor.clone(),
        commits: CommitLatency::new(),
        applies: ApplyDuration::new(),
        revocations: Revocations::new(),
        ready: Arc::default(),
        detector: Arc::new(jaco_problems::ProblemDetector::new(
            NODE,
            jaco_testkit::hostname("node-a"),
            Arc::new(jaco_state::SystemClock::new()),
            Arc::new(CutOff),
        )),
        free_bytes: Box::new(|| Some(1)),
        version: crate::VERSION.to_owned(),
    });
    let served = metrics.text().await.unwrap();
    let under_load = text_under_load(&store);
    supervisor.stop(&[], Duration::from_secs(5)).await;
    store.shutdown().await;
    // Check that this node serves every documented metric. Otherwise, a metric that needs a certain record in the
    // cluster state would be missing from `metrics.txt` unnoticed.
    for cell in include_str!("../../../docs/reference/jacod.md").split("`jaco_").skip(1) {
        let name = cell.split(['`', '{']).next().unwrap().trim_end_matches("_total");
        assert!(served.contains(&format!("# TYPE jaco_{name}")), "the manual has jaco_{name}, and this node does not");
    }
    interface(&served, &under_load).check("metrics.txt");
}

/// A node, a deployment with a replica and a volume, a certificate, and a backup of each kind.
fn one_of_each_record() -> Transaction {
    let mut transaction = Transaction::new(Actor::System);
    let node = ready_node(NODE.0, "node-a");
    node.put_into(&mut transaction);
    let (mut web, data) = (service("web:1", 1), VolumeName::new("data").unwrap());
    let volumes = [(data.clone(), Default::default())].into();
    let target = "/data".to_owned();
    web.container.mounts.push(Mount::Volume { source: data, target, read_only: false, nocopy: false, subpath: None });
    let shop = deployed(DeploymentSpec { volumes, ..deployment_spec("shop", [("web", web)]) });
    shop.put_into(&mut transaction);
    let replica = replica_desired(&shop.revision, "web", 0, &node.node);
    transaction.put(replica_observed(&replica, ReplicaState::Running));
    let name = Domain::new("example.org").unwrap();
    let issued = jaco_testkit::blank_certificate();
    transaction.put(CustomCertificate { name: name.clone(), domains: vec![name], issued });
    let copy = VolumeCopy::new("jaco_shop_data".into(), NODE, jaco_testkit::deployment_name("shop"), "data".into());
    transaction.put(ReplicatedVolume::new(0, &copy, 1 << 30, Pair::new(NODE, ReplicatedVolume::NO_NODE)));
    transaction.put(VolumeCopy { is_written: true, ..copy });
    transaction.put(jaco_testkit::backup_settings("/backups"));
    transaction.put(BackupResult { succeeded_at_ms: Some(1), ..BackupResult::new(BackupSubject::Store) });
    transaction.audit("backup_taken", [("bytes", "1")]);
    transaction
}

/// No loop is started, and nothing listens on the sockets in `folder`.
fn runtime_without_engine(folder: &Path, store: &ReplicatedStore, data_plane: &DataPlane) -> Runtime {
    let engine = Arc::new(DockerEngine::new(folder.join("docker.sock").display().to_string()));
    let discovery = Discovery::new(jaco_network::Options {
        allocator: None,
        engine: engine.clone(),
        store: Arc::new(store.clone()),
        node: NODE,
        data_dir: folder.to_owned(),
        helper_socket: folder.join("network.sock"),
        mesh_port: 0,
        mesh_offload: false,
        serves_ipv6: None,
        dns_port: 0,
        bind_dns: Box::new(|| unreachable!("the resolver is not started")),
        resolver: Default::default(),
        unavailable_ports: data_plane.unavailable_ports(),
        pings: Default::default(),
    });
    Runtime::new(jaco_runtime::Options::new(engine, Arc::new(store.clone()), Arc::new(discovery), NODE))
}

/// Gives the node a problem.
struct CutOff;

impl jaco_problems::Sources for CutOff {
    fn local_health(&self) -> jaco_proto::v1::Vitals {
        let copy = jaco_proto::v1::ReplicatedCopyStatus { free_bytes: Some(1), ..Default::default() };
        jaco_proto::v1::Vitals { replicated_copies: [(0, copy)].into(), ..Default::default() }
    }

    fn fetch_health<'a>(
        &'a self,
        _: &'a jaco_types::Node,
    ) -> jaco_state::BoxFuture<'a, Result<jaco_proto::v1::Vitals, jaco_types::UserError>> {
        unreachable!("there is no other node")
    }

    fn no_quorum_for(&self) -> Option<Duration> {
        Some(Duration::MAX)
    }
}

#[derive(Debug)]
struct OneRoute;

impl Collector for OneRoute {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let routes = [("example.org".to_owned(), RouteStats::default())].into();
        super::ingress::ingress(&mut encoder, &Stats { routes, ..Stats::default() })
    }
}

/// The series that exist only with a served route and a running container.
fn text_under_load(store: &ReplicatedStore) -> String {
    let view = store.view();
    let replicas = view.list::<ReplicaObserved>().map(|replica| (replica.id.clone(), Usage::default())).collect();
    let usage = NodeUsage { host: Some(Usage::default()), replicas };
    let mut registry = Registry::with_prefix("jaco");
    registry.register_collector(Box::new(OneRoute));
    registry.register_collector(Box::new(UsageCollector::new(&usage, &view, NODE)));
    let mut text = String::new();
    encode(&mut text, &registry).unwrap();
    text
}

/// Collects the series from both texts, but only for the metrics that `served` declares. The daemon declares each of
/// its metrics, even one without a series.
fn interface(served: &str, under_load: &str) -> Interface {
    let declared: BTreeSet<&str> = served.lines().filter_map(|line| line.strip_prefix("# TYPE ")).collect();
    let mut without_series = declared.clone();
    let mut interface = Interface::default();
    let mut metric = "";
    for line in served.lines().chain(under_load.lines()) {
        metric = line.strip_prefix("# TYPE ").unwrap_or(metric);
        if line.starts_with('#') || !declared.contains(metric) {
            continue;
        }
        without_series.remove(metric);
        let (series, _value) = line.rsplit_once(' ').unwrap();
        let (name, labels) = series.split_once('{').unwrap_or((series, ""));
        interface.offer(name, metric.split_once(' ').unwrap().1);
        for (label, _value) in labels.split("\",").filter_map(|label| label.split_once('=')) {
            interface.offer(name, &format!("label {label}"));
        }
    }
    assert!(
        without_series.is_empty(),
        "the labels of {without_series:?} are unknown; give each a series, by a record or a figure in {}",
        file!()
    );
    interface
}
