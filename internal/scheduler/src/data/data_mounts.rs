//! Lists the volumes and host paths that a service mounts, and says which records stand for them. Pure.

use jaco_types::{
    DeploymentSpec, Mount, NodeId, Placeholder, ServiceSpec, VolumeCopy, VolumeName, is_data_path, store_key,
};

/// The name that identifies a volume within its deployment: the engine's name where the user gave one, else the key.
pub(crate) fn engine_name<'a>(spec: &'a DeploymentSpec, volume: &'a VolumeName) -> &'a str {
    let literal = spec.volumes.get(volume).and_then(|volume| volume.literal_name.as_deref());
    literal.unwrap_or(volume.as_str())
}

/// Data whose records have one name on all nodes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Recorded<'a> {
    Volume(&'a VolumeName),
    /// A path of the host. Like an external volume it may be a share, so no copy of it becomes an older one.
    Path(&'a str),
}

impl Recorded<'_> {
    /// The [`VolumeCopy::volume`] of its records.
    pub(crate) fn name(self, spec: &DeploymentSpec) -> String {
        match self {
            Recorded::Volume(key) => spec.engine_volume(key),
            Recorded::Path(path) => VolumeCopy::name_of_host_path(path),
        }
    }

    /// The record of a copy that nothing has used yet.
    pub(crate) fn unused_copy(self, spec: &DeploymentSpec, node: NodeId) -> VolumeCopy {
        match self {
            Recorded::Volume(key) => VolumeCopy::of_spec(spec, key, node),
            Recorded::Path(path) => {
                VolumeCopy { is_written: false, ..VolumeCopy::of_host_path(path, node, spec.name.clone()) }
            }
        }
    }

    /// See [`DeploymentSpec::holds_its_data`].
    pub(crate) fn holds_its_data(self, spec: &DeploymentSpec) -> bool {
        matches!(self, Recorded::Volume(key) if spec.holds_its_data(key))
    }
}

/// A volume or a host path that a service mounts.
#[derive(Debug, Clone)]
pub(crate) struct DataMount<'a> {
    /// Its common entry in [`super::DataNodes`].
    pub(crate) key: String,
    pub(crate) is_written: bool,
    /// `None` for a name with placeholders, and for a path of the running system.
    pub(crate) recorded: Option<Recorded<'a>>,
}

impl<'a> DataMount<'a> {
    pub(crate) fn of_volume(spec: &DeploymentSpec, volume: &'a VolumeName, is_written: bool) -> Self {
        let name = engine_name(spec, volume);
        let recorded = (!Placeholder::is_in(name)).then_some(Recorded::Volume(volume));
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
            Recorded::Volume(_) => None,
        }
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
