//! Defines the record that tracks a preview: a temporary copy of a deployment, such as for a pull request.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{DeploymentName, NodeId};

/// Marks a deployment as a preview, whose data is deleted with it. The record outlives the deployment until that data
/// is gone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preview {
    /// The preview's deployment name.
    pub name: DeploymentName,
    /// The deployment that the preview is a copy of.
    pub original: DeploymentName,
    /// The preview's index among the previews of the original deployment, below [`Preview::SLOTS`]. The transaction
    /// that creates a preview checks all slots, so that concurrent `jaco apply` calls cannot exceed the preview limit.
    pub slot: u32,
    /// The expiry, in cluster time.
    pub expires_at_ms: u64,
    /// The nodes that checked and found no existing volumes under the preview's deployment name. On any other node,
    /// such a volume may predate the preview, so it is deleted only if a record shows that it belongs to the preview.
    #[serde(default)]
    pub began_empty_on: BTreeSet<NodeId>,
    /// Whether the preview has expired or was deleted, so that the nodes delete its data.
    pub has_ended: bool,
    /// The nodes that have deleted the data.
    pub cleared_by: BTreeSet<NodeId>,
}

impl Preview {
    /// The number of slots. It exceeds the preview limit, because ended previews keep their slots for a while.
    pub const SLOTS: u32 = 2 * crate::PreviewRules::MAX_PREVIEWS;

    /// Returns the record key.
    pub fn key_of(original: &DeploymentName, slot: u32) -> String {
        format!("{original}/{slot}")
    }
}
