//! Validates the rules that span several services, or services and `jaco.yaml`.

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::{ErrorCode, HTTP_PORT, HTTPS_PORT, Placement, Protocol, ReplicaId, ServiceName, is_ingress_port};

use super::{MAX_REPLICAS, MAX_ROUTES, Options, ServiceWithOverrides};
use crate::jaco_yaml::JacoFile;
use crate::reading::report::{Field, Report};

/// Runs every check.
pub(crate) fn all(
    report: &mut Report<'_>,
    root: &Field<'_>,
    jaco: &JacoFile,
    services: &BTreeMap<ServiceName, ServiceWithOverrides>,
    options: &Options,
) {
    dependencies(report, services);
    cycles(report, services);
    ports(report, services, options);
    replicas(report, root, services);
    container_names(report, jaco, services);
    routes(report, root, jaco, services);
}

/// Checks that each dependency is another existing service. Links, `volumes_from` and shared namespaces also count as
/// dependencies.
fn dependencies(report: &mut Report<'_>, services: &BTreeMap<ServiceName, ServiceWithOverrides>) {
    for (name, entry) in services {
        report.set_service(Some(name.as_str()));
        for (target, (_, position)) in &entry.draft.depends_on {
            if target == name {
                report.error(ErrorCode::InvalidDependsOn, position, "a service cannot depend on itself");
            } else if !services.contains_key(target) {
                let hint = report.hint(target.as_str(), services.keys().map(ServiceName::as_str));
                report.error(
                    ErrorCode::UnknownDependsOnService,
                    position,
                    format!("service `{target}` is not defined, or its profile is not active{hint}"),
                );
            }
        }
    }
    report.set_service(None);
}

/// Maximum number of cycles to report.
const MAX_CYCLES: usize = 10;
/// Maximum number of services to list in a cycle's error message.
const MAX_CYCLE_NAMES: usize = 20;

/// The state of a service during cycle detection.
#[derive(Clone, Copy, PartialEq)]
enum VisitState {
    /// The service is on the current search path.
    InProgress,
    /// All dependencies of the service have been visited.
    Done,
}

/// Checks for dependency cycles. A cycle is listed starting from the service at which the search entered it.
fn cycles(report: &mut Report<'_>, services: &BTreeMap<ServiceName, ServiceWithOverrides>) {
    let mut states: BTreeMap<&ServiceName, VisitState> = BTreeMap::new();
    let mut cycle_count = 0;
    for start in services.keys() {
        if states.contains_key(start) {
            continue;
        }
        // The depth-first search is iterative, so that a chain of a thousand services cannot overflow the stack.
        let mut path: Vec<(&ServiceName, Vec<&ServiceName>)> = vec![(start, dependencies_of(services, start))];
        states.insert(start, VisitState::InProgress);
        while let Some((current, remaining)) = path.last_mut() {
            let current = *current;
            let Some(target) = remaining.pop() else {
                states.insert(current, VisitState::Done);
                path.pop();
                continue;
            };
            match states.get(target) {
                Some(VisitState::Done) => {}
                Some(VisitState::InProgress) if cycle_count < MAX_CYCLES => {
                    cycle_count += 1;
                    report_cycle(report, services, &path, current, target);
                }
                Some(VisitState::InProgress) => {}
                None => {
                    states.insert(target, VisitState::InProgress);
                    path.push((target, dependencies_of(services, target)));
                }
            }
        }
    }
    report.set_service(None);
}

/// Returns a service's dependencies in reverse name order. Skips the service itself and unknown services, which were
/// already reported.
fn dependencies_of<'a>(
    services: &'a BTreeMap<ServiceName, ServiceWithOverrides>,
    name: &ServiceName,
) -> Vec<&'a ServiceName> {
    let Some(entry) = services.get(name) else { return Vec::new() };
    entry.draft.depends_on.keys().filter(|target| *target != name && services.contains_key(*target)).rev().collect()
}

fn report_cycle(
    report: &mut Report<'_>,
    services: &BTreeMap<ServiceName, ServiceWithOverrides>,
    path: &[(&ServiceName, Vec<&ServiceName>)],
    last: &ServiceName,
    target: &ServiceName,
) {
    let mut names: Vec<&str> =
        path.iter().map(|(name, _)| *name).skip_while(|name| *name != target).map(ServiceName::as_str).collect();
    if names.len() > MAX_CYCLE_NAMES {
        names.truncate(MAX_CYCLE_NAMES);
        names.push("…");
    }
    names.push(target.as_str());
    let Some((_, position)) = services.get(last).and_then(|entry| entry.draft.depends_on.get(target)) else { return };
    report.set_service(Some(last.as_str()));
    report.error(
        ErrorCode::InvalidDependsOn,
        position,
        format!("dependency cycle between services: {}", names.join(" -> ")),
    );
}

