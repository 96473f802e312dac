//! Tests the handlers over a real Unix socket, with an in-memory store and a fake daemon.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jaco_proto::v1::cluster_client::ClusterClient;
use jaco_proto::v1::deploy_client::DeployClient;
use jaco_proto::v1::watch_client::WatchClient;
use jaco_proto::{from_status, v1};
use jaco_state::{BoxFuture, MemoryStore, Transaction};
use jaco_testkit::{ManualClock, TestStore, cluster_store, empty_store};
use jaco_types::{DeploymentRevision, Node, NodeState, ReplicaDesired, ReplicaObserved, ReplicaState};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::transport::Channel;

use self::fake_daemon::FakeDaemon;
use super::*;

mod access;
mod audit;
mod backup;
mod builds;
mod clone_status;
mod compose_data;
mod compose_up;
mod dashboard;
mod deploy;
mod exec;
mod exec_permissions;
mod fake_daemon;
mod host_access;
mod http_api;
mod image_updates;
mod limits;
mod logs;
mod monitoring;
mod node_gate;
mod nodes;
mod offload;
mod partition;
mod read;
mod sandboxes;
mod scoped_tokens;
mod site;
mod status_watch;
mod stream;
mod tls;
mod tls_server;
mod tokens;
mod volume_names;
mod volumes;

/// A test server on its own socket.
struct Server {
    store: Arc<MemoryStore>,
    channel: Channel,
    stop: CancellationToken,
    fake: Arc<FakeDaemon>,
    api: Api,
    path: std::path::PathBuf,
    _dir: tempfile::TempDir,
    serving: tokio::task::JoinHandle<Result<(), ServeError>>,
}

/// Returns the dependencies of an API that uses this store.
fn parts(store: &Arc<MemoryStore>, fake: &Arc<FakeDaemon>, limits: Limits) -> Parts {
    let clock = Arc::new(ManualClock::new(1_000_000));
    Parts {
        deployments: Deployments::new(store.clone(), clock.clone()),
        store: store.clone(),
        consensus: fake.clone(),
        enrollment: None,
        diagnostics: fake.clone(),
        other_nodes: fake.clone(),
        containers: fake.clone(),
        volumes: jaco_volumes::Volumes::new(NodeId(1), store.clone(), fake.clone(), fake.clone()),
        logs: logs::stored_logs(store, fake),
        history: Arc::new(jaco_usage::History::new("/nonexistent/history".into())),
        problem_detector: Arc::new(jaco_problems::ProblemDetector::new(
            NodeId(1),
            jaco_testkit::hostname("node-a"),
            clock,
            fake.clone(),
        )),
        builder: builds::builder().into(),
        network: fake.clone(),
        limits,
        reserved_ports: vec![7000],
        node: NodeId(1),
        hostname: Hostname::new("node-a").unwrap(),
        version: "1.2.3".into(),
        blobs: None,
        images: None,
        backups: None,
        alerts: None,
        failover: None,
        git: None,
        sso: None,
        sandboxes: Some(sandboxes::without_containers(store)),
    }
}

impl Server {
    async fn start(test: TestStore, limits: Limits) -> Server {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("jaco.sock");
        let listener = tokio::net::UnixListener::bind(&path).unwrap();
        let store: Arc<MemoryStore> = test.store.clone();
        let fake = Arc::new(FakeDaemon::default());
        let api = Api::new(parts(&store, &fake, limits));
        let stop = CancellationToken::new();
        #[allow(clippy::disallowed_methods)] // The test owns the task, and awaits it in `shutdown`.
        let serving = tokio::spawn(serve_unix(api.clone(), listener, stop.clone()));
        let channel = tonic::transport::Endpoint::try_from(format!("unix://{}", path.display()))
            .unwrap()
            .connect()
            .await
            .unwrap();
        Server { store, channel, stop, fake, api, path, _dir: dir, serving }
    }

    async fn cluster() -> Server {
        Server::start(cluster_store(&["node-a"]), Limits::default()).await
    }

    fn deploy(&self) -> DeployClient<Channel> {
        DeployClient::new(self.channel.clone())
    }

    fn watch(&self) -> WatchClient<Channel> {
        WatchClient::new(self.channel.clone())
    }

    fn write(&self, fill: impl FnOnce(&mut Transaction)) {
        let mut transaction = Transaction::new("test");
        fill(&mut transaction);
        self.store.commit(transaction).unwrap();
    }

    async fn apply(&self, jaco: &str, compose: &str) -> Result<v1::ApplyResponse, UserError> {
        let request =
            v1::ApplyRequest { jaco_yaml: jaco.to_owned(), compose_yaml: compose.to_owned(), ..Default::default() };
        self.deploy().apply(request).await.map(tonic::Response::into_inner).map_err(|status| from_status(&status))
    }

