//! Plans moving a volume to another node.
//!
//! The `writers` of a volume copy (a volume on one node) are the replicas that own its data, running or not.

use std::collections::BTreeSet;

use jaco_state::{Transaction, View};
use jaco_types::{
    Deployment, DeploymentName, DeploymentSpec, HostPaths, Mount, Node, NodeId, Placement, ReplicaDesired,
    ReplicaObserved, RevisionCounter, ServiceName, ServiceSpec, UserError, VolumeCopy, VolumeName, Writer,
    is_data_path, is_socket_path, store_key,
};

use super::volume_copies::{put, replace_copy, waits_for_data};
use crate::cluster::Cluster;
use crate::data::{data_mounts, engine_name, mounts, service_entry_key, services_bound_to};
use crate::error::{MoveError, MoveObstacle};
use crate::facts::Facts;

/// Everything that moves to the new node with a volume: the services that mount it, their other volumes, and so on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeMove {
    /// The deployment of the services.
    pub deployment: DeploymentName,
    from: NodeId,
    to: NodeId,
    /// The Docker names of the volumes.
    pub volumes: BTreeSet<String>,
    /// The services whose replicas on the source node are moved.
    pub services: BTreeSet<ServiceName>,
    /// The services' keys in [`RevisionCounter::data_nodes`].
    data_keys: BTreeSet<String>,
}

/// Returns the reason why a service cannot move to this node with its volumes.
fn obstacle(
    view: &View,
    spec: &DeploymentSpec,
    (name, service): (&ServiceName, &ServiceSpec),
    from: NodeId,
    to: &Node,
) -> Option<MoveObstacle> {
    let is_pinned = match service.stopped.as_ref().map_or(&service.placement, |stopped| &stopped.placement) {
        Placement::Spread | Placement::Pack => false,
        Placement::Hosts(hosts) => !hosts.contains(&to.hostname),
        Placement::Global => true,
    };
    let lacks_path =
        |path: &String| view.get::<HostPaths>(&to.id.to_string()).is_some_and(|stored| stored.has(path) != Some(true));
    // Each replica may have its own host path. The path of every moving replica must already be recorded on the
    // destination node.
    let on_old_node = view.on_node::<VolumeCopy>(from).flat_map(|copy| &copy.writers);
    let own = on_old_node.filter(|writer| writer.deployment == spec.name && writer.service == *name);
    let moving_indexes = BTreeSet::from_iter(own.map(|writer| writer.number));
    let is_recorded_on_new_node = |path: &str| {
        let path_of = |index: u32| view.expand_on_node(to.id, path, spec, (name, index));
        let is_own = |copy: &VolumeCopy, writer: &Writer| {
            writer.deployment == spec.name && path_of(writer.number) == copy.source
        };
        let mut destination_copies = Vec::from_iter(view.copies_of_path(path));
        destination_copies.retain(|copy| copy.node == to.id && copy.writers.iter().any(|writer| is_own(copy, writer)));
        !destination_copies.is_empty()
            && moving_indexes.iter().all(|index| destination_copies.iter().any(|copy| copy.source == path_of(*index)))
    };
    let written_paths = || service.data_paths().filter(|(_, writes)| *writes).map(|(path, _)| path);
    let writes_system_path = service.container.mounts.iter().any(|mount| {
        let Mount::Bind { source, read_only: false, .. } = mount else { return false };
        !is_data_path(source) && !is_socket_path(source)
    });
    let mut volumes = service.container.volumes().filter_map(|key| spec.volumes.get(key));
    let obstacles = [
        (
            service.container.volumes().any(|key| jaco_types::Placeholder::is_in(&spec.engine_volume(key))),
            MoveObstacle::VolumePerReplica,
        ),
        (
            service.container.volumes().any(|key| view.replicated(&spec.engine_volume(key)).is_some()),
            MoveObstacle::Replicated,
        ),
        (is_pinned || service.node_rules.unmet_by(to).is_some(), MoveObstacle::Placement),
        (writes_system_path, MoveObstacle::WritesSystemPath),
        (spec.host_paths(service).any(lacks_path), MoveObstacle::MissingPath),
        (volumes.any(|volume| volume.external || !volume.driver_opts.is_empty()), MoveObstacle::SpecialVolume),
        (spec.fixed_subnets_of(service).next().is_some(), MoveObstacle::FixedSubnet),
        // Checked last, because the advice in this error (`jaco volume use`) stops the service until the move is
        // complete.
        (!written_paths().all(is_recorded_on_new_node), MoveObstacle::PathNotCopied),
    ];
    obstacles.into_iter().find(|(applies, _)| *applies).map(|(_, obstacle)| obstacle)
}

