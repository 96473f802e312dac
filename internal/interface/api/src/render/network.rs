//! Renders networks, and whether one replica may connect to another.

use std::collections::BTreeMap;
use std::net::IpAddr;

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentName, DeploymentRevision, ErrorCode, ExternalNetwork, JoinedNetwork, MESH_DETAIL,
    MESH_PEERS_DETAIL, NetworkMode, NetworkScope, Node, NodeId, NodeStatus, PoolUsage, ReplicaDesired, ReplicaObserved,
    Subnet, UserError, rule,
};

/// Renders all networks, or the network with this name and its replicas.
pub(crate) fn networks(view: &View, name: &str) -> Result<v1::ListNetworksResponse, UserError> {
    let cluster = view.cluster().ok_or_else(crate::uninitialized)?;
    let mut found = BTreeMap::new();
    for external in view.list::<ExternalNetwork>() {
        entry(&mut found, &NetworkScope::external(&external.name));
    }
    for spec in view.list::<Deployment>().filter_map(|deployment| view.active_spec(&deployment.name)) {
        for (service, settings) in &spec.services {
            for joined in spec.networks_of(settings) {
                let network = entry(&mut found, &joined.scope);
                network.internal = spec.networks.get(&joined.key).is_some_and(|network| network.internal);
                network.services.push(format!("{}/{service}", spec.name));
            }
        }
    }
    for subnet in view.list::<Subnet>() {
        let network = entry(&mut found, &subnet.scope);
        let replicas = if network.name == name { replicas_in(view, subnet) } else { BTreeMap::new() };
        network.subnets.push(v1::NetworkSubnet {
            host: hostname(view, subnet.node),
            subnet: subnet.cidr.to_string(),
            gateway: subnet.gateway().to_string(),
            ipv6_subnet: subnet.ipv6_cidr().map(|cidr| cidr.to_string()).unwrap_or_default(),
            replicas,
        });
    }
    let mut networks: Vec<v1::Network> =
        found.into_values().filter(|network| name.is_empty() || network.name == name).collect();
    if networks.is_empty() && !name.is_empty() {
        let text = format!(
            "network {name:?} not found; run `jaco network list` to see the names, which have the form \
             deployment/network"
        );
        return Err(UserError::new(ErrorCode::UnknownNetwork, text).with("network", name));
    }
    networks.iter_mut().for_each(|network| network.subnets.sort_by(|a, b| a.host.cmp(&b.host)));
    let PoolUsage { used, total, .. } = PoolUsage::of(cluster, view.list(), view.list());
    Ok(v1::ListNetworksResponse {
        networks,
        pool: cluster.ipam_pool.to_string(),
        used_blocks: used,
        total_blocks: total,
        remarks: Vec::from_iter(pool_remark(view)),
    })
}

fn entry<'a>(found: &'a mut BTreeMap<NetworkScope, v1::Network>, scope: &NetworkScope) -> &'a mut v1::Network {
    let new = || v1::Network {
        name: scope.to_string(),
        external: scope.deployment.is_none(),
        bridge: scope.bridge_name(),
        ..Default::default()
    };
    found.entry(scope.clone()).or_insert_with(new)
}

fn replicas_in(view: &View, subnet: &Subnet) -> BTreeMap<String, String> {
    let is_in_subnet = |address: &IpAddr| matches!(address, IpAddr::V4(address) if subnet.cidr.contains(address));
    let replicas = view.on_node::<ReplicaObserved>(subnet.node).filter_map(|replica| {
        let address = replica.endpoints.iter().map(|endpoint| endpoint.address).find(is_in_subnet)?;
        Some((replica.id.to_string(), address.to_string()))
    });
    replicas.collect()
}

/// Returns a warning if the address pool is nearly exhausted.
pub(crate) fn pool_remark(view: &View) -> Option<v1::Remark> {
    let text = PoolUsage::of(view.cluster()?, view.list(), view.list()).warning()?;
    Some(jaco_proto::remark_to_wire(
        v1::remark::Severity::Warning,
        UserError::new(ErrorCode::SubnetPoolExhausted, text),
    ))
}

