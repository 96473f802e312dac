//! Relates changes to the assignments that they may affect, so that a change costs nothing for the other workers. Does
//! no I/O.

use std::collections::BTreeSet;

use jaco_state::{Change, View};
use jaco_types::{
    Deployment, DeploymentName, DeploymentRevision, Entity, Kind, MeshPeer, NetworkScope, Node, NodeId, Stored, Subnet,
    VolumeCopy,
};

use crate::scope::{Scope, needs_host_report};

/// A group of records that a worker subscribes to.
///
/// The last four are the bulk of an assignment and change often, so each is updated on its own. A change to any other
/// topic can change the worker's [`Scope`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Topic {
    /// Rare changes that may concern any worker.
    AllWorkers,
    /// The changes that workers with the ingress depend on, which are nearly all.
    Ingress,
    /// The records that are assigned to a node, and its `Node` record.
    OnNode(NodeId),
    /// The records of a node that only its partners receive.
    Partner(NodeId),
    /// A deployment's records, except its replicas.
    Deployment(DeploymentName),
    /// A deployment's replicas, for a worker that receives only some of them.
    SomeReplicas(DeploymentName),
    /// The services that join an external network.
    Members(NetworkScope),
    Volume(String),
    /// A deployment's replicas and their status.
    Replicas(DeploymentName),
    /// A network's subnets and their blocks.
    Subnets(NetworkScope),
    /// A node's record and status. Without its record, a node would count as removed.
    Node(NodeId),
    /// A node's tunnel endpoint.
    Peer(NodeId),
}

impl Topic {
    /// Whether the topic stands for records of its own, which do not affect the scope.
    pub(crate) fn has_records(&self) -> bool {
        matches!(self, Topic::Replicas(_) | Topic::Subnets(_) | Topic::Node(_) | Topic::Peer(_))
    }

    pub(crate) fn of_scope(scope: &Scope<'_>) -> BTreeSet<Topic> {
        let mut topics = BTreeSet::from([Topic::AllWorkers, Topic::OnNode(scope.node.id)]);
        topics.extend(scope.node.has_ingress.then_some(Topic::Ingress));
        topics.extend(scope.partners.iter().flat_map(|node| [Topic::Partner(*node), Topic::Node(*node)]));
        topics.extend(scope.copies.iter().map(|copy| Topic::Node(copy.node)));
        topics.extend(scope.peers.iter().copied().map(Topic::Peer));
        for name in &scope.deployments {
            let replicas = if scope.replicas_of.contains(name) { Topic::Replicas } else { Topic::SomeReplicas };
            topics.extend([Topic::Deployment((*name).clone()), replicas((*name).clone())]);
        }
        topics.extend(scope.networks.iter().filter(|own| own.deployment.is_none()).cloned().map(Topic::Members));
        topics.extend(scope.subnets_of.iter().copied().cloned().map(Topic::Subnets));
        topics.extend(scope.volumes.iter().cloned().map(Topic::Volume));
        topics
    }

    /// Returns the topics of a change. `view` may be newer than the change, because any later change has its own topics.
    pub(crate) fn of_change(view: &View, change: &Change) -> BTreeSet<Topic> {
        // Every join rewrites the data keys.
        if change.known_kind() == Some(Kind::DataKey) && change.before.is_some() && change.after.is_some() {
            return BTreeSet::new();
        }
        let versions = [&change.before, &change.after].into_iter().flatten();
        let mut topics = BTreeSet::new();
        for entity in versions.filter_map(|record| record.entity.as_ref()) {
            topics.insert(Topic::Ingress);
            topics.extend(entity.assigned_node().map(Topic::OnNode));
            topics.extend(topics_of(view, entity, &change.key));
        }
        topics
    }
}

