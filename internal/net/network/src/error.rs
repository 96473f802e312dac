//! Defines the errors of this node's network setup, and maps each to its error code and details.

use std::io;
use std::path::PathBuf;

use ipnet::Ipv4Net;
use jaco_runtime::NetworkError;
use jaco_runtime::engine::EngineError;
use jaco_types::{ErrorCode, NetworkScope, UserError};
use tokio::task::JoinError;
use tokio::time::error::Elapsed;

use crate::firewall::FirewallError;

/// Maximum number of host routes listed in an error.
const MAX_LISTED_ROUTES: usize = 5;

/// Why this node cannot allocate addresses.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AddressError {
    #[error("no free address left in mesh_cidr {0}; remove a node")]
    MeshExhausted(Ipv4Net),
    #[error(
        "address pool {pool} has no free subnet for network {scope}{}; delete deployments, or add a pool with \
         `jaco cluster set extra_ipam_pools=RANGE`",
        routed_elsewhere(.host_routes)
    )]
    PoolExhausted { pool: String, scope: NetworkScope, host_routes: Vec<Ipv4Net> },
}

fn routed_elsewhere(host_routes: &[Ipv4Net]) -> String {
    if host_routes.is_empty() {
        return String::new();
    }
    let listed: Vec<String> = host_routes.iter().take(MAX_LISTED_ROUTES).map(ToString::to_string).collect();
    format!(", and host routes overlap part of the pool ({})", listed.join(", "))
}

/// Why this node's containers cannot be isolated from other networks. No container starts while this is the case.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IsolationError {
    #[error("cannot read the host's routes: {0}")]
    Routes(io::Error),
    #[error(
        "the DNS resolver cannot listen on port {port}: {error}; stop the process that uses the port (`ss -lntup \
         sport = :{port}`), or set dns.port in jacod.yaml"
    )]
    Resolver { port: u16, error: io::Error },
    #[error(transparent)]
    Firewall(#[from] FirewallError),
    #[error("cannot set up the network")]
    TaskFailed(#[from] JoinError),
}

/// Why this node cannot join or check the WireGuard mesh.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MeshError {
    #[error("cannot load or save the mesh key: {0}")]
    Key(io::Error),
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error("cannot check the mesh")]
    Check(#[source] io::Error),
}

/// Why a container's bridges, addresses or `resolv.conf` cannot be set up.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BridgeError {
    #[error("the replica's revision no longer exists")]
    RevisionGone,
    #[error("Docker network {name:?} already exists and is not this cluster's network {scope}; remove or rename it")]
    ForeignNetwork { name: String, scope: NetworkScope },
    #[error(transparent)]
    Address(AddressError),
    #[error("network {scope} cannot have IPv6 on this node: {error}")]
    Ipv6 { scope: NetworkScope, error: io::Error },
    #[error("subnet {key} was freed concurrently")]
    SubnetFreed { key: String },
    #[error("network {scope} has no free address in {range} on this node; add a node, or run fewer replicas")]
    SubnetFull { scope: NetworkScope, range: Ipv4Net },
    #[error("cannot write {}: {error}", .path.display())]
    ResolverFile { path: PathBuf, error: io::Error },
    #[error("cannot remove orphaned bridges from the host")]
    OrphanedBridges(#[source] io::Error),
}

/// Why a sandbox network cannot be set up.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SandboxError {
    #[error("this node is not part of a cluster")]
    NoCluster,
    #[error(
        "sandboxes on this node cannot be isolated from each other; run `modprobe br_netfilter` and `sysctl \
         net.bridge.bridge-nf-call-iptables=1`"
    )]
    NoBridgeFilter,
    #[error("no private address range is free for a sandbox bridge")]
    NoFreeRange,
    #[error("cannot read the host's routes")]
    Routes(#[source] io::Error),
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// Why neither the daemon nor the network helper (`jacod network-helper`) could execute a request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HelperError {
    #[error(
        "{daemon_error}, and the network helper is not responding ({error}); run `systemctl start jaco-network.socket`"
    )]
    NoResponse { daemon_error: io::Error, error: io::Error },
    /// The reason that the helper returned.
    #[error("{0}")]
    Failed(String),
}

