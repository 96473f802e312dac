//! Warns about label-based reverse proxies such as Traefik. They discover services through the Docker socket, which
//! lists only the containers on the local node.

use std::collections::BTreeMap;

use jaco_types::{Mount, ServiceName};

use super::ServiceWithOverrides;
use super::draft::Draft;
use crate::reading::report::Report;

/// Maximum number of services to list in the warning.
const MAX_LISTED_SERVICES: usize = 5;

pub(super) fn warn(report: &mut Report<'_>, services: &BTreeMap<ServiceName, ServiceWithOverrides>) {
    let drafts = || services.iter().map(|(name, service)| (name, &service.draft));
    let Some((proxy, draft)) = drafts().find(|(_, draft)| mounts_docker_socket(draft)) else { return };
    let labeled = drafts().filter(|(name, draft)| *name != proxy && has_proxy_settings(draft));
    let names: Vec<String> = labeled.map(|(name, _)| format!("`{name}`")).collect();
    if names.is_empty() {
        return;
    }
    let more = if names.len() > MAX_LISTED_SERVICES { " and others" } else { "" };
    let message = format!(
        "this label-based proxy discovers only services on its own node, so it may miss {}{more}; replace the proxy \
         with routes in jaco.yaml, or run it and those services on one node with `placement: hosts`",
        names.get(..MAX_LISTED_SERVICES).unwrap_or(&names).join(", ")
    );
    report.warn("labels.proxy", &draft.position, message);
}

fn mounts_docker_socket(draft: &Draft) -> bool {
    draft
        .container
        .mounts
        .iter()
        .any(|mount| matches!(mount, Mount::Bind { source, .. } if source.ends_with("/docker.sock")))
}

/// Returns whether the service is configured for Traefik, caddy-docker-proxy or nginx-proxy.
fn has_proxy_settings(draft: &Draft) -> bool {
    let is_for_proxy = |(key, value): (&String, &String)| {
        (key.starts_with("traefik.") && value != "false") || key == "caddy" || key.starts_with("caddy_")
    };
    draft.container.labels.iter().any(is_for_proxy) || draft.container.environment.contains_key("VIRTUAL_HOST")
}
