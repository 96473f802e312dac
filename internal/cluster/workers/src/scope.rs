//! Decides what a worker works on: its services, their deployments and networks, and the nodes that it talks to. Does no
//! I/O.

use std::collections::BTreeSet;

use jaco_state::{ServiceOnNode, View};
use jaco_types::{
    BlobId, Deployment, DeploymentName, DeploymentRevision, DeploymentSpec, NetworkScope, Node, NodeId, PortRoute,
    Preview, ReplicaDesired, ReplicaObserved, ReplicatedVolume, Route, Sandbox, ServiceSpec, Subnet, VolumeCopy,
    VolumeTransfer,
};

/// What one worker may see.
pub(crate) struct Scope<'a> {
    pub(crate) node: &'a Node,
    /// The services whose secrets, files and images it receives.
    pub(crate) services: Vec<ServiceOnNode<'a>>,
    /// The deployments that have a container or data on it, or are about to.
    pub(crate) own_deployments: BTreeSet<&'a DeploymentName>,
    /// Those, and the deployments of which it needs only the active revision and some replicas.
    pub(crate) deployments: BTreeSet<&'a DeploymentName>,
    /// The deployments of which it sees all replicas.
    pub(crate) replicas_of: BTreeSet<&'a DeploymentName>,
    /// The replicas of deployments other than its own, which it routes to or shares an external network with.
    pub(crate) other_replicas: Vec<&'a ReplicaDesired>,
    /// The networks in which it has a subnet or needs one.
    pub(crate) networks: BTreeSet<NetworkScope>,
    /// The networks of which it sees all subnets.
    pub(crate) subnets_of: BTreeSet<&'a NetworkScope>,
    /// The Docker names of the volumes whose copies it sees on every node.
    pub(crate) volumes: BTreeSet<String>,
    pub(crate) copies: Vec<&'a VolumeCopy>,
    pub(crate) transfers: Vec<&'a VolumeTransfer>,
    /// This node, and those with which it replicates or transfers a volume.
    pub(crate) partners: BTreeSet<NodeId>,
    /// The nodes to which it has a tunnel even without a common network, and itself. This relation is symmetric,
    /// because a tunnel with one end would be reported as a network fault.
    pub(crate) peers: BTreeSet<NodeId>,
}

/// The active revisions that a worker may need without having a replica of them. They are the same for all workers, so
/// the deployments are searched once and not for each worker.
pub(crate) struct Candidates {
    with_sandboxes: Vec<DeploymentName>,
    with_host_reports: Vec<DeploymentName>,
}

impl Candidates {
    pub(crate) fn of(view: &View) -> Candidates {
        let mut found = Candidates { with_sandboxes: Vec::new(), with_host_reports: Vec::new() };
        for spec in view.list::<Deployment>().filter_map(|deployment| view.active_spec(&deployment.name)) {
            if spec.services.values().any(|service| service.sandbox.is_some()) {
                found.with_sandboxes.push(spec.name.clone());
            }
            if spec.services.values().any(|service| needs_host_report(spec, service)) {
                found.with_host_reports.push(spec.name.clone());
            }
        }
        found
    }
}

