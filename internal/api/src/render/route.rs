//! Renders routes, with the replicas that serve them.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{
    DeploymentSpec, ErrorCode, Node, ReplicaDesired, ReplicaObserved, ReplicaState, Route, RouteTls, UserError,
};

use super::replica::is_lost;

/// The routes of a domain or of all, in match order within each domain: longest path first, the catch-all last.
pub(crate) fn routes(view: &View, domain: Option<&str>) -> Vec<v1::Route> {
    let mut list: Vec<&Route> =
        view.list::<Route>().filter(|route| domain.is_none_or(|domain| route.domain.as_str() == domain)).collect();
    list.sort_by_key(|route| (route.domain.clone(), Reverse(route.path.len()), route.path.clone()));
    list.into_iter().map(|route| render(view, route)).collect()
}

fn render(view: &View, route: &Route) -> v1::Route {
    let replicas = view
        .list::<ReplicaDesired>()
        .filter(|desired| desired.deployment == route.deployment && desired.service == route.service);
    let (mut ready, mut total) = (0, 0);
    let mut hosts: BTreeSet<&str> = BTreeSet::new();
    for desired in replicas {
        total += 1;
        let observed = view.get::<ReplicaObserved>(desired.id.as_str());
        let Some(observed) = observed.filter(|report| report.node == desired.node && !is_lost(view, report.node))
        else {
            continue;
        };
        let runs = observed.state == ReplicaState::Running;
        ready += u32::from(runs && observed.generation == desired.generation);
        // Until the new container runs, the outgoing one goes on answering.
        if runs || observed.outgoing.is_some() {
            hosts.insert(desired.hostname.as_str());
        }
    }
    v1::Route {
        domain: route.domain.to_string(),
        path: if route.path.is_empty() { "/".to_owned() } else { route.path.clone() },
        deployment: route.deployment.to_string(),
        service: route.service.to_string(),
        port: u32::from(route.port),
        tls: route.tls.as_str().to_owned(),
        strip_path: route.strip_path,
        ready_replicas: ready,
        total_replicas: total,
        hosts: hosts.into_iter().map(str::to_owned).collect(),
    }
}

/// A warning that names the nodes that are down. Their replicas run elsewhere or wait, and a table of replicas does not show why.
pub(crate) fn lost_nodes_remark(view: &View) -> Option<v1::Remark> {
    let lost: Vec<&str> =
        view.list::<Node>().filter(|node| is_lost(view, node.id)).map(|node| node.hostname.as_str()).collect();
    if lost.is_empty() {
        return None;
    }
    let names = lost.join(", ");
    let text = format!(
        "{names} {} down; a node that never comes back is removed by `jaco node remove <hostname> --force`, which gives up the data on it",
        if lost.len() == 1 { "is" } else { "are" }
    );
    let error = UserError::new(ErrorCode::NodeDown, text).with("hostnames", names);
    Some(jaco_proto::remark_to_wire(v1::remark::Severity::Warning, error))
}

/// A note about routes that ask for TLS while the ingress serves plain HTTP only.
pub(crate) fn plain_http_remark<'a>(routes: impl Iterator<Item = (&'a str, RouteTls)>) -> Option<v1::Remark> {
    let mut domains: Vec<&str> = routes.filter(|(_, tls)| *tls == RouteTls::Auto).map(|(domain, _)| domain).collect();
    domains.sort_unstable();
    domains.dedup();
    if domains.is_empty() {
        return None;
    }
    let error = UserError::new(
        ErrorCode::NotSupportedYet,
        format!(
            "{} served in plain HTTP for now, as there are no certificates yet; write `tls: off` on the route to say that this is meant",
            match domains.as_slice() {
                [one] => format!("{one} is"),
                more => format!("{} are", more.join(", ")),
            }
        ),
    );
    Some(jaco_proto::remark_to_wire(v1::remark::Severity::Note, error.with("domains", domains.join(","))))
}

/// Notes about routes that name the host's side of a published port, where the container's port belongs.
pub(crate) fn host_port_remarks(spec: &DeploymentSpec) -> impl Iterator<Item = v1::Remark> {
    spec.routes.iter().filter_map(|route| {
        let ports = &spec.services.get(&route.service)?.ports;
        if ports.iter().any(|port| port.target == route.port) {
            return None;
        }
        let meant = ports.iter().find(|port| port.host_port == route.port)?.target;
        let text = format!(
            "the route {}{} leads to port {} in the containers of {}, but that is their port on the host; did you mean `port: {meant}`?",
            route.domain, route.path, route.port, route.service
        );
        Some(jaco_proto::remark_to_wire(v1::remark::Severity::Note, UserError::new(ErrorCode::ValidationFailed, text)))
    })
}