impl VolumeMove {
    /// Returns the active spec that a volume belongs to.
    pub fn owner<'a>(view: &'a View, volume: &str) -> Option<&'a DeploymentSpec> {
        if let Some(copy) = view.anonymous_copy(volume) {
            return view.active_spec(&copy.deployment);
        }
        let specs = view.list::<Deployment>().filter_map(|deployment| view.active_spec(&deployment.name));
        let keys = specs
            .flat_map(|spec| spec.volumes.iter().filter(|(_, own)| !own.external).map(move |(key, _)| (spec, key)));
        // A name with placeholders may also match other deployments' volumes.
        let matching = keys.filter(|(spec, key)| spec.is_volume_of(key, volume));
        matching.min_by_key(|(spec, key)| spec.engine_volume(key) != volume).map(|(spec, _)| spec)
    }

    /// Validates and plans a move.
    ///
    /// Errors: `conflict` if the move would lose data or leave a replica without a node.
    pub fn plan(view: &View, volume: &str, from: NodeId, to: &Node) -> Result<Self, UserError> {
        Ok(VolumeMove::try_plan(view, volume, from, to)?)
    }

    fn try_plan(view: &View, volume: &str, from: NodeId, to: &Node) -> Result<Self, MoveError> {
        let unused = || MoveError::Unused { volume: volume.to_owned() };
        let spec = VolumeMove::owner(view, volume).ok_or_else(unused)?;
        if !Cluster::new(view, &Default::default(), &Facts::default()).get(to.id).is_some_and(|node| node.eligible) {
            return Err(MoveError::NotEligible(to.hostname.clone()));
        }
        // Neither node may have unaccepted data from a snapshot restore. A move from such a node would hide that its
        // data is stale, and a move to it would block good data.
        if let Some(node) = [from, to.id].into_iter().find(|node| view.awaits_data_acceptance(*node)) {
            let hostname = view.get::<Node>(&node.to_string()).map_or("NODE", |node| node.hostname.as_str());
            return Err(MoveError::DataNotAccepted { host: hostname.to_owned() });
        }
        // If a service mounts volumes from two nodes, only one node's volumes need to move.
        let is_elsewhere = |volume: &str| {
            let nodes =
                Vec::from_iter(view.copies_of(volume).filter(|copy| !copy.writers.is_empty()).map(|copy| copy.node));
            !nodes.is_empty() && !nodes.contains(&from)
        };
        if is_elsewhere(volume) {
            return Err(unused());
        }
        let services = services_bound_to(view, spec, volume);
        let mut volumes = BTreeSet::new();
        let mut data_keys = BTreeSet::new();
        for (name, service) in spec.services.iter().filter(|(name, _)| services.contains(*name)) {
            if let Some(obstacle) = obstacle(view, spec, (name, service), from, to) {
                return Err(MoveError::ServiceCannotMove { service: name.clone(), to: to.hostname.clone(), obstacle });
            }
            for key in service.container.volumes().filter(|key| !is_elsewhere(&spec.engine_volume(key))) {
                volumes.insert(spec.engine_volume(key));
                data_keys.extend(data_keys_of(spec, name, key));
            }
            // A socket has no `VolumeCopy` record, but its `data_nodes` entry would bind the replica to the source
            // node.
            let unrecorded = data_mounts(spec, service).filter(|mount| mount.tracked.is_none());
            data_keys.extend(unrecorded.map(|mount| service_entry_key(&mount.key, name)));
            // Include the anonymous volumes that the current image does not use, because a rollback must find them.
            let anonymous = view
                .on_node::<VolumeCopy>(from)
                .filter(|copy| !copy.is_superseded() && copy.belongs_to_service(spec, name));
            volumes.extend(anonymous.map(|copy| copy.volume.clone()));
        }
        let planned = VolumeMove { deployment: spec.name.clone(), from, to: to.id, volumes, services, data_keys };
        if planned.has_data_on(view, to.id) {
            return Err(MoveError::AlreadyHasData { to: to.hostname.clone(), volume: volume.to_owned() });
        }
        let mut at_destination = planned.volumes.iter().filter_map(|volume| view.copy_on(volume, to.id));
        if let Some((name, writes)) = at_destination.find_map(|copy| Some((copy.name(), copy.divergence()?))) {
            return Err(MoveError::Diverged { to: to.hostname.clone(), name, writes });
        }
        if let Some(conflicting) = planned.conflicting_copies(view).find(|conflicting| conflicting.is_written) {
            return Err(MoveError::ConflictingData {
                to: to.hostname.clone(),
                name: conflicting.name(),
                volume: conflicting.volume.clone(),
            });
        }
        if !planned.has_data_on(view, from) || !planned.volumes.contains(volume) {
            return Err(unused());
        }
        planned.check_replicas(view, spec).map(|()| planned)
    }

    fn replicas_on<'a>(&self, view: &'a View, node: NodeId) -> impl Iterator<Item = &'a ReplicaDesired> {
        view.on_node::<ReplicaDesired>(node)
            .filter(|replica| replica.deployment == self.deployment && self.services.contains(&replica.service))
    }

    /// Returns the anonymous volumes and files that the replicas previously left on the destination node and that
    /// conflict with the ones being moved.
    fn conflicting_copies<'a>(&self, view: &'a View) -> impl Iterator<Item = &'a VolumeCopy> {
        view.on_node::<VolumeCopy>(self.to).filter(|other| {
            let mut moved = self.volumes.iter().filter_map(|volume| view.copy_on(volume, self.from));
            !other.writers.is_empty()
                && !self.volumes.contains(&other.volume)
                && moved.any(|old| other.is_alternative_to(old))
        })
    }

    fn has_data_on(&self, view: &View, node: NodeId) -> bool {
        let counter = view.get::<RevisionCounter>(self.deployment.as_str());
        let mut fallback_nodes =
            self.data_keys.iter().filter_map(|key| counter?.data_nodes.get(key)).flat_map(|nodes| nodes.values());
        let mut copies = self.volumes.iter().filter_map(|volume| view.copy_on(volume, node));
        copies.any(|copy| !copy.writers.is_empty()) || fallback_nodes.any(|stored| *stored == node)
    }

    fn check_replicas(&self, view: &View, spec: &DeploymentSpec) -> Result<(), MoveError> {
        let mut foreign =
            view.on_node::<ReplicaDesired>(self.from).filter(|replica| replica.deployment != self.deployment);
        if let Some(replica) = foreign.find(|replica| self.volumes.iter().any(|volume| mounts(view, replica, volume))) {
            return Err(MoveError::ForeignReplica(replica.id.clone()));
        }
        let mut former =
            view.on_node::<ReplicaDesired>(self.from).filter(|replica| !self.services.contains(&replica.service));
        let has_anonymous = |replica: &&ReplicaDesired| {
            self.volumes.iter().any(|volume| view.anonymous_copy(volume).is_some() && mounts(view, replica, volume))
        };
        if let Some(replica) = former.find(has_anonymous) {
            return Err(MoveError::BeingReplaced(replica.id.clone()));
        }
        for replica in
            self.replicas_on(view, self.from).filter(|replica| replica.role != jaco_types::ReplicaRole::EndedRun)
        {
            let observation = view.get::<ReplicaObserved>(replica.id.as_str());
            let mut copies = view.on_node::<VolumeCopy>(self.from);
            if observation.is_some_and(|observation| observation.has_anonymous_volumes)
                && !copies.any(|copy| copy.is_mounted_by(spec, replica))
            {
                return Err(MoveError::UnrecordedData(replica.id.clone()));
            }
            let is_outdated =
                spec.services.get(&replica.service).is_none_or(|service| service.hash() != replica.spec_hash);
            // A move waits for a rollout, unless the rollout itself is waiting for the data to be moved.
            if is_outdated && !view.get::<Deployment>(self.deployment.as_str()).is_some_and(waits_for_data) {
                return Err(MoveError::BeingReplaced(replica.id.clone()));
            }
        }
        Ok(())
    }

    /// Records that the data is on the destination node, and deletes the replicas. The scheduler recreates them on the
    /// node with their data.
    pub fn transaction(&self, view: &View, actor: &str) -> Transaction {
        let mut transaction = Transaction::new(actor);
        let name = self.deployment.as_str();
        transaction.check_unchanged::<Deployment>(name, view.version::<Deployment>(name));
        transaction.check_unchanged::<RevisionCounter>(name, view.version::<RevisionCounter>(name));
        if let Some(mut counter) = view.get::<RevisionCounter>(name).cloned() {
            let nodes = counter
                .data_nodes
                .iter_mut()
                .filter(|(key, _)| self.data_keys.contains(*key))
                .flat_map(|(_, nodes)| nodes.values_mut());
            nodes.filter(|node| **node == self.from).for_each(|node| *node = self.to);
            transaction.put(counter);
        }
        for old in self.volumes.iter().filter_map(|volume| view.copy_on(volume, self.from)) {
            replace_copy(&mut transaction, view, old, VolumeCopy { node: self.to, ..old.clone() });
        }
        // Mark the conflicting copies as outdated. Otherwise, the destination node could not determine which of the two
        // copies to mount.
        for conflicting in self.conflicting_copies(view) {
            put(&mut transaction, view, conflicting.superseded());
        }
        for replica in self.replicas_on(view, self.from) {
            transaction.delete::<ReplicaDesired>(replica.id.as_str());
        }
        transaction
    }

    /// Whether the view includes the move's transaction.
    pub fn is_committed(&self, view: &View) -> bool {
        self.has_data_on(view, self.to) && !self.has_data_on(view, self.from)
    }

    /// Returns a transaction that cancels the move: it increments a record version that [`VolumeMove::transaction`]
    /// checks, so only the first of the two transactions commits. Returns `None` if the deployment's records are gone,
    /// in which case the move cannot commit either.
    pub fn cancel(&self, view: &View, actor: &str) -> Option<Transaction> {
        let mut transaction = Transaction::new(actor);
        let name = self.deployment.as_str();
        transaction.check_unchanged::<RevisionCounter>(name, view.version::<RevisionCounter>(name));
        transaction.put(view.get::<RevisionCounter>(name)?.clone());
        Some(transaction)
    }
}

/// Returns the keys of the service's own entry and the common entry for a volume.
fn data_keys_of(spec: &DeploymentSpec, service: &ServiceName, volume: &VolumeName) -> [String; 2] {
    let common = store_key(engine_name(spec, volume));
    [service_entry_key(&common, service), common]
}
