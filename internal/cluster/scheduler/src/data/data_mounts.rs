//! Lists the volumes and host paths that a service mounts, and maps them to their records. Does no I/O.

use jaco_state::View;
use jaco_types::{
    DeploymentSpec, Hostname, Mount, Node, NodeId, Placeholder, Placement, ReplicaIndex, ReplicatedVolume, ServiceName,
    ServiceSpec, Tombstone, VolumeCopy, VolumeName, Writer, is_data_path, store_key,
};

/// Returns the name that identifies a volume within its deployment: the Docker volume name if the user set one, or else
/// the compose key.
pub(crate) fn engine_name<'a>(spec: &'a DeploymentSpec, volume: &'a VolumeName) -> &'a str {
    let literal = spec.volumes.get(volume).and_then(|volume| volume.literal_name.as_deref());
    literal.unwrap_or(volume.as_str())
}

/// A replica, identified by its service and index.
pub(crate) type IndexedReplica<'a> = (&'a ServiceName, u32);

/// Data that is tracked in [`VolumeCopy`] records.
#[derive(Debug, Clone, Copy)]
pub(crate) enum TrackedData<'a> {
    Volume(&'a VolumeName),
    /// A volume whose name contains placeholders such as `{{ .Replica.Index }}`, and which therefore expands to one
    /// volume per replica or per node.
    PerReplica(&'a VolumeName),
    /// A host path, which may contain placeholders. Like an external volume, it may be a network share, so its copies
    /// never become outdated.
    Path(&'a str),
}

impl TrackedData<'_> {
    /// Returns the [`VolumeCopy::volume`] that identifies a replica's data on a node.
    pub(crate) fn name(self, view: &View, spec: &DeploymentSpec, replica: IndexedReplica<'_>, node: NodeId) -> String {
        match self {
            TrackedData::Volume(key) => spec.engine_volume(key),
            TrackedData::PerReplica(key) => view.expand_on_node(node, &spec.engine_volume(key), spec, replica),
            TrackedData::Path(path) => VolumeCopy::name_of_host_path(&view.expand_on_node(node, path, spec, replica)),
        }
    }

    /// Whether the record names can differ between replicas and nodes.
    pub(crate) fn has_placeholders(self) -> bool {
        match self {
            TrackedData::Volume(_) => false,
            TrackedData::PerReplica(_) => true,
            TrackedData::Path(path) => Placeholder::is_in(path),
        }
    }

    /// Whether a record describes this replica's data on the record's node.
    pub(crate) fn is_copy(
        self,
        view: &View,
        spec: &DeploymentSpec,
        replica: IndexedReplica<'_>,
        copy: &VolumeCopy,
    ) -> bool {
        copy.volume == self.name(view, spec, replica, copy.node)
    }

    /// Whether the name contains the replica index, so that the data cannot pass to another replica.
    pub(crate) fn has_index_placeholder(self, spec: &DeploymentSpec) -> bool {
        match self {
            TrackedData::Volume(_) => false,
            TrackedData::PerReplica(key) => Placeholder::varies_by_replica(&spec.engine_volume(key)),
            TrackedData::Path(path) => Placeholder::varies_by_replica(path),
        }
    }

    /// Returns the records of this data for all replicas.
    pub(crate) fn copies<'v>(self, view: &'v View, spec: &DeploymentSpec) -> Vec<&'v VolumeCopy> {
        match self {
            TrackedData::Volume(key) => view.copies_of(&spec.engine_volume(key)).collect(),
            TrackedData::Path(path) => view.copies_of_path(path),
            TrackedData::PerReplica(key) => {
                let named = view.list::<VolumeCopy>().filter(|copy| copy.owner().is_none() && !copy.is_host_path());
                named.filter(|copy| spec.is_volume_of(key, &copy.volume)).collect()
            }
        }
    }

    /// Returns a record for a copy that has not been used yet.
    pub(crate) fn unused_copy(
        self,
        view: &View,
        spec: &DeploymentSpec,
        replica: IndexedReplica<'_>,
        node: NodeId,
    ) -> VolumeCopy {
        match self {
            TrackedData::Volume(key) => VolumeCopy::of_spec(spec, key, node),
            TrackedData::PerReplica(key) => {
                let name = self.name(view, spec, replica, node);
                VolumeCopy { volume: name.clone(), source: name, ..VolumeCopy::of_spec(spec, key, node) }
            }
            TrackedData::Path(path) => {
                let used =
                    VolumeCopy::of_host_path(&view.expand_on_node(node, path, spec, replica), node, spec.name.clone());
                VolumeCopy { is_written: false, ..used }
            }
        }
    }

    /// Returns the replication record, if this is a replicated volume.
    pub(crate) fn replicated<'v>(self, view: &'v View, spec: &DeploymentSpec) -> Option<&'v ReplicatedVolume> {
        match self {
            TrackedData::Volume(key) if view.count::<ReplicatedVolume>() > 0 => {
                view.replicated(&spec.engine_volume(key))
            }
            TrackedData::Volume(_) | TrackedData::PerReplica(_) | TrackedData::Path(_) => None,
        }
    }

    /// See [`DeploymentSpec::is_self_contained_volume`].
    pub(crate) fn is_self_contained(self, spec: &DeploymentSpec) -> bool {
        matches!(self, TrackedData::Volume(key) | TrackedData::PerReplica(key) if spec.is_self_contained_volume(key))
    }
}

/// A volume or a host path that a service mounts.
#[derive(Debug, Clone)]
pub(crate) struct DataMount<'a> {
    /// The key of the mount's entry in [`super::DataNodes`] that all services share (the common entry).
    pub(crate) key: String,
    pub(crate) is_written: bool,
    /// `None` for a socket or a system path, which stores no data.
    pub(crate) tracked: Option<TrackedData<'a>>,
}

