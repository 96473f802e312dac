//! Holds what a test tells the fake daemon to answer, and what the daemon has received.

use super::*;

/// The answers of the daemon, and the requests that it received.
#[derive(Default)]
pub struct Script {
    /// Errors that the next changes get before one succeeds.
    pub refusals: Mutex<VecDeque<UserError>>,
    /// Request ids of the changes that arrived, refused ones included.
    pub request_ids: Mutex<Vec<RequestId>>,
    /// The last `apply` that arrived.
    pub applied: Mutex<Option<ApplyRequest>>,
    /// The number of dry runs of `apply` that arrived.
    pub dry_runs: Mutex<u32>,
    /// The deployment that the caller may not see.
    pub hidden: Mutex<Option<String>>,
    /// The active revisions, by deployment.
    pub active: Mutex<BTreeMap<String, GetDeploymentResponse>>,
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
    /// The latest upgrade that was requested.
    pub upgrade: Mutex<Option<Upgrade>>,
    /// The answers about volumes.
    pub volumes: Arc<FakeVolumes>,
    events: Mutex<Option<broadcast::Sender<()>>>,
    watchers: Mutex<usize>,
}

impl Script {
    /// A cluster of one node, without deployments.
    pub(super) fn new() -> Script {
        Script {
            apply: Mutex::new(apply_answer()),
            status: Mutex::new(Some(StatusResponse::default())),
            members: Mutex::new(vec![member()]),
            events: Mutex::new(Some(broadcast::channel(16).0)),
            ..Script::default()
        }
    }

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

    /// The answer to a read, marked as out of date if `stale` is set.
    pub(super) fn read<T>(&self, answer: T) -> Response<T> {
        let mut response = Response::new(answer);
        if let Some(millis) = *self.stale.lock().unwrap() {
            response.metadata_mut().insert(jaco_proto::STALE_HEADER, millis.into());
        }
        response
    }

    pub(super) fn check_change(&self, id: Option<RequestId>) -> Result<(), Status> {
        self.request_ids.lock().unwrap().push(id.expect("a change has a request id"));
        match self.refusals.lock().unwrap().pop_front() {
            Some(error) => Err(jaco_proto::to_status(&error)),
            None => Ok(()),
        }
    }
}
