//! Runs a fake daemon with prepared answers on a Unix socket.

mod cluster;
mod deployments;

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use jaco_proto::v1::audit_server::{Audit, AuditServer};
use jaco_proto::v1::cluster_server::{Cluster, ClusterServer};
use jaco_proto::v1::deploy_server::{Deploy, DeployServer};
use jaco_proto::v1::node_server::{Node, NodeServer};
use jaco_proto::v1::tokens_server::{Tokens, TokensServer};
use jaco_proto::v1::volumes_server::VolumesServer;
use jaco_proto::v1::watch_server::{Watch, WatchServer};
use jaco_proto::v1::*;
use jaco_types::{ErrorCode, UserError};
use tokio::sync::{broadcast, oneshot};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::{BroadcastStream, UnixListenerStream};
use tonic::transport::Server;
use tonic::transport::server::Router;
use tonic::{Request, Response, Status};

use crate::fake_volumes::FakeVolumes;
use crate::tls;

pub type Stream<T> = Pin<Box<dyn tokio_stream::Stream<Item = Result<T, Status>> + Send>>;

/// The answers of the daemon, and the requests that it received.
pub struct Script {
    /// Errors that the next changes get before one succeeds.
    pub refusals: Mutex<VecDeque<UserError>>,
    /// Request ids of the changes that arrived, refused ones included.
    pub request_ids: Mutex<Vec<RequestId>>,
    /// The last `apply` that arrived.
    pub applied: Mutex<Option<ApplyRequest>>,
    /// The deployment that the caller may not see.
    pub hidden: Mutex<Option<String>>,
    /// The active revisions, by deployment.
    pub active: Mutex<std::collections::BTreeMap<String, GetDeploymentResponse>>,
    /// The answer to `apply`.
    pub apply: Mutex<ApplyResponse>,
    /// The state; `None` is `deployment_not_found`.
    pub status: Mutex<Option<StatusResponse>>,
    /// Log events; the stream goes on for ever when the request asks to follow.
    pub logs: Mutex<Vec<LogsResponse>>,
    /// Log streams end after their lines, also when the request asks to follow.
    pub logs_end: Mutex<bool>,
    /// Sizes of the terminal of `exec`.
    pub exec_sizes: Mutex<Vec<TerminalSize>>,
    /// The requests of `logs`.
    pub log_requests: Mutex<Vec<LogsRequest>>,
    /// The audit log; following goes on for ever after it.
    pub audit: Mutex<Vec<AuditEvent>>,
    /// The requests of `audit`.
    pub audit_requests: Mutex<Vec<AuditQueryRequest>>,
    /// The answer to `backup`.
    pub backup: Mutex<Vec<BackupResponse>>,
    /// The last request of `cluster init`.
    pub init: Mutex<Option<InitRequest>>,
    /// How many more requests for the status are answered with "no cluster".
    pub beginning: Mutex<usize>,
    /// The last request of `node join`.
    pub joined: Mutex<Option<NodeJoinRequest>>,
    /// The last request of `node issue-join-token`.
    pub join_token: Mutex<Option<IssueJoinTokenRequest>>,
    /// The last request of `token issue`.
    pub issued: Mutex<Option<IssueTokenRequest>>,
    /// The last request of `node remove`.
    pub removed: Mutex<Option<NodeRemoveRequest>>,
    /// The progress of a node operation, one answer after the other; the last one stays.
    pub progress: Mutex<VecDeque<NodeProgressResponse>>,
    /// The `authorization` of each call that came over TLS.
    pub authorizations: Mutex<Vec<Option<String>>>,
    /// Whether `cluster status` never gets an answer.
    pub hangs: Mutex<bool>,
    /// How long the daemon has been without a majority, as answers to reads say; milliseconds.
    pub stale: Mutex<Option<u64>>,
    /// The nodes of the cluster.
    pub members: Mutex<Vec<NodeInfo>>,
    /// The diagnostics of each node, by host name. A node that is missing here does not answer.
    pub diagnoses: Mutex<BTreeMap<String, Vec<DiagnosticFile>>>,
    /// Whether watches end after their first status, as remote ones do on a node without a majority.
    pub is_cut_off: Mutex<bool>,
    /// Whether this is a daemon of the release before, which cannot watch the status.
    pub is_older: Mutex<bool>,
    /// The answers about volumes.
    pub volumes: Arc<FakeVolumes>,
    events: Mutex<Option<broadcast::Sender<()>>>,
    watchers: Mutex<usize>,
}

impl Script {
    /// Sets the state, and sends an event to all watches. `None`: the deployment is gone.
    pub fn change(&self, status: impl Into<Option<StatusResponse>>) {
        *self.status.lock().unwrap() = status.into();
        self.events.lock().unwrap().as_ref().unwrap().send(()).ok();
    }

    /// Ends every watch and refuses new ones.
    pub fn end_watches(&self) {
        *self.events.lock().unwrap() = None;
    }

