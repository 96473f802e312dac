//! Defines the components of one cycle (one run of the daemon between membership changes), grouped by build stage.

use std::net::TcpListener;
use std::os::unix::net::UnixListener;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use jaco_alerts::Alerts;
use jaco_backup::Backups;
use jaco_builds::Builder;
use jaco_client::NodeClient;
use jaco_controlplane::{Deployments, Enrollment, Scheduling, SessionTable};
use jaco_data_plane::DataPlane;
use jaco_failover::Failover;
use jaco_image_store::Images;
use jaco_ingress::RouteFeed;
use jaco_logs::Logs;
use jaco_network::{Discovery, ResolverLink};
use jaco_problems::ProblemDetector;
use jaco_project_store::Blobs;
use jaco_proto::v1;
use jaco_runtime::{LeaseHandle, Runtime};
use jaco_sandboxes::Sandboxes;
use jaco_state::{Clock, Store};
use jaco_task::Supervisor;
use jaco_types::NodeId;
use jaco_usage::History;
use jaco_volumes::Volumes;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::config::Config;
use crate::listeners::Listeners;
use crate::metrics::{ApplyDuration, Metrics, Revocations};
use crate::node_store::NodeStore;
use crate::other_nodes::OtherDaemons;
use crate::stored_logs::LocalLogs;
use crate::trust::Trust;
use crate::{dashboard_site, data_plane, failed_requests};

/// All components behind the API. Only the store runs without a supervised task.
pub(super) struct Parts {
    pub(super) base: Base,
    pub(super) control_plane: ControlPlane,
    pub(super) workload: Workload,
    pub(super) data: Data,
    pub(super) frontend: Frontend,
    pub(super) monitoring: Monitoring,
    /// `None` until the node is part of a cluster.
    pub(super) cluster: Option<ClusterParts>,
    pub(super) control_socket: UnixListener,
    pub(super) listeners: Listeners,
}

/// The dependencies of nearly every other component.
pub(super) struct Base {
    pub(super) config: Config,
    pub(super) node: NodeId,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) node_store: NodeStore,
    /// Only a manager has one.
    pub(super) raft_thread: Option<jaco_consensus::RaftThread>,
    /// The same store, for components that are unaware of consensus.
    pub(super) store: Arc<dyn Store>,
    pub(super) peers: OtherDaemons,
    pub(super) proxies: jaco_http_client::Proxies,
    /// Owns all tasks of the cycle.
    pub(super) supervisor: Supervisor,
    /// Canceled when the node is initialized or joins a cluster.
    pub(super) rebuild: CancellationToken,
    /// Canceled when the leader reports that this node was promoted or demoted.
    pub(super) role_changed: CancellationToken,
    /// Canceled when the leader reports that this node was removed, or when an operator resets this clone.
    pub(super) removed: CancellationToken,
}

/// The data plane, the sources of its tables, and the channels through which it passes requests to the daemon.
pub(super) struct Frontend {
    pub(super) data_plane: Arc<DataPlane>,
    /// `None` until the node is part of a cluster.
    pub(super) connection: Option<Arc<data_plane::Connection>>,
    pub(super) routes: Arc<RouteFeed>,
    pub(super) resolver: ResolverLink,
    pub(super) failed_requests: failed_requests::Queue,
    pub(super) dashboard_requests: dashboard_site::Queue,
    /// Accepts the requests for sandboxes.
    pub(super) gateway: Arc<TcpListener>,
}

/// What the node stores in its data directory, other than the cluster state.
pub(super) struct Data {
    pub(super) blobs: Arc<Blobs>,
    pub(super) builder: Arc<Builder>,
    pub(super) images: Arc<Images>,
    pub(super) logs: Logs,
    /// The same logs, as used by `jaco_runtime` and the sandboxes.
    pub(super) local_logs: Arc<LocalLogs>,
    pub(super) history: Arc<History>,
}

/// This node's containers, with their networks and volumes.
pub(super) struct Workload {
    pub(super) runtime: Arc<Runtime>,
    pub(super) discovery: Arc<Discovery>,
    pub(super) volumes: Volumes,
    /// This node's lease from the leader for running exclusive replicas, which must never run on two nodes at once.
    pub(super) lease: LeaseHandle,
}

/// The components that change deployments and schedule their replicas.
pub(super) struct ControlPlane {
    pub(super) deployments: Deployments,
    pub(super) scheduling: Scheduling,
    /// The sessions (heartbeat connections) of all nodes, while this node is the leader.
    pub(super) sessions: SessionTable,
}

/// The components that report the health of the node and the cluster.
pub(super) struct Monitoring {
    /// The latest sample of this node's disks and routes, for the problem detector.
    pub(super) node_health: watch::Sender<v1::Vitals>,
    pub(super) detector: Arc<ProblemDetector>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) applies: ApplyDuration,
    pub(super) revocations: Revocations,
    /// Set while the API is serving.
    pub(super) ready: Arc<AtomicBool>,
}

/// The components that only a cluster member has.
pub(super) struct ClusterParts {
    pub(super) trust: Trust,
    /// Connects to other nodes.
    pub(super) node_client: NodeClient,
    pub(super) enrollment: Enrollment,
    pub(super) sandboxes: Sandboxes,
    pub(super) alerts: Alerts,
    pub(super) failover: Failover,
    pub(super) git: Arc<jaco_git::GitSources>,
    pub(super) sso: Arc<jaco_sso::Sso>,
    pub(super) backups: Backups,
}
