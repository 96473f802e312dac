//! Selects the records of a worker's assignment. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jaco_state::{Record, ServiceOnNode, View};
use jaco_types::{
    AddressBlock, CLUSTER_KEY, DashboardSite, DataKey, Deployment, DeploymentRevision, ExclusiveSlot, Kind, LatePin,
    ManagedCertificate, MeshPeer, Node, PortRoute, Reboot, RegistryCredential, ReplicaObserved, Sandbox, SecretSource,
    ServiceName, Stored, Upgrade,
};

use crate::scope::Scope;
use crate::topics::Topic;

/// The records of one worker, by kind number and key.
#[derive(Default)]
pub(crate) struct Assignment {
    pub(crate) records: BTreeMap<(u32, Arc<str>), Assigned>,
    /// A change to any other topic leaves the records as they are.
    pub(crate) topics: BTreeSet<Topic>,
    /// The newest data key, from which the worker's key is derived.
    epoch: u64,
}

/// A record, as it is stored on the managers.
pub(crate) struct Assigned {
    pub(crate) record: Arc<Record>,
    /// For a revision: the services whose secrets the worker receives.
    pub(crate) services: BTreeSet<ServiceName>,
    /// For a revision: whether the worker receives the secrets of its routes.
    pub(crate) has_routes: bool,
}

impl Assigned {
    fn needs_no_update(&self, sent: &Assigned) -> bool {
        // Transactions rewrite these two kinds to conflict with each other, which concerns no worker.
        let is_lock = self.record.kind == Kind::DataKey as u32
            || (self.record.kind == Kind::AddressBlock as u32 && self.record.body == sent.record.body);
        (is_lock || self.record.version == sent.record.version)
            && (&self.services, self.has_routes) == (&sent.services, sent.has_routes)
    }
}

impl Assignment {
    pub(crate) fn of(view: &View, node: &Node) -> Assignment {
        let scope = Scope::of(view, node);
        let mut records = BTreeMap::new();
        for kind in Kind::ALL.iter().copied() {
            for record in keys(view, &scope, kind).iter().filter_map(|key| view.record(kind as u32, key)) {
                // A record that this version cannot decode cannot be redacted either.
                if record.entity.is_some() {
                    records.insert((record.kind, Arc::clone(&record.key)), assigned(view, &scope, record));
                }
            }
        }
        let epoch = view.list::<DataKey>().last().map_or(0, |key| key.epoch);
        Assignment { records, topics: Topic::of_scope(&scope), epoch }
    }

    /// Returns the records that a worker with the assignment `sent` lacks.
    pub(crate) fn changed_since<'a>(&'a self, sent: &'a Assignment) -> impl Iterator<Item = &'a Assigned> {
        let is_current = |(key, own): &(_, &Assigned)| {
            self.epoch == sent.epoch && sent.records.get(*key).is_some_and(|sent| own.needs_no_update(sent))
        };
        self.records.iter().filter(move |entry| !is_current(entry)).map(|(_, own)| own)
    }

    /// Returns the kinds and keys that only `sent` has.
    pub(crate) fn removed_since<'a>(&'a self, sent: &'a Assignment) -> impl Iterator<Item = &'a (u32, Arc<str>)> {
        sent.records.keys().filter(|key| !self.records.contains_key(*key))
    }
}

fn assigned(view: &View, scope: &Scope<'_>, record: &Arc<Record>) -> Assigned {
    let mut assigned = Assigned { record: Arc::clone(record), services: BTreeSet::new(), has_routes: false };
    if let Some(revision) = record.entity::<DeploymentRevision>() {
        let own = scope.services.iter().filter(|found| std::ptr::eq(found.revision, revision));
        assigned.services = own.map(|found| found.name.clone()).collect();
        let deployment = view.get::<Deployment>(revision.deployment.as_str());
        assigned.has_routes =
            scope.node.has_ingress && deployment.is_some_and(|own| own.active_revision == revision.revision);
    }
    assigned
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
    let replicas = || scope.replicas.iter().map(|replica| replica.id.to_string());
    match kind {
        // Every node reports whether it has old data of a preview, and whether it can store a replicated volume.
        Kind::ClusterMeta | Kind::Authority | Kind::DataKey | Kind::Preview | Kind::ReplicatedVolume => all(),
        Kind::Node | Kind::NodeStatus => texts(&scope.nodes),
        Kind::NodeSchedulability | Kind::NodeOperation | Kind::HostPaths | Kind::NodeMark => texts(&scope.partners),
        Kind::Upgrade => singleton_if(view.get::<Upgrade>(CLUSTER_KEY).is_some_and(|upgrade| upgrade.node == node)),
        Kind::Reboot => singleton_if(view.get(CLUSTER_KEY).and_then(Reboot::current) == Some(&scope.node.hostname)),
        Kind::Deployment => texts(&scope.deployments),
        Kind::DeploymentRevision => revision_keys(view, scope),
        Kind::RevisionCounter => texts(&scope.own_deployments),
        Kind::LatePin => keys_of(scope.own_deployments.iter().flat_map(|name| view.of_deployment::<LatePin>(name))),
        Kind::Secret => scope.services.iter().flat_map(external_secrets).collect(),
        Kind::RegistryCredential => {
            let images = scope.services.iter().map(|found| &found.service.container.image);
            keys_of(images.filter_map(|image| RegistryCredential::for_image(view.list(), image)))
        }
        Kind::ReplicaDesired => replicas().collect(),
        Kind::ReplicaObserved => replicas().chain(keys_of(view.on_node::<ReplicaObserved>(node))).collect(),
        Kind::ExclusiveSlot => keys_of(view.on_node::<ExclusiveSlot>(node)),
        Kind::Sandbox => keys_of(view.on_node::<Sandbox>(node)),
        Kind::VolumeCopy => keys_of(scope.copies.iter().copied()),
        Kind::VolumeTransfer => keys_of(scope.transfers.iter().copied()),
        Kind::MeshPeer => keys_of(scope.peers.iter().flat_map(|peer| view.on_node::<MeshPeer>(*peer))),
        Kind::Subnet => keys_of(scope.subnets.iter().copied()),
        Kind::AddressBlock => texts(scope.subnets.iter().map(|subnet| AddressBlock::containing(subnet.cidr))),
        Kind::ExternalNetwork => {
            texts(scope.networks.iter().filter(|own| own.deployment.is_none()).map(|own| &own.network))
        }
        Kind::PortRoute => {
            let has_replica = |port: &PortRoute| {
                let mut local = scope.replicas.iter().filter(|replica| replica.node == node);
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
    for replica in scope.replicas.iter().filter(|replica| !scope.own_deployments.contains(&replica.deployment)) {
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
