//! Reports the published ports of a deployment that nodes cannot open.

use std::collections::{BTreeMap, BTreeSet};

use jaco_state::View;
use jaco_types::{
    DeploymentName, ErrorCode, Node, NodeId, NodeState, NodeStatus, PORTS_DETAIL, PortRoute, ReplicaDesired,
    UnavailablePorts, read_unavailable_ports,
};

/// Maximum number of ports that a message names; a range may have thousands.
const NAMED: usize = 5;

/// Adds to a deployment's status details which of its ports are taken, and where. If no node that could serve a port has it open, that
/// becomes the `reason` of the status.
pub(super) fn add_taken_ports(view: &View, deployment: &DeploymentName, details: &mut BTreeMap<String, String>) {
    let own: Vec<&PortRoute> = view.list::<PortRoute>().filter(|port| port.deployment == *deployment).collect();
    if own.is_empty() {
        return;
    }
    let ready = view.list::<NodeStatus>().filter(|status| status.state == NodeState::Ready);
    let nodes: Vec<(NodeId, String, UnavailablePorts)> =
        ready.map(|status| (status.id, hostname(view, status), taken(status))).collect();
    let (mut texts, mut is_open_nowhere) = (Vec::new(), false);
    for port in own {
        let key = (port.protocol, port.host_port);
        let before = texts.len();
        texts.extend(nodes.iter().filter_map(|(_, host, taken)| {
            let reason = taken.get(&key)?;
            Some(format!("{}/{} is not open on {host}: {reason}", port.protocol.as_str(), port.host_port))
        }));
        // Until networks reach from node to node, a node serves its own replicas only.
        let owners = serving(view, port);
        let mut serving = nodes.iter().filter(|(node, ..)| owners.is_empty() || owners.contains(node));
        is_open_nowhere |= texts.len() > before && serving.all(|(_, _, taken)| taken.contains_key(&key));
    }
    let more = texts.len().saturating_sub(NAMED);
    texts.truncate(NAMED);
    let mut message = texts.join("; ");
    if more > 0 {
        message += &format!("; and {more} more");
    }
    if is_open_nowhere && !details.contains_key("reason") {
        details.insert("reason".to_owned(), ErrorCode::PortConflict.as_str().to_owned());
        details.insert("message".to_owned(), message);
    } else if !message.is_empty() {
        details.insert("ports".to_owned(), message);
    }
}

/// The nodes with replicas of the service behind a port.
fn serving(view: &View, port: &PortRoute) -> BTreeSet<NodeId> {
    let replicas = view.list::<ReplicaDesired>();
    replicas
        .filter(|replica| replica.deployment == port.deployment && replica.service == port.service)
        .map(|replica| replica.node)
        .collect()
}

fn taken(status: &NodeStatus) -> UnavailablePorts {
    status.details.get(PORTS_DETAIL).map(|text| read_unavailable_ports(text)).unwrap_or_default()
}

fn hostname(view: &View, status: &NodeStatus) -> String {
    let id = status.id.to_string();
    view.get::<Node>(&id).map_or(id, |node| node.hostname.to_string())
}
