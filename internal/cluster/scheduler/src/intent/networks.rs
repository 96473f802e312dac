//! Creates and removes external networks, and validates a spec's networks against the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use jaco_state::{Transaction, View};
use jaco_types::ranges::overlap;
use jaco_types::{
    Claim, ClaimKind, ClusterMeta, Deployment, DeploymentSpec, ExternalNetwork, Hostname, MeshPeer, NetworkName,
    NetworkScope, Node, Placement, ReplicaDesired, ServiceSpec, Subnet, UserError,
};

use crate::error::{MissingFeature, NetworkError, RangeOwner};

/// Maximum number of external networks.
const MAX_EXTERNAL_NETWORKS: usize = 1024;
/// Maximum number of aliases in a deployment. Every node that has one of its networks keeps them in its DNS table.
const MAX_ALIASES: usize = 2000;

/// Creates an external network.
///
/// Errors: `name_conflict`, `validation_failed`, `request_too_large`, and `version_incompatible` during an upgrade.
pub fn create_network(view: &View, name: &NetworkName, ipv6: bool, actor: &str) -> Result<Transaction, UserError> {
    let cluster = require_mesh(view, MissingFeature::ExternalNetworks)?;
    if ipv6 && !cluster.has_compose_up() {
        return Err(MissingFeature::Ipv6Networks.into());
    }
    if !name.as_str().starts_with(|first: char| first.is_ascii_alphanumeric()) {
        return Err(NetworkError::BadFirstCharacter(name.clone()).into());
    }
    if view.get::<ExternalNetwork>(name.as_str()).is_some() {
        return Err(NetworkError::Exists(name.clone()).into());
    }
    if view.count::<ExternalNetwork>() >= MAX_EXTERNAL_NETWORKS {
        return Err(NetworkError::TooMany { limit: MAX_EXTERNAL_NETWORKS }.into());
    }
    check_bridge_names(view, [NetworkScope::external(name)].into_iter())?;
    let mut transaction = Transaction::new(actor);
    transaction.check_absent::<ExternalNetwork>(name.as_str()).put(ExternalNetwork { name: name.clone(), ipv6 });
    transaction.audit("network_create", [("network", name.as_str())]);
    Ok(transaction)
}

/// Removes an external network.
///
/// Errors: `unknown_network`, and `name_conflict` while a deployment references it.
pub fn remove_network(view: &View, name: &NetworkName, actor: &str) -> Result<Transaction, UserError> {
    let version = view.version::<ExternalNetwork>(name.as_str()).ok_or_else(|| NetworkError::NotFound(name.clone()))?;
    let mut specs = view.list::<Deployment>().filter_map(|deployment| view.active_spec(&deployment.name));
    if let Some(deployment_spec) =
        specs.find(|spec| spec.networks.values().any(|network| network.external.as_ref() == Some(name)))
    {
        return Err(NetworkError::InUse { network: name.clone(), user: deployment_spec.name.clone() }.into());
    }
    let mut transaction = Transaction::new(actor);
    transaction.check_version::<ExternalNetwork>(name.as_str(), version).delete::<ExternalNetwork>(name.as_str());
    transaction.audit("network_remove", [("network", name.as_str())]);
    Ok(transaction)
}

/// Rejects networks that the cluster cannot provide for this spec.
pub(super) fn check(transaction: &mut Transaction, view: &View, spec: &DeploymentSpec) -> Result<(), UserError> {
    check_aliases(spec)?;
    check_bridge_names(view, spec.networks.keys().map(|key| NetworkScope::of(&spec.name, key)))?;
    for (name, service) in &spec.services {
        let attachments = || service.container.networks.values();
        if service.keep_client_address || attachments().any(|network| network.gw_priority != 0) {
            require_mesh(view, MissingFeature::ClientAddresses)?;
        }
        if service.replicas > 1
            && attachments().any(|network| network.ipv4_address.is_some() || network.ipv6_address.is_some())
        {
            return Err(NetworkError::StaticAddressWithReplicas(name.clone()).into());
        }
    }
    for (key, network) in &spec.networks {
        if let Some(name) = &network.external {
            let version = view.version::<ExternalNetwork>(name.as_str());
            let version = version.ok_or_else(|| not_created(view, name))?;
            transaction.check_version::<ExternalNetwork>(name.as_str(), version);
        }
        if let Some(fixed) = network.fixed {
            let cluster = require_mesh(view, MissingFeature::FixedSubnets)?;
            check_subnet(view, cluster, spec, key, fixed.subnet)?;
            check_one_node(view, spec, key)?;
        }
    }
    Ok(())
}

/// Under Docker Compose, one project often creates the network that the others declare as external.
fn not_created(view: &View, name: &NetworkName) -> NetworkError {
    let mut specs = view.list::<Deployment>().filter_map(|deployment| view.active_spec(&deployment.name));
    match specs.find(|spec| spec.shareable_networks().any(|(_, own)| own == name.as_str())) {
        Some(spec) => NetworkError::NotShared { network: name.clone(), owner: spec.name.clone() },
        None => NetworkError::NotCreated(name.clone()),
    }
}

fn check_aliases(spec: &DeploymentSpec) -> Result<(), NetworkError> {
    let attachments = spec.services.values().flat_map(|service| service.container.networks.values());
    if attachments.map(|attachment| attachment.aliases.len()).sum::<usize>() <= MAX_ALIASES {
        return Ok(());
    }
    Err(NetworkError::TooManyAliases { limit: MAX_ALIASES })
}