/// Why a control loop pass could not set the routes or DNAT rules inside every container.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ContainerError {
    #[error(transparent)]
    Helper(HelperError),
    #[error(transparent)]
    TimedOut(Elapsed),
}

/// Why a control loop pass failed and will be retried soon. The messages are logged, and some also appear in the node
/// status.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoopError {
    /// An [`IsolationError`] with its error code, which appears in the log.
    #[error(transparent)]
    Isolation(UserError),
    /// The reason from the node status.
    #[error("{0}")]
    Mesh(String),
    #[error("Docker's firewall rules may drop traffic between nodes: {0}")]
    AcceptRules(HelperError),
    #[error("cannot read net.ipv4.ip_forward: {0}")]
    Forwarding(io::Error),
    #[error(transparent)]
    Bridges(NetworkError),
    #[error("Docker has not finished all network changes yet")]
    BridgesUnfinished,
    #[error("a container with multiple networks may be unable to reach other nodes: {0}")]
    ContainerRoutes(ContainerError),
    #[error("a container may keep connecting to the stale address of a replaced container: {0}")]
    Redirects(ContainerError),
    #[error(transparent)]
    Probe(io::Error),
    #[error("a node is not responding over the mesh")]
    UnresponsivePeer,
}

impl From<IsolationError> for LoopError {
    fn from(error: IsolationError) -> Self {
        LoopError::Isolation(error.into())
    }
}

impl From<AddressError> for UserError {
    fn from(error: AddressError) -> Self {
        UserError::new(ErrorCode::SubnetPoolExhausted, error.to_string())
    }
}

impl From<IsolationError> for UserError {
    fn from(error: IsolationError) -> Self {
        let text = error.to_string();
        match error {
            IsolationError::Routes(_)
            | IsolationError::Resolver { .. }
            | IsolationError::Firewall(FirewallError::Rejected(_)) => {
                UserError::new(ErrorCode::IsolationUnavailable, text)
            }
            IsolationError::Firewall(FirewallError::SelfTest) => {
                UserError::new(ErrorCode::IsolationSelfTestFailed, text)
            }
            IsolationError::TaskFailed(reason) => UserError::internal(text, reason),
        }
    }
}

impl From<MeshError> for UserError {
    fn from(error: MeshError) -> Self {
        let text = error.to_string();
        match error {
            MeshError::Key(reason) | MeshError::Check(reason) => UserError::internal(text, reason),
            MeshError::Address(error) => error.into(),
        }
    }
}

/// Also decides whether the replica waits (`NotReady`) or fails (`Failed`).
impl From<BridgeError> for NetworkError {
    fn from(error: BridgeError) -> Self {
        use NetworkError::{Failed, NotReady};

        let text = error.to_string();
        match error {
            BridgeError::RevisionGone => NotReady(UserError::new(ErrorCode::RevisionNotFound, text)),
            BridgeError::SubnetFreed { .. } => NotReady(UserError::new(ErrorCode::Conflict, text)),
            BridgeError::ResolverFile { error, .. } if error.kind() == io::ErrorKind::StorageFull => {
                NotReady(UserError::new(ErrorCode::DiskFull, text))
            }
            BridgeError::ResolverFile { .. } => NotReady(UserError::new(ErrorCode::Internal, text)),
            BridgeError::ForeignNetwork { .. } | BridgeError::Ipv6 { .. } => {
                Failed(UserError::new(ErrorCode::DockerError, text))
            }
            BridgeError::Address(error) => Failed(error.into()),
            BridgeError::SubnetFull { .. } => Failed(UserError::new(ErrorCode::SubnetPoolExhausted, text)),
            BridgeError::OrphanedBridges(reason) => Failed(UserError::internal(text, reason)),
        }
    }
}

impl From<SandboxError> for UserError {
    fn from(error: SandboxError) -> Self {
        let text = error.to_string();
        match error {
            SandboxError::NoCluster | SandboxError::NoBridgeFilter | SandboxError::NoFreeRange => {
                UserError::new(ErrorCode::IsolationUnavailable, text)
            }
            SandboxError::Routes(reason) => UserError::internal(text, reason),
            SandboxError::Engine(error) => error.into(),
        }
    }
}

impl From<HelperError> for UserError {
    fn from(error: HelperError) -> Self {
        UserError::new(ErrorCode::Internal, error.to_string())
    }
}