impl<'a> Scope<'a> {
    pub(crate) fn of(view: &'a View, node: &'a Node, candidates: &Candidates) -> Scope<'a> {
        let mut scope = Scope {
            node,
            services: services_among(view, node, candidates),
            own_deployments: BTreeSet::new(),
            deployments: BTreeSet::new(),
            replicas_of: BTreeSet::new(),
            other_replicas: Vec::new(),
            networks: BTreeSet::new(),
            subnets_of: BTreeSet::new(),
            volumes: BTreeSet::new(),
            copies: Vec::new(),
            transfers: view.list::<VolumeTransfer>().filter(|transfer| transfer.involves(node.id)).collect(),
            partners: BTreeSet::from([node.id]),
            peers: BTreeSet::new(),
        };
        scope.add_own_deployments(view);
        scope.add_networks(view);
        scope.add_other_deployments(view, candidates);
        scope.add_copies(view);
        scope.add_users_of_preview_data(view);
        scope.add_nodes(view);
        scope
    }

    fn add_own_deployments(&mut self, view: &'a View) {
        let node = self.node.id;
        let own = &mut self.own_deployments;
        own.extend(view.on_node::<ReplicaDesired>(node).map(|replica| &replica.deployment));
        own.extend(view.on_node::<ReplicaObserved>(node).map(|replica| &replica.deployment));
        // Replicas and `depends_on` refer to the other services of their deployment.
        self.replicas_of.clone_from(own);
        own.extend(view.on_node::<VolumeCopy>(node).map(|copy| &copy.deployment));
        own.extend(view.on_node::<Sandbox>(node).map(|sandbox| &sandbox.deployment));
        own.extend(pairs_of(view, node).map(|volume| &volume.deployment));
        own.extend(self.transfers.iter().flat_map(|transfer| &transfer.deployments));
        own.extend(self.services.iter().map(|found| &found.revision.deployment));
        self.deployments = own.clone();
    }

    fn add_networks(&mut self, view: &'a View) {
        let needed = view.services_on(self.node).flat_map(|found| found.revision.spec.networks_of(found.service));
        self.networks.extend(needed.map(|network| network.scope));
        self.subnets_of.extend(view.on_node::<Subnet>(self.node.id).map(|own| &own.scope));
        self.networks.extend(self.subnets_of.iter().copied().cloned());
        if self.node.has_ingress {
            self.subnets_of.extend(view.list::<Subnet>().map(|subnet| &subnet.scope));
        }
    }

    fn add_other_deployments(&mut self, view: &'a View, candidates: &Candidates) {
        let deployments = candidates.with_host_reports.iter().filter_map(|name| view.active_spec(name));
        let is_candidate = |spec: &&DeploymentSpec| {
            let mut services = spec.services.values();
            services.any(|service| needs_host_report(spec, service) && is_allowed(self.node, service))
        };
        self.deployments.extend(deployments.filter(is_candidate).map(|spec| &spec.name));
        if self.node.has_ingress {
            let routed = view.list::<Route>().map(|route| &route.deployment);
            let served = BTreeSet::from_iter(routed.chain(view.list::<PortRoute>().map(|port| &port.deployment)));
            self.other_replicas
                .extend(served.difference(&self.replicas_of).flat_map(|deployment| view.replicas_of(deployment)));
            self.deployments.extend(served);
        }
        if self.networks.iter().all(|network| network.deployment.is_some()) {
            return;
        }
        for revision in view.list::<DeploymentRevision>() {
            let spec = &revision.spec;
            let shares_network = |service: &ServiceSpec| {
                spec.networks_of(service).iter().any(|network| self.networks.contains(&network.scope))
            };
            if !self.replicas_of.contains(&spec.name) && spec.services.values().any(shares_network) {
                let is_neighbor = |replica: &&ReplicaDesired| {
                    replica.revision == revision.revision
                        && spec.services.get(&replica.service).is_some_and(shares_network)
                };
                self.other_replicas.extend(view.replicas_of(&spec.name).filter(is_neighbor));
                self.deployments.insert(&spec.name);
            }
        }
    }

    fn add_copies(&mut self, view: &'a View) {
        self.volumes.extend(view.on_node::<VolumeCopy>(self.node.id).map(|copy| copy.volume.clone()));
        self.volumes.extend(pairs_of(view, self.node.id).map(|own| own.volume.clone()));
        self.volumes.extend(self.transfers.iter().flat_map(|transfer| &transfer.volumes).cloned());
        for ServiceOnNode { revision, service, .. } in &self.services {
            self.volumes.extend(service.container.volumes().map(|key| revision.spec.engine_volume(key)));
            self.volumes.extend(service.data_paths().map(|(path, _)| VolumeCopy::name_of_host_path(path)));
        }
        let is_visible =
            |copy: &&VolumeCopy| self.own_deployments.contains(&copy.deployment) || self.volumes.contains(&copy.volume);
        self.copies = view.list().filter(is_visible).collect();
    }

    /// The worker deletes the volumes of an ended preview unless it sees another deployment that declares them.
    fn add_users_of_preview_data(&mut self, view: &'a View) {
        if !view.list::<Preview>().any(|preview| preview.has_ended && preview.began_empty_on.contains(&self.node.id)) {
            return;
        }
        let may_use = |spec: &&DeploymentSpec| {
            let is_local = |key| self.volumes.iter().any(|volume| spec.is_volume_of(key, volume));
            spec.volumes.iter().any(|(key, volume)| volume.literal_name.is_some() || volume.external || is_local(key))
        };
        let specs = view.list::<Deployment>().filter_map(|deployment| view.active_spec(&deployment.name));
        let users = Vec::from_iter(specs.filter(may_use).map(|spec| &spec.name));
        self.deployments.extend(users);
    }

    fn add_nodes(&mut self, view: &'a View) {
        let is_peer_of_all = |other: &&Node| other.serves_ingress() || self.node.has_ingress;
        self.peers.extend(view.list::<Node>().filter(is_peer_of_all).map(|other| other.id));
        self.partners
            .extend(pairs_of(view, self.node.id).flat_map(|own| [own.pair.primary.node, own.pair.standby.node]));
        self.peers.extend(&self.partners);
        self.partners.extend(self.transfers.iter().flat_map(|own| own.source.into_iter().chain([own.destination])));
    }
}

