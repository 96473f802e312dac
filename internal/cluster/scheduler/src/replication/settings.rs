//! Turns the `volumes` section of `jaco.yaml` into records, as part of an apply.

use std::collections::{BTreeMap, BTreeSet};

use jaco_state::{Transaction, View};
use jaco_types::{
    ClusterMeta, Deployment, DeploymentSpec, Mount, NodeId, Pair, Placeholder, Placement, ReplicatedVolume,
    Replication, ReplicationPhase, Reschedule, ServiceSpec, UserError, VolumeCopy, VolumeName, is_data_path, size_text,
};

use super::group::{Group, pairs, placement};
use super::{MIN_VOTERS, create, put};
use crate::cluster::{Cluster, ClusterNode};
use crate::data::{node_name, plain_nodes};
use crate::error::{FailoverObstacle, MissingFeature, ReplicationError};

/// What the nodes have just reported about their ability to store copies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Support {
    /// The number of Raft voters.
    pub voters: usize,
    /// For each node: the bytes that are available for copies, or the reason why it cannot store any.
    pub nodes: BTreeMap<NodeId, Result<u64, String>>,
}

impl Support {
    fn obstacle(&self, view: &View, node: NodeId, bytes: u64) -> Option<String> {
        let host = node_name(view, node);
        match self.nodes.get(&node) {
            Some(Ok(free)) if *free >= bytes => None,
            Some(Ok(free)) => Some(format!("{host} has {} available, not {}", size_text(*free), size_text(bytes))),
            Some(Err(reason)) => Some(format!("on {host}, {reason}")),
            None => Some(format!("{host} did not respond")),
        }
    }

    fn reserve(&mut self, nodes: [NodeId; 2], bytes: u64) {
        for (_, free) in self.nodes.iter_mut().filter(|(node, _)| nodes.contains(node)) {
            *free = free.clone().map(|free| free.saturating_sub(bytes));
        }
    }
}

/// Whether an apply of this spec needs a [`Support`], because it adds or grows a replicated volume.
pub fn needs_support(view: &View, spec: &DeploymentSpec) -> bool {
    entries(spec).any(|(key, wanted)| wanted.size > view.replicated(&spec.engine_volume(key)).map_or(0, |own| own.size))
}

fn entries(spec: &DeploymentSpec) -> impl Iterator<Item = (&VolumeName, Replication)> {
    spec.volumes.keys().filter_map(|key| Some((key, spec.replication_of(key)?)))
}

/// Whether a volume is replicated after the spec is applied. Only `copies: 1` turns replication off.
pub(crate) fn is_replicated(view: &View, spec: &DeploymentSpec, key: &VolumeName) -> bool {
    let is_kept = |record: &ReplicatedVolume| record.phase != ReplicationPhase::Disabling;
    let exists = || view.replicated(&spec.engine_volume(key)).is_some_and(is_kept);
    spec.replication_of(key).map_or_else(exists, |wanted| wanted.copies > 1)
}

/// Adds the record changes to an apply.
///
/// Errors: `version_incompatible`; `validation_failed` for a service that could not fail over; `conflict` if the nodes
/// cannot store the copies.
pub(crate) fn record_apply(
    transaction: &mut Transaction,
    view: &View,
    spec: &DeploymentSpec,
    support: &Support,
) -> Result<(), UserError> {
    if !spec.replication.is_empty() && !view.cluster().is_some_and(ClusterMeta::has_replication) {
        return Err(MissingFeature::Replication.into());
    }
    let mut files = spec.services.values().flat_map(|service| service.container.project_mounts());
    if let Some(file) = files.find(|mount| spec.replication.contains_key(&mount.source)) {
        return Err(ReplicationError::NotADirectory { path: file.source.clone() }.into());
    }
    for key in spec.volumes.keys().filter(|key| spec.is_self_contained_volume(key)) {
        let volume = spec.engine_volume(key);
        let copies = view.copies_of(&volume).filter(|_| spec.replication_of(key).is_some());
        let mut owners =
            view.replicated(&volume).map(|own| &own.deployment).into_iter().chain(copies.map(|own| &own.deployment));
        let others = view.list::<Deployment>().filter(|_| is_replicated(view, spec, key));
        let mut users = others.filter_map(|other| view.active_spec(&other.name)).filter(|other| {
            other.name != spec.name && other.services.values().any(|service| other.mounts_volume(service, &volume))
        });
        if let Some(owner) = owners.find(|owner| **owner != spec.name).or(users.next().map(|user| &user.name)) {
            return Err(ReplicationError::Foreign { volume: volume.clone(), owner: owner.clone() }.into());
        }
    }
    let mut editor = Editor { transaction, view, spec, support: support.clone(), pairs: pairs(view) };
    for (key, wanted) in entries(spec) {
        if let Some(record) = view.replicated(&spec.engine_volume(key)) {
            editor.update(record, wanted)?;
        }
    }
    let mut pending = Vec::from_iter(spec.volumes.keys().rev().filter(|key| is_replicated(view, spec, key)));
    pending.retain(|key| spec.is_self_contained_volume(key));
    if pending.is_empty() {
        return Ok(());
    }
    let mut cluster = Cluster::with_load(view);
    while let Some(key) = pending.pop() {
        let group = Group::new(view, &cluster, Some(spec), &spec.engine_volume(key));
        pending.retain(|other| !group.volumes.contains(&spec.engine_volume(other)));
        let name = format!("{}/{}", spec.name, spec.volume_source(key));
        for (service, service_spec) in &group.services {
            if let Some(obstacle) = failover_obstacle(view, spec, service_spec) {
                return Err(ReplicationError::CannotFailOver { service: (*service).clone(), name, obstacle }.into());
            }
        }
        editor.add_new(&mut cluster, &group, name)?;
    }
    Ok(())
}

