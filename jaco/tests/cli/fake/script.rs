//! Holds the responses that a test scripts for the fake daemon, and the requests that the daemon received.

use super::*;

/// The daemon's scripted responses and recorded requests.
#[derive(Default)]
pub struct Script {
    /// Errors to return for the next changes, before one succeeds.
    pub rejections: Mutex<VecDeque<UserError>>,
    /// The request IDs of all received changes, including rejected ones.
    pub request_ids: Mutex<Vec<RequestId>>,
    /// The last `apply` request.
    pub applied: Mutex<Option<ApplyRequest>>,
    /// The number of dry runs of `apply` that arrived.
    pub dry_runs: Mutex<u32>,
    /// The deployment that the caller may not access.
    pub hidden: Mutex<Option<String>>,
    /// The active revisions, keyed by deployment.
    pub active: Mutex<BTreeMap<String, GetDeploymentResponse>>,
    /// The response to `apply`.
    pub apply: Mutex<ApplyResponse>,
    /// The deployment status. `None` means `deployment_not_found`.
    pub status: Mutex<Option<StatusResponse>>,
    /// Log events. The stream stays open if the request follows.
    pub logs: Mutex<Vec<LogsResponse>>,
    /// Whether log streams end after their lines, even if the request follows.
    pub logs_end: Mutex<bool>,
    /// The terminal sizes received by `exec`.
    pub exec_sizes: Mutex<Vec<TerminalSize>>,
    /// The `logs` requests.
    pub log_requests: Mutex<Vec<LogsRequest>>,
    /// The audit log. A followed stream stays open after it.
    pub audit: Mutex<Vec<AuditEvent>>,
    /// The `audit` requests.
    pub audit_requests: Mutex<Vec<AuditQueryRequest>>,
    /// The response to `backup`.
    pub backup: Mutex<Vec<BackupResponse>>,
    /// The last `cluster init` request.
    pub init: Mutex<Option<InitRequest>>,
    /// How many more status requests report that there is no cluster.
    pub uninitialized_responses: Mutex<usize>,
    /// The last `node join` request.
    pub joined: Mutex<Option<NodeJoinRequest>>,
    /// The last `node issue-join-token` request.
    pub join_token: Mutex<Option<IssueJoinTokenRequest>>,
    /// The last `token issue` request.
    pub issued: Mutex<Option<IssueTokenRequest>>,
    /// The last `node remove` request.
    pub removed: Mutex<Option<NodeRemoveRequest>>,
    /// The progress responses of a node operation, in order. The last one repeats.
    pub progress: Mutex<VecDeque<NodeProgressResponse>>,
    /// The `authorization` header of each call over TLS.
    pub authorizations: Mutex<Vec<Option<String>>>,
    /// Whether `cluster status` never responds.
    pub hangs: Mutex<bool>,
    pub feature_level: Mutex<u32>,
    /// How long the daemon has been without a quorum, in milliseconds, as reported in read responses.
    pub stale: Mutex<Option<u64>>,
    /// The nodes of the cluster.
    pub members: Mutex<Vec<NodeInfo>>,
    /// Each node's diagnostics, keyed by hostname. A node that is not listed does not respond.
    pub diagnoses: Mutex<BTreeMap<String, Vec<DiagnosticFile>>>,
    /// Whether watches end after their first status, as remote watches do on a node without a quorum.
    pub has_lost_quorum: Mutex<bool>,
    /// Whether to act as a daemon from the previous release, which cannot watch the status.
    pub is_older: Mutex<bool>,
    /// The most recently requested upgrade.
    pub upgrade: Mutex<Option<Upgrade>>,
    /// The responses to volume calls.
    pub volumes: Arc<FakeVolumes>,
    events: Mutex<Option<broadcast::Sender<()>>>,
    watchers: Mutex<usize>,
}

impl Script {
    /// Creates a one-node cluster without deployments.
    pub(super) fn new() -> Script {
        Script {
            apply: Mutex::new(apply_response()),
            status: Mutex::new(Some(StatusResponse::default())),
            members: Mutex::new(vec![member()]),
            events: Mutex::new(Some(broadcast::channel(16).0)),
            ..Script::default()
        }
    }

    /// Sets the status and notifies all watches. `None` means that the deployment was deleted.
    pub fn change(&self, status: impl Into<Option<StatusResponse>>) {
        *self.status.lock().unwrap() = status.into();
        self.events.lock().unwrap().as_ref().unwrap().send(()).ok();
    }

    /// Closes every watch and rejects new ones.
    pub fn end_watches(&self) {
        *self.events.lock().unwrap() = None;
    }

    /// Returns how many watches were started.
    pub fn watchers(&self) -> usize {
        *self.watchers.lock().unwrap()
    }

    /// Starts a watch, which yields an item for each change.
    pub(super) fn watch(&self) -> Result<BroadcastStream<()>, Status> {
        let events = self.events.lock().unwrap().as_ref().map(broadcast::Sender::subscribe);
        let events = events.ok_or_else(|| Status::unavailable("going away"))?;
        *self.watchers.lock().unwrap() += 1;
        Ok(BroadcastStream::new(events))
    }

    pub(super) fn note_authorization<T>(&self, request: &Request<T>) {
        let value = request.metadata().get("authorization").map(|value| value.to_str().unwrap().to_owned());
        self.authorizations.lock().unwrap().push(value);
    }

    /// Wraps a read response, marking it as stale if `stale` is set.
    pub(super) fn read<T>(&self, message: T) -> Response<T> {
        let mut response = Response::new(message);
        if let Some(millis) = *self.stale.lock().unwrap() {
            response.metadata_mut().insert(jaco_proto::STALE_HEADER, millis.into());
        }
        response
    }

    pub(super) fn check_change(&self, id: Option<RequestId>) -> Result<(), Status> {
        self.request_ids.lock().unwrap().push(id.expect("a change has a request id"));
        match self.rejections.lock().unwrap().pop_front() {
            Some(error) => Err(jaco_proto::to_status(&error)),
            None => Ok(()),
        }
    }
}
