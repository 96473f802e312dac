//! Serves the gRPC API. Handlers validate a request, call the control plane or read a view, and convert the result.
//!
//! - Handlers contain no policy. [`Api`] holds their dependencies, and the traits in [`daemon`] connect them to the
//!   rest of the daemon.
//! - [`serve`] runs a listener until it is stopped, then gives in-flight calls a grace period to finish.
//! - [`access::authorizer`] authenticates and authorizes every caller before a handler runs, using the table in
//!   [`access::calls`].
//! - Every error is returned as the same typed status ([`jaco_proto::to_status`]).

mod access;
mod alerts;
mod apply;
mod audit;
mod backup;
mod backups;
mod blobs;
mod builds;
mod caller;
mod certificates;
mod clone_status;
mod cluster;
mod connections;
mod daemon;
mod dashboard;
mod deploy;
mod diff;
mod exec;
mod failover;
mod git;
mod image_updates;
mod images;
mod keys;
mod limits;
mod logins;
mod logs;
mod long_calls;
mod membership;
mod monitoring;
mod networks;
mod node;
mod node_progress;
mod node_requests;
mod offload;
mod peer_port;
mod peer_service;
mod pins;
mod read;
mod readdress;
mod reboots;
mod redact;
mod render;
mod renewal;
mod replica_reports;
mod request_id;
mod resource_usage;
mod response_stream;
mod sandboxes;
mod scheduler;
mod scrape;
mod secrets;
mod serve;
mod site;
mod sso;
mod status_watch;
#[cfg(test)]
mod tests;
mod token_scope;
mod tokens;
mod upgrades;
mod volumes;
mod watch;

use std::sync::Arc;

use jaco_controlplane::{Deployments, Enrollment};
use jaco_state::{Store, View};
use jaco_types::{ErrorCode, Hostname, NodeId, UserError};
use tokio_util::task::TaskTracker;

use access::call_limits::CallLimits;
use replica_reports::ReportCache;

pub use access::quorum::{PARTITION_TIMEOUT, has_quorum};
pub use clone_status::{UNCONFIRMED_MESSAGE, clone_error};
pub use connections::tls_listener::PortLimits;
pub use daemon::{
    AuthorizedExec, Consensus, ConsensusStatus, Containers, Diagnostics, ExecMessages, NodeNetwork, OtherNodes,
    Responses, Subject,
};
pub use images::{complete_images, keep_image, read_image_blob};
pub use limits::{AnonymousLimits, IdentityLimits, Limits};
pub use node_requests::{call_node, open_node_stream};
pub use peer_port::serve_nodes;
pub use peer_service::{InternalApi, InternalParts};
pub use response_stream::ResponseStream;
pub use scrape::OPENMETRICS;
pub use serve::{ServeError, serve_tls, serve_unix};
pub use site::Site;

/// The state that all handlers share. Cheap to clone.
#[derive(Clone)]
pub struct Api {
    inner: Arc<Inner>,
}

/// The dependencies of an [`Api`].
pub struct Parts {
    /// The replicated store.
    pub store: Arc<dyn Store>,
    /// Applies, rolls back and deletes deployments.
    pub deployments: Deployments,
    /// Initializes or joins a cluster, and reports the Raft status.
    pub consensus: Arc<dyn Consensus>,
    /// Enrolls nodes and operators. `None` until the node belongs to a cluster.
    pub enrollment: Option<Enrollment>,
    /// The blob store for project files. `None` until the node belongs to a cluster.
    pub blobs: Option<Arc<jaco_project_store::Blobs>>,
    /// The image store. `None` until the node belongs to a cluster.
    pub images: Option<Arc<jaco_image_store::Images>>,
    /// Manages repository backups. `None` until the node belongs to a cluster.
    pub backups: Option<jaco_backup::Backups>,
    /// Manages alerts. `None` until the node belongs to a cluster.
    pub alerts: Option<jaco_alerts::Alerts>,
    /// Manages floating IPs and DNS records. `None` until the node belongs to a cluster.
    pub failover: Option<jaco_failover::Failover>,
    /// Manages Git sources. `None` until the node belongs to a cluster.
    pub git: Option<Arc<jaco_git::GitSources>>,
    /// Manages single sign-on. `None` until the node belongs to a cluster.
    pub sso: Option<Arc<jaco_sso::Sso>>,
    /// Manages sandboxes. `None` until the node belongs to a cluster.
    pub sandboxes: Option<jaco_sandboxes::Sandboxes>,
    /// This daemon's control loops, log level and metrics.
    pub diagnostics: Arc<dyn Diagnostics>,
    /// The client for the daemons on other nodes.
    pub other_nodes: Arc<dyn OtherNodes>,
    /// The containers of this node.
    pub containers: Arc<dyn Containers>,
    /// Stores this node's logs, and searches the logs of all nodes.
    pub logs: jaco_logs::Logs,
    /// This node's resource usage history for the last month.
    pub history: Arc<jaco_usage::History>,
    /// Detects cluster problems.
    pub problem_detector: Arc<jaco_problems::ProblemDetector>,
    /// Builds images on this node.
    pub builder: Arc<jaco_builds::Builder>,
    /// The volumes of this node.
    pub volumes: jaco_volumes::Volumes,
    /// The mesh and the ingress of this node.
    pub network: Arc<dyn NodeNetwork>,
    /// The limits on client requests.
    pub limits: Limits,
    /// Ports the daemon itself listens on; a manifest may not publish them.
    pub reserved_ports: Vec<u16>,
    /// This node's ID.
    pub node: NodeId,
    /// This node's host name.
    pub hostname: Hostname,
    /// The daemon's version.
    pub version: String,
}