fn topics_of(view: &View, entity: &Entity, key: &str) -> Vec<Topic> {
    let deployment = || Vec::from_iter(entity.deployment().cloned().map(Topic::Deployment));
    let node = u64::from_str_radix(key, 16).ok().map(NodeId).into_iter();
    match entity.kind() {
        Kind::ClusterMeta
        | Kind::Authority
        | Kind::DataKey
        | Kind::Preview
        | Kind::ReplicatedVolume
        | Kind::VolumeTransfer
        | Kind::Upgrade
        | Kind::Reboot
        | Kind::Secret
        | Kind::RegistryCredential
        | Kind::ExternalNetwork => vec![Topic::AllWorkers],
        Kind::Node => {
            let all = Node::from_entity(entity).is_some_and(Node::serves_ingress).then_some(Topic::AllWorkers);
            node.flat_map(|id| [Topic::Node(id), Topic::OnNode(id)]).chain(all).collect()
        }
        Kind::NodeStatus => node.map(Topic::Node).collect(),
        Kind::NodeSchedulability | Kind::NodeOperation | Kind::HostPaths | Kind::NodeMark => {
            node.map(Topic::Partner).collect()
        }
        Kind::MeshPeer => Vec::from_iter(MeshPeer::from_entity(entity).map(|peer| Topic::Peer(peer.node))),
        Kind::Subnet => Vec::from_iter(Subnet::from_entity(entity).map(|subnet| Topic::Subnets(subnet.scope.clone()))),
        Kind::ReplicaDesired | Kind::ReplicaObserved => {
            let topics = |name: &DeploymentName| [Topic::Replicas(name.clone()), Topic::SomeReplicas(name.clone())];
            entity.deployment().into_iter().flat_map(topics).collect()
        }
        Kind::VolumeCopy => {
            let volume = VolumeCopy::from_entity(entity).map(|copy| Topic::Volume(copy.volume.clone()));
            deployment().into_iter().chain(volume).collect()
        }
        Kind::Deployment | Kind::DeploymentRevision => [deployment(), new_audiences(view, entity)].concat(),
        Kind::RevisionCounter | Kind::LatePin | Kind::PortRoute => deployment(),
        // Only their own node or the ingress needs these. A block changes only together with one of its subnets.
        Kind::Sandbox
        | Kind::ExclusiveSlot
        | Kind::AddressBlock
        | Kind::Route
        | Kind::ManagedCertificate
        | Kind::CustomCertificate
        | Kind::AcmeSettings
        | Kind::TicketSecrets
        | Kind::FloatingIp => Vec::new(),
        // No worker receives these.
        Kind::Token
        | Kind::JoinToken
        | Kind::Tombstone
        | Kind::RecoveryRecipient
        | Kind::Claim
        | Kind::Rollout
        | Kind::Job
        | Kind::PushedImage
        | Kind::AcmeAccount
        | Kind::InternalAuthority
        | Kind::BackupSettings
        | Kind::BackupResult
        | Kind::AlertTarget
        | Kind::AlertSilence
        | Kind::AlertState
        | Kind::DashboardSite
        | Kind::DashboardLogin
        | Kind::DnsZone
        | Kind::DnsName
        | Kind::GitSource
        | Kind::GitRun
        | Kind::SsoProvider => Vec::new(),
    }
}

/// Returns the topics of the workers that may need a deployment without having a replica of it.
fn new_audiences(view: &View, entity: &Entity) -> Vec<Topic> {
    let active = || view.active_spec(&Deployment::from_entity(entity)?.name);
    let Some(spec) = DeploymentRevision::from_entity(entity).map(|revision| &*revision.spec).or_else(active) else {
        return Vec::new();
    };
    let has_ended_preview = || view.list::<jaco_types::Preview>().any(|preview| preview.has_ended);
    let mut topics = Vec::from_iter((!spec.volumes.is_empty() && has_ended_preview()).then_some(Topic::AllWorkers));
    for service in spec.services.values() {
        let external = spec.networks_of(service).into_iter().filter(|network| network.scope.deployment.is_none());
        topics.extend(external.map(|network| Topic::Members(network.scope)));
        topics.extend(service.container.volumes().map(|key| Topic::Volume(spec.engine_volume(key))));
        topics.extend((service.sandbox.is_some() || needs_host_report(spec, service)).then_some(Topic::AllWorkers));
    }
    topics
}
