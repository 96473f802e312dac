//! Defines the traits through which handlers use the rest of the daemon.
//!
//! `jacod` implements them. Handler tests use fakes, so they need neither Docker nor a second node.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use jaco_consensus::SelfCheckFinding;
use jaco_proto::v1;
use jaco_state::BoxFuture;
use jaco_types::{ImageInfo, Node, NodeId, StoreUsage, UserError};

use crate::response_stream::ResponseStream;

/// The Raft status, as this node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConsensusStatus {
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// The last log index that this node applied.
    pub index: u64,
    /// Whether this node is in contact with a quorum.
    pub quorum: bool,
    /// The voting nodes.
    pub voters: Vec<NodeId>,
    /// The non-voting nodes.
    pub learners: Vec<NodeId>,
    /// The size and quota of the cluster state.
    pub store: StoreUsage,
    /// When the leader last heard from each node, in milliseconds since the Unix epoch. Empty on followers.
    pub last_seen_ms: BTreeMap<NodeId, u64>,
    /// The nodes that this node has detected to have a clone, or to be catching up after being restored from a
    /// snapshot.
    pub findings: Vec<(NodeId, SelfCheckFinding)>,
}

/// Initializes or joins a cluster, and reports the Raft status.
pub trait Consensus: Send + Sync + 'static {
    /// Creates a new cluster with this node as its first member. The daemon then rebuilds all its components.
    fn initialize<'a>(
        &'a self,
        request: v1::InitRequest,
        actor: &'a str,
    ) -> BoxFuture<'a, Result<v1::InitResponse, UserError>>;

    /// Joins this node to an existing cluster. The daemon then rebuilds all its components.
    fn join(&self, request: v1::NodeJoinRequest) -> BoxFuture<'_, Result<v1::NodeJoinResponse, UserError>>;

    /// Returns the `host:port` at which other nodes currently reach this node.
    fn local_address(&self) -> String;

    /// Returns the current Raft status.
    fn status(&self) -> ConsensusStatus;

    /// Returns the time since this node's last contact with a quorum. Zero on a leader that a quorum still confirms.
    fn since_quorum_contact(&self) -> Duration;

    /// Returns the address of the node that this host is a clone of, or `None` if it is not a clone.
    fn cloned_from(&self) -> Option<String>;

    /// Discards this host's cluster membership, as a removed node does. The daemon then rebuilds all its components.
    fn reset(&self);

    /// Returns whether the daemon runs as a worker.
    fn is_worker(&self) -> bool {
        false
    }
}

/// Reports this daemon's health to operators.
pub trait Diagnostics: Send + Sync + 'static {
    /// Returns the status of every control loop.
    fn loops(&self) -> Vec<v1::Loop>;

    /// Returns the current log level.
    fn log_level(&self) -> String;

    /// Changes the log level until the next restart. Fails for an unknown level.
    fn set_log_level(&self, level: &str) -> Result<(), UserError>;

    /// Records the duration of an apply, whether committed or rejected, in the metrics.
    fn record_apply_duration(&self, duration: Duration);

    /// Returns the node's metrics in the OpenMetrics text format.
    fn metrics(&self) -> BoxFuture<'_, Result<String, UserError>>;

    /// Scrapes the metrics that a container on this node exposes at this address and path.
    fn replica_metrics(&self, address: SocketAddr, path: String) -> BoxFuture<'_, Result<Bytes, UserError>>;

    /// Collects the files of a debug bundle, which contain no secrets and total at most a few MiB. If some information
    /// is unavailable, a file says so.
    fn collect(&self) -> BoxFuture<'_, Vec<v1::DiagnosticFile>>;
}

/// A stream of responses from a node, which an error may terminate.
pub type Responses<T> = BoxStream<'static, Result<T, UserError>>;

/// Calls the daemons on other nodes. Each call fails with `unreachable` if the node does not respond.
pub trait OtherNodes: Send + Sync + 'static {
    /// Returns whether the given node responds at this address, or `None` if nothing accepts connections there.
    fn is_at<'a>(&'a self, _node: NodeId, _address: &'a str) -> BoxFuture<'a, Option<bool>> {
        Box::pin(std::future::ready(None))
    }

    /// Uses this address for the node from now on, regardless of the cluster state.
    fn override_address(&self, _node: NodeId, _address: String) {}

    /// Sends an encoded request. Use it through [`crate::call_node`].
    fn send_request<'a>(
        &'a self,
        node: &'a Node,
        path: &'static str,
        message: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<Bytes, UserError>>;

    /// Opens a bidirectional stream of encoded messages. Use it through [`crate::open_node_stream`].
    fn open<'a>(
        &'a self,
        node: &'a Node,
        path: &'static str,
        messages: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'a, Result<Responses<Bytes>, UserError>>;

    /// Runs [`Containers::exec`] on that node.
    fn exec(
        &self,
        node: Node,
        command: AuthorizedExec,
        messages: ExecMessages,
    ) -> BoxFuture<'_, Result<ResponseStream<v1::ExecResponse>, UserError>>;
}

