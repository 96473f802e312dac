//! Tells the user where a published port hides the client address, or stays closed.

use std::collections::BTreeMap;
use std::net::IpAddr;

use jaco_controlplane::is_port_skipped;
use jaco_proto::v1::{self, remark::Severity};
use jaco_state::View;
use jaco_types::{
    DeploymentSpec, ErrorCode, ExternalNetwork, Forwarding, Node, Placement, PortRoute, PublishedPort, Route,
    UserError, is_ingress_port,
};

const MAX_LISTED_PORTS: usize = 5;

/// Returns the remarks for an apply. A note is not repeated while a service's ports and the networks stay the same.
pub(crate) fn port_remarks(view: &View, spec: &DeploymentSpec) -> Vec<v1::Remark> {
    let has_routes = !spec.routes.is_empty()
        || view.dashboard_domain().is_some()
        || view.list::<Route>().any(|route| route.deployment != spec.name);
    let mut remarks = Vec::from_iter(first_route_remark(view, spec));
    for (name, service) in &spec.services {
        let active = view.active_spec(&spec.name).filter(|active| active.networks == spec.networks);
        let is_known =
            active.and_then(|active| active.services.get(name)).is_some_and(|old| old.ports == service.ports);
        let has_other_nodes = view.count::<Node>() > 1 && service.placement != Placement::Global;
        let mut remark = |severity, applies: &dyn Fn(&PublishedPort) -> bool, text: &str| {
            let ports = service.ports.iter().filter(|port| applies(port));
            let ports = BTreeMap::from_iter(ports.map(|port| (port.host_port, port.binding.range_suffix())));
            let ports = ports.iter().take(MAX_LISTED_PORTS).map(|(first, suffix)| format!("{first}{suffix}"));
            let ports = Vec::from_iter(ports).join(", ");
            if !ports.is_empty() && (severity == Severity::Warning || !is_known) {
                let error = UserError::new(ErrorCode::ValidationFailed, format!("port {ports} of {name}: {text}"));
                remarks.push(jaco_proto::remark_to_wire(severity, error.with("service", name)));
            }
        };
        let is_skipped = |port: &PublishedPort| is_port_skipped(view, &spec.name, port);
        let is_direct = |port: &PublishedPort| port.binding.forwarding == Forwarding::Direct && !is_skipped(port);
        let is_shared = |port: &PublishedPort| has_routes && is_ingress_port(port.protocol, port.host_port);
        remark(Severity::Warning, &is_skipped, "not published, because another deployment has the same host port");
        remark(
            Severity::Warning,
            &|port| is_direct(port) && is_shared(port),
            "the client address is hidden, because the cluster has routes on this port; use X-Forwarded-For on port 80, \
             and the label `jaco.io/proxy-protocol` on port 443",
        );
        let is_on_unknown_node = |port: &PublishedPort| {
            let is_known = |address: &IpAddr| view.list::<Node>().any(|node| node.has_address(*address));
            let mut addresses = port.binding.addresses.iter().filter(|address| !address.is_loopback()).peekable();
            port.binding.forwarding == Forwarding::DirectOnly && addresses.peek().is_some() && !addresses.any(is_known)
        };
        if has_other_nodes && service.placement.is_automatic() {
            let text = "open only if a replica runs on the node with its address; set `hosts` in jaco.yaml";
            remark(Severity::Warning, &is_on_unknown_node, text);
        }
        let has_ipv6 = spec.networks_of(service).iter().any(|network| match &network.attachment.external {
            Some(name) => view.get::<ExternalNetwork>(name.as_str()).is_some_and(|external| external.ipv6),
            None => spec.networks.get(&network.key).is_some_and(|own| own.ipv6.is_some()),
        });
        let whom = match (has_ipv6, has_other_nodes) {
            (false, true) => "for IPv6 clients and on nodes without a replica",
            (false, false) => "for IPv6 clients",
            (true, true) => "on nodes without a replica",
            (true, false) => continue,
        };
        let text = format!("the client address is hidden {whom}");
        remark(Severity::Note, &|port| is_direct(port) && !is_shared(port), &text);
        let text = format!("closed {whom}, because the client address would be hidden");
        remark(Severity::Note, &|port| port.binding.forwarding == Forwarding::DirectOnly && !is_skipped(port), &text);
    }
    remarks
}

/// The cluster's first route puts the ingress in front of a service of another deployment on port 80 or 443.
fn first_route_remark(view: &View, spec: &DeploymentSpec) -> Option<v1::Remark> {
    let is_first = !spec.routes.is_empty() && view.count::<Route>() == 0 && view.dashboard_domain().is_none();
    let is_affected = |port: &PortRoute| {
        let is_direct = port.binding.forwarding == Forwarding::Direct;
        is_direct && port.deployment != spec.name && is_ingress_port(port.protocol, port.host_port)
    };
    let text = "a route hides the client address from the deployment that publishes port 80 or 443; that deployment \
                needs X-Forwarded-For on port 80, and the label `jaco.io/proxy-protocol` on port 443";
    let warning = || jaco_proto::remark_to_wire(Severity::Warning, UserError::new(ErrorCode::ValidationFailed, text));
    (is_first && view.list::<PortRoute>().any(is_affected)).then(warning)
}
