//! Defines the record that tracks a preview.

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
    /// The preview's slot among those of the original, below [`Preview::SLOTS`]. Creating a preview checks all slots,
    /// so that concurrent applies cannot exceed the limit.
    pub slot: u32,
    /// The expiry, in cluster time.
    pub expires_at_ms: u64,
    /// The nodes that checked and found no existing volume under the preview's name. Only on these nodes is such a
    /// volume known to belong to the preview.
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
