//! Finds the services that a program on the Docker socket manages, such as Traefik or Watchtower. The socket shows only
//! the containers on one node, so the scheduler keeps them together.

use jaco_types::{Placement, ServiceSpec};

use super::scheduling::Services;
use crate::reading::report::Report;

const MAX_LISTED_SERVICES: usize = 5;
/// The prefixes of the labels with which programs on the socket select containers.
const LABEL_PREFIXES: [&str; 5] = ["traefik.", "caddy", "ofelia.", "autoheal", "com.centurylinklabs.watchtower."];

/// Sets [`ServiceSpec::shares_engine`]. If no service has a known label, the program may use any container of the project.
pub(super) fn mark(report: &mut Report<'_>, services: &mut Services) {
    let names = |is_listed: fn(&ServiceSpec) -> bool| {
        let listed = services.iter().filter(|(_, (service, _))| is_listed(service));
        let mut names = Vec::from_iter(listed.take(MAX_LISTED_SERVICES + 1).map(|(name, _)| format!("`{name}`")));
        names.iter_mut().skip(MAX_LISTED_SERVICES).for_each(|last| "and others".clone_into(last));
        names.join(", ")
    };
    let managers = names(ServiceSpec::mounts_engine_socket);
    let labeled = names(|service| is_labeled(service) && !service.mounts_engine_socket());
    let is_local_manager =
        |service: &ServiceSpec| service.mounts_engine_socket() && service.placement != Placement::Global;
    let manager = services.values().find(|(service, _)| is_local_manager(service)).map(|(_, position)| position);
    let first_labeled = services.values().find(|(service, _)| is_labeled(service)).map(|(_, position)| position);
    let manages_all = manager.is_some() && labeled.is_empty();
    match (manager, first_labeled) {
        (Some(position), _) if report.is_compose_up && services.len() > 1 => {
            let managed = if manages_all { "the other services" } else { &labeled };
            let text = format!(
                "the Docker socket shows only one node, so {managed} run on the same node as {managers}; to spread \
                 them, use routes in jaco.yaml instead of a proxy, or `placement: global` for an agent"
            );
            report.note("labels.proxy", position, text);
        }
        (Some(position), _) if !labeled.is_empty() => {
            let text = format!(
                "the Docker socket shows only one node, so {managers} may miss {labeled}; set `reading: compose-up` to \
                 run them on one node"
            );
            report.warn("labels.proxy", position, text);
        }
        (None, Some(position)) if report.is_compose_up && managers.is_empty() => {
            let text = format!(
                "the labels of {labeled} are for a program on the Docker socket, such as a proxy, which sees only its \
                 own node; they follow that program if it shares an external network with them"
            );
            report.note("labels.proxy_elsewhere", position, text);
        }
        _ => {}
    }
    if report.is_compose_up {
        note_default_rule(report, services);
    }
    for (name, (service, _)) in services.iter_mut().filter(|_| report.is_compose_up) {
        // The node translates labels only in this mode. With this one in the spec, a change of mode replaces the container.
        if is_labeled(service) {
            service.container.labels.insert("com.docker.compose.service".to_owned(), name.to_string());
        }
        let is_long_running = service.job.is_none() && service.sandbox.is_none();
        service.shares_engine =
            is_long_running && (manages_all || is_labeled(service) || service.mounts_engine_socket());
    }
}

/// Traefik's default rule builds a host name from the project label, to which the node adds a prefix.
fn note_default_rule(report: &mut Report<'_>, services: &Services) {
    let all = || services.values().map(|(service, _)| service);
    let is_traefik =
        |service: &ServiceSpec| service.mounts_engine_socket() && service.container.image.contains("traefik");
    let exposes_all = all().any(is_traefik) && !all().any(is_labeled);
    let uses_default_rule = |service: &ServiceSpec| {
        let labels = &service.container.labels;
        let is_enabled = labels.get("traefik.enable").map(|value| value != "false");
        let has_rule = labels.keys().any(|key| key.starts_with("traefik.") && key.ends_with(".rule"));
        let is_selected = exposes_all || labels.keys().any(|key| key.starts_with("traefik."));
        is_enabled.unwrap_or(is_selected) && !has_rule && !service.mounts_engine_socket()
    };
    if let Some((name, (_, position))) = services.iter().find(|(_, (service, _))| uses_default_rule(service)) {
        let text = format!(
            "Traefik's default rule names the host `{name}-jaco-DEPLOYMENT`, not `{name}-DEPLOYMENT`; to choose the host, \
             add the label `traefik.http.routers.{name}.rule`"
        );
        report.note("traefik.default_rule", position, text);
    }
}

fn is_labeled(service: &ServiceSpec) -> bool {
    let selects = |(key, value): (&String, &String)| {
        LABEL_PREFIXES.iter().any(|prefix| key.starts_with(prefix)) && value != "false"
    };
    service.container.labels.iter().any(selects) || service.container.environment.contains_key("VIRTUAL_HOST")
}