impl Parts {
    fn blobs(&self) -> Result<&Arc<jaco_project_store::Blobs>, UserError> {
        self.blobs.as_ref().ok_or_else(uninitialized)
    }

    fn images(&self) -> Result<&Arc<jaco_image_store::Images>, UserError> {
        self.images.as_ref().ok_or_else(uninitialized)
    }

    fn backups(&self) -> Result<&jaco_backup::Backups, UserError> {
        self.backups.as_ref().ok_or_else(uninitialized)
    }

    fn alerts(&self) -> Result<&jaco_alerts::Alerts, UserError> {
        self.alerts.as_ref().ok_or_else(uninitialized)
    }

    fn failover(&self) -> Result<&jaco_failover::Failover, UserError> {
        self.failover.as_ref().ok_or_else(uninitialized)
    }

    fn git(&self) -> Result<&jaco_git::GitSources, UserError> {
        self.git.as_deref().ok_or_else(uninitialized)
    }

    fn sso(&self) -> Result<&jaco_sso::Sso, UserError> {
        self.sso.as_deref().ok_or_else(uninitialized)
    }

    fn sandboxes(&self) -> Result<&jaco_sandboxes::Sandboxes, UserError> {
        self.sandboxes.as_ref().ok_or_else(uninitialized)
    }

    fn enrollment(&self) -> Result<&Enrollment, UserError> {
        self.enrollment.as_ref().ok_or_else(uninitialized)
    }
}

struct Inner {
    parts: Parts,
    call_limits: Arc<CallLimits>,
    log_stream_permits: Arc<tokio::sync::Semaphore>,
    exec_permits: Arc<tokio::sync::Semaphore>,
    backups: Arc<tokio::sync::Semaphore>,
    /// One permit for each CPU, for [`Api::offload`].
    cpu_permits: Arc<tokio::sync::Semaphore>,
    /// Limits concurrent [`Api::offload_change`] calls.
    change_permits: Arc<tokio::sync::Semaphore>,
    /// Backup and build tasks. Each one stops when its client disconnects.
    tasks: TaskTracker,
    reports: ReportCache,
    history_lock: Arc<tokio::sync::Mutex<()>>,
}

impl Api {
    /// Builds the API from its parts.
    pub fn new(parts: Parts) -> Self {
        let permits = |max| Arc::new(tokio::sync::Semaphore::new(max));
        let log_stream_permits = permits(parts.limits.log_streams);
        let backups = permits(parts.limits.backups);
        let exec_permits = permits(parts.limits.execs);
        let call_limits = Arc::new(CallLimits::new(&parts.limits));
        Api {
            inner: Arc::new(Inner {
                parts,
                call_limits,
                log_stream_permits,
                exec_permits,
                backups,
                cpu_permits: permits(std::thread::available_parallelism().map_or(1, usize::from)),
                change_permits: permits(offload::MAX_CONCURRENT_CHANGES),
                tasks: TaskTracker::new(),
                reports: ReportCache::default(),
                history_lock: Arc::default(),
            }),
        }
    }

    /// Returns the per-caller limits, which all listeners share.
    fn call_limits(&self) -> &Arc<CallLimits> {
        &self.inner.call_limits
    }

    fn parts(&self) -> &Parts {
        &self.inner.parts
    }

    /// Returns this node's applied state, for reads. Fails until the node belongs to a cluster.
    fn view(&self) -> Result<View, UserError> {
        let view = self.parts().store.view();
        if view.cluster().is_some() { Ok(view) } else { Err(uninitialized()) }
    }

    /// Returns a linearizable view, which includes every transaction acknowledged before the call. Required wherever
    /// the state may cause a call to be rejected.
    async fn linearizable_view(&self) -> Result<View, UserError> {
        self.view()?;
        self.parts().store.linearizable_view().await.map_err(|error| error.user_error())
    }
}

fn uninitialized() -> UserError {
    UserError::new(
        ErrorCode::ClusterUninitialized,
        "this node is not part of a cluster yet; create one with `jaco cluster init`, or join one with `jaco node \
         join`",
    )
}
