//! Reserves a deployment's routes, ports and names with `Claim` records, so that no other deployment can use them.

use std::collections::{BTreeMap, BTreeSet};

use jaco_state::{Transaction, View};
use jaco_types::{
    CLUSTER_KEY, Claim, ClaimKind, ClusterMeta, DashboardSite, DeploymentName, DeploymentSpec, Domain, NetworkScope,
    Placement, PortRoute, PublishedPort, ReplicaDesired, Route, RouteTls, ServiceName,
};

use crate::error::ClaimError;

/// Claims by kind and key, each with its `detail`: the TLS mode of a domain, and otherwise empty.
pub(super) type DesiredClaims = BTreeMap<(ClaimKind, String), String>;

/// Returns the claims that a spec needs. Both the prefix of a service's replica ids and an explicit `container_name`
/// are claimed as container names. External volumes are not claimed.
pub(super) fn desired_claims(view: &View, spec: &DeploymentSpec) -> DesiredClaims {
    let mut desired_claims = DesiredClaims::new();
    let mut claim = |kind, key: String| {
        desired_claims.insert((kind, key), String::new());
    };
    for (name, service) in &spec.services {
        claim(ClaimKind::ContainerName, format!("{}-{name}", spec.name));
        if let Some(container_name) = &service.container.container_name {
            claim(ClaimKind::ContainerName, container_name.clone());
        }
        for port in service.ports.iter().filter(|port| !is_port_skipped(view, &spec.name, port)) {
            claim(ClaimKind::Port, port_key(port));
        }
    }
    for (key, network) in spec.networks.iter().filter(|(_, network)| network.external.is_none()) {
        claim(ClaimKind::NetworkName, NetworkScope::of(&spec.name, key).engine_name());
        claim(ClaimKind::NetworkName, NetworkScope::of(&spec.name, key).bridge_name());
        if let Some(fixed) = network.fixed {
            claim(ClaimKind::FixedSubnet, fixed.subnet.to_string());
        }
    }
    for (key, _) in spec.volumes.iter().filter(|(_, volume)| !volume.external) {
        claim(ClaimKind::VolumeName, spec.volume_pattern(key));
    }
    for route in &spec.routes {
        claim(ClaimKind::Route, Route::key_of(&route.domain, &route.path));
    }
    for route in &spec.routes {
        desired_claims.insert((ClaimKind::Domain, route.domain.as_str().to_owned()), route.tls.as_str().to_owned());
    }
    desired_claims
}

/// Returns the key of a port claim, such as `tcp/8080`.
fn port_key(port: &PublishedPort) -> String {
    format!("{}/{}{}", port.protocol.as_str(), port.host_port, port.binding.range_suffix())
}

/// Whether a port on specific addresses stays closed, because another deployment has the same port. That is no error,
/// because the other modes accept such files.
pub fn is_port_skipped(view: &View, deployment: &DeploymentName, port: &PublishedPort) -> bool {
    let claim = view.get::<Claim>(&Claim::key_of(ClaimKind::Port, &port_key(port)));
    !port.binding.addresses.is_empty() && claim.is_some_and(|claim| claim.owner != *deployment)
}

/// Rejects a wide port range that overlaps one of another deployment.
pub(super) fn check_port_ranges(view: &View, spec: &DeploymentSpec) -> Result<(), ClaimError> {
    let ports = spec.services.values().flat_map(|service| &service.ports);
    for port in ports.filter(|port| port.binding.last_port.is_some() && !is_port_skipped(view, &spec.name, port)) {
        let range = port.binding.range(port.host_port);
        let overlaps = |other: &&PortRoute| {
            let is_overlapping = other.binding.last_port >= Some(*range.start()) && other.host_port <= *range.end();
            other.deployment != spec.name && other.protocol == port.protocol && is_overlapping
        };
        if let Some(other) = view.list::<PortRoute>().find(overlaps) {
            return Err(conflict(ClaimKind::Port, &port_key(port), &other.deployment));
        }
    }
    Ok(())
}

