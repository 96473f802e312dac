//! Rejects a new preview (a temporary copy of a deployment) if a node has volumes from an earlier deployment with the
//! same name. Deleting the preview would delete that data, and the cluster state may have no record of the volume.

use std::collections::BTreeSet;

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{Deployment, DeploymentSpec, ErrorCode, NodeId, UserError};

use crate::NodeResponses;

pub(crate) fn is_new(view: &View, spec: &DeploymentSpec) -> bool {
    spec.preview.is_some() && view.get::<Deployment>(spec.name.as_str()).is_none()
}

/// Returns the nodes that have no volume of a deployment with the new preview's name.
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
        // Skip a node that did not respond, so that it does not block the previews of all pull requests. The node
        // checks for leftover volumes itself when it returns.
        let Ok(listed) = response else { continue };
        let Some(leftover) = listed.volumes.iter().find(|volume| volume.deployment == name.as_str()) else {
            nodes.insert(node.id);
            continue;
        };
        // Ignore the volumes of an ended preview: the node is about to delete them, and the apply reports that
        // separately.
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
