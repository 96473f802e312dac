//! Tells the user where a published port hides the client address, or stays closed.

use jaco_controlplane::is_port_skipped;
use jaco_proto::v1::{self, remark::Severity};
use jaco_state::View;
use jaco_types::{
    DeploymentSpec, ErrorCode, Forwarding, Node, Placement, PublishedPort, Route, UserError, is_ingress_port,
};

const MAX_LISTED_PORTS: usize = 5;

/// Returns the remarks for an apply. A note is not repeated while a service's ports stay the same.
pub(crate) fn port_remarks(view: &View, spec: &DeploymentSpec) -> Vec<v1::Remark> {
    let has_routes = !spec.routes.is_empty()
        || view.dashboard_domain().is_some()
        || view.list::<Route>().any(|route| route.deployment != spec.name);
    let mut remarks = Vec::new();
    for (name, service) in &spec.services {
        let active = view.active_spec(&spec.name).and_then(|active| active.services.get(name));
        let is_known = active.is_some_and(|active| active.ports == service.ports);
        let has_other_nodes = view.count::<Node>() > 1 && service.placement != Placement::Global;
        let mut remark = |severity, applies: &dyn Fn(&PublishedPort) -> bool, text: &str| {
            let ports = service.ports.iter().filter(|port| applies(port));
            let ports = ports.map(|port| format!("{}{}", port.host_port, port.binding.range_suffix()));
            let ports = Vec::from_iter(ports.take(MAX_LISTED_PORTS)).join(", ");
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
        let elsewhere = if has_other_nodes { " and on nodes without a replica" } else { "" };
        let text = format!("the client address is hidden for IPv6 clients{elsewhere}");
        remark(Severity::Note, &|port| is_direct(port) && !is_shared(port), &text);
        let text = format!("closed for IPv6 clients{elsewhere}, because the client address would be hidden");
        remark(Severity::Note, &|port| port.binding.forwarding == Forwarding::DirectOnly && !is_skipped(port), &text);
    }
    remarks
}
