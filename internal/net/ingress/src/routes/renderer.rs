//! Builds the routing [`Table`] from a view of the cluster state. Does no I/O.
//!
//! Every change in the cluster produces a new table on every node, so the table is built from cached sections, each
//! with the routes and published ports of one deployment. Only the sections of changed deployments are rendered again.

use std::collections::BTreeMap;

use jaco_state::View;
use jaco_types::{
    AcmeSettings, CustomCertificate, DeploymentName, MESH_DETAIL, ManagedCertificate, NodeId, NodeStatus,
    PACKET_LOSS_DETAIL, PingResults, PortRoute, ReplicaDesired, ReplicaObserved, Route, VolumeCopy,
};

use super::section::{NodeReachability, RoutesAndPorts, Section, section};
use super::table::{Backend, PortRule, RouteRule, Table};

#[cfg(test)]
mod tests;

/// Builds the table for the node `local_node`.
pub fn render(view: &View, local_node: NodeId) -> Table {
    Renderer::default().render(view, local_node)
}

/// Caches the sections of the last table, with the inputs that they were rendered from.
#[derive(Default)]
pub(crate) struct Renderer {
    pub(crate) pings: PingResults,
    view: View,
    nodes: Option<NodeReachability>,
    sections: BTreeMap<DeploymentName, Section>,
}

impl Renderer {
    /// Builds the table. Without ping results, it equals the result of [`render`].
    pub(crate) fn render(&mut self, view: &View, local_node: NodeId) -> Table {
        let nodes = NodeReachability::read(view, local_node, &self.pings);
        self.drop_outdated(view, &nodes);
        let mut table = base_table(view, &nodes);
        for (deployment, routes_and_ports) in routes_and_ports(view) {
            let fresh = || section(view, &nodes, deployment, &routes_and_ports);
            append(&mut table, self.sections.entry(deployment.clone()).or_insert_with(fresh));
        }
        // Deployments may share a domain, and the domain's last rule decides how TLS is terminated.
        table.routes.sort_by(|one, other| (&one.domain, &one.path).cmp(&(&other.domain, &other.path)));
        table.is_cut_off = is_partitioned(view, local_node, &table, &self.pings);
        self.view = view.clone();
        self.nodes = Some(nodes);
        table
    }

    fn drop_outdated(&mut self, view: &View, nodes: &NodeReachability) {
        let has_same_certificates = view.shares::<AcmeSettings>(&self.view)
            && view.shares::<ManagedCertificate>(&self.view)
            && view.shares::<CustomCertificate>(&self.view);
        if has_same_certificates && self.nodes.as_ref() == Some(nodes) {
            for deployment in view.deployments_changed_since(&self.view) {
                self.sections.remove(&deployment);
            }
        } else {
            self.sections.clear();
        }
    }
}

/// Returns whether this node is partitioned, and must therefore fail the load balancer health check. There are two
/// cases. In the first, no other node responds to it and it runs none of the replicas. In the second, the leader has
/// evicted it (is rescheduling its replicas) because it is unreachable over the WireGuard mesh. The leader does that
/// only while most nodes are reachable and can run containers. A lost quorum, a mesh-wide failure or a broken service
/// therefore never takes all nodes out of service.
fn is_partitioned(view: &View, local_node: NodeId, table: &Table, pings: &PingResults) -> bool {
    let status = view.get::<NodeStatus>(&local_node.to_string());
    // An evicted node stays in service if it has volume data and a local replica of every backend, because those
    // replicas may be the only ones that work.
    let is_self_sufficient = || {
        let has_local_endpoint = |backend: &Backend| backend.endpoints.iter().any(|endpoint| endpoint.remote.is_none());
        let is_in_use = |copy: &VolumeCopy| copy.is_written && !copy.is_superseded() && !copy.is_external();
        table.backends.iter().filter(|backend| !backend.endpoints.is_empty()).all(has_local_endpoint)
            && view.on_node::<VolumeCopy>(local_node).any(is_in_use)
    };
    let is_evicted =
        status.is_some_and(|status| status.is_evicted() && !status.conditions().is_reachable && !is_self_sufficient());
    let failed_pings = pings.values().filter(|has_responded| !**has_responded).count();
    let mut endpoints = table.backends.iter().flat_map(|backend| &backend.endpoints).peekable();
    let has_only_remote = endpoints.peek().is_some() && endpoints.all(|endpoint| endpoint.remote.is_some());
    // Check the node status too, because a node whose mesh interface has failed sends no pings.
    let has_detail = |detail: &str| status.is_some_and(|status| status.details.contains_key(detail));
    let has_unreachable_peers = has_detail(MESH_DETAIL) || failed_pings > 0;
    // Check for packet loss too, because retried pings get through a lossy link.
    (is_evicted && (has_unreachable_peers || has_detail(PACKET_LOSS_DETAIL)))
        || (has_unreachable_peers && failed_pings == pings.len() && has_only_remote)
}

fn base_table(view: &View, nodes: &NodeReachability) -> Table {
    let orders = view.list::<ManagedCertificate>().filter_map(|managed| managed.order.as_ref());
    let remaining = |node: NodeId| {
        let observed = |desired: &ReplicaDesired| view.get::<ReplicaObserved>(desired.id.as_str());
        view.on_node::<ReplicaDesired>(node).filter_map(|desired| observed(desired)?.container_id.clone()).collect()
    };
    let abandoned = view.list::<NodeStatus>().filter(|status| view.is_abandoned(status));
    Table {
        down_nodes: nodes.lost().collect(),
        abandoned: abandoned.map(|status| (status.id, remaining(status.id))).collect(),
        key_authorizations: orders.filter_map(|order| order.key_authorization.clone()).collect(),
        dashboard: view.dashboard_domain().map(ToString::to_string),
        ..Table::default()
    }
}

fn routes_and_ports(view: &View) -> BTreeMap<&DeploymentName, RoutesAndPorts<'_>> {
    let mut all: BTreeMap<_, RoutesAndPorts<'_>> = BTreeMap::new();
    for route in view.list::<Route>() {
        all.entry(&route.deployment).or_default().routes.push(route);
    }
    for port in view.list::<PortRoute>() {
        all.entry(&port.deployment).or_default().ports.push(port);
    }
    all
}

fn append(table: &mut Table, section: &Section) {
    let offset = table.backends.len();
    table.backends.extend_from_slice(&section.backends);
    table.routes.extend(section.routes.iter().map(|rule| RouteRule {
        backend: offset + rule.backend,
        auth_backend: rule.auth_backend.map(|backend| offset + backend),
        ..rule.clone()
    }));
    table.ports.extend(section.ports.iter().map(|rule| PortRule { backend: offset + rule.backend, ..rule.clone() }));
}