fn is_allowed(node: &Node, service: &ServiceSpec) -> bool {
    service.node_rules.unmet_by(node).is_none()
}

fn pairs_of(view: &View, node: NodeId) -> impl Iterator<Item = &ReplicatedVolume> {
    view.list::<ReplicatedVolume>().filter(move |volume| volume.has_role(node))
}

/// Whether the scheduler places a service only on nodes that have reported its host paths or devices.
pub(crate) fn needs_host_report(spec: &DeploymentSpec, service: &ServiceSpec) -> bool {
    spec.host_paths(service).next().is_some() || spec.device_paths(service).next().is_some()
}

/// Returns the services whose secrets, files and images a worker receives: those that it [may start](View::services_on),
/// the sandbox templates, and those of the volumes that it is receiving. A service may be listed more than once.
pub fn assigned_services<'a>(view: &'a View, node: &'a Node) -> Vec<ServiceOnNode<'a>> {
    services_among(view, node, &Candidates::of(view))
}

fn services_among<'a>(view: &'a View, node: &'a Node, candidates: &Candidates) -> Vec<ServiceOnNode<'a>> {
    let transfers = view.list::<VolumeTransfer>().filter(|transfer| transfer.destination == node.id);
    let arriving =
        transfers.flat_map(|transfer| &transfer.volumes).chain(pairs_of(view, node.id).map(|own| &own.volume));
    let arriving = Vec::from_iter(arriving);
    let mut services = Vec::from_iter(view.services_on(node));
    let deployments: Vec<&Deployment> = match arriving.is_empty() {
        true => candidates.with_sandboxes.iter().filter_map(|name| view.get(name.as_str())).collect(),
        false => view.list().collect(),
    };
    for deployment in deployments {
        let key = DeploymentRevision::key_of(&deployment.name, deployment.active_revision);
        let Some(revision) = view.get::<DeploymentRevision>(&key) else { continue };
        for (name, service) in &revision.spec.services {
            let is_arriving = arriving.iter().any(|volume| view.has_data_in(&revision.spec, name, volume));
            if (service.sandbox.is_some() || is_arriving) && is_allowed(node, service) {
                services.push(ServiceOnNode { revision, name, service });
            }
        }
    }
    services
}

/// Returns the project files that a worker may download.
pub fn assigned_blobs<'a>(view: &'a View, node: &'a Node) -> BTreeSet<&'a BlobId> {
    let mut blobs = BTreeSet::new();
    for ServiceOnNode { revision, service, .. } in assigned_services(view, node) {
        let container = &service.container;
        blobs.extend(container.project_mounts().filter_map(|mount| Some(mount.content.as_ref()?.blob())));
        blobs.extend(container.seeds.values());
        let volumes = container.volumes().filter_map(|key| revision.spec.volumes.get(key));
        blobs.extend(volumes.filter_map(|volume| volume.project.as_ref()?.copied_data.as_ref()));
    }
    blobs
}