    /// How many watches were begun.
    pub fn watchers(&self) -> usize {
        *self.watchers.lock().unwrap()
    }

    /// Begins a watch: an item for each change.
    fn watch(&self) -> Result<BroadcastStream<()>, Status> {
        let events = self.events.lock().unwrap().as_ref().map(broadcast::Sender::subscribe);
        let events = events.ok_or_else(|| Status::unavailable("going away"))?;
        *self.watchers.lock().unwrap() += 1;
        Ok(BroadcastStream::new(events))
    }

    fn note_authorization<T>(&self, request: &Request<T>) {
        let value = request.metadata().get("authorization").map(|value| value.to_str().unwrap().to_owned());
        self.authorizations.lock().unwrap().push(value);
    }

    /// The answer to a read, marked as out of date if `stale` is set.
    fn read<T>(&self, answer: T) -> Response<T> {
        let mut response = Response::new(answer);
        if let Some(millis) = *self.stale.lock().unwrap() {
            response.metadata_mut().insert(jaco_proto::STALE_HEADER, millis.into());
        }
        response
    }

    fn check_change(&self, id: Option<RequestId>) -> Result<(), Status> {
        self.request_ids.lock().unwrap().push(id.expect("a change has a request id"));
        match self.refusals.lock().unwrap().pop_front() {
            Some(error) => Err(jaco_proto::to_status(&error)),
            None => Ok(()),
        }
    }
}

/// A running fake daemon; it stops when dropped.
pub struct Fake {
    pub script: Arc<Script>,
    directory: tempfile::TempDir,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Fake {
    /// Starts a daemon with an empty state.
    pub fn start() -> Fake {
        let directory = tempfile::tempdir().unwrap();
        let script = Arc::new(Script {
            hidden: Mutex::default(),
            active: Mutex::default(),
            refusals: Mutex::default(),
            request_ids: Mutex::default(),
            applied: Mutex::default(),
            apply: Mutex::new(apply_answer()),
            status: Mutex::new(Some(StatusResponse::default())),
            logs: Mutex::default(),
            logs_end: Mutex::default(),
            exec_sizes: Mutex::default(),
            log_requests: Mutex::default(),
            audit: Mutex::default(),
            audit_requests: Mutex::default(),
            backup: Mutex::default(),
            init: Mutex::default(),
            beginning: Mutex::default(),
            joined: Mutex::default(),
            join_token: Mutex::default(),
            issued: Mutex::default(),
            removed: Mutex::default(),
            progress: Mutex::default(),
            authorizations: Mutex::default(),
            hangs: Mutex::default(),
            stale: Mutex::default(),
            members: Mutex::new(vec![member()]),
            diagnoses: Mutex::default(),
            is_cut_off: Mutex::default(),
            is_older: Mutex::default(),
            volumes: Arc::default(),
            events: Mutex::new(Some(broadcast::channel(16).0)),
            watchers: Mutex::default(),
        });
        let (stop, thread) = serve(script.clone(), directory.path().join("jaco.sock"));
        Fake { script, directory, stop: Some(stop), thread: Some(thread) }
    }

    /// Breaks every connection and refuses new ones, as if the daemon was killed.
    pub fn stop(&mut self) {
        self.stop.take().unwrap().send(()).ok();
        self.thread.take().unwrap().join().unwrap();
        std::fs::remove_file(self.socket()).unwrap();
    }

    /// Serves again after a stop.
    pub fn start_again(&mut self) {
        let (stop, thread) = serve(self.script.clone(), self.socket());
        (self.stop, self.thread) = (Some(stop), Some(thread));
    }

    /// The control socket.
    pub fn socket(&self) -> PathBuf {
        Path::new(self.directory.path()).join("jaco.sock")
    }
}

fn serve(script: Arc<Script>, path: PathBuf) -> (oneshot::Sender<()>, JoinHandle<()>) {
    let (stop, stopped) = oneshot::channel();
    let (ready, is_ready) = std::sync::mpsc::channel();
    let service = Service(script);
    let thread = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let listener = tokio::net::UnixListener::bind(path).unwrap();
            ready.send(()).unwrap();
            let serving = router(&service).serve_with_incoming(UnixListenerStream::new(listener));
            tokio::select! {
                result = serving => result.unwrap(),
                _ = stopped => {}
            }
        });
    });
    is_ready.recv().unwrap();
    (stop, thread)
}

fn router(service: &Service) -> Router {
    Server::builder()
        .add_service(AuditServer::new(service.clone()))
        .add_service(ClusterServer::new(service.clone()))
        .add_service(DeployServer::new(service.clone()))
        .add_service(NodeServer::new(service.clone()))
        .add_service(TokensServer::new(service.clone()))
        .add_service(VolumesServer::from_arc(service.0.volumes.clone()))
        .add_service(WatchServer::new(service.clone()))
}

