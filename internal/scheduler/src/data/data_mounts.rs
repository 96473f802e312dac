//! Lists the volumes and host paths that a service mounts, and says which records stand for them. Pure.

use jaco_state::View;
use jaco_types::{
    DeploymentSpec, Mount, NodeId, Placeholder, ServiceName, ServiceSpec, VolumeCopy, VolumeName, is_data_path,
    store_key,
};

/// The name that identifies a volume within its deployment: the engine's name where the user gave one, else the key.
pub(crate) fn engine_name<'a>(spec: &'a DeploymentSpec, volume: &'a VolumeName) -> &'a str {
    let literal = spec.volumes.get(volume).and_then(|volume| volume.literal_name.as_deref());
    literal.unwrap_or(volume.as_str())
}

/// A replica, by its service and its number.
pub(crate) type Numbered<'a> = (&'a ServiceName, u32);

/// Data whose records have the same name on all nodes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Recorded<'a> {
    Volume(&'a VolumeName),
    /// A volume with placeholders in its name, which stands for one of each replica.
    PerReplica(&'a VolumeName),
    /// A path of the host. Like an external volume it may be a share, so no copy of it becomes an older one.
    Path(&'a str),
}

impl<'a> Recorded<'a> {
    /// `None` when the name depends on the node, or on the other replicas.
    fn of_volume(key: &'a VolumeName, name: &str) -> Option<Self> {
        let is_unsteady = |(_, placeholder): (_, _)| matches!(placeholder, Placeholder::Node | Placeholder::Peers);
        if Placeholder::find(name).any(is_unsteady) {
            None
        } else if Placeholder::is_in(name) {
            Some(Recorded::PerReplica(key))
        } else {
            Some(Recorded::Volume(key))
        }
    }

    /// The [`VolumeCopy::volume`] of the records of a replica's data.
    pub(crate) fn name(self, spec: &DeploymentSpec, (service, number): Numbered<'_>) -> String {
        match self {
            Recorded::Volume(key) => spec.engine_volume(key),
            Recorded::Path(path) => VolumeCopy::name_of_host_path(path),
            Recorded::PerReplica(key) => Placeholder::fill(&spec.engine_volume(key), |placeholder| match placeholder {
                Placeholder::Index => number.to_string(),
                Placeholder::Slot => number.saturating_add(1).to_string(),
                Placeholder::Id => format!("{}-{service}-{number}", spec.name),
                Placeholder::Service => service.to_string(),
                Placeholder::Deployment => spec.name.to_string(),
                // Not reached: such a volume has no `Recorded`.
                Placeholder::Node | Placeholder::Peers => String::new(),
            }),
        }
    }

    /// Its records, those of all replicas.
    pub(crate) fn copies<'v>(self, view: &'v View, spec: &DeploymentSpec) -> Vec<&'v VolumeCopy> {
        match self {
            Recorded::Volume(key) => view.copies_of(&spec.engine_volume(key)).collect(),
            Recorded::Path(path) => view.copies_of(&VolumeCopy::name_of_host_path(path)).collect(),
            Recorded::PerReplica(key) => {
                let named = view.list::<VolumeCopy>().filter(|copy| copy.owner.is_none() && !copy.is_host_path());
                named.filter(|copy| spec.is_volume_of(key, &copy.volume)).collect()
            }
        }
    }

    /// The record of a copy that nothing has used yet.
    pub(crate) fn unused_copy(self, spec: &DeploymentSpec, replica: Numbered<'_>, node: NodeId) -> VolumeCopy {
        match self {
            Recorded::Volume(key) => VolumeCopy::of_spec(spec, key, node),
            Recorded::PerReplica(key) => {
                let name = self.name(spec, replica);
                VolumeCopy { volume: name.clone(), source: name, ..VolumeCopy::of_spec(spec, key, node) }
            }
            Recorded::Path(path) => {
                VolumeCopy { is_written: false, ..VolumeCopy::of_host_path(path, node, spec.name.clone()) }
            }
        }
    }

    /// See [`DeploymentSpec::holds_its_data`].
    pub(crate) fn holds_its_data(self, spec: &DeploymentSpec) -> bool {
        matches!(self, Recorded::Volume(key) | Recorded::PerReplica(key) if spec.holds_its_data(key))
    }
}

/// A volume or a host path that a service mounts.
#[derive(Debug, Clone)]
pub(crate) struct DataMount<'a> {
    /// Its common entry in [`super::DataNodes`].
    pub(crate) key: String,
    pub(crate) is_written: bool,
    /// `None` for a path of the running system or with placeholders, and for a volume that is named after its node.
    pub(crate) recorded: Option<Recorded<'a>>,
}

impl<'a> DataMount<'a> {
    pub(crate) fn of_volume(spec: &DeploymentSpec, volume: &'a VolumeName, is_written: bool) -> Self {
        let name = engine_name(spec, volume);
        let recorded = Recorded::of_volume(volume, name);
        DataMount { key: store_key(name), is_written, recorded }
    }

    fn of_path(path: &'a str, is_written: bool) -> Self {
        let recorded = (is_data_path(path) && !Placeholder::is_in(path)).then_some(Recorded::Path(path));
        DataMount { key: store_key(path), is_written, recorded }
    }

    /// The path, if it is one that has records.
    pub(crate) fn path(&self) -> Option<&'a str> {
        match self.recorded? {
            Recorded::Path(path) => Some(path),
            Recorded::Volume(_) | Recorded::PerReplica(_) => None,
        }
    }

    /// Whether it is a volume with one name for all replicas.
    pub(crate) fn is_plain_volume(&self) -> bool {
        matches!(self.recorded, Some(Recorded::Volume(_)))
    }
}

pub(crate) fn data_mounts<'a>(
    spec: &'a DeploymentSpec,
    service: &'a ServiceSpec,
) -> impl Iterator<Item = DataMount<'a>> {
    service.container.mounts.iter().filter_map(|mount| match mount {
        Mount::Volume { source, read_only, .. } => Some(DataMount::of_volume(spec, source, !read_only)),
        Mount::Bind { source, read_only, .. } => Some(DataMount::of_path(source, !read_only)),
        Mount::Anonymous { .. } | Mount::Tmpfs(_) | Mount::Project(_) => None,
    })
}

pub(crate) fn written_keys<'a>(spec: &'a DeploymentSpec, service: &'a ServiceSpec) -> impl Iterator<Item = String> {
    data_mounts(spec, service).filter(|mount| mount.is_written).map(|mount| mount.key)
}
