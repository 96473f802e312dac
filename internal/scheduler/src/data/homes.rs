//! Finds the node on which each replica has a volume or a host path. Pure.
//!
//! A named volume is found by the records of its copies. Host paths, volumes with placeholders in their names, and all volumes below
//! feature level 7 are found by the deployment's [`DataNodes`].

use std::collections::BTreeMap;

use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentSpec, Mount, NodeId, Placeholder, Placement, RevisionCounter, ServiceName, ServiceSpec,
    VolumeCopy, VolumeName, Writer, store_key,
};

use crate::affinity::engine_name;

/// Nodes by the [`store_key`] of a volume or host path, and by the number of the replica. Each writing service has an entry of its own, and
/// a common one serves readers, new services and renamed ones.
pub(crate) type DataNodes = BTreeMap<String, BTreeMap<u32, NodeId>>;

/// A volume or a host path that a service mounts.
#[derive(Debug, Clone)]
pub(crate) struct DataMount<'a> {
    /// Its common entry in [`DataNodes`].
    pub(crate) key: String,
    pub(crate) is_written: bool,
    /// The volume, if it is of those that have records.
    pub(crate) volume: Option<&'a VolumeName>,
}

impl<'a> DataMount<'a> {
    pub(crate) fn of_volume(spec: &DeploymentSpec, volume: &'a VolumeName, is_written: bool) -> Self {
        let name = engine_name(spec, volume);
        DataMount { key: store_key(name), is_written, volume: Some(volume).filter(|_| !Placeholder::is_in(name)) }
    }
}

pub(crate) fn data_mounts<'a>(
    spec: &'a DeploymentSpec,
    service: &'a ServiceSpec,
) -> impl Iterator<Item = DataMount<'a>> {
    service.container.mounts.iter().filter_map(|mount| match mount {
        Mount::Volume { source, read_only, .. } => Some(DataMount::of_volume(spec, source, !read_only)),
        Mount::Bind { source, read_only, .. } => {
            Some(DataMount { key: store_key(source), is_written: !read_only, volume: None })
        }
        Mount::Anonymous { .. } | Mount::Tmpfs(_) | Mount::Project(_) => None,
    })
}

pub(crate) fn written_keys<'a>(spec: &'a DeploymentSpec, service: &'a ServiceSpec) -> impl Iterator<Item = String> {
    data_mounts(spec, service).filter(|mount| mount.is_written).map(|mount| mount.key)
}

/// The key of a service's own entry for the volume or host path with this key.
pub(crate) fn own_key(key: &str, service: &ServiceName) -> String {
    store_key(&format!("{key} of {service}"))
}

/// Whose data a replica finds. It takes the last of these that there is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Whose {
    /// That of another deployment, which still exists.
    OtherDeployment,
    /// That of a service which is gone, or writes there no more. It may be this one under an earlier name.
    Former,
    /// That of another service of its deployment.
    OtherService,
    Own,
}

impl Whose {
    /// Whose data a writer's is, for a service of this spec.
    pub(crate) fn of(view: &View, spec: &DeploymentSpec, service: &ServiceName, key: &str, writer: &Writer) -> Whose {
        let still_writes = |other: &ServiceSpec| written_keys(spec, other).any(|written| written == key);
        if writer.deployment != spec.name {
            let exists = view.version::<Deployment>(writer.deployment.as_str()).is_some();
            if exists { Whose::OtherDeployment } else { Whose::Former }
        } else if writer.service == *service {
            Whose::Own
        } else if spec.services.get(&writer.service).is_some_and(still_writes) {
            Whose::OtherService
        } else {
            Whose::Former
        }
    }
}

/// Where a replica finds a volume or a host path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Home {
    pub(crate) node: NodeId,
    pub(crate) whose: Whose,
}

/// The copies of a mount's volume.
pub(crate) fn copies<'v>(view: &'v View, spec: &DeploymentSpec, mount: &DataMount<'_>) -> Vec<&'v VolumeCopy> {
    mount.volume.map(|volume| view.copies_of(&spec.engine_volume(volume)).collect()).unwrap_or_default()
}

/// Whether the records say whose data the copies are. From then on the entries of [`DataNodes`] mean nothing.
pub(crate) fn is_recorded(copies: &[&VolumeCopy]) -> bool {
    copies.iter().any(|copy| copy.is_older || !copy.writers.is_empty())
}

/// The homes of a service's replicas, by their number.
pub(crate) fn homes(
    view: &View,
    spec: &DeploymentSpec,
    service: &ServiceName,
    mount: &DataMount<'_>,
) -> BTreeMap<u32, Home> {
    let copies = copies(view, spec, mount);
    let mut found = Vec::new();
    for copy in &copies {
        let whose = |writer| Whose::of(view, spec, service, &mount.key, writer);
        found.extend(copy.writers.iter().map(|writer| (whose(writer), copy.generation, writer.number, copy.node)));
    }
    if let Some(counter) = view.get::<RevisionCounter>(spec.name.as_str()).filter(|_| !is_recorded(&copies)) {
        for (whose, key) in [(Whose::OtherService, &mount.key), (Whose::Own, &own_key(&mount.key, service))] {
            found.extend(
                counter.data_nodes.get(key).into_iter().flatten().map(|(number, node)| (whose, 0, *number, *node)),
            );
        }
    }
    if let ([], [only]) = (&found[..], &without_writers(view, spec, mount)[..]) {
        found.push((Whose::OtherService, only.generation, 0, only.node));
    }
    found.sort_unstable();
    found.into_iter().map(|(whose, _, number, node)| (number, Home { node, whose })).collect()
}

/// The written copies that a new writer could mean, if no writer of the volume is known: nodes have reported them, or a restore has made
/// one. Those of a global service do not count, since it has one on every node.
pub(crate) fn without_writers<'v>(view: &'v View, spec: &DeploymentSpec, mount: &DataMount<'_>) -> Vec<&'v VolumeCopy> {
    let mut copies = copies(view, spec, mount);
    let is_global_user = |service: &ServiceSpec| {
        service.placement == Placement::Global && data_mounts(spec, service).any(|other| other.key == mount.key)
    };
    if !mount.is_written
        || copies.iter().any(|copy| !copy.writers.is_empty())
        || spec.services.values().any(is_global_user)
    {
        return Vec::new();
    }
    copies.retain(|copy| copy.is_written && !copy.is_older);
    copies
}
