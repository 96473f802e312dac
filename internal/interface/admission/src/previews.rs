//! Rejects a new preview whose name already has data on a node. Deleting the preview would delete that data, and the cluster state may
//! have no record of the volume.

use std::collections::BTreeSet;

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{Deployment, DeploymentSpec, ErrorCode, NodeId, UserError};

use crate::NodeResponses;

pub(crate) fn is_new(view: &View, spec: &DeploymentSpec) -> bool {
    spec.preview.is_some() && view.get::<Deployment>(spec.name.as_str()).is_none()
}

/// Returns the nodes that have no volume under the name of a new preview.
///
/// Errors: `conflict` if a node has one.
pub(crate) fn nodes_without_data(
    view: &View,
    spec: &DeploymentSpec,
    volumes: NodeResponses<v1::ListVolumesResponse>,
) -> Result<BTreeSet<NodeId>, UserError> {
    let name = &spec.name;
    let mut nodes = BTreeSet::new();
    for (node, response) in volumes {
        // A node that is down must not block the previews of all pull requests. It checks for leftover volumes itself
        // when it returns.
        let Ok(listed) = response else { continue };
        let Some(leftover) = listed.volumes.iter().find(|volume| volume.deployment == name.as_str()) else {
            nodes.insert(node.id);
            continue;
        };
        // The node is about to delete the volumes of an ended preview, and the apply reports that.
        if view.preview(name).is_none() {
            let text = format!(
                "an earlier deployment named {name} left the volume {} on {}; remove it with `jaco volume remove`, \
                 or choose a different --preview label",
                leftover.engine_name, node.hostname
            );
            return Err(UserError::new(ErrorCode::Conflict, text));
        }
    }
    Ok(nodes)
}
