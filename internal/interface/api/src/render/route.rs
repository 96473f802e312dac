//! Renders routes, with the replicas that serve them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{
    BackupSettings, DeploymentSpec, ErrorCode, Node, ReplicaDesired, ReplicaObserved, ReplicaState, Route,
    RouteOptions, UserError,
};

use crate::replica_reports::is_unobserved;

/// Renders the routes of one domain or all domains, in match order within each domain: longest path first, and the
/// catch-all last.
pub(crate) fn routes(view: &View, domain: Option<&str>) -> Vec<v1::Route> {
    routes_where(view, |route| domain.is_none_or(|domain| route.domain.as_str() == domain))
}

/// Like [`routes`], with any filter.
pub(crate) fn routes_where(view: &View, is_selected: impl Fn(&Route) -> bool) -> Vec<v1::Route> {
    let mut list: Vec<&Route> = view.list().filter(|route| is_selected(route)).collect();
    list.sort_by_key(|route| (route.domain.clone(), Reverse(route.path.len()), route.path.clone()));
    let mut replicas: BTreeMap<_, Vec<&ReplicaDesired>> = BTreeMap::new();
    let deployments = BTreeSet::from_iter(list.iter().map(|route| &route.deployment));
    for desired in deployments.into_iter().flat_map(|deployment| view.replicas_of(deployment)) {
        replicas.entry((&desired.deployment, &desired.service)).or_default().push(desired);
    }
    let rendered = list.into_iter().map(|route| {
        let service_replicas = replicas.get(&(&route.deployment, &route.service));
        render(view, route, service_replicas.map(Vec::as_slice).unwrap_or_default())
    });
    rendered.collect()
}

fn render(view: &View, route: &Route, replicas: &[&ReplicaDesired]) -> v1::Route {
    let mut ready = 0;
    let mut total = 0;
    let mut hosts: BTreeSet<&str> = BTreeSet::new();
    for desired in replicas {
        total += 1;
        let observed = view.get::<ReplicaObserved>(desired.id.as_str());
        let Some(observed) = observed.filter(|report| report.node == desired.node && !view.is_lost(report.node)) else {
            continue;
        };
        let is_running = observed.state == ReplicaState::Running && !is_unobserved(view, desired);
        ready += u32::from(is_running && observed.generation == desired.generation);
        // The container that is being replaced keeps serving until the new one is running.
        if is_running || observed.outgoing.is_some() {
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
        options: options(&route.options),
        ready_replicas: ready,
        is_for_sandboxes: view
            .active_spec(&route.deployment)
            .is_some_and(|spec| spec.is_sandbox_template(&route.service)),
        total_replicas: total,
        hosts: hosts.into_iter().map(str::to_owned).collect(),
    }
}

/// Returns a warning that lists the nodes that are down. Their replicas are rescheduled or pending, and the replica
/// table does not show why.
pub(crate) fn lost_nodes_remark(view: &View) -> Option<v1::Remark> {
    let lost: Vec<&str> =
        view.list::<Node>().filter(|node| view.is_lost(node.id)).map(|node| node.hostname.as_str()).collect();
    if lost.is_empty() {
        return None;
    }
    let names = lost.join(", ");
    let mut text = format!(
        "{names} {} down; if a node is permanently lost, remove it with `jaco node remove <hostname> --force`, \
         which abandons its data",
        if lost.len() == 1 { "is" } else { "are" }
    );
    if view.count::<BackupSettings>() > 0 {
        text += ". Before that, run `jaco backup restore --node <hostname>` to restore its volumes from the backups";
    }
    let error = UserError::new(ErrorCode::NodeDown, text).with("hostnames", names);
    Some(jaco_proto::remark_to_wire(v1::remark::Severity::Warning, error))
}

/// Formats the route options that are set.
fn options(options: &RouteOptions) -> BTreeMap<String, String> {
    fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
        items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
    }
    let RouteOptions {
        allow,
        rate_limit,
        basic_auth,
        forward_auth,
        redirect,
        request_headers,
        response_headers,
        max_body,
        timeout_ms,
        sticky,
        compress,
        max_5xx_permille,
    } = options;
    let all = [
        ("allow", list(allow)),
        ("rate_limit", list(rate_limit.map(|limit| format!("{}/s, burst {}", limit.per_second, limit.burst)))),
        ("basic_auth", list(basic_auth.keys())),
        ("forward_auth", list(forward_auth.iter().map(|auth| format!("{}:{}{}", auth.service, auth.port, auth.path)))),
        ("forward_auth.copy_headers", list(forward_auth.iter().flat_map(|auth| &auth.copy_headers))),
        (
            "redirect",
            list(
                redirect
                    .iter()
                    .map(|to| format!("{} {}{}", to.status, to.to, if to.keep_path { ", with the path" } else { "" })),
            ),
        ),
        ("headers.request.set", list(request_headers.set.keys())),
        ("headers.request.remove", list(&request_headers.remove)),
        ("headers.response.set", list(response_headers.set.iter().map(|(name, value)| format!("{name}: {value}")))),
        ("headers.response.remove", list(&response_headers.remove)),
        ("max_body", list(max_body.map(|bytes| format!("{bytes} bytes")))),
        ("timeout", list(timeout_ms.map(|ms| format!("{:?}", Duration::from_millis(ms))))),
        ("sticky", list(sticky.then_some("cookie"))),
        ("compress", list(compress.iter().map(|encoding| encoding.as_str()))),
        ("max_5xx", list(max_5xx_permille.map(|share| format!("{}%", f64::from(share) / 10.0)))),
    ];
    all.into_iter().filter(|(_, text)| !text.is_empty()).map(|(key, text)| (key.to_owned(), text)).collect()
}

/// Returns notes about routes that specify the host port of a published port instead of the container port.
pub(crate) fn host_port_remarks(spec: &DeploymentSpec) -> impl Iterator<Item = v1::Remark> {
    spec.routes.iter().filter_map(|route| {
        let ports = &spec.services.get(&route.service)?.ports;
        if ports.iter().any(|port| port.target == route.port) {
            return None;
        }
        let container_port = ports.iter().find(|port| port.host_port == route.port)?.target;
        let text = format!(
            "route {}{} forwards to container port {} of service {}, but that is the published host port; did you \
             mean `port: {container_port}`?",
            route.domain, route.path, route.port, route.service
        );
        Some(jaco_proto::remark_to_wire(v1::remark::Severity::Note, UserError::new(ErrorCode::ValidationFailed, text)))
    })
}
