//! Creates and removes external networks.

use jaco_scheduler::intent;
use jaco_state::{RequestId, Store, View, update_once};
use jaco_types::{NetworkName, UserError};

/// A change to an external network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NetworkChange {
    /// See [`intent::create_network`].
    Create {
        /// Whether the network has IPv6.
        ipv6: bool,
    },
    /// See [`intent::remove_network`].
    Remove,
}

impl NetworkChange {
    /// Commits the change. A retry of a committed request succeeds.
    pub async fn commit(
        self,
        store: &dyn Store,
        name: &NetworkName,
        actor: &str,
        request_id: Option<RequestId>,
    ) -> Result<(), UserError> {
        let plan = |view: &View| match self {
            NetworkChange::Create { ipv6 } => intent::create_network(view, name, ipv6, actor),
            NetworkChange::Remove => intent::remove_network(view, name, actor),
        };
        update_once(store, request_id, plan).await
    }
}
