//! Reads the fallback data locations, which a deployment's `RevisionCounter` stores for data that has no [`VolumeCopy`]
//! record. Does no I/O.
//!
//! This covers all data below feature level 7 (the version of the stored formats that introduced those records), and
//! sockets and system paths at any level. [`update`] writes the entries.
//!
//! The `writers` of a volume copy (a volume on one node) are the replicas that own its data, running or not.

pub(crate) mod update;

use std::collections::BTreeMap;

use jaco_state::View;
use jaco_types::{DeploymentSpec, NodeId, RevisionCounter, ServiceName, VolumeCopy, Writer, store_key};

use super::data_mounts::DataMount;

/// Nodes, keyed by the [`store_key`] of a volume or host path and then by replica index. Each writing service has its
/// own entry. There is also one common entry per volume or host path, which is used by services that only read it, new
/// services and renamed services.
pub(crate) type DataNodes = BTreeMap<String, BTreeMap<u32, NodeId>>;

/// Returns the key of a service's own entry. `key` identifies the volume or host path.
pub(crate) fn service_entry_key(key: &str, service: &ServiceName) -> String {
    store_key(&format!("{key} of {service}"))
}

/// Whether the [`VolumeCopy`] records show which replicas the copies belong to. Once they do, the [`DataNodes`] entries
/// are ignored.
pub(super) fn is_recorded(view: &View, spec: &DeploymentSpec, mount: &DataMount<'_>) -> bool {
    let copies = mount.copies(view, spec);
    if mount.is_plain_volume() {
        return copies.iter().any(|copy| copy.is_superseded() || !copy.writers.is_empty());
    }
    // Other deployments may use the same path on other nodes, and unrelated data may match the same placeholders.
    let is_own = |copy: &VolumeCopy, writer: &Writer| {
        let replica = (&writer.service, writer.number);
        writer.deployment == spec.name && mount.tracked.is_some_and(|data| data.is_copy(view, spec, replica, copy))
    };
    copies.iter().any(|copy| copy.writers.iter().any(|writer| is_own(copy, writer)))
}

/// The [`DataNodes`] entries of a mount, by replica index.
#[derive(Default)]
pub(crate) struct FallbackNodes {
    pub(crate) own: BTreeMap<u32, NodeId>,
    pub(crate) common: BTreeMap<u32, NodeId>,
}

/// Returns the [`DataNodes`] entries of a mount. The result is empty once the mount has [`VolumeCopy`] records.
pub(crate) fn fallback_nodes(
    view: &View,
    spec: &DeploymentSpec,
    service: &ServiceName,
    mount: &DataMount<'_>,
) -> FallbackNodes {
    let counter = view.get::<RevisionCounter>(spec.name.as_str()).filter(|counter| !counter.data_nodes.is_empty());
    let Some(counter) = counter.filter(|_| !is_recorded(view, spec, mount)) else { return FallbackNodes::default() };
    let entry = |key: &str| counter.data_nodes.get(key).cloned().unwrap_or_default();
    FallbackNodes { own: entry(&service_entry_key(&mount.key, service)), common: entry(&mount.key) }
}