/// Returns whether the connection is allowed, and the address to test.
pub(crate) fn connection(
    view: &View,
    from: &ReplicaObserved,
    to: &ReplicaObserved,
) -> Result<v1::ExplainConnectionResponse, UserError> {
    let source_networks = networks_of(view, from)?;
    let target_networks = networks_of(view, to)?;
    let shared =
        source_networks.iter().find_map(|source| target_networks.iter().find(|other| other.scope == source.scope));
    let endpoint = to.endpoints.iter().find(|endpoint| shared.is_none_or(|shared| shared.key == endpoint.network));
    let rule = match shared {
        Some(_) if from.node == to.node => rule::SAME_NODE,
        Some(_) => rule::OTHER_NODE,
        None => rule::OTHER_NETWORK,
    };
    let connection_end = |replica: &ReplicaObserved, networks: &[JoinedNetwork]| v1::ConnectionEnd {
        replica_id: replica.id.to_string(),
        host: hostname(view, replica.node),
        networks: networks.iter().map(|network| network.scope.to_string()).collect(),
    };
    Ok(v1::ExplainConnectionResponse {
        from: Some(connection_end(from, &source_networks)),
        to: Some(connection_end(to, &target_networks)),
        network: shared.map(|shared| shared.scope.to_string()).unwrap_or_default(),
        rule: rule.to_owned(),
        address: endpoint.map(|endpoint| endpoint.address.to_string()).unwrap_or_default(),
        ..Default::default()
    })
}

fn networks_of(view: &View, replica: &ReplicaObserved) -> Result<Vec<JoinedNetwork>, UserError> {
    let found = view.get::<ReplicaDesired>(replica.id.as_str()).and_then(|desired| {
        let spec =
            &view.get::<DeploymentRevision>(&DeploymentRevision::key_of(&desired.deployment, desired.revision))?.spec;
        Some((spec, spec.services.get(&desired.service)?))
    });
    let error = |reason: &str| {
        UserError::new(ErrorCode::ValidationFailed, format!("{} {reason}", replica.id)).with("replica_id", &replica.id)
    };
    let (spec, service) = found.ok_or_else(|| error("is being removed"))?;
    match &service.container.network_mode {
        NetworkMode::Networks => Ok(spec.networks_of(service)),
        NetworkMode::None => Err(error("uses `network_mode: none`, so it has no network connectivity")),
        NetworkMode::Host => Err(error(
            "uses `network_mode: host`, so, like its node, it can reach every container by IP address but none by \
             name",
        )),
        NetworkMode::Service(owner) => {
            Err(error(&format!("shares the network namespace of another service; check {}/{owner} instead", spec.name)))
        }
    }
}

/// Returns the entry of a deployment's status that lists those of its nodes on which the WireGuard mesh is failing.
/// Their replicas are running, but may be unreachable from other nodes.
pub(super) fn mesh_detail(view: &View, deployment: &DeploymentName) -> Option<(String, String)> {
    let hosts: Vec<String> = view
        .list::<NodeStatus>()
        .filter(|status| [MESH_DETAIL, MESH_PEERS_DETAIL].iter().any(|key| status.details.contains_key(*key)))
        .filter(|status| view.on_node::<ReplicaDesired>(status.id).any(|replica| replica.deployment == *deployment))
        .map(|status| hostname(view, status.id))
        .collect();
    (!hosts.is_empty())
        .then(|| (MESH_DETAIL.to_owned(), format!("failing on {}; run `jaco doctor` there", hosts.join(", "))))
}

/// Returns a node's host name, or its ID if it has left the cluster.
pub(super) fn hostname(view: &View, node: NodeId) -> String {
    view.get::<Node>(&node.to_string()).map_or_else(|| node.to_string(), |node| node.hostname.to_string())
}
