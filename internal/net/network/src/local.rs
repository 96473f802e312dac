//! Defines the node-local state that is not in the cluster state, and looks up the specs of this node's containers.
//! Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use ipnet::Ipv4Net;
use jaco_runtime::engine::Container;
use jaco_state::View;
use jaco_types::{
    DeploymentRevision, DeploymentSpec, Ipv6Range, JoinedNetwork, NodeId, PingResults, ReplicaDesired, ServiceSpec,
    Subnet, UnavailablePorts, label,
};

/// The state of this node that is not in the cluster state.
#[derive(Debug, Clone, Default)]
pub(crate) struct LocalState {
    /// The cluster's containers on this node; `None` until Docker has listed them.
    pub(crate) containers: Option<Vec<LocalContainer>>,
    /// The container instances for which setting routes was attempted, successfully or not.
    pub(crate) routes_attempted: BTreeSet<ContainerInstance>,
    /// See [`crate::host_routes`].
    pub(crate) host_routes: Vec<Ipv4Net>,
    /// The measured path MTU to each node.
    pub(crate) mtus: BTreeMap<NodeId, u16>,
    /// Which nodes respond over the WireGuard mesh.
    pub(crate) pings: PingResults,
    /// Published ports that another process is using.
    pub(crate) unavailable_ports: UnavailablePorts,
    /// The subnets of the sandbox bridges.
    pub(crate) sandbox_subnets: BTreeSet<Ipv4Net>,
    /// See [`crate::Options::serves_ipv6`].
    pub(crate) serves_ipv6: Option<bool>,
}

impl LocalState {
    pub(crate) fn containers(&self) -> impl Iterator<Item = &LocalContainer> {
        self.containers.iter().flatten()
    }
}

/// A container from one start until it stops. Each instance has a new network namespace.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ContainerInstance {
    pub(crate) container: String,
    pub(crate) started_at_ms: u64,
    /// The path of its network namespace.
    pub(crate) namespace: String,
}

/// The network-related properties of a container on this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LocalContainer {
    pub(crate) id: String,
    pub(crate) replica: String,
    pub(crate) deployment: String,
    pub(crate) service: String,
    pub(crate) spec_hash: String,
    /// `None` while it is not running.
    pub(crate) instance: Option<ContainerInstance>,
    /// Its addresses, by Docker network name.
    pub(crate) addresses: BTreeMap<String, Option<Ipv4Addr>>,
    pub(crate) resolv_conf: Option<String>,
}

impl From<&Container> for LocalContainer {
    fn from(container: &Container) -> Self {
        let started = if container.is_up() { container.started_at_ms } else { None };
        LocalContainer {
            id: container.id.clone(),
            replica: container.label(label::REPLICA_ID).to_owned(),
            deployment: container.label(label::DEPLOYMENT).to_owned(),
            service: container.label(label::SERVICE).to_owned(),
            spec_hash: container.label(label::SPEC_HASH).to_owned(),
            instance: started.map(|started_at_ms| ContainerInstance {
                container: container.id.clone(),
                started_at_ms,
                namespace: container.network_namespace.clone(),
            }),
            addresses: container
                .networks
                .iter()
                .map(|(name, address)| (name.clone(), address.and_then(ipv4)))
                .collect(),
            resolv_conf: container.resolv_conf.clone(),
        }
    }
}

impl LocalContainer {
    /// Returns the spec that the container was created from, if the cluster state still has it.
    pub(crate) fn spec<'a>(&self, view: &'a View) -> Option<(&'a DeploymentSpec, &'a ServiceSpec)> {
        let desired =
            view.get::<ReplicaDesired>(&self.replica).filter(|desired| desired.deployment.as_str() == self.deployment);
        if let Some(desired) = desired.filter(|desired| desired.spec_hash.as_str() == self.spec_hash) {
            return spec_of(view, desired);
        }
        let revisions =
            view.list::<DeploymentRevision>().filter(|revision| revision.deployment.as_str() == self.deployment);
        let specs = revisions
            .filter_map(|revision| Some((&*revision.spec, revision.spec.services.get(self.service.as_str())?)));
        specs.filter(|(_, service)| service.hash().as_str() == self.spec_hash).last()
    }
}

pub(crate) fn ipv4(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

/// Returns an IPv4 address, or the one that an IPv6 address in one of these ranges is derived from.
pub(crate) fn ipv4_in(ranges: &BTreeSet<Ipv6Range>, address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(address) => ranges.iter().find_map(|range| range.ipv4_of(address)),
    }
}

/// Returns the IPv6 address of the container on this node that has this IPv4 address in a network.
pub(crate) fn ipv6_address(view: &View, node: NodeId, network: &JoinedNetwork, ipv4: Ipv4Addr) -> Option<IpAddr> {
    let range = view.get::<Subnet>(&Subnet::key_of(&network.scope, node))?.ipv6?;
    Some(range.container_address(network.attachment.ipv6_address, ipv4).into())
}

/// Returns the spec of a desired replica.
pub(crate) fn spec_of<'a>(view: &'a View, replica: &ReplicaDesired) -> Option<(&'a DeploymentSpec, &'a ServiceSpec)> {
    let revision =
        view.get::<DeploymentRevision>(&DeploymentRevision::key_of(&replica.deployment, replica.revision))?;
    Some((&revision.spec, revision.spec.services.get(&replica.service)?))
}