/// A port of a fake daemon for remote clients. Dropping this closes it.
pub struct Remote {
    pub address: std::net::SocketAddr,
    /// PEM of the authority's certificate.
    pub authority: String,
    /// Its fingerprint.
    pub fingerprint: String,
    /// Certificate and key of an operator, PEM.
    pub operator: (String, String),
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Remote {
    /// Serves the answers of a fake daemon over TLS, with a certificate for its real address.
    pub fn start(fake: &Fake) -> Remote {
        Remote::of_node(fake, "n1", "127.0.0.1")
    }

    /// The same, with a certificate for this host name and this address.
    pub fn of_node(fake: &Fake, hostname: &str, address: &str) -> Remote {
        let (authority, acceptor) = tls::acceptor(hostname, address);
        let (stop, stopped) = oneshot::channel();
        let (ready, is_ready) = std::sync::mpsc::channel();
        let service = Service(fake.script.clone());
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
                ready.send(listener.local_addr().unwrap()).unwrap();
                let incoming = tokio_stream::wrappers::TcpListenerStream::new(listener)
                    .then(move |stream| tls::accept(acceptor.clone(), stream));
                tokio::select! {
                    result = router(&service).serve_with_incoming(incoming) => result.unwrap(),
                    _ = stopped => {}
                }
            });
        });
        let address = is_ready.recv().unwrap();
        let fingerprint = authority.fingerprint().to_string();
        let operator = tls::operator(&authority, "ci", (0, 365));
        let authority = authority.certificate().to_pem();
        Remote { address, authority, fingerprint, operator, stop: Some(stop), thread: Some(thread) }
    }
}

impl Drop for Remote {
    fn drop(&mut self) {
        if let (Some(stop), Some(thread)) = (self.stop.take(), self.thread.take()) {
            stop.send(()).ok();
            thread.join().ok();
        }
    }
}

impl Drop for Fake {
    fn drop(&mut self) {
        if let (Some(stop), Some(thread)) = (self.stop.take(), self.thread.take()) {
            stop.send(()).ok();
            thread.join().ok();
        }
    }
}

/// Revision 5 of `shop`, attempt 8, at index 90.
pub fn apply_answer() -> ApplyResponse {
    ApplyResponse {
        compose_volumes: Vec::new(),
        knows_compose_data: true,
        needed_builds: Vec::new(),
        knows_builds: true,
        preview: None,
        deployment: "shop".into(),
        applied_revision: 5,
        previous_revision: Some(4),
        changed: true,
        diff: Some(Diff { adds: vec![DiffItem { kind: "service".into(), name: "web".into() }], ..Diff::default() }),
        remarks: Vec::new(),
        index: 90,
        attempt: 8,
    }
}

/// The state of `shop` with one replica.
pub fn state(status: DeploymentStatus, replica: ReplicaState) -> StatusResponse {
    StatusResponse {
        deployments: vec![Deployment {
            name: "shop".into(),
            applied_revision: 5,
            previous_revision: Some(4),
            status: status.into(),
            attempt: 8,
            ..Deployment::default()
        }],
        replicas: vec![Replica {
            id: "shop-web-0".into(),
            deployment: "shop".into(),
            service: "web".into(),
            index: "0".into(),
            state: replica.into(),
            host: "n1".into(),
            image: "web:1".into(),
            revision: 5,
            spec_current: true,
            attempt: 8,
            ..Replica::default()
        }],
        index: 90,
        ..StatusResponse::default()
    }
}

/// The fingerprint of the authority.
pub const FINGERPRINT: &str = "abababababababababababababababababababababababababababababababab";

/// The only node.
pub fn member() -> NodeInfo {
    NodeInfo {
        hostname: "n1".into(),
        address: "10.0.0.1".into(),
        grpc_address: "10.0.0.1:7000".into(),
        status: NodeState::Joining.into(),
        suffrage: Suffrage::Voter.into(),
        version: "0.0.1".into(),
        ..NodeInfo::default()
    }
}

/// A log line.
pub fn line(text: &str) -> LogsResponse {
    let line = LogLine {
        replica_id: "shop-web-0".into(),
        host: "n1".into(),
        stream: "stdout".into(),
        ts_ms: 1_700_000_000_000,
        line: text.into(),
        ..LogLine::default()
    };
    LogsResponse { event: Some(logs_response::Event::Line(line)) }
}

#[derive(Clone)]
struct Service(Arc<Script>);

pub fn not_found() -> Status {
    let error = UserError::new(ErrorCode::DeploymentNotFound, "there is no deployment \"shop\"");
    jaco_proto::to_status(&error.with("deployment", "shop"))
}

fn not_here<T>() -> Result<Response<T>, Status> {
    Err(Status::unimplemented("not part of the fake"))
}

/// An event at this index.
pub fn audit_event(raft_index: u64, kind: &str, payload: &[(&str, &str)]) -> AuditEvent {
    AuditEvent {
        r#type: kind.into(),
        identity: "local".into(),
        ts_ms: 1_700_000_000_000,
        raft_index,
        sequence: 0,
        payload: payload.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
    }
}
