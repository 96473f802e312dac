//! Provides the problem detector with the health data of this node and the other nodes.

use std::time::Duration;

use jaco_logs::Logs;
use jaco_problems::Sources;
use jaco_proto::v1;
use jaco_state::BoxFuture;
use jaco_types::{Node, UserError};
use tokio::sync::watch;

use crate::other_nodes::OtherDaemons;

/// If a node takes longer, `jaco status` responds without its health data.
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) struct NodeSources {
    /// The sampled health data, without the log export status.
    pub(crate) sampled: watch::Receiver<v1::Vitals>,
    pub(crate) runtime: std::sync::Arc<jaco_runtime::Runtime>,
    pub(crate) logs: Logs,
    pub(crate) sandboxes: Option<jaco_sandboxes::Sandboxes>,
    pub(crate) node_store: crate::node_store::NodeStore,
    pub(crate) peers: OtherDaemons,
}

impl Sources for NodeSources {
    fn local_health(&self) -> v1::Vitals {
        let failure = self.logs.export_failure();
        let log_export =
            failure.map(|failure| v1::vitals::ExportFailure { reason: failure.reason, since_ms: failure.since_ms });
        let failing_templates = self.sandboxes.as_ref().map(jaco_sandboxes::Sandboxes::failures).unwrap_or_default();
        let replicated_copies = crate::replication::copy_statuses(&self.runtime);
        v1::Vitals { log_export, failing_templates, replicated_copies, ..self.sampled.borrow().clone() }
    }

    fn fetch_health<'a>(&'a self, node: &'a Node) -> BoxFuture<'a, Result<v1::Vitals, UserError>> {
        Box::pin(jaco_api::call_node(&self.peers, node, v1::VitalsRequest {}, QUERY_TIMEOUT))
    }

    fn no_quorum_for(&self) -> Option<Duration> {
        let since_quorum = self.node_store.since_quorum_contact();
        (since_quorum > jaco_api::PARTITION_TIMEOUT).then_some(since_quorum)
    }
}