    async fn shutdown(self) {
        self.stop.cancel();
        drop(self.channel);
        tokio::time::timeout(Duration::from_secs(5), self.serving).await.unwrap().unwrap().unwrap();
    }
}

const JACO: &str = "deployment: shop\nroutes: [{domain: shop.test, service: web, port: 80}]\n";
const COMPOSE: &str = "services:\n  web:\n    image: nginx:1\n    deploy: {replicas: 2}\n";

fn code<T: std::fmt::Debug>(result: Result<tonic::Response<T>, Status>) -> ErrorCode {
    from_status(&result.unwrap_err()).code
}

#[tokio::test]
async fn before_init_only_init_and_status_are_served() {
    let server = Server::start(empty_store(), Limits::default()).await;
    let mut cluster = ClusterClient::new(server.channel.clone());
    let status = cluster.status(v1::ClusterStatusRequest {}).await.unwrap().into_inner();
    assert!(!status.initialized);
    let mut deploy = server.deploy();
    let uninitialized = ErrorCode::ClusterUninitialized;
    assert_eq!(server.apply(JACO, COMPOSE).await.unwrap_err().code, uninitialized);
    assert_eq!(code(deploy.rollback(v1::RollbackRequest::default()).await), uninitialized);
    assert_eq!(code(deploy.delete(v1::DeleteRequest::default()).await), uninitialized);
    assert_eq!(code(deploy.status(v1::StatusRequest::default()).await), uninitialized);
    assert_eq!(code(deploy.get_deployments(v1::GetDeploymentsRequest::default()).await), uninitialized);
    assert_eq!(code(deploy.get_deployment(v1::GetDeploymentRequest::default()).await), uninitialized);
    assert_eq!(code(deploy.get_replicas(v1::GetReplicasRequest::default()).await), uninitialized);
    assert_eq!(code(deploy.get_routes(v1::GetRoutesRequest::default()).await), uninitialized);
    assert_eq!(code(deploy.get_route(v1::GetRouteRequest::default()).await), uninitialized);
    assert_eq!(code(deploy.history(v1::HistoryRequest::default()).await), uninitialized);
    assert!(deploy.logs(v1::LogsRequest::default()).await.is_err());
    assert!(server.watch().subscribe(v1::SubscribeRequest::default()).await.is_err());
    assert_eq!(
        code(deploy.watch_status(v1::StatusRequest::default()).await.map(|_| tonic::Response::new(()))),
        uninitialized
    );
    let response =
        cluster.init(v1::InitRequest { name: "prod".into(), ..Default::default() }).await.unwrap().into_inner();
    assert_eq!(response.cluster_name, "prod");
    server.shutdown().await;
}

#[tokio::test]
async fn cluster_status_lists_the_leader_and_members() {
    let server = Server::cluster().await;
    let mut cluster = ClusterClient::new(server.channel.clone());
    let status = cluster.status(v1::ClusterStatusRequest {}).await.unwrap().into_inner();
    assert!(status.initialized && status.quorum);
    assert_eq!(status.leader.as_deref(), Some("node-a"));
    assert_eq!(status.nodes.len(), 1);
    assert_eq!(status.nodes[0].suffrage(), v1::Suffrage::Voter);
    assert_eq!(status.nodes[0].status(), v1::NodeState::Ready);
    server.shutdown().await;
}

#[tokio::test]
async fn a_connection_over_the_limit_is_rejected_without_affecting_others() {
    let server = Server::start(cluster_store(&["node-a"]), Limits { socket_connections: 1, ..Limits::default() }).await;
    let open = || {
        let endpoint = tonic::transport::Endpoint::try_from(format!("unix://{}", server.path.display())).unwrap();
        async move { ClusterClient::new(endpoint.connect().await.unwrap()) }
    };
    let mut first = ClusterClient::new(server.channel.clone());
    first.status(v1::ClusterStatusRequest {}).await.unwrap();
    let mut second = open().await;
    let error = from_status(&second.status(v1::ClusterStatusRequest {}).await.unwrap_err());
    assert_eq!((error.code, error.details["unit"].as_str()), (ErrorCode::RequestTooLarge, "sessions"));
    first.status(v1::ClusterStatusRequest {}).await.unwrap();
    server.shutdown().await;
}

#[tokio::test]
async fn successful_and_rejected_applies_are_timed() {
    let server = Server::cluster().await;
    server.apply(JACO, COMPOSE).await.unwrap();
    server.apply("nonsense: [", COMPOSE).await.unwrap_err();
    assert_eq!(server.fake.applies.load(Ordering::Relaxed), 2);
    server.shutdown().await;
}

#[tokio::test]
async fn shutdown_closes_endless_streams() {
    let server = Server::cluster().await;
    let mut stream = server.watch().subscribe(v1::SubscribeRequest::default()).await.unwrap().into_inner();
    assert!(stream.message().await.unwrap().is_some());
    server.shutdown().await;
}
