//! Builds the routing [`Table`] from a view of the store. Pure.
//!
//! Every change in the cluster leads to a new table on every node. So only the sections of changed deployments are rendered anew.

use std::collections::BTreeMap;

use jaco_state::View;
use jaco_types::{
    AcmeSettings, CustomCertificate, DeploymentName, ManagedCertificate, NodeId, NodeState, NodeStatus, PortRoute,
    Route,
};

use super::section::{Entrances, Nodes, Section, section};
use super::table::{PortRule, RouteRule, Table};

#[cfg(test)]
mod tests;

/// Builds the table of the node `own`.
pub fn render(view: &View, own: NodeId) -> Table {
    Renderer::default().render(view, own)
}

/// The sections of the last table, with the inputs from which they were made.
#[derive(Default)]
pub(crate) struct Renderer {
    view: View,
    nodes: Option<Nodes>,
    sections: BTreeMap<DeploymentName, Section>,
}

impl Renderer {
    /// Gives the same table as [`render`].
    pub(crate) fn render(&mut self, view: &View, own: NodeId) -> Table {
        let nodes = Nodes::read(view, own);
        self.drop_outdated(view, &nodes);
        let mut table = without_rules(view);
        for (deployment, entrances) in entrances(view) {
            let fresh = || section(view, &nodes, deployment, &entrances);
            append(&mut table, self.sections.entry(deployment.clone()).or_insert_with(fresh));
        }
        // Deployments may share a domain, and its last rule decides how its TLS ends.
        table.routes.sort_by(|one, other| (&one.domain, &one.path).cmp(&(&other.domain, &other.path)));
        self.view = view.clone();
        self.nodes = Some(nodes);
        table
    }

    fn drop_outdated(&mut self, view: &View, nodes: &Nodes) {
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

fn without_rules(view: &View) -> Table {
    let down = view.list::<NodeStatus>().filter(|status| status.state == NodeState::Down);
    let orders = view.list::<ManagedCertificate>().filter_map(|managed| managed.order.as_ref());
    Table {
        down_nodes: down.map(|status| status.id).collect(),
        key_authorizations: orders.filter_map(|order| order.key_authorization.clone()).collect(),
        dashboard: view.dashboard_domain().map(ToString::to_string),
        ..Table::default()
    }
}

fn entrances(view: &View) -> BTreeMap<&DeploymentName, Entrances<'_>> {
    let mut all: BTreeMap<_, Entrances<'_>> = BTreeMap::new();
    for route in view.list::<Route>() {
        all.entry(&route.deployment).or_default().routes.push(route);
    }
    for port in view.list::<PortRoute>() {
        all.entry(&port.deployment).or_default().ports.push(port);
    }
    all
}

fn append(table: &mut Table, section: &Section) {
    let first = table.backends.len();
    table.backends.extend_from_slice(&section.backends);
    table.routes.extend(section.routes.iter().map(|rule| RouteRule {
        backend: first + rule.backend,
        auth_backend: rule.auth_backend.map(|backend| first + backend),
        ..rule.clone()
    }));
    table.ports.extend(section.ports.iter().map(|rule| PortRule { backend: first + rule.backend, ..*rule }));
}