/// Checks that each host port is published only once and is not used by the daemon.
fn ports(report: &mut Report<'_>, services: &BTreeMap<ServiceName, ServiceWithOverrides>, options: &Options) {
    let mut owners: BTreeMap<(Protocol, u16), &ServiceName> = BTreeMap::new();
    for (name, entry) in services {
        report.set_service(Some(name.as_str()));
        // A wide range leaves out the ports that have another use.
        for port in entry.draft.ports.iter().filter(|port| port.binding.last_port.is_none()) {
            let label = format!("{}/{}", port.host, port.protocol.as_str());
            if is_ingress_port(port.protocol, port.host)
                && !port.binding.addresses.is_empty()
                && !port.binding.is_loopback()
            {
                let message = "on this address, the service receives all traffic for this port, even that of routes";
                report.note("ports.ingress_address", &port.position, message);
            } else if is_ingress_port(port.protocol, port.host) {
                let message = "host ports 80 and 443 are shared with the ingress; the service receives only the \
                               traffic that matches no route";
                report.note("ports.ingress", &port.position, message);
            } else if options.daemon_ports.contains(&port.host) && !matches!(port.host, HTTP_PORT | HTTPS_PORT) {
                let message = format!("host port {label} is reserved by JACO; publish a different port");
                report.reject_as(ErrorCode::ReservedPort, "ports.reserved", &port.position, message);
            }
            if let Some(owner) = owners.insert((port.protocol, port.host), name) {
                let message = format!("host port {label} is already published by `{owner}`");
                report.reject_as(ErrorCode::PortConflict, "ports.conflict", &port.position, message);
            }
        }
    }
    report.set_service(None);
}

/// Checks that the replicas fit on their pinned hosts and that the total replica count is within the limit.
fn replicas(report: &mut Report<'_>, root: &Field<'_>, services: &BTreeMap<ServiceName, ServiceWithOverrides>) {
    let mut total = 0usize;
    for (name, entry) in services {
        let count = usize::try_from(entry.replicas).unwrap_or(usize::MAX);
        if let Placement::Hosts(hosts) = &entry.placement
            && count > hosts.len()
        {
            report.set_service(Some(name.as_str()));
            report.error(
                ErrorCode::ReplicasExceedPinnedHosts,
                &entry.position,
                format!(
                    "cannot place {count} replicas on {} {}, because each host runs only one replica of the service; \
                     add hosts or lower `replicas`",
                    hosts.len(),
                    if hosts.len() == 1 { "host" } else { "hosts" }
                ),
            );
            report.set_service(None);
        }
        total = total.saturating_add(if entry.placement == Placement::Global { 1 } else { count });
    }
    if total > MAX_REPLICAS {
        report.deployment_too_large(root, "replicas", MAX_REPLICAS);
    }
}

/// Checks that each `container_name` identifies a single container.
fn container_names(report: &mut Report<'_>, jaco: &JacoFile, services: &BTreeMap<ServiceName, ServiceWithOverrides>) {
    let mut owners: BTreeMap<&str, &ServiceName> = BTreeMap::new();
    let ids = replica_ids(jaco, services);
    for (name, entry) in services {
        let (Some(container_name), Some(position)) =
            (&entry.draft.container.container_name, &entry.draft.container_name)
        else {
            continue;
        };
        report.set_service(Some(name.as_str()));
        if entry.placement == Placement::Global || entry.replicas > 1 {
            report.reject(
                "container_name.replicas",
                position,
                "a container name must be unique, but the service has multiple replicas; remove `container_name`",
            );
        }
        if let Some(owner) = owners.insert(container_name, name) {
            let message = format!("service `{owner}` uses the same `container_name`");
            report.error(ErrorCode::NameConflict, position, message);
        }
        if ids.contains(container_name) {
            report.error(
                ErrorCode::NameConflict,
                position,
                "the name is already used by a replica of this deployment; choose a different name",
            );
        }
    }
    report.set_service(None);
}

/// Returns the generated container names of the services that have no `container_name`.
fn replica_ids(jaco: &JacoFile, services: &BTreeMap<ServiceName, ServiceWithOverrides>) -> BTreeSet<String> {
    let Some(deployment) = &jaco.deployment else { return BTreeSet::new() };
    let unnamed = services.iter().filter(|(_, entry)| entry.draft.container_name.is_none());
    let limit = u32::try_from(MAX_REPLICAS).unwrap_or(u32::MAX);
    unnamed
        .flat_map(|(name, entry)| (0..entry.replicas.min(limit)).map(move |index| (name, index)))
        // A deployment that exceeds the replica limit is rejected anyway.
        .take(MAX_REPLICAS)
        .filter_map(|(name, index)| ReplicaId::indexed(deployment, name, index).ok())
        .map(|id| id.as_str().to_owned())
        .collect()
}

/// Checks that each route forwards to a service that exists and is attached to a network.
fn routes(
    report: &mut Report<'_>,
    root: &Field<'_>,
    jaco: &JacoFile,
    services: &BTreeMap<ServiceName, ServiceWithOverrides>,
) {
    if jaco.routes.len() > MAX_ROUTES {
        report.deployment_too_large(root, "routes", MAX_ROUTES);
    }
    let backends = jaco.routes.iter().map(|route| (route, &route.spec.service));
    let auth_services =
        jaco.routes.iter().filter_map(|route| Some((route, &route.spec.options.forward_auth.as_ref()?.service)));
    for (route, service) in backends.chain(auth_services) {
        match services.get(service) {
            None => {
                let hint = report.hint(service.as_str(), services.keys().map(ServiceName::as_str));
                let message = format!("service `{service}` is not defined in the compose file{hint}");
                report.error(ErrorCode::UnknownService, &route.position, message);
            }
            Some(entry) if entry.draft.network_mode.is_some() => {
                report.invalid(
                    &route.position,
                    format!("cannot route to service `{service}`, because it uses `network_mode`"),
                );
            }
            Some(_) => {}
        }
    }
}
