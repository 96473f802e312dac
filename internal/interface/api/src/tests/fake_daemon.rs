//! Fakes the rest of the daemon with canned responses.

use bytes::Bytes;
use futures_util::stream::BoxStream;
use jaco_proto::InternalRequest;
use prost::Message;

use super::*;

#[derive(Default)]
pub(super) struct FakeDaemon {
    pub(super) health_data: Mutex<v1::Vitals>,
    /// Provides the Raft log index, which is 7 if there is no store.
    pub(super) store: Option<Arc<MemoryStore>>,
    pub(super) level: Mutex<String>,
    pub(super) applies: AtomicU64,
    /// The number of running commands.
    pub(super) running: Arc<AtomicU64>,
    /// The time since the node's last contact with a quorum.
    pub(super) since_quorum_ms: AtomicU64,
    /// The address of the node that this host is a clone of.
    pub(super) original: Mutex<Option<String>>,
    pub(super) sightings: Mutex<Vec<(NodeId, jaco_consensus::SelfCheckFinding)>>,
    /// The digest of each tag in its registry.
    pub(super) tags: Mutex<std::collections::BTreeMap<String, String>>,
    /// The volumes of this node.
    pub(super) volumes: Mutex<Vec<v1::Volume>>,
    /// The volumes that Docker Compose created on this node.
    pub(super) compose_volumes: Mutex<Vec<v1::ComposeVolume>>,
    /// For each directory, the projects that have containers started from it.
    pub(super) compose_dirs: Mutex<std::collections::BTreeMap<String, std::collections::BTreeSet<String>>>,
    /// The directory for the stored logs.
    pub(super) log_dir: std::sync::OnceLock<tempfile::TempDir>,
    /// The requests sent to other nodes, with the node names. In exec tests, the commands.
    pub(super) requests: Mutex<Vec<String>>,
}

impl FakeDaemon {
    /// Responds for any node except `away`.
    fn reply(&self, request: &str, node: &Node, response: &impl Message) -> Result<Bytes, UserError> {
        if node.hostname.as_str() == "away" {
            return Err(UserError::new(ErrorCode::Unreachable, "away is not responding"));
        }
        self.requests.lock().unwrap().push(format!("{request} {}", node.hostname));
        Ok(response.encode_to_vec().into())
    }
}

impl OtherNodes for FakeDaemon {
    fn send_request<'a>(
        &'a self,
        node: &'a Node,
        path: &'static str,
        message: Bytes,
        _: Duration,
    ) -> BoxFuture<'a, Result<Bytes, UserError>> {
        let hostname = node.hostname.to_string();
        let response = match path {
            v1::JoinRequest::PATH => {
                let joiner = v1::JoinRequest::decode(message).unwrap().hostname;
                self.reply(&format!("admit {joiner} at"), node, &v1::JoinResponse::default())
            }
            v1::NodeStatusRequest::PATH => {
                self.reply("status", node, &v1::NodeStatusResponse { hostname, ..Default::default() })
            }
            v1::NodeLogLevelRequest::PATH => {
                let v1::NodeLogLevelRequest { level, actor } = Message::decode(message).unwrap();
                self.reply(&format!("{level} by {actor}"), node, &v1::SetLogLevelResponse { level, hostname })
            }
            v1::NodeReplicasRequest::PATH => {
                self.reply("reports", node, &v1::NodeReplicasResponse { replicas: report(1) })
            }
            v1::MeasureUsageRequest::PATH => self.reply("measure", node, &measured(1)),
            v1::DiagnoseRequest::PATH => {
                self.reply("diagnose", node, &v1::DiagnoseResponse { hostname, files: Vec::new() })
            }
            _ => self.reply(path, node, &()),
        };
        Box::pin(async { response })
    }

    /// Records the call, and returns an empty stream.
    fn open<'a>(
        &'a self,
        node: &'a Node,
        path: &'static str,
        _: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'a, Result<Responses<Bytes>, UserError>> {
        Box::pin(async move {
            self.reply(path, node, &()).map(|_| Box::pin(futures_util::stream::empty()) as Responses<Bytes>)
        })
    }

    fn exec(
        &self,
        _: Node,
        command: AuthorizedExec,
        messages: ExecMessages,
    ) -> BoxFuture<'_, Result<ResponseStream<v1::ExecResponse>, UserError>> {
        self.echo(&command, messages)
    }
}

impl Diagnostics for FakeDaemon {
    fn loops(&self) -> Vec<v1::Loop> {
        ["runtime", "api"]
            .map(|name| v1::Loop {
                name: name.to_owned(),
                state: "idle".to_owned(),
                runs: 3,
                errors_in_a_row: 0,
                last_error: None,
                last_run_at_ms: Some(5),
                lag_ms: 0,
            })
            .to_vec()
    }

    fn metrics(&self) -> BoxFuture<'_, Result<String, UserError>> {
        Box::pin(async { Ok(String::new()) })
    }

    fn replica_metrics(&self, _: std::net::SocketAddr, _: String) -> BoxFuture<'_, Result<bytes::Bytes, UserError>> {
        Box::pin(async { Ok(bytes::Bytes::new()) })
    }

    fn record_apply_duration(&self, _: Duration) {
        self.applies.fetch_add(1, Ordering::Relaxed);
    }

    fn log_level(&self) -> String {
        self.level.lock().unwrap().clone()
    }

    fn set_log_level(&self, level: &str) -> Result<(), UserError> {
        if level == "loud" {
            return Err(UserError::new(ErrorCode::ValidationFailed, "no such level").with("field", "level"));
        }
        *self.level.lock().unwrap() = level.to_owned();
        Ok(())
    }

    fn collect(&self) -> BoxFuture<'_, Vec<v1::DiagnosticFile>> {
        Box::pin(async { vec![v1::DiagnosticFile { name: "raft.json".to_owned(), data: b"{}".to_vec() }] })
    }
}

