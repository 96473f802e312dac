//! Defines the record that tracks a rolling reboot. It requires feature level 8.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::spec::serde_help::is_default;
use crate::{Hostname, RebootStep};

/// The latest rolling reboot. A cluster has only one such record, so nodes reboot one at a time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reboot {
    /// The log index that the request was planned on. A later reboot has a higher ID.
    pub id: u64,
    /// The identity that requested it.
    pub requested_by: String,
    /// The nodes, in order.
    pub nodes: Vec<Hostname>,
    /// How many of the nodes have rebooted and recovered. The next one is the *current* node.
    pub completed: usize,
    /// The step of the current node.
    pub step: RebootStep,
    /// Identifies the boot that the current node is in before its reboot; empty until the node has reported it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub boot_id: String,
    /// Whether the reboot has drained the current node, and must therefore end that drain.
    #[serde(default, skip_serializing_if = "is_default")]
    pub owns_drain: bool,
    /// Whether a node may reboot although the others then have no quorum.
    #[serde(default, skip_serializing_if = "is_default")]
    pub allow_quorum_loss: bool,
    /// The services, as `<deployment>/<service>`, that were already unhealthy at the request and are not waited for.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ignored_services: BTreeSet<String>,
    /// Why the reboot failed or was canceled.
    #[serde(default, skip_serializing_if = "is_default")]
    pub message: String,
}

impl Reboot {
    /// Whether the reboot is in progress.
    pub fn is_open(&self) -> bool {
        !matches!(self.step, RebootStep::Succeeded | RebootStep::Failed | RebootStep::Canceled)
    }

    /// Returns the node that is being rebooted, or at which the reboot stopped.
    pub fn current(&self) -> Option<&Hostname> {
        self.nodes.get(self.completed)
    }
}