/// Acquires the wanted claims and releases all other claims of the deployment. Fails if another deployment owns a
/// wanted claim.
///
/// The transaction must check the deployment's own record. That serializes operations on one deployment, so the claims
/// that it already owns need no check.
pub(super) fn reconcile(
    transaction: &mut Transaction,
    view: &View,
    deployment: &DeploymentName,
    desired_claims: &DesiredClaims,
) -> Result<(), ClaimError> {
    for ((kind, key), detail) in desired_claims {
        match kind {
            ClaimKind::Domain => {
                check_dashboard_conflict(transaction, view, key, detail)?;
                acquire_domain(transaction, view, deployment, key, detail)?;
            }
            ClaimKind::Route
            | ClaimKind::Port
            | ClaimKind::ContainerName
            | ClaimKind::NetworkName
            | ClaimKind::VolumeName
            | ClaimKind::Subnet
            | ClaimKind::FixedSubnet => acquire(transaction, view, deployment, *kind, key)?,
        }
    }
    release_unwanted(transaction, view, deployment, desired_claims);
    Ok(())
}

fn acquire(
    transaction: &mut Transaction,
    view: &View,
    deployment: &DeploymentName,
    kind: ClaimKind,
    key: &str,
) -> Result<(), ClaimError> {
    let claim_key = Claim::key_of(kind, key);
    match view.get::<Claim>(&claim_key) {
        Some(claim) if claim.owner == *deployment => {}
        Some(claim) => return Err(conflict(kind, key, &claim.owner)),
        None => {
            transaction.check_absent::<Claim>(claim_key);
            transaction.put(claim(kind, key, deployment, ""));
        }
    }
    Ok(())
}

/// Rejects a domain that would receive requests meant for the dashboard.
fn check_dashboard_conflict(
    transaction: &mut Transaction,
    view: &View,
    domain: &str,
    tls: &str,
) -> Result<(), ClaimError> {
    if !view.cluster().is_some_and(ClusterMeta::has_dashboard_site) {
        return Ok(());
    }
    // The dashboard cannot have taken a domain that is already claimed, so most applies do not need to check its
    // record.
    let claim = view.get::<Claim>(&Claim::key_of(ClaimKind::Domain, domain));
    if claim.is_some_and(|claim| claim.detail == tls) {
        return Ok(());
    }
    transaction.check_unchanged::<DashboardSite>(CLUSTER_KEY, view.version::<DashboardSite>(CLUSTER_KEY));
    let name = Domain::new(domain)?;
    let mode = RouteTls::ALL.into_iter().find(|mode| mode.as_str() == tls);
    if view.get::<DashboardSite>(CLUSTER_KEY).is_some_and(|site| site.collides_with(&name, mode.unwrap_or_default())) {
        return Err(ClaimError::DashboardDomain { domain: domain.to_owned() });
    }
    Ok(())
}

/// Claims a domain. Deployments may share a domain if they use the same TLS mode. A deployment that starts sharing a
/// domain rewrites the claim, so that the owner cannot release it concurrently.
fn acquire_domain(
    transaction: &mut Transaction,
    view: &View,
    deployment: &DeploymentName,
    domain: &str,
    tls: &str,
) -> Result<(), ClaimError> {
    let claim_key = Claim::key_of(ClaimKind::Domain, domain);
    let existing = view.get::<Claim>(&claim_key);
    let other_user = domain_users(view, domain).find(|user| *user != deployment);
    match existing {
        Some(claim) if claim.detail != tls && other_user.is_some() => {
            let owner = other_user.unwrap_or(&claim.owner).clone();
            return Err(ClaimError::TlsModeMismatch { domain: domain.to_owned(), tls: claim.detail.clone(), owner });
        }
        Some(existing) => {
            let is_new_user = !domain_users(view, domain).any(|user| user == deployment);
            if is_new_user || existing.detail != tls {
                transaction.check_unchanged::<Claim>(claim_key.as_str(), view.version::<Claim>(&claim_key));
                let owner = if other_user.is_some() { &existing.owner } else { deployment };
                transaction.put(claim(ClaimKind::Domain, domain, owner, tls));
            }
        }
        None => {
            transaction.check_absent::<Claim>(claim_key);
            transaction.put(claim(ClaimKind::Domain, domain, deployment, tls));
        }
    }
    Ok(())
}

/// Releases the claims that a deployment no longer wants. A domain that other deployments use passes to one of them.
fn release_unwanted(
    transaction: &mut Transaction,
    view: &View,
    deployment: &DeploymentName,
    desired_claims: &DesiredClaims,
) {
    for existing in view.list::<Claim>().filter(|claim| claim.owner == *deployment) {
        if desired_claims.contains_key(&(existing.kind, existing.key.clone())) {
            continue;
        }
        let claim_key = Claim::key_of(existing.kind, &existing.key);
        let next_owner = match existing.kind {
            ClaimKind::Domain => domain_users(view, &existing.key).find(|user| *user != deployment),
            ClaimKind::Route
            | ClaimKind::Port
            | ClaimKind::ContainerName
            | ClaimKind::NetworkName
            | ClaimKind::VolumeName
            | ClaimKind::Subnet
            | ClaimKind::FixedSubnet => None,
        };
        // Fails if another deployment has joined the domain since this view, because joining rewrites the claim.
        transaction.check_unchanged::<Claim>(claim_key.as_str(), view.version::<Claim>(&claim_key));
        match next_owner {
            Some(next_owner) => transaction.put(claim(existing.kind, &existing.key, next_owner, &existing.detail)),
            None => transaction.delete::<Claim>(claim_key),
        };
    }
}