impl Consensus for FakeDaemon {
    fn initialize<'a>(
        &'a self,
        request: v1::InitRequest,
        _: &'a str,
    ) -> BoxFuture<'a, Result<v1::InitResponse, UserError>> {
        let cluster_name = if request.name.is_empty() { "id".to_owned() } else { request.name };
        Box::pin(
            async move { Ok(v1::InitResponse { cluster_id: "id".to_owned(), cluster_name, ..Default::default() }) },
        )
    }

    fn join(&self, _: v1::NodeJoinRequest) -> BoxFuture<'_, Result<v1::NodeJoinResponse, UserError>> {
        Box::pin(async { Err(UserError::new(ErrorCode::Unreachable, "nobody is there")) })
    }

    fn local_address(&self) -> String {
        "10.0.0.1:7001".to_owned()
    }

    fn since_quorum_contact(&self) -> Duration {
        Duration::from_millis(self.since_quorum_ms.load(Ordering::Relaxed))
    }

    fn cloned_from(&self) -> Option<String> {
        self.original.lock().unwrap().clone()
    }

    fn reset(&self) {
        *self.original.lock().unwrap() = None;
    }

    fn status(&self) -> ConsensusStatus {
        let index = self.store.as_ref().map_or(7, |store| store.view().index());
        let bytes = self.store.as_ref().map_or(0, |store| store.view().record_bytes());
        let store = jaco_types::StoreUsage { bytes, quota: 1 << 20 };
        ConsensusStatus {
            leader: Some(NodeId(1)),
            index,
            quorum: true,
            voters: vec![NodeId(1)],
            learners: vec![],
            store,
            last_seen_ms: [(NodeId(1), 5_000)].into(),
            findings: self.sightings.lock().unwrap().clone(),
        }
    }
}

/// A node's report about its replica `shop-web-<number>`.
fn report(number: u64) -> Vec<v1::ReplicaReport> {
    vec![v1::ReplicaReport {
        id: format!("shop-web-{number}"),
        last_health_at_ms: Some(11 + number),
        last_attempt_at_ms: None,
        pull: Some(v1::PullProgress { bytes_done: 1, bytes_total: 2, layers_done: 3, layers_total: 4 }),
    }]
}

/// The usage of a node and of this replica.
fn measured(number: u64) -> v1::MeasureUsageResponse {
    let used = v1::Usage { processors: 0.5, memory_bytes: number, ..v1::Usage::default() };
    v1::MeasureUsageResponse { machine: Some(used), replicas: [(format!("shop-web-{number}"), used)].into() }
}

impl Containers for FakeDaemon {
    fn store_image<'a>(&'a self, engine_reference: &'a str) -> BoxFuture<'a, Result<jaco_types::ImageInfo, String>> {
        self.look_up_image(engine_reference)
    }

    fn clean_up_images(&self, _: jaco_image_store::Cleanup) -> BoxFuture<'_, Result<Vec<String>, UserError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn compose_images<'a>(
        &'a self,
        request: &'a v1::ComposeVolumesRequest,
        has_volumes: bool,
    ) -> BoxFuture<'a, Result<std::collections::BTreeMap<String, String>, UserError>> {
        let tags = request.images.iter().filter(move |_| has_volumes);
        Box::pin(async { Ok(tags.map(|tag| (tag.clone(), "sha256:running".to_owned())).collect()) })
    }

    fn look_up_image<'a>(&'a self, tag: &'a str) -> BoxFuture<'a, Result<jaco_types::ImageInfo, String>> {
        let digest = self.tags.lock().unwrap().get(tag).cloned().ok_or("no such host".to_owned());
        Box::pin(async { Ok(jaco_types::ImageInfo { digest: digest?, architectures: Default::default() }) })
    }

    fn reports(&self) -> Vec<v1::ReplicaReport> {
        report(0)
    }

    fn measure(&self) -> BoxFuture<'_, v1::MeasureUsageResponse> {
        Box::pin(async { measured(0) })
    }

    fn exec(
        &self,
        command: AuthorizedExec,
        messages: ExecMessages,
    ) -> BoxFuture<'_, Result<ResponseStream<v1::ExecResponse>, UserError>> {
        self.echo(&command, messages)
    }
}

impl crate::NodeNetwork for FakeDaemon {
    fn change_addresses(&self, _: jaco_types::NodeId, _: v1::AddressRequest) -> BoxFuture<'_, Result<(), UserError>> {
        Box::pin(async { Ok(()) })
    }

    fn check_mesh(&self, _: bool) -> BoxFuture<'_, Result<v1::CheckMeshResponse, UserError>> {
        Box::pin(async { Ok(Default::default()) })
    }

    fn try_connection(
        &self,
        _: v1::TryConnectionRequest,
    ) -> BoxFuture<'_, Result<v1::TryConnectionResponse, UserError>> {
        Box::pin(async { Ok(Default::default()) })
    }

    fn routes_applied(&self, _: u64) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    fn withdraw(&self, _: String, _: std::time::Duration) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

impl jaco_problems::Sources for FakeDaemon {
    fn local_health(&self) -> v1::Vitals {
        self.health_data.lock().unwrap().clone()
    }

    fn fetch_health<'a>(&'a self, _: &'a Node) -> BoxFuture<'a, Result<v1::Vitals, UserError>> {
        Box::pin(std::future::ready(Ok(v1::Vitals::default())))
    }

    fn no_quorum_for(&self) -> Option<Duration> {
        let elapsed = self.since_quorum_contact();
        (elapsed > crate::PARTITION_TIMEOUT).then_some(elapsed)
    }
}
