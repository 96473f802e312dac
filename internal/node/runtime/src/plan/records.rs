//! Reads from the cluster state which replicas this node should run, and what it has reported. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jaco_state::View;
use jaco_types::{
    DeploymentName, DeploymentRevision, DeploymentSpec, NodeId, ReplicaDesired, ReplicaId, ReplicaObserved,
    ReplicaState, ServiceName, ServiceSpec,
};

/// A replica that should run on this node, with its spec.
#[derive(Debug, Clone, Copy)]
pub struct WantedReplica<'a> {
    /// The desired record.
    pub desired: &'a ReplicaDesired,
    /// The Raft log index of that record.
    pub raft_index: u64,
    /// The deployment spec at the replica's revision.
    pub deployment: &'a Arc<DeploymentSpec>,
    /// The replica's service in that spec.
    pub service: &'a ServiceSpec,
    /// Whether the replica may only bind mount paths in this node's `allowed_binds`.
    pub limited_binds: bool,
}

impl WantedReplica<'_> {
    /// Whether something depends on the replica's result: it is a job run, or another service waits for it to complete.
    pub fn is_task(&self) -> bool {
        self.desired.is_run() || self.deployment.awaits_completion_of(&self.desired.service)
    }

    /// Whether the replica's container mounts the volume with this Docker name.
    fn mounts_volume(&self, volume: &str) -> bool {
        let name = |key| {
            jaco_types::Placeholder::expand(&self.deployment.engine_volume(key), |placeholder| {
                placeholder.value(self.desired, 0)
            })
        };
        self.service.container.volumes().any(|key| name(key) == volume)
    }
}

/// The records of a view that concern this node.
#[derive(Debug)]
pub struct NodeRecords<'a> {
    /// The view.
    pub view: &'a View,
    /// This node.
    pub node: NodeId,
    /// The replicas that should run on this node.
    pub wanted: BTreeMap<ReplicaId, WantedReplica<'a>>,
    /// Replicas to leave untouched: those whose spec is missing from the cluster state, `jaco run` containers, and the
    /// global replicas that will be scheduled here again after an outage.
    pub blocked: BTreeSet<ReplicaId>,
    /// The deployments of the wanted and blocked replicas.
    pub deployments: BTreeSet<DeploymentName>,
    /// The replica status reports of this node that are in the cluster state.
    pub committed: BTreeMap<ReplicaId, &'a ReplicaObserved>,
}

impl<'a> NodeRecords<'a> {
    /// Reads the records of a node.
    pub fn read(view: &'a View, node: NodeId) -> Self {
        let observed = view.on_node::<ReplicaObserved>(node);
        let mut records = NodeRecords {
            view,
            node,
            wanted: BTreeMap::new(),
            blocked: BTreeSet::new(),
            deployments: BTreeSet::new(),
            committed: observed.map(|observed| (observed.id.clone(), observed)).collect(),
        };
        for desired in view.on_node::<ReplicaDesired>(node) {
            match wanted(view, desired) {
                Some(wanted) => {
                    records.wanted.insert(desired.id.clone(), wanted);
                }
                None => {
                    records.blocked.insert(desired.id.clone());
                }
            }
            records.deployments.insert(desired.deployment.clone());
        }
        records
    }

    /// Returns the replicas whose containers mount the named volume, anonymous volume or file with this name.
    pub fn mounting(&self, volume: &str) -> Vec<WantedReplica<'a>> {
        // An anonymous volume or file is in use only while its record lists a replica that owns it (`writers`).
        let copy = self.view.copy_on(volume, self.node).filter(|copy| !copy.writers.is_empty());
        let mounts_data = |wanted: &WantedReplica<'_>| {
            wanted.mounts_volume(volume)
                || copy.is_some_and(|copy| copy.is_mounted_by(wanted.deployment, wanted.desired))
        };
        self.wanted.values().copied().filter(mounts_data).collect()
    }

    /// Whether the replica should run on this node: it is in either `wanted` or `blocked`.
    pub fn is_desired(&self, id: &ReplicaId) -> bool {
        self.wanted.contains_key(id) || self.blocked.contains(id)
    }

    /// Returns the dependencies of a replica that have no running replica on any node.
    pub fn missing_dependencies(&self, wanted: &WantedReplica<'_>) -> BTreeSet<ServiceName> {
        let mut missing: BTreeSet<ServiceName> = wanted.service.depends_on.keys().cloned().collect();
        if !missing.is_empty() {
            let is_running =
                |observed: &&ReplicaObserved| matches!(observed.state, ReplicaState::Running | ReplicaState::Completed);
            let is_in_deployment = |observed: &&ReplicaObserved| observed.deployment == wanted.desired.deployment;
            // A replica ID starts with the name of its deployment.
            let candidates = self.view.list_prefix::<ReplicaObserved>(wanted.desired.deployment.as_str());
            for running in candidates.filter(is_running).filter(is_in_deployment) {
                missing.remove(&running.service);
            }
        }
        missing
    }
}

/// Returns a desired replica with its spec, or `None` if the spec is missing from the cluster state.
fn wanted<'a>(view: &'a View, desired: &'a ReplicaDesired) -> Option<WantedReplica<'a>> {
    let revision = DeploymentRevision::key_of(&desired.deployment, desired.revision);
    let revision = view.get::<DeploymentRevision>(&revision)?;
    Some(WantedReplica {
        desired,
        raft_index: view.version::<ReplicaDesired>(desired.id.as_str()).unwrap_or_default(),
        deployment: &revision.spec,
        service: revision.spec.services.get(&desired.service)?,
        limited_binds: revision.limited_binds,
    })
}
