//! Selects the records of a worker's assignment, one part at a time. Does no I/O.

use std::collections::BTreeSet;
use std::sync::Arc;

use jaco_state::{Record, ServiceOnNode, View};
use jaco_types::{
    AddressBlock, CLUSTER_KEY, DashboardSite, Deployment, DeploymentRevision, ExclusiveSlot, ImageSource, Kind,
    LatePin, ManagedCertificate, MeshPeer, NodeId, PortRoute, Reboot, RegistryCredential, ReplicaDesired,
    ReplicaObserved, Sandbox, SecretSource, ServiceName, Stored, Upgrade,
};

use crate::scope::Scope;
use crate::topics::Topic;

/// A record, as it is stored on the managers.
#[derive(Clone)]
pub(crate) struct Assigned {
    pub(crate) record: Arc<Record>,
    /// For a revision: the services whose secrets the worker receives.
    pub(crate) services: BTreeSet<ServiceName>,
    /// For a revision: whether the worker receives the secrets of its routes.
    pub(crate) has_routes: bool,
}

impl Assigned {
    pub(crate) fn key(&self) -> (u32, &Arc<str>) {
        (self.record.kind, &self.record.key)
    }
}

/// Some records of an assignment, and the topics that they bring with them. Both are sorted.
#[derive(Default)]
pub(crate) struct Part {
    pub(crate) records: Vec<Assigned>,
    pub(crate) topics: Vec<Topic>,
}

impl Part {
    /// Returns the part from which all others are reached.
    pub(crate) fn of_scope(view: &View, scope: &Scope<'_>) -> Part {
        let mut part = Part { records: Vec::new(), topics: Topic::of_scope(scope).into_iter().collect() };
        for kind in Kind::ALL.iter().copied() {
            keys(view, scope, kind).iter().for_each(|key| part.add(view, kind, key));
        }
        part.add_replicas(view, scope.other_replicas.iter().copied());
        part.records.iter_mut().for_each(|assigned| add_secrets(view, scope, assigned));
        part.sorted()
    }

    /// Returns the part for a topic. It is empty unless the topic [has records](Topic::has_records).
    pub(crate) fn of_topic(view: &View, worker: NodeId, topic: &Topic) -> Part {
        let mut part = Part::default();
        match topic {
            Topic::Replicas(deployment) => {
                part.add_replicas(view, view.replicas_of(deployment));
                // A container outlives its desired replica until the worker has removed it.
                let own = view.on_node::<ReplicaObserved>(worker).filter(|own| own.deployment == *deployment);
                own.for_each(|own| part.add(view, Kind::ReplicaObserved, own.id.as_str()));
            }
            Topic::Subnets(network) => {
                for subnet in view.subnets_of(network) {
                    part.add(view, Kind::Subnet, &subnet.key());
                    part.add(view, Kind::AddressBlock, &AddressBlock::containing(subnet.cidr).to_string());
                    part.topics.push(Topic::Peer(subnet.node));
                }
            }
            Topic::Peer(node) => {
                view.on_node::<MeshPeer>(*node).for_each(|peer| part.add(view, Kind::MeshPeer, &peer.key()));
                part.topics.push(Topic::Node(*node));
            }
            Topic::Node(node) => {
                let key = node.to_string();
                part.add(view, Kind::Node, &key);
                part.add(view, Kind::NodeStatus, &key);
            }
            Topic::AllWorkers
            | Topic::Ingress
            | Topic::OnNode(_)
            | Topic::Partner(_)
            | Topic::Deployment(_)
            | Topic::SomeReplicas(_)
            | Topic::Members(_)
            | Topic::Volume(_) => {}
        }
        part.sorted()
    }

    pub(crate) fn get(&self, key: (u32, &Arc<str>)) -> Option<&Assigned> {
        self.records.get(self.records.binary_search_by(|own| own.key().cmp(&key)).ok()?)
    }

    fn add(&mut self, view: &View, kind: Kind, key: &str) {
        // A record that this version cannot decode cannot be redacted either.
        let record = view.record(kind as u32, key).filter(|record| record.entity.is_some()).cloned();
        self.records.extend(record.map(|record| Assigned { record, services: BTreeSet::new(), has_routes: false }));
    }

    fn add_replicas<'a>(&mut self, view: &View, replicas: impl Iterator<Item = &'a ReplicaDesired>) {
        for replica in replicas {
            self.add(view, Kind::ReplicaDesired, replica.id.as_str());
            self.add(view, Kind::ReplicaObserved, replica.id.as_str());
            let observed = view.get::<ReplicaObserved>(replica.id.as_str()).map(|observed| observed.node);
            self.topics.extend(observed.into_iter().chain([replica.node]).map(Topic::Node));
        }
    }

    fn sorted(mut self) -> Part {
        self.records.sort_by(|a, b| a.key().cmp(&b.key()));
        self.records.dedup_by(|a, b| a.key() == b.key());
        self.topics.sort();
        self.topics.dedup();
        self.records.shrink_to_fit();
        self.topics.shrink_to_fit();
        self
    }
}

fn add_secrets(view: &View, scope: &Scope<'_>, assigned: &mut Assigned) {
    if let Some(revision) = assigned.record.entity::<DeploymentRevision>() {
        let own = scope.services.iter().filter(|found| std::ptr::eq(found.revision, revision));
        assigned.services = own.map(|found| found.name.clone()).collect();
        let deployment = view.get::<Deployment>(revision.deployment.as_str());
        assigned.has_routes =
            scope.node.has_ingress && deployment.is_some_and(|own| own.active_revision == revision.revision);
    }
}

