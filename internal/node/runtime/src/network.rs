//! Defines this crate's interface to the component that manages the node's networks.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use jaco_state::BoxFuture;
use jaco_types::{DeploymentSpec, NetworkName, ReplicaDesired, UserError};
use tokio::sync::watch;

use crate::engine::{Container, EngineError};

/// The suffix of the `resolv.conf` files that [`Networks::assign`] returns. It distinguishes them from files that a
/// compose file mounts.
pub const RESOLV_CONF_SUFFIX: &str = ".jaco-resolv.conf";
/// The path at which `resolv.conf` is mounted in a container.
pub(crate) const RESOLV_CONF: &str = "/etc/resolv.conf";

/// The networks of this node.
pub trait Networks: Send + Sync + 'static {
    /// Ensures that the replica's networks exist, are isolated and have DNS. Called before each container creation and
    /// start.
    fn prepare<'a>(
        &'a self,
        replica: &'a ReplicaDesired,
        spec: &'a DeploymentSpec,
    ) -> BoxFuture<'a, Result<(), NetworkError>>;

    /// Allocates the IP addresses for a new container of the replica. Its networks must be prepared.
    fn assign(&self, replica: &ReplicaDesired, spec: &DeploymentSpec) -> Result<Addressing, NetworkError>;

    /// Receives all of the cluster's containers on this node. Called before the steps of each plan start.
    fn sync_containers(&self, containers: &BTreeMap<String, Container>);

    /// Watches the status of the networks, which is `None` until it is known.
    fn status(&self) -> watch::Receiver<Option<NetworkStatus>>;
}

/// The IP addresses and DNS resolver of a new container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Addressing {
    /// The container's IP address in each network.
    pub addresses: BTreeMap<NetworkName, Ipv4Addr>,
    /// The range of each network that has IPv6.
    pub ipv6: BTreeMap<NetworkName, jaco_types::Ipv6Range>,
    /// The host path of the file to mount as `/etc/resolv.conf`.
    pub resolv_conf: Option<String>,
    /// The address of the cluster's DNS resolver in the container's first network.
    pub resolver: Option<Ipv4Addr>,
}

/// The state of a node's networks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NetworkStatus {
    /// The current problems, with their reasons.
    pub problems: BTreeMap<NetworkProblem, String>,
    /// Incremented when existing containers are assigned new addresses, for which Docker sends no container event.
    pub reconnections: u64,
}

/// A kind of problem with a node's networks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NetworkProblem {
    /// The firewall rules are not in effect. This is the only problem that prevents containers from starting.
    Isolation,
    /// The WireGuard mesh device or its routes cannot be set up.
    Mesh,
    /// Other nodes do not respond over the mesh.
    MeshPeers,
    /// Most other nodes do not respond over the mesh.
    MeshIsolated,
    /// Packet loss to most other nodes is high.
    PacketLoss,
    /// IP forwarding is disabled in the kernel.
    Forwarding,
    /// Another firewall drops forwarded packets.
    ForwardDrops,
    /// Another process has deleted Docker's firewall chains.
    EngineFirewall,
    /// Docker's rules or the host firewall may drop the cluster's packets.
    HostFirewall,
    /// A container with several networks lacks routes.
    ContainerRoutes,
    /// The DNAT rules that redirect a moved replica's old address to its new one may be missing.
    Redirects,
}

impl NetworkProblem {
    /// Whether a node reports this problem only from feature level [`jaco_types::ClusterMeta::CONDITIONS_LEVEL`].
    pub(crate) fn needs_conditions(self) -> bool {
        [Self::MeshIsolated, Self::PacketLoss, Self::Forwarding, Self::ForwardDrops, Self::EngineFirewall]
            .contains(&self)
    }

    /// All problems, each with its key in the `details` map of the node's status.
    pub const KEYS: [(NetworkProblem, &str); 11] = [
        (NetworkProblem::Isolation, jaco_types::ISOLATION_DETAIL),
        (NetworkProblem::Mesh, jaco_types::MESH_DETAIL),
        (NetworkProblem::MeshPeers, jaco_types::MESH_PEERS_DETAIL),
        (NetworkProblem::MeshIsolated, jaco_types::MESH_ISOLATED_DETAIL),
        (NetworkProblem::PacketLoss, jaco_types::PACKET_LOSS_DETAIL),
        (NetworkProblem::Forwarding, jaco_types::FORWARDING_DETAIL),
        (NetworkProblem::ForwardDrops, jaco_types::FORWARD_DROPS_DETAIL),
        (NetworkProblem::EngineFirewall, jaco_types::ENGINE_FIREWALL_DETAIL),
        (NetworkProblem::HostFirewall, "host_firewall"),
        (NetworkProblem::ContainerRoutes, "container_routes"),
        (NetworkProblem::Redirects, "redirects"),
    ];
}

/// Why a replica's networks are unavailable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NetworkError {
    /// A call to Docker failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The node or the cluster is not ready. The replica waits and does not count as failed.
    #[error(transparent)]
    NotReady(UserError),
    /// An operator must act.
    #[error(transparent)]
    Failed(UserError),
}
