//! Queries this node's daemon for its version and readiness.

use std::time::Duration;

use jaco_client::Deadline;
use jaco_proto::v1::{ClusterStatusResponse, NodeState, NodeStatusResponse};
use jaco_types::UserError;

use crate::machine::Daemon;

const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a failed query is retried, and the delay before each retry.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The status that this node's daemon reports about itself.
pub(crate) struct DaemonStatus {
    pub(crate) version: String,
    /// The cluster's feature level, if the node is in a cluster.
    pub(crate) feature_level: Option<u32>,
    /// Whether the cluster has a quorum and lists the node as operational with this version.
    pub(crate) is_ready: bool,
}

impl DaemonStatus {
    pub(crate) async fn query(daemon: &impl Daemon) -> Result<DaemonStatus, UserError> {
        let (local_node, cluster) = daemon.status(CALL_TIMEOUT).await?;
        Ok(DaemonStatus::new(local_node, &cluster))
    }

    /// Retries the query, to give a starting daemon time to respond.
    pub(crate) async fn query_with_retries(daemon: &impl Daemon) -> Result<DaemonStatus, UserError> {
        let deadline = Deadline::after(RETRY_TIMEOUT);
        loop {
            let response = DaemonStatus::query(daemon).await;
            if response.is_ok() || deadline.has_passed() {
                return response;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    fn new(local_node: NodeStatusResponse, cluster: &ClusterStatusResponse) -> DaemonStatus {
        // The leader writes the version to the node's record, so a matching version proves that the leader receives
        // this daemon's heartbeats. If the host was renamed after joining, no record matches and the check passes.
        let mut local_records = cluster.nodes.iter().filter(|node| node.hostname == local_node.hostname);
        let is_registered = local_records.all(|node| node.version == local_node.version);
        DaemonStatus {
            is_ready: cluster.quorum && is_registered && is_operational(local_node.status()),
            feature_level: cluster.initialized.then_some(cluster.feature_level),
            version: local_node.version,
        }
    }
}

/// Returns whether a node in this state sends heartbeats and runs its containers.
pub(crate) fn is_operational(state: NodeState) -> bool {
    match state {
        NodeState::Ready | NodeState::Draining | NodeState::DrainTimeout => true,
        NodeState::Unspecified
        | NodeState::Joining
        | NodeState::IsolationUnavailable
        | NodeState::Unreachable
        | NodeState::Down => false,
    }
}

#[cfg(test)]
mod tests {
    use jaco_proto::v1::NodeInfo;

    use super::*;

    #[test]
    fn a_node_is_ready_with_a_quorum_that_lists_its_version() {
        for (state, quorum, listed_name, listed_version, is_ready) in [
            (NodeState::Ready, true, "a", "2", true),
            (NodeState::Draining, true, "a", "2", true),
            (NodeState::IsolationUnavailable, true, "a", "2", false),
            (NodeState::Ready, false, "a", "2", false),
            (NodeState::Ready, true, "a", "1", false),
            (NodeState::Ready, true, "name-at-the-join", "1", true),
        ] {
            let mut local_node = NodeStatusResponse { hostname: "a".into(), version: "2".into(), ..Default::default() };
            local_node.set_status(state);
            let listed =
                NodeInfo { hostname: listed_name.into(), version: listed_version.into(), ..Default::default() };
            let cluster = ClusterStatusResponse { quorum, nodes: vec![listed], ..Default::default() };
            let status = DaemonStatus::new(local_node, &cluster);
            assert_eq!(status.is_ready, is_ready, "{state:?}, {quorum}, {listed_name} {listed_version}");
            assert_eq!(status.feature_level, None);
        }
    }
}
