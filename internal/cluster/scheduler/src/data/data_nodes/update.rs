//! Computes the [`DataNodes`] (the node with each replica's data) of a deployment after a pass. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use jaco_state::View;
use jaco_types::{DeploymentSpec, NodeId, ReplicaIndex, RevisionCounter, ServiceName};

use super::{DataNodes, is_recorded, service_entry_key};
use crate::data::data_mounts::data_mounts;
use crate::service_plan::ServicePlan;

/// Maximum number of [`DataNodes`] entries per deployment, excluding those that become `VolumeCopy` records. Every
/// apply rewrites all entries, at about 50 bytes each.
const MAX_ENTRIES: usize = 1024;

/// Returns the index and node of the replicas that run the active revision. A replica with older settings may not mount
/// that revision's volumes.
fn current_replicas<'a>(plan: &'a ServicePlan<'_>) -> impl Iterator<Item = (u32, NodeId)> + 'a {
    let current = plan.replicas.iter().filter(|replica| replica.is_current && !replica.record.is_old_copy());
    current.filter_map(|replica| match replica.record.index {
        ReplicaIndex::Index(index) => Some((index, replica.record.node)),
        ReplicaIndex::Host(_) => None,
    })
}

/// Returns the [`DataNodes`] to store after a pass.
pub(crate) fn nodes_after(
    view: &View,
    spec: &DeploymentSpec,
    plans: &BTreeMap<&ServiceName, ServicePlan<'_>>,
) -> DataNodes {
    let counter = view.get::<RevisionCounter>(spec.name.as_str());
    let previous = &without_recorded(view, spec, counter.map(|counter| counter.data_nodes.clone()).unwrap_or_default());
    let entries_of = |key: &String| previous.get(key).into_iter().flatten();
    let mut entries: BTreeMap<(String, u32), NodeId> = BTreeMap::new();
    let mut abandoned = BTreeSet::new();
    let mut capacity = MAX_ENTRIES;
    for (name, service) in &spec.services {
        let Some(plan) = plans.get(name) else { continue };
        for mount in data_mounts(spec, service).filter(|mount| mount.is_written) {
            let is_stored = mount.tracked.is_none() || !view.records_volumes();
            let common_key = mount.key;
            let known = entries.len();
            let service_key = service_entry_key(&common_key, name);
            for key in [&common_key, &service_key] {
                let abandoned_entries =
                    entries_of(key).filter(|(index, node)| plan.abandoned_data.get(index) == Some(node));
                abandoned.extend(abandoned_entries.map(|(index, _)| (key.clone(), *index)));
            }
            let max_replicas = if is_stored { capacity.saturating_sub(known) / 2 } else { usize::MAX };
            for (index, node) in current_replicas(plan).take(max_replicas) {
                entries.insert((service_key.clone(), index), node);
                // The entry that all services share keeps its node as long as any replica writes there.
                let entry = entries.entry((common_key.clone(), index)).or_insert(node);
                if entries_of(&common_key).any(|known| known == (&index, &node)) {
                    *entry = node;
                }
            }
            // Entries that become records in this pass do not count toward the limit.
            if !is_stored {
                capacity += entries.len() - known;
            }
        }
    }
    // Keep the entries of replicas that no longer exist, as far as the limit allows.
    for (key, nodes) in previous {
        for (index, node) in nodes {
            let pair = (key.clone(), *index);
            if entries.len() < capacity && !abandoned.contains(&pair) {
                entries.entry(pair).or_insert(*node);
            }
        }
    }
    let mut nodes = DataNodes::new();
    for ((key, index), node) in entries {
        nodes.entry(key).or_default().insert(index, node);
    }
    nodes
}

/// Removes the entries of volumes and host paths that have records, so that a service that is added again does not
/// revive stale entries.
fn without_recorded(view: &View, spec: &DeploymentSpec, mut nodes: DataNodes) -> DataNodes {
    for (name, service) in &spec.services {
        for mount in data_mounts(spec, service).filter(|mount| is_recorded(view, spec, mount)) {
            nodes.remove(&service_entry_key(&mount.key, name));
            nodes.remove(&mount.key);
        }
    }
    nodes
}