fn claim(kind: ClaimKind, key: &str, owner: &DeploymentName, detail: &str) -> Claim {
    Claim { kind, key: key.to_owned(), owner: owner.clone(), detail: detail.to_owned() }
}

/// Returns the deployments that have a route on a domain.
fn domain_users<'a>(view: &'a View, domain: &'a str) -> impl Iterator<Item = &'a DeploymentName> {
    // A route's key begins with its domain.
    let routes = view.list_prefix::<Route>(domain);
    routes.filter(move |route| route.domain.as_str() == domain).map(|route| &route.deployment)
}

/// Rejects an explicit container name that looks like a replica id of another deployment, and vice versa, because both
/// are container names. The claims alone do not reveal such a conflict, because only the replica id prefix is claimed,
/// without an index.
pub(super) fn check_container_names(view: &View, spec: &DeploymentSpec) -> Result<(), ClaimError> {
    let is_index = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    // A replica id prefix starts with its owner's name, whereas an explicit container name rarely does.
    let is_id_prefix = |claim: &Claim| claim.key.starts_with(&format!("{}-", claim.owner));
    for (service, settings) in &spec.services {
        let prefix = Claim::key_of(ClaimKind::ContainerName, &format!("{}-{service}-", spec.name));
        let explicit = view.list_prefix::<Claim>(&prefix).find(|claim| {
            claim.owner != spec.name
                && !is_id_prefix(claim)
                && Claim::key_of(claim.kind, &claim.key).strip_prefix(&prefix).is_some_and(is_index)
        });
        if let Some(claim) = explicit {
            return Err(conflict(ClaimKind::ContainerName, &claim.key, &claim.owner));
        }
        let Some(name) = &settings.container.container_name else { continue };
        if let Some(replica) = view.get::<ReplicaDesired>(name).filter(|replica| replica.deployment != spec.name) {
            return Err(conflict(ClaimKind::ContainerName, name, &replica.deployment));
        }
        let Some((prefix, _)) = name.rsplit_once('-').filter(|(_, index)| is_index(index)) else { continue };
        let prefix_claim = view.get::<Claim>(&Claim::key_of(ClaimKind::ContainerName, prefix));
        let prefix_claim = prefix_claim.filter(|claim| claim.owner != spec.name && is_id_prefix(claim));
        if let Some(claim) = prefix_claim {
            return Err(conflict(ClaimKind::ContainerName, name, &claim.owner));
        }
    }
    Ok(())
}

fn conflict(kind: ClaimKind, key: &str, owner: &DeploymentName) -> ClaimError {
    ClaimError::Taken { kind, key: key.to_owned(), owner: owner.clone() }
}

/// Rejects a spec that uses the same port, container name or route twice, because the second would silently replace the
/// first.
pub(super) fn check_duplicates(spec: &DeploymentSpec) -> Result<(), ClaimError> {
    let mut seen: BTreeSet<(ClaimKind, String)> = BTreeSet::new();
    let mut check_unique = |kind: ClaimKind, key: String, service: &ServiceName| {
        if seen.insert((kind, key.clone())) {
            Ok(())
        } else {
            Err(ClaimError::Duplicate { kind, key, deployment: spec.name.clone(), service: service.clone() })
        }
    };
    for (name, service) in &spec.services {
        for port in &service.ports {
            check_unique(ClaimKind::Port, port_key(port), name)?;
        }
        let has_multiple_replicas = service.replicas > 1 || service.placement == Placement::Global;
        if let Some(container_name) = &service.container.container_name {
            check_unique(ClaimKind::ContainerName, container_name.clone(), name)?;
            if has_multiple_replicas {
                return Err(ClaimError::ContainerNameWithReplicas(name.clone()));
            }
        }
    }
    for route in &spec.routes {
        check_unique(ClaimKind::Route, Route::key_of(&route.domain, &route.path), &route.service)?;
    }
    Ok(())
}