impl<'a> DataMount<'a> {
    pub(crate) fn of_volume(spec: &DeploymentSpec, volume: &'a VolumeName, is_written: bool) -> Self {
        let name = engine_name(spec, volume);
        let tracked =
            Some(if Placeholder::is_in(name) { TrackedData::PerReplica(volume) } else { TrackedData::Volume(volume) });
        DataMount { key: store_key(name), is_written, tracked }
    }

    fn of_path(path: &'a str, is_written: bool) -> Self {
        let tracked = is_data_path(path).then_some(TrackedData::Path(path));
        DataMount { key: store_key(path), is_written, tracked }
    }

    /// Returns the host path, if it is one that is tracked in records.
    pub(crate) fn path(&self) -> Option<&'a str> {
        match self.tracked? {
            TrackedData::Path(path) => Some(path),
            TrackedData::Volume(_) | TrackedData::PerReplica(_) => None,
        }
    }

    /// Returns the records of the volume or host path.
    pub(crate) fn copies<'v>(&self, view: &'v View, spec: &DeploymentSpec) -> Vec<&'v VolumeCopy> {
        self.tracked.map(|data| data.copies(view, spec)).unwrap_or_default()
    }

    /// Returns the replication record, if this is a replicated volume.
    pub(crate) fn replicated<'v>(&self, view: &'v View, spec: &DeploymentSpec) -> Option<&'v ReplicatedVolume> {
        self.tracked?.replicated(view, spec)
    }

    /// Whether this is a volume with the same name for all replicas.
    pub(crate) fn is_plain_volume(&self) -> bool {
        matches!(self.tracked, Some(TrackedData::Volume(_)))
    }
}

pub(crate) fn data_mounts<'a>(
    spec: &'a DeploymentSpec,
    service: &'a ServiceSpec,
) -> impl Iterator<Item = DataMount<'a>> {
    service.local_mounts().filter_map(|mount| match mount {
        Mount::Volume { source, read_only, .. } => Some(DataMount::of_volume(spec, source, !read_only)),
        Mount::Bind { source, read_only, .. } => Some(DataMount::of_path(source, !read_only)),
        Mount::Anonymous { .. } | Mount::Tmpfs(_) | Mount::Project(_) => None,
    })
}

pub(crate) fn written_keys<'a>(spec: &'a DeploymentSpec, service: &'a ServiceSpec) -> impl Iterator<Item = String> {
    data_mounts(spec, service).filter(|mount| mount.is_written).map(|mount| mount.key)
}

/// Returns the record that the replicas which write to a copy (its writers) would use on another node, if the volume
/// name contains the hostname and therefore differs there.
pub(crate) fn renamed_on(view: &View, copy: &VolumeCopy, node: NodeId) -> Option<VolumeCopy> {
    let via_writer = |writer: &Writer| {
        let spec = view.active_spec(&writer.deployment)?;
        let replica = (&writer.service, writer.number);
        // The service may have been renamed in the meantime.
        let mounts = spec.services.values().flat_map(|service| data_mounts(spec, service));
        let data = mounts.filter_map(|mount| mount.tracked).find(|data| data.is_copy(view, spec, replica, copy))?;
        Some(data.unused_copy(view, spec, replica, node))
    };
    let via_host = || if copy.awaits_restore() { renamed_for_host(view, copy, node) } else { None };
    copy.writers.iter().find_map(via_writer).or_else(via_host).filter(|other| other.volume != copy.volume)
}

/// Like [`renamed_on`], for a copy of a global service, which has no writers.
fn renamed_for_host(view: &View, copy: &VolumeCopy, node: NodeId) -> Option<VolumeCopy> {
    let spec = view.active_spec(&copy.deployment)?;
    let old_host = &view.get::<Tombstone>(&copy.node.to_string())?.hostname;
    let new_host = &view.get::<Node>(&node.to_string())?.hostname;
    for (name, service) in spec.services.iter().filter(|(_, service)| is_global(service)) {
        for pattern in service.container.volumes().map(|key| spec.engine_volume(key)) {
            let expand_for = |host: &Hostname| {
                let index = ReplicaIndex::Host(host.clone());
                Placeholder::expand(&pattern, |part| part.value_in_name(&spec.name, name, &index, host.as_str()))
            };
            if expand_for(old_host) == copy.volume {
                return Some(VolumeCopy::new(expand_for(new_host), node, spec.name.clone(), expand_for(new_host)));
            }
        }
    }
    None
}

/// Whether a service is global, or was global before it was stopped.
pub(crate) fn is_global(service: &ServiceSpec) -> bool {
    *service.stopped.as_ref().map_or(&service.placement, |stopped| &stopped.placement) == Placement::Global
}

/// Returns the record that replaces a volume or host path on a node, if it has a different name there.
pub fn renamed_copy_on(view: &View, volume: &str, node: NodeId) -> Option<VolumeCopy> {
    view.copies_of(volume).find_map(|copy| renamed_on(view, copy, node))
}

/// Whether a volume's name was expanded from placeholders.
pub(crate) fn has_templated_name(view: &View, copy: &VolumeCopy) -> bool {
    let Some(spec) = view.active_spec(&copy.deployment) else { return false };
    if view.anonymous_copy(&copy.volume).is_some() {
        return false;
    }
    let keys = Vec::from_iter(spec.volumes.keys().filter(|key| spec.is_volume_of(key, &copy.volume)));
    !keys.is_empty() && keys.iter().all(|key| spec.engine_volume(key) != copy.volume)
}