fn keys_of<'a, T: Stored + 'a>(records: impl IntoIterator<Item = &'a T>) -> Vec<String> {
    records.into_iter().map(Stored::key).collect()
}

fn texts(values: impl IntoIterator<Item = impl ToString>) -> Vec<String> {
    values.into_iter().map(|value| value.to_string()).collect()
}

/// Returns the keys of the records of a kind that a worker receives, if they exist. Each new kind needs a rule here, and
/// a [topic](Topic::of_change).
fn keys(view: &View, scope: &Scope<'_>, kind: Kind) -> Vec<String> {
    let node = scope.node.id;
    let all =
        || texts(view.records_from(kind as u32, "").take_while(|own| own.kind == kind as u32).map(|own| &own.key));
    let singleton_if = |is_concerned: bool| texts(is_concerned.then_some(CLUSTER_KEY));
    match kind {
        // Every node reports whether it has old data of a preview, and whether it can store a replicated volume.
        Kind::ClusterMeta | Kind::Authority | Kind::DataKey | Kind::Preview | Kind::ReplicatedVolume => all(),
        // See `Part::of_topic`.
        Kind::Node
        | Kind::NodeStatus
        | Kind::MeshPeer
        | Kind::Subnet
        | Kind::AddressBlock
        | Kind::ReplicaDesired
        | Kind::ReplicaObserved => Vec::new(),
        Kind::NodeSchedulability | Kind::NodeOperation | Kind::HostPaths | Kind::NodeMark => texts(&scope.partners),
        Kind::Upgrade => singleton_if(view.get::<Upgrade>(CLUSTER_KEY).is_some_and(|upgrade| upgrade.node == node)),
        Kind::Reboot => singleton_if(view.get(CLUSTER_KEY).and_then(Reboot::current) == Some(&scope.node.hostname)),
        Kind::Deployment => texts(&scope.deployments),
        Kind::DeploymentRevision => revision_keys(view, scope),
        Kind::RevisionCounter => texts(&scope.own_deployments),
        Kind::LatePin => keys_of(scope.own_deployments.iter().flat_map(|name| view.of_deployment::<LatePin>(name))),
        Kind::Secret => scope.services.iter().flat_map(external_secrets).collect(),
        Kind::RegistryCredential => {
            // The default name of a built image would match the credentials for Docker Hub.
            let pulled = scope.services.iter().filter(|found| found.service.image_source == ImageSource::Registry);
            let images = pulled.map(|found| &found.service.container.image);
            keys_of(images.filter_map(|image| RegistryCredential::for_image(view.list(), image)))
        }
        Kind::ExclusiveSlot => keys_of(view.on_node::<ExclusiveSlot>(node)),
        Kind::Sandbox => keys_of(view.on_node::<Sandbox>(node)),
        Kind::VolumeCopy => keys_of(scope.copies.iter().copied()),
        Kind::VolumeTransfer => keys_of(scope.transfers.iter().copied()),
        Kind::ExternalNetwork => {
            texts(scope.networks.iter().filter(|own| own.deployment.is_none()).map(|own| &own.network))
        }
        Kind::PortRoute => {
            let has_replica = |port: &PortRoute| {
                let mut local = view.on_node::<ReplicaDesired>(node);
                local.any(|replica| (&replica.deployment, &replica.service) == (&port.deployment, &port.service))
            };
            keys_of(view.list().filter(|port| scope.node.has_ingress || has_replica(port)))
        }
        // With the dashboard's key, a worker could collect the admins' tokens.
        Kind::ManagedCertificate if scope.node.has_ingress => {
            let dashboard = view.list::<DashboardSite>().find_map(|site| site.domain.as_ref());
            keys_of(view.list::<ManagedCertificate>().filter(|own| Some(&own.domain) != dashboard))
        }
        Kind::Route
        | Kind::ManagedCertificate
        | Kind::CustomCertificate
        | Kind::AcmeSettings
        | Kind::TicketSecrets
        | Kind::FloatingIp => {
            if scope.node.has_ingress {
                all()
            } else {
                Vec::new()
            }
        }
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

/// A worker has all revisions of its own deployments, so that it keeps their images for a rollback.
fn revision_keys(view: &View, scope: &Scope<'_>) -> Vec<String> {
    let mut keys =
        keys_of(scope.own_deployments.iter().flat_map(|name| view.of_deployment::<DeploymentRevision>(name)));
    for deployment in scope.deployments.iter().filter_map(|name| view.get::<Deployment>(name.as_str())) {
        keys.push(DeploymentRevision::key_of(&deployment.name, deployment.active_revision));
    }
    for replica in &scope.other_replicas {
        let revisions = replica.outgoing_revision.into_iter().chain([replica.revision]);
        keys.extend(revisions.map(|revision| DeploymentRevision::key_of(&replica.deployment, revision)));
    }
    keys
}

fn external_secrets<'a>(found: &ServiceOnNode<'a>) -> impl Iterator<Item = String> + use<'a> {
    let spec = &found.revision.spec;
    let mounted = found.service.container.secrets.iter().filter_map(|mount| spec.secrets.get(&mount.source));
    mounted.filter_map(|own| if let SecretSource::External(name) = &own.source { Some(name.to_string()) } else { None })
}