fn failover_obstacle(view: &View, spec: &DeploymentSpec, service: &ServiceSpec) -> Option<FailoverObstacle> {
    let of_mount = |mount: &Mount| match mount {
        Mount::Volume { source, .. } => {
            let name = spec.volume_source(source).to_owned();
            if !spec.is_self_contained_volume(source) || Placeholder::is_in(&spec.engine_volume(source)) {
                return mount.is_writable_state().then(|| FailoverObstacle::OtherData(format!("volume {name}")));
            }
            (!is_replicated(view, spec, source)).then_some(FailoverObstacle::Volume(name))
        }
        Mount::Bind { source, read_only: false, .. } if is_data_path(source) => {
            Some(FailoverObstacle::OtherData(format!("host path {source}")))
        }
        Mount::Anonymous { target, read_only: false } => {
            Some(FailoverObstacle::OtherData(format!("the anonymous volume at {target}")))
        }
        Mount::Bind { .. } | Mount::Anonymous { .. } | Mount::Tmpfs(_) | Mount::Project(_) => None,
    };
    let of_placement = match placement(service) {
        Placement::Global => Some(FailoverObstacle::SeveralNodes),
        Placement::Hosts(_) if service.replicas > 1 => Some(FailoverObstacle::SeveralNodes),
        Placement::Hosts(hosts) if hosts.len() < 2 => Some(FailoverObstacle::OneHost),
        Placement::Hosts(_) | Placement::Spread | Placement::Pack => None,
    };
    (service.container.mounts.iter().find_map(of_mount).or(of_placement))
        .or((service.reschedule != Reschedule::Auto).then_some(FailoverObstacle::Reschedule))
        .or(spec.fixed_subnets_of(service).next().map(|_| FailoverObstacle::FixedSubnet))
}

struct Editor<'a> {
    transaction: &'a mut Transaction,
    view: &'a View,
    spec: &'a DeploymentSpec,
    /// Reduced by what this apply has already taken.
    support: Support,
    /// The nodes of all replicated volumes, including those that this apply has already added.
    pairs: Vec<Pair>,
}

