//! Holds the parts of one cycle, in groups by subject. Each group is one stage of the build.

use std::net::TcpListener;
use std::os::unix::net::UnixListener;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use jaco_alerts::Alerts;
use jaco_backup::Backups;
use jaco_builds::Builder;
use jaco_client::NodeClient;
use jaco_consensus::ReplicatedStore;
use jaco_controlplane::{Deployments, Enrolment, Scheduling, SessionTable};
use jaco_image_store::Images;
use jaco_ingress::Ingress;
use jaco_logs::Logs;
use jaco_network::Discovery;
use jaco_problems::Lookout;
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
use crate::other_nodes::OtherDaemons;
use crate::stored_logs::OwnLogs;
use crate::trust::Trust;
use crate::{dashboard_site, failed_requests};

/// All parts behind the API. Only the ingress and the store run without a task of the supervisor.
pub(super) struct Parts {
    pub(super) base: Base,
    pub(super) control_plane: ControlPlane,
    pub(super) workload: Workload,
    pub(super) data: Data,
    pub(super) entrance: Entrance,
    pub(super) monitoring: Monitoring,
    /// Absent until the node belongs to a cluster.
    pub(super) cluster: Option<ClusterParts>,
    pub(super) control_socket: UnixListener,
    pub(super) listeners: Listeners,
}

/// What nearly every other part needs.
pub(super) struct Base {
    pub(super) config: Config,
    pub(super) node: NodeId,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) replicated_store: ReplicatedStore,
    /// The same store, for the parts that know nothing of consensus.
    pub(super) store: Arc<dyn Store>,
    pub(super) others: OtherDaemons,
    pub(super) proxies: jaco_http_client::Proxies,
    /// Owns all tasks of the cycle.
    pub(super) supervisor: Supervisor,
    /// Cancelled when the node was initialised, or has joined a cluster.
    pub(super) rebuild: CancellationToken,
    /// Cancelled when the leader has reported that this node was removed, or an operator has reset this copy of it.
    pub(super) removed: CancellationToken,
}

/// The ingress, and the ways on which it hands requests to the daemon.
pub(super) struct Entrance {
    pub(super) ingress: Arc<Ingress>,
    pub(super) failed_requests: failed_requests::Queue,
    pub(super) dashboard_requests: dashboard_site::Queue,
    /// Takes the requests for sandboxes.
    pub(super) gateway: Arc<TcpListener>,
}

/// What the node keeps in its data directory beside the store.
pub(super) struct Data {
    pub(super) blobs: Arc<Blobs>,
    pub(super) builder: Arc<Builder>,
    pub(super) images: Arc<Images>,
    pub(super) logs: Logs,
    /// The same logs, as the runtime and the sandboxes use them.
    pub(super) own_logs: Arc<OwnLogs>,
    pub(super) history: Arc<History>,
}

/// The containers of this node, with their networks and volumes.
pub(super) struct Workload {
    pub(super) runtime: Arc<Runtime>,
    pub(super) discovery: Arc<Discovery>,
    pub(super) volumes: Volumes,
    /// This node's right to run exclusive replicas.
    pub(super) lease: LeaseHandle,
}

/// What changes deployments, and places their replicas.
pub(super) struct ControlPlane {
    pub(super) deployments: Deployments,
    pub(super) scheduling: Scheduling,
    /// Sessions of all nodes, while this one leads.
    pub(super) sessions: SessionTable,
}

/// What shows how the node and the cluster are doing.
pub(super) struct Monitoring {
    /// The last sample of this node's disks and routes, for the lookout.
    pub(super) vitals: watch::Sender<v1::Vitals>,
    pub(super) lookout: Arc<Lookout>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) applies: ApplyDuration,
    pub(super) revocations: Revocations,
    /// Set while the API answers.
    pub(super) ready: Arc<AtomicBool>,
}

/// The parts that only a node of a cluster has.
pub(super) struct ClusterParts {
    pub(super) trust: Trust,
    /// Connects to other nodes.
    pub(super) dialer: NodeClient,
    pub(super) enrolment: Enrolment,
    pub(super) sandboxes: Sandboxes,
    pub(super) alerts: Alerts,
    pub(super) backups: Backups,
}
