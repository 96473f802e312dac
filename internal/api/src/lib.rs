//! Serves the gRPC API: handlers check a request, call the control plane or read a view, and convert the result.
//!
//! - Handlers hold no policy. [`Api`] has what they need; the rest of the daemon comes in through the small traits of [`ports`].
//! - [`serve`] answers on a listener until it is stopped, then gives running calls some time to finish.
//! - [`access::authorizer`] identifies and authorises every caller before a handler runs, by the table in [`access`].
//! - Every error leaves as the same typed status ([`jaco_proto::to_status`]).

mod access;
mod answer_stream;
mod audit;
mod backup;
mod caller;
mod cluster;
mod connections;
mod deploy;
mod exec;
mod keys;
mod limits;
mod logs;
mod manifest;
mod membership;
mod node;
mod peer_service;
mod ports;
mod read;
mod redact;
mod render;
mod renewal;
mod replica_reports;
mod resource_usage;
mod serve;
mod status_watch;
#[cfg(test)]
mod tests;
mod tokens;
mod watch;

use std::sync::Arc;

use jaco_controlplane::{Deployments, Enrolment};
use jaco_proto::to_status;
use jaco_state::{Store, View};
use jaco_types::{ErrorCode, Hostname, NodeId, UserError};
use tokio_util::task::TaskTracker;
use tonic::Status;

use access::call_limits::CallLimits;
use replica_reports::KeptReports;

pub use access::authorizer::CUT_OFF_AFTER;
pub use answer_stream::AnswerStream;
pub use connections::tls_listener::PortLimits;
pub use exec::{CommandRunner, ExecMessages, ReplicaCommand};
pub use limits::{AnonymousLimits, IdentityLimits, Limits};
pub use peer_service::{InternalApi, InternalParts, NodeCaller, NodeLogs, SessionHost, serve_nodes};
pub use ports::{
    Consensus, ConsensusStatus, Diagnostics, LogLevels, LogOptions, LogSource, LoopStatus, Loops, OtherNodes,
    OwnReplicas, ReplicaLogLine, Timings,
};
pub use serve::{ServeError, serve_tls, serve_unix};

/// The state that all handlers share. Cheap to clone.
#[derive(Clone)]
pub struct Api {
    inner: Arc<Inner>,
}

/// The parts that an [`Api`] is built from.
pub struct Parts {
    /// The replicated store.
    pub store: Arc<dyn Store>,
    /// Apply, rollback and delete.
    pub deployments: Deployments,
    /// Starts or joins a cluster, and reports the state of consensus.
    pub consensus: Arc<dyn Consensus>,
    /// Admits nodes and operators. Absent until the node belongs to a cluster.
    pub enrolment: Option<Enrolment>,
    /// The daemon's loops.
    pub loops: Arc<dyn Loops>,
    /// Records how long applies take.
    pub timings: Arc<dyn Timings>,
    /// The daemon's log level.
    pub log_levels: Arc<dyn LogLevels>,
    /// Collects the files that show what is wrong with this node.
    pub diagnostics: Arc<dyn Diagnostics>,
    /// The daemons of other nodes.
    pub other_nodes: Arc<dyn OtherNodes>,
    /// Facts about this node's replicas that are never committed.
    pub own_replicas: Arc<dyn OwnReplicas>,
    /// Containers' logs.
    pub logs: Arc<dyn LogSource>,
    /// Commands in containers.
    pub commands: Arc<dyn CommandRunner>,
    /// Limits on what clients may ask for.
    pub limits: Limits,
    /// Ports the daemon itself listens on; a manifest may not publish them.
    pub reserved_ports: Vec<u16>,
    /// This node.
    pub node: NodeId,
    /// This node's name.
    pub hostname: Hostname,
    /// The daemon's version.
    pub version: &'static str,
}

impl Parts {
    fn enrolment(&self) -> Result<&Enrolment, UserError> {
        self.enrolment.as_ref().ok_or_else(uninitialized)
    }
}

struct Inner {
    parts: Parts,
    call_limits: Arc<CallLimits>,
    log_streams: Arc<tokio::sync::Semaphore>,
    exec_sessions: Arc<tokio::sync::Semaphore>,
    backups: Arc<tokio::sync::Semaphore>,
    /// The tasks of log streams and backups. Each ends when its client goes away.
    sessions: TaskTracker,
    reports: KeptReports,
}

impl Api {
    /// Builds the API from its parts.
    pub fn new(parts: Parts) -> Self {
        let places = |most| Arc::new(tokio::sync::Semaphore::new(most));
        let (log_streams, backups) = (places(parts.limits.log_streams), places(parts.limits.backups));
        let exec_sessions = places(parts.limits.exec_sessions);
        let call_limits = Arc::new(CallLimits::new(&parts.limits));
        let sessions = TaskTracker::new();
        Api {
            inner: Arc::new(Inner {
                parts,
                call_limits,
                log_streams,
                exec_sessions,
                backups,
                sessions,
                reports: KeptReports::default(),
            }),
        }
    }

    /// The limits for each caller, over all listeners.
    fn call_limits(&self) -> &Arc<CallLimits> {
        &self.inner.call_limits
    }

    fn parts(&self) -> &Parts {
        &self.inner.parts
    }

    /// The state that this node has applied, for reads. Refused until the node belongs to a cluster.
    fn view(&self) -> Result<View, Status> {
        let view = self.parts().store.view();
        if view.cluster().is_some() { Ok(view) } else { Err(to_status(&uninitialized())) }
    }

    /// A view with every transaction acknowledged before the call. Needed wherever a call may be refused because of the state.
    async fn current_view(&self) -> Result<View, Status> {
        self.view()?;
        self.parts().store.linearizable_view().await.map_err(|error| to_status(&error.user_error()))
    }
}

fn uninitialized() -> UserError {
    UserError::new(
        ErrorCode::ClusterUninitialized,
        "this node does not belong to a cluster yet: start one with `jaco cluster init`, or have it join one with `jaco node join`",
    )
}
