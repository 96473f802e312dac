//! Determines the anonymous volumes and writable file mounts of containers, and the records that they need.
//! Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use jaco_state::View;
use jaco_types::{
    DataOwner, DeploymentName, Node, NodeId, OwnedData, OwnerIndex, ReplicaId, ReplicaIndex, ServiceName, VolumeCopy,
    label,
};

use crate::engine::Container;

/// The anonymous volumes and writable file mounts of one container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DataMounts {
    pub(super) deployment: DeploymentName,
    service: ServiceName,
    index: OwnerIndex,
    /// The anonymous volumes that the container mounts, by mount path.
    pub(super) mounted: BTreeMap<String, String>,
    /// Anonymous volumes that no replica mounts: those tracked in the container's label from before feature level 7, or
    /// those of a standby replica or `jaco run` container that is being removed.
    pub(super) unmounted: BTreeMap<String, String>,
    /// The directories of the container's copies of project files, modified or not.
    pub(super) files: BTreeSet<PathBuf>,
    /// Like `files`, for a `jaco run` container that is being removed.
    pub(crate) orphaned_files: BTreeSet<PathBuf>,
    has_volumes_from: bool,
    /// Whether the container is running or about to start.
    pub(crate) is_up: bool,
}

impl DataMounts {
    /// Returns `None` below feature level 7, and for a container that has no successor: a standby replica (a temporary
    /// stand-in for one on an unresponsive node) or a `jaco run` container. A job run counts as a replica whose index
    /// is the run number.
    pub(crate) fn of(view: &View, node: NodeId, container: &Container) -> Option<Self> {
        if !view.records_volumes() {
            return None;
        }
        let deployment = DeploymentName::new(container.label(label::DEPLOYMENT)).ok()?;
        let service = ServiceName::new(container.label(label::SERVICE)).ok()?;
        let (id, index) = match container.label(label::REPLICA_INDEX).parse() {
            Ok(number) => (ReplicaId::indexed(&deployment, &service, number), ReplicaIndex::Index(number)),
            Err(_) => {
                let host = &view.get::<Node>(&node.to_string())?.hostname;
                (ReplicaId::global(&deployment, &service, host), ReplicaIndex::Host(host.clone()))
            }
        };
        (id.ok()?.as_str() == container.label(label::REPLICA_ID)).then(|| DataMounts {
            deployment,
            service,
            index: index.into(),
            mounted: container.anonymous_volumes.clone(),
            unmounted: container.unmounted_volumes.clone(),
            files: container.files.copies.clone(),
            orphaned_files: BTreeSet::new(),
            has_volumes_from: container.has_volumes_from,
            is_up: container.is_up(),
        })
    }

    /// Like `of`, for a container that is being removed. A standby replica or a `jaco run` container then leaves its
    /// data behind.
    pub(crate) fn at_removal(view: &View, node: NodeId, container: &Container) -> Option<Self> {
        if !view.records_volumes() {
            return None;
        }
        if let Some(replica_mounts) = DataMounts::of(view, node, container) {
            return Some(replica_mounts);
        }
        // A standby replica shares the index and the files of the replica that it covers for.
        let has_own_files = container.label(label::REPLICA_INDEX).parse::<u32>().is_err();
        Some(DataMounts {
            deployment: DeploymentName::new(container.label(label::DEPLOYMENT)).ok()?,
            service: ServiceName::new(container.label(label::SERVICE)).ok()?,
            index: OwnerIndex::of_run(container.created_at_ms)?,
            mounted: BTreeMap::new(),
            unmounted: container.anonymous_volumes.clone(),
            files: BTreeSet::new(),
            orphaned_files: if has_own_files { container.files.copies.clone() } else { BTreeSet::new() },
            has_volumes_from: container.has_volumes_from,
            is_up: false,
        })
    }

    pub(super) fn owner(&self, data: OwnedData) -> DataOwner {
        DataOwner { service: self.service.clone(), index: self.index.clone(), data }
    }

    fn is_owner_of(&self, copy: &VolumeCopy) -> bool {
        let is_same = |owner: &DataOwner| owner.service == self.service && owner.index == self.index;
        copy.deployment == self.deployment && copy.owner().is_some_and(is_same)
    }

    /// Returns the record to write for this container's data, or `None` to keep `stored`. `owned` is the record to use
    /// if none exists yet.
    pub(super) fn record(&self, stored: Option<&VolumeCopy>, owned: VolumeCopy) -> Option<VolumeCopy> {
        let Some(stored) = stored else { return Some(owned) };
        let is_borrowed = self.has_volumes_from && !owned.is_file() && !self.is_owner_of(stored);
        // The container that declares a volume takes over its record even while it is stopped. During an upgrade, a
        // container with `volumes_from` may have reported the volume first, and the real owner may never run again.
        let is_reclaimed = !self.has_volumes_from && !owned.is_file() && !self.is_owner_of(stored);
        if stored.is_superseded() || is_borrowed || !(self.is_up || is_reclaimed) || owned.writers.is_empty() {
            return None;
        }
        let record = VolumeCopy { generation: stored.generation, ..owned };
        (record != *stored).then_some(record)
    }
}

/// Whether the owner of an anonymous volume runs without it, because its image declares a different path or its spec
/// mounts something else there.
pub(super) fn is_unused_by_owner(view: &View, all_mounts: &[DataMounts], copy: &VolumeCopy) -> bool {
    let mut owned = all_mounts.iter().filter(|data_mounts| data_mounts.is_owner_of(copy));
    // A container on an outdated copy is about to be replaced by one that mounts the current copy.
    let mut mounted = owned.clone().flat_map(|data_mounts| data_mounts.mounted.values());
    !copy.is_file()
        && owned.any(|data_mounts| data_mounts.is_up)
        && !mounted.any(|volume| *volume == copy.volume || view.is_superseded(volume, copy.node))
}
