//! Warns about unassigned copies: volume copies with data that belong to no replica, as found after an upgrade or a
//! cluster restore. Does no I/O.

use jaco_state::View;
use jaco_types::{DeploymentSpec, Node, Reschedule, ServiceSpec, VolumeCopy};

use super::data_mounts::{DataMount, is_global};
use super::locations::is_unassigned;
use super::missing::node_name;

/// Returns the deployment status warning for the first unassigned copy. Either that copy or the one in use may have the
/// right data, so running replicas are left alone.
pub fn unassigned_copy_warning(view: &View, spec: &DeploymentSpec) -> Option<String> {
    // Ignore global services and those with `reschedule: always`, which leave copies on many nodes by design.
    let uses_many_nodes = |service: &ServiceSpec| is_global(service) || service.reschedule == Reschedule::Always;
    let is_on_member = |copy: &&VolumeCopy| view.version::<Node>(&copy.node.to_string()).is_some();
    let self_contained = spec.volumes.keys().filter(|key| spec.is_self_contained_volume(key));
    let copies = self_contained.flat_map(|key| DataMount::of_volume(spec, key, true).copies(view, spec));
    copies.filter(is_on_member).filter(|copy| !copy.writers.is_empty()).find_map(|used| {
        if spec.services.values().any(|service| uses_many_nodes(service) && spec.mounts_volume(service, &used.volume)) {
            return None;
        }
        let other = view.copies_of(&used.volume).filter(is_on_member).find(|copy| is_unassigned(view, copy))?;
        let name = used.name();
        let used = node_name(view, used.node);
        let other = node_name(view, other.node);
        Some(format!(
            "{name} is in use on {used}, but {other} also has data under that name; if that is the correct copy, \
             run `jaco volume use {name} --node {other}`; otherwise, run `jaco volume remove {name} --node {other}`"
        ))
    })
}
