//! Guards the volumes with placeholders in their names, of which each replica has its own. Pure.
//!
//! Their records name no writers, so [`super::DataNodes`] say where a replica has its volume. The records decide once that node is lost.

use jaco_state::View;
use jaco_types::{DeploymentSpec, Mount, Node, NodeId, Placeholder, ServiceName, Tombstone, VolumeCopy};

use super::data_mounts::DataMount;
use super::homes::homes;
use crate::cluster::Cluster;

/// The copies that bind replicas without a node of their own, each with the number of its replica: the copy that an operator has
/// chosen, or else the one that was lost.
pub(super) fn lost_or_chosen<'v>(
    view: &'v View,
    cluster: &Cluster<'_>,
    spec: &DeploymentSpec,
    name: &ServiceName,
) -> Vec<(u32, &'v VolumeCopy)> {
    let Some(service) = spec.services.get(name) else { return Vec::new() };
    let mut found = Vec::new();
    for mount in &service.container.mounts {
        let Mount::Volume { source, read_only: false, .. } = mount else { continue };
        let pattern = spec.engine_volume(source);
        if !Placeholder::is_in(&pattern) {
            continue;
        }
        let homes = homes(view, spec, name, &DataMount::of_volume(spec, source, true));
        for (number, home) in homes.range(..service.replicas).filter(|(_, home)| cluster.is_leaving(home.node)) {
            let volume = filled(view, spec, &pattern, (name, *number), home.node);
            let valid = || view.copies_of(&volume).filter(|copy| copy.is_written && !copy.is_older);
            let chosen = valid().filter(|copy| copy.generation > 0).max_by_key(|copy| copy.generation);
            found.extend(chosen.or_else(|| valid().find(|copy| copy.node == home.node)).map(|copy| (*number, copy)));
        }
    }
    found
}

/// The name of a replica's volume on a node.
fn filled(
    view: &View,
    spec: &DeploymentSpec,
    pattern: &str,
    (name, number): (&ServiceName, u32),
    node: NodeId,
) -> String {
    let key = node.to_string();
    let member = view.get::<Node>(&key).map(|node| &node.hostname);
    let hostname = member.or_else(|| Some(&view.get::<Tombstone>(&key)?.hostname));
    Placeholder::fill(pattern, |placeholder| match placeholder {
        Placeholder::Index => number.to_string(),
        Placeholder::Slot => number.saturating_add(1).to_string(),
        Placeholder::Id => format!("{}-{name}-{number}", spec.name),
        Placeholder::Node => hostname.map(ToString::to_string).unwrap_or_default(),
        Placeholder::Service => name.to_string(),
        Placeholder::Deployment => spec.name.to_string(),
        // Its commas are not allowed in the name of a volume.
        Placeholder::Peers => String::new(),
    })
}