/// Provides access to this node's containers, for everything that is not in the cluster state.
pub trait Containers: Send + Sync + 'static {
    /// Returns the latest health checks, start attempts and image pulls.
    fn reports(&self) -> Vec<v1::ReplicaReport>;

    /// Measures the current CPU and memory usage of the containers and the host. Takes one second, unless a recent
    /// measurement exists.
    fn measure(&self) -> BoxFuture<'_, v1::MeasureUsageResponse>;

    /// Returns, for each tag, the digest of the image that Docker Compose runs on this node. Empty if the projects have
    /// neither containers nor volumes here.
    fn compose_images<'a>(
        &'a self,
        request: &'a v1::ComposeVolumesRequest,
        has_volumes: bool,
    ) -> BoxFuture<'a, Result<BTreeMap<String, String>, UserError>>;

    /// Resolves a tag in its registry. The error describes why the lookup failed.
    fn look_up_image<'a>(&'a self, tag: &'a str) -> BoxFuture<'a, Result<ImageInfo, String>>;

    /// Imports a Docker image into this node's image store and takes ownership of it: it is removed when no revision
    /// needs it. The error describes why the import failed.
    fn store_image<'a>(&'a self, engine_reference: &'a str) -> BoxFuture<'a, Result<ImageInfo, String>>;

    /// Removes the images that JACO added to Docker and that no retained revision needs, and returns their names.
    fn clean_up_images(&self, cleanup: jaco_image_store::Cleanup) -> BoxFuture<'_, Result<Vec<String>, UserError>>;

    /// Starts a command. The responses are its output, followed by its exit code. Dropping the stream terminates the
    /// command.
    fn exec(
        &self,
        command: AuthorizedExec,
        messages: ExecMessages,
    ) -> BoxFuture<'_, Result<ResponseStream<v1::ExecResponse>, UserError>>;
}

/// Provides access to this node's WireGuard mesh and ingress (the built-in reverse proxy).
pub trait NodeNetwork: Send + Sync + 'static {
    /// Writes a worker's address records, on the leader.
    fn change_addresses(&self, worker: NodeId, request: v1::AddressRequest) -> BoxFuture<'_, Result<(), UserError>>;

    /// Measures the path to every other node. With `quick`, skips the throughput test.
    fn check_mesh(&self, quick: bool) -> BoxFuture<'_, Result<v1::CheckMeshResponse, UserError>>;

    /// Tests a connection to an address from a container's network.
    fn try_connection(
        &self,
        request: v1::TryConnectionRequest,
    ) -> BoxFuture<'_, Result<v1::TryConnectionResponse, UserError>>;

    /// Waits, with a timeout, until the ingress has applied the routes as of this Raft log index.
    fn routes_applied(&self, index: u64) -> BoxFuture<'_, ()>;

    /// Waits up to `timeout` until the ingress has no in-flight requests to a container on another node.
    fn withdraw(&self, container_id: String, timeout: Duration) -> BoxFuture<'_, ()>;
}

/// The client's messages after the first one, which starts the command. The command's standard input is closed when the
/// stream ends.
pub type ExecMessages = BoxStream<'static, v1::ExecRequest>;

/// An authorized `Deploy.Exec` call.
#[derive(Debug, Clone, PartialEq)]
pub struct AuthorizedExec {
    /// The node that serves the call.
    pub node: NodeId,
    /// The container or service that the call operates on.
    pub subject: Subject,
    /// The operator's name.
    pub identity: String,
    /// The request. For a container, its target is the replica ID.
    pub start: v1::ExecStart,
}

/// The container or service that an [`AuthorizedExec`] operates on.
#[derive(Debug, Clone, PartialEq)]
#[allow(missing_docs)]
pub enum Subject {
    /// A replica's container, by its Docker container ID.
    Container(String),
    /// A new container of this service.
    Service { deployment: jaco_types::DeploymentName, revision: u64, service: jaco_types::ServiceName },
}
