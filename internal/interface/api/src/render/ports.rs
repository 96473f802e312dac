//! Reports a deployment's published ports that nodes cannot open.

use std::collections::{BTreeMap, BTreeSet};

use jaco_state::View;
use jaco_types::{
    DeploymentName, DeploymentSpec, ErrorCode, Node, NodeState, NodeStatus, PORTS_DETAIL, PortRoute, ReplicaDesired,
    UnavailablePorts, parse_unavailable_ports,
};

use super::network::hostname;

/// The maximum number of ports listed in a message. A range may have thousands.
const MAX_LISTED_PORTS: usize = 5;

/// Adds the ports that are already in use, and their nodes, to a deployment's status details. If a port is not open on
/// any node, that becomes the status `reason`.
pub(super) fn add_unavailable_ports(view: &View, deployment: &DeploymentName, details: &mut BTreeMap<String, String>) {
    let published: Vec<&PortRoute> = view.list::<PortRoute>().filter(|port| port.deployment == *deployment).collect();
    if published.is_empty() {
        return;
    }
    let ready = view.list::<NodeStatus>().filter(|status| status.state == NodeState::Ready);
    let nodes: Vec<(String, UnavailablePorts)> =
        ready.map(|status| (hostname(view, status.id), unavailable(status))).collect();
    let mut texts = Vec::new();
    let mut is_unavailable_everywhere = false;
    for port in published {
        let key = (port.protocol, port.host_port);
        let before = texts.len();
        texts.extend(nodes.iter().filter_map(|(host, unavailable)| {
            let reason = unavailable.get(&key)?;
            Some(format!("cannot open port {}/{} on {host}: {reason}", port.host_port, port.protocol.as_str()))
        }));
        is_unavailable_everywhere |=
            texts.len() > before && nodes.iter().all(|(_, unavailable)| unavailable.contains_key(&key));
    }
    let more = texts.len().saturating_sub(MAX_LISTED_PORTS);
    texts.truncate(MAX_LISTED_PORTS);
    let mut message = texts.join("; ");
    if more > 0 {
        message += &format!("; and {more} more");
    }
    if is_unavailable_everywhere && !details.contains_key("reason") {
        details.insert("reason".to_owned(), ErrorCode::PortConflict.as_str().to_owned());
        details.insert("message".to_owned(), message);
    } else if !message.is_empty() {
        details.insert("ports".to_owned(), message);
    }
}

/// Returns the entry of a deployment's status that lists the nodes where `keep_client_address` has no effect, because
/// the service has no replica there.
pub(super) fn client_address_detail(view: &View, spec: &DeploymentSpec) -> Option<(String, String)> {
    let services = spec.services.iter().filter(|(_, service)| service.keep_client_address && !service.ports.is_empty());
    let texts = services.filter_map(|(service, _)| {
        let has_replica = |node: &Node| {
            view.on_node::<ReplicaDesired>(node.id)
                .any(|replica| replica.deployment == spec.name && replica.service == *service)
        };
        let hosts: BTreeSet<&str> =
            view.list::<Node>().filter(|node| !has_replica(node)).map(|node| node.hostname.as_str()).collect();
        (!hosts.is_empty())
            .then(|| format!("not preserved on {}, where {service} has no replica", Vec::from_iter(hosts).join(", ")))
    });
    let text = texts.collect::<Vec<_>>().join("; ");
    (!text.is_empty()).then(|| ("client_address".to_owned(), text))
}

fn unavailable(status: &NodeStatus) -> UnavailablePorts {
    status.details.get(PORTS_DETAIL).map(|text| parse_unavailable_ports(text)).unwrap_or_default()
}