/// Rejects bridge name collisions. The firewall identifies a network by its bridge name, which is a hash short enough
/// for an attacker to find a collision. Ownership records (`Claim`) keep deployments from using the same name, but
/// external networks and the bridges of deleted or older deployments have no claims.
fn check_bridge_names(view: &View, requested: impl Iterator<Item = NetworkScope>) -> Result<(), NetworkError> {
    let external = view.list::<ExternalNetwork>().map(|network| NetworkScope::external(&network.name));
    let mut with_subnets = Vec::from_iter(view.list::<Subnet>().map(|subnet| &subnet.scope));
    with_subnets.dedup();
    let known = with_subnets.into_iter().cloned().chain(external);
    let mut by_bridge: BTreeMap<String, NetworkScope> = known.map(|scope| (scope.bridge_name(), scope)).collect();
    for scope in requested {
        let bridge = scope.bridge_name();
        let claim = view.get::<Claim>(&Claim::key_of(ClaimKind::NetworkName, &bridge));
        let is_claimed = claim.is_some_and(|claim| claim.owner.as_str() != scope.owner());
        if is_claimed || by_bridge.insert(bridge.clone(), scope.clone()).is_some_and(|other| other != scope) {
            return Err(NetworkError::BridgeTaken { scope, bridge });
        }
    }
    Ok(())
}

/// Checks that a new fixed subnet is free on all nodes, because every node routes it.
fn check_subnet(
    view: &View,
    cluster: &ClusterMeta,
    spec: &DeploymentSpec,
    key: &NetworkName,
    subnet: Ipv4Net,
) -> Result<(), NetworkError> {
    if view
        .get::<Claim>(&Claim::key_of(ClaimKind::FixedSubnet, &subnet.to_string()))
        .is_some_and(|claim| claim.owner == spec.name)
    {
        return Ok(());
    }
    let pools = cluster.pools().map(|pool| (pool, RangeOwner::Pool));
    let is_foreign = |owner: &RangeOwner| !matches!(owner, RangeOwner::Deployment(name) if *name == spec.name);
    let mut taken = pools.chain(used_ranges(view, cluster)).filter(|(_, owner)| is_foreign(owner));
    let Some((range, owner)) = taken.find(|(range, _)| overlap(*range, subnet)) else { return Ok(()) };
    Err(NetworkError::Overlap { network: key.clone(), subnet, range, owner })
}

/// Returns the ranges of the mesh, of the fixed subnets, and of the nodes' addresses and routes.
pub(super) fn used_ranges(view: &View, cluster: &ClusterMeta) -> Vec<(Ipv4Net, RangeOwner)> {
    let mut used = vec![(cluster.mesh_cidr, RangeOwner::Mesh)];
    let claims = view.list::<Claim>().filter(|claim| claim.kind == ClaimKind::FixedSubnet);
    used.extend(
        claims.filter_map(|claim| Some((claim.key.parse().ok()?, RangeOwner::Deployment(claim.owner.clone())))),
    );
    for node in view.list::<Node>() {
        let routes = view.on_node::<MeshPeer>(node.id).flat_map(|peer| peer.host_routes.iter().copied());
        let ranges = routes.chain(node.address.parse::<Ipv4Addr>().map(Ipv4Net::from));
        used.extend(ranges.map(|range| (range, RangeOwner::Host(node.hostname.clone()))));
    }
    used
}

/// Checks that the services on a network with a fixed subnet are on one node. Such a network exists on only one node,
/// and running replicas are not rescheduled there.
fn check_one_node(view: &View, spec: &DeploymentSpec, key: &NetworkName) -> Result<(), NetworkError> {
    let active = view
        .active_spec(&spec.name)
        .filter(|active| active.networks.get(key).is_some_and(|network| network.fixed.is_some()));
    let is_member = |service: &ServiceSpec| service.container.networks.contains_key(key);
    let mut hosts: BTreeSet<&Hostname> = BTreeSet::new();
    let mut has_changed = false;
    for (name, service) in spec.services.iter().filter(|(_, service)| is_member(service) && service.replicas > 0) {
        let before = active.and_then(|active| active.services.get(name)).filter(|before| is_member(before));
        has_changed |= before.is_none_or(|before| before.placement != service.placement);
        match &service.placement {
            Placement::Hosts(pinned) => hosts.extend(pinned),
            Placement::Global => {
                return Err(NetworkError::GlobalInFixedSubnet { service: name.clone(), network: key.clone() });
            }
            Placement::Spread | Placement::Pack => {
                let replicas = view
                    .list::<ReplicaDesired>()
                    .filter(|replica| replica.deployment == spec.name && replica.service == *name);
                hosts.extend(replicas.map(|replica| &replica.hostname));
            }
        }
    }
    if hosts.len() < 2 || !has_changed {
        return Ok(());
    }
    let hosts = hosts.into_iter().map(ToString::to_string).collect();
    Err(NetworkError::FixedSubnetOnSeveralHosts { network: key.clone(), hosts })
}

fn require_mesh(view: &View, requested: MissingFeature) -> Result<&ClusterMeta, MissingFeature> {
    view.cluster().filter(|cluster| cluster.has_mesh()).ok_or(requested)
}
