//! Answers questions about node roles, and builds the partial view that a worker holds.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use jaco_types::{
    Deployment, DeploymentName, DeploymentRevision, HostPaths, NetworkScope, Node, NodeId, ReplicaDesired,
    ReplicaObserved, ReplicatedVolume, ServiceName, ServiceSpec, Subnet, VolumeCopy, VolumeTransfer,
};

use crate::machine::EntryMeta;
use crate::record::Record;
use crate::view::View;

/// A service of one revision, whose containers a node may start.
#[derive(Debug, Clone, Copy)]
pub struct ServiceOnNode<'a> {
    /// The revision.
    pub revision: &'a DeploymentRevision,
    /// The service's name.
    pub name: &'a ServiceName,
    /// The service.
    pub service: &'a ServiceSpec,
}

/// A record, or its removal, as a worker receives it.
#[derive(Debug, Clone)]
pub struct ReceivedRecord {
    /// The stored kind number.
    pub kind: u32,
    /// The key.
    pub key: String,
    /// The record's version in the cluster state.
    pub version: u64,
    /// The body, or `None` if the record is no longer assigned.
    pub body: Option<Bytes>,
}

impl View {
    /// Returns the managers.
    pub fn managers(&self) -> impl Iterator<Item = &Node> {
        self.list::<Node>().filter(|node| node.is_manager())
    }

    /// Returns a node's record, if the node is a worker.
    pub fn worker(&self, node: NodeId) -> Option<&Node> {
        self.get::<Node>(&node.to_string()).filter(|node| !node.is_manager())
    }

    /// Returns the nodes that may have data of Docker Compose: all but the workers that have reported no project.
    pub fn possible_compose_hosts(&self) -> impl Iterator<Item = &Node> {
        let has_none = |node: &Node| {
            let report = self.get::<HostPaths>(&node.id.to_string());
            report.and_then(|report| report.compose_projects.as_ref()).is_some_and(BTreeSet::is_empty)
        };
        self.list::<Node>().filter(move |node| node.is_manager() || !has_none(node))
    }

    /// Returns the nodes whose health can affect a deployment: those with the ingress, its replicas or its data, and
    /// those that may run its sandboxes.
    pub fn nodes_concerning(&self, deployment: &DeploymentName) -> BTreeSet<NodeId> {
        let has_sandboxes = self.active_spec(deployment).is_some_and(|spec| spec.sandbox_templates().next().is_some());
        let general = self.list::<Node>().filter(|node| has_sandboxes || node.serves_ingress()).map(|node| node.id);
        let copies = self.list::<VolumeCopy>().filter(|copy| copy.deployment == *deployment).map(|copy| copy.node);
        let replicated = self.list::<ReplicatedVolume>().filter(|volume| volume.deployment == *deployment);
        let pairs = replicated.flat_map(|volume| [volume.pair.primary.node, volume.pair.standby.node]);
        general.chain(self.replicas_of(deployment).map(|replica| replica.node)).chain(copies).chain(pairs).collect()
    }

    /// Returns the services whose containers a node may start: those of its replicas, and for `jaco run`, the active
    /// revision of those whose replicas or data it has. A service may be listed more than once.
    pub fn services_on<'a>(&'a self, node: &'a Node) -> impl Iterator<Item = ServiceOnNode<'a>> {
        let replicas = || self.on_node::<ReplicaDesired>(node.id);
        let scheduled = replicas().flat_map(|replica| {
            let revisions = replica.outgoing_revision.into_iter().chain([replica.revision]);
            revisions.filter_map(|revision| self.service_of(&replica.deployment, revision, &replica.service))
        });
        // The node itself records the writers of its anonymous volumes, so they must not entitle it to anything.
        let named = self.on_node::<VolumeCopy>(node.id).filter(|copy| copy.owner().is_none());
        let writers = named.flat_map(|copy| &copy.writers);
        let present = replicas()
            .map(|replica| (&replica.deployment, &replica.service))
            .chain(writers.map(|writer| (&writer.deployment, &writer.service)));
        let active = present.filter_map(|(deployment, service)| {
            self.service_of(deployment, self.get::<Deployment>(deployment.as_str())?.active_revision, service)
        });
        scheduled.chain(active.filter(|found| found.service.node_rules.unmet_by(node).is_none()))
    }

    /// Whether a worker may record that it has a named volume. The record attracts the services that mount the volume,
    /// and makes it part of its deployment's backups.
    pub fn may_have_copy(&self, worker: &Node, copy: &VolumeCopy) -> bool {
        let (node, deployment) = (worker.id, &copy.deployment);
        let has_worked_for_it = self.on_node::<ReplicaDesired>(node).any(|own| own.deployment == *deployment)
            || self.on_node::<ReplicaObserved>(node).any(|own| own.deployment == *deployment)
            || self.on_node::<VolumeCopy>(node).any(|own| own.deployment == *deployment)
            || self.list::<VolumeTransfer>().any(|own| own.destination == node && own.deployments.contains(deployment));
        let specs = self.list::<Deployment>().filter_map(|deployment| self.active_spec(&deployment.name));
        let services = specs.flat_map(|spec| spec.services.iter().map(move |(name, service)| (spec, name, service)));
        let users = services.filter(|(spec, name, _)| self.has_data_in(spec, name, &copy.volume));
        let verdicts = users.map(|(.., service)| service.node_rules.unmet_by(worker).is_none());
        has_worked_for_it && verdicts.reduce(|a, b| a || b).unwrap_or(true)
    }

    /// Returns a network's subnets on all nodes.
    pub fn subnets_of<'a>(&'a self, network: &NetworkScope) -> impl Iterator<Item = &'a Subnet> + use<'a> {
        let network = network.clone();
        self.list_under::<Subnet>(&format!("{}/{}", network.owner(), network.network))
            .filter(move |own| own.scope == network)
    }

    /// Returns a service of a stored revision.
    pub fn service_of(
        &self,
        deployment: &DeploymentName,
        revision: u64,
        name: &ServiceName,
    ) -> Option<ServiceOnNode<'_>> {
        let revision = self.get::<DeploymentRevision>(&DeploymentRevision::key_of(deployment, revision))?;
        let (name, service) = revision.spec.services.get_key_value(name)?;
        Some(ServiceOnNode { revision, name, service })
    }

    /// Returns this view at a later position, with these changes. The records keep their versions, so that a worker's
    /// transactions can check them.
    #[must_use]
    pub fn with_received(&self, position: EntryMeta, records: impl IntoIterator<Item = ReceivedRecord>) -> View {
        let mut contents = (*self.0).clone();
        (contents.index, contents.term, contents.now_ms) = (position.index, position.term, position.time_ms);
        for ReceivedRecord { kind, key, version, body } in records {
            match body {
                // A slice would keep the whole message in memory.
                Some(body) => contents.insert(Record::new(kind, key.into(), version, Bytes::copy_from_slice(&body))),
                None => contents.remove(kind, &key),
            };
        }
        View(Arc::new(contents))
    }
}