impl Editor<'_> {
    fn update(&mut self, record: &ReplicatedVolume, wanted: Replication) -> Result<(), ReplicationError> {
        use ReplicationPhase::{Active, Disabling, Enabling, Removed};
        let mut updated = record.clone();
        updated.phase = match (record.phase, wanted.copies) {
            (Enabling | Removed, 1) => Removed,
            (Active | Disabling, 1) => Disabling,
            (Enabling, _) => Enabling,
            (Active | Disabling | Removed, _) => Active,
        };
        if wanted.copies > 1 {
            self.reserve_growth(record, wanted.size)?;
            (updated.size, updated.is_sync) = (wanted.size, wanted.sync);
        }
        if updated != *record {
            put(self.transaction, self.view, updated);
        }
        Ok(())
    }

    fn reserve_growth(&mut self, record: &ReplicatedVolume, size: u64) -> Result<(), ReplicationError> {
        let name = record.name();
        let Some(bytes) = size.checked_sub(record.size) else {
            return Err(ReplicationError::Shrink { name, size: record.size });
        };
        let nodes = [record.pair.primary.node, record.pair.standby.node];
        // A lost standby is replaced by a node that has room for the new size.
        let mut present = nodes.into_iter().filter(|node| bytes > 0 && !self.view.is_lost(*node));
        if let Some(reason) = present.find_map(|node| self.support.obstacle(self.view, node, bytes)) {
            return Err(ReplicationError::CannotGrow { name, bytes, reason });
        }
        self.support.reserve(nodes, bytes);
        Ok(())
    }

    /// Creates the records of the group's volumes that have none, all on the same two nodes.
    fn add_new(&mut self, cluster: &mut Cluster<'_>, group: &Group<'_>, name: String) -> Result<(), ReplicationError> {
        let Editor { view, spec, .. } = *self;
        let is_new = |volume: String| group.volumes.contains(&volume) && view.replicated(&volume).is_none();
        let new = Vec::from_iter(entries(spec).filter(|(key, own)| own.copies > 1 && is_new(spec.engine_volume(key))));
        if new.is_empty() {
            return Ok(());
        }
        if self.support.voters < MIN_VOTERS {
            return Err(ReplicationError::TooFewVoters { name, voters: self.support.voters });
        }
        let bytes = new.iter().map(|(_, wanted)| wanted.size).sum();
        let [primary, standby] = self.choose_nodes(cluster, group, name, bytes)?;
        for (key, wanted) in new {
            let volume = VolumeCopy::of_spec(spec, key, primary);
            let is_empty = plain_nodes(view, &volume.volume).is_empty();
            let has_room = |node: &NodeId| self.support.obstacle(view, *node, wanted.size).is_none();
            let record = ReplicatedVolume {
                is_sync: wanted.sync,
                phase: if is_empty { ReplicationPhase::Active } else { ReplicationPhase::Enabling },
                candidates: self.support.nodes.keys().copied().filter(has_room).collect(),
                ..ReplicatedVolume::new(0, &volume, wanted.size, Pair::new(primary, standby))
            };
            if is_empty {
                // A replica that is placed meanwhile would write to a plain volume.
                let copy_keys = cluster.nodes().map(|node| VolumeCopy::key_of(&volume.volume, node.id));
                for key in copy_keys {
                    self.transaction.check_unchanged::<VolumeCopy>(&key, view.version::<VolumeCopy>(&key));
                }
            }
            self.pairs.push(record.pair);
            create(self.transaction, view, record)?;
        }
        // Existing replicas are part of the load already.
        if !view.replicas_of(&spec.name).any(|replica| group.services.contains_key(&replica.service)) {
            cluster.add_load(primary, &group.reservation());
        }
        self.support.reserve([primary, standby], bytes);
        Ok(())
    }

    /// Returns the primary and the standby for `bytes` of new volumes. Existing data determines the primary.
    fn choose_nodes(
        &self,
        cluster: &Cluster<'_>,
        group: &Group<'_>,
        name: String,
        bytes: u64,
    ) -> Result<[NodeId; 2], ReplicationError> {
        let view = self.view;
        let plain = group.volumes.iter().filter(|volume| view.primary_of(volume).is_none());
        let with_data = BTreeSet::from_iter(plain.flat_map(|volume| plain_nodes(view, volume)));
        if with_data.len() > 1 {
            let hosts = with_data.iter().map(|node| node_name(view, *node)).collect();
            return Err(ReplicationError::SeveralCopies { name, hosts });
        }
        let existing = group.records(view).first().map(|record| record.pair);
        let required = with_data.first().copied().or(existing.map(|pair| pair.primary.node));
        if let Some(reason) = required.and_then(|node| self.support.obstacle(view, node, bytes)) {
            let needed = "a copy on the node that stores the data of its services";
            return Err(ReplicationError::NoNodes { name, needed, reasons: vec![reason] });
        }
        let obstacle = |node: &ClusterNode<'_>| {
            self.support.obstacle(view, node.id, bytes).or_else(|| group.copy_obstacle(view, node))
        };
        let usable = |except| cluster.nodes().filter(move |node| Some(node.id) != except && obstacle(node).is_none());
        let primary = required.or_else(|| group.fewest_primaries(&self.pairs, usable(None)));
        let in_pair = usable(primary).filter(|node| existing.is_some_and(|pair| pair.contains(node.id)));
        let standby = group.fewest_copies(&self.pairs, in_pair).or(group.fewest_copies(&self.pairs, usable(primary)));
        primary.zip(standby).map(Into::into).ok_or_else(|| {
            let reasons = cluster.nodes().filter(|node| Some(node.id) != required).filter_map(obstacle).collect();
            ReplicationError::NoNodes { name, needed: "two nodes", reasons }
        })
    }
}
