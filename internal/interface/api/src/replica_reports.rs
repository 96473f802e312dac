//! Collects the nodes' reports about their replicas: the latest health checks, start attempts and image pulls.
//!
//! These reports are never committed to the cluster state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{NodeId, NodeStatus, ReplicaDesired, ReplicaObserved, ReplicaState};
use tokio::time::Instant;

use crate::Api;
use crate::node_requests::MAX_CONCURRENT_NODES;

/// How long a report is cached, so that many clients put no more load on a node than one does.
const REPORT_TTL: Duration = Duration::from_secs(1);
/// How long an unresponsive node is not queried again, so that it does not delay every response.
const UNRESPONSIVE_BACKOFF: Duration = Duration::from_secs(5);

/// The reports of one node, by replica.
type Report = Arc<BTreeMap<String, v1::ReplicaReport>>;

/// The cached reports of other nodes.
#[derive(Default)]
pub(crate) struct ReportCache(Mutex<BTreeMap<NodeId, (Instant, Report)>>);

impl ReportCache {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, (Instant, Report)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn find(&self, node: NodeId) -> Option<Report> {
        let mut cache = self.lock();
        let now = Instant::now();
        cache.retain(|_, (expires_at, _)| *expires_at > now);
        cache.get(&node).map(|(_, report)| Arc::clone(report))
    }
}

/// Reports of several nodes.
#[derive(Default)]
pub(crate) struct Reports(BTreeMap<NodeId, Report>);

impl Reports {
    /// Returns the node's report for this replica, or an empty report if the node did not respond.
    pub(crate) fn of(&self, node: NodeId, replica: &str) -> v1::ReplicaReport {
        self.0.get(&node).and_then(|report| report.get(replica)).cloned().unwrap_or_default()
    }
}

/// Returns whether the replica was last reported as running, but its node or Docker daemon has since become
/// unresponsive.
pub(crate) fn is_unobserved(view: &View, desired: &ReplicaDesired) -> bool {
    view.get::<NodeStatus>(&desired.node.to_string())
        .is_some_and(|status| status.is_unresponsive() || !status.conditions().can_run)
        && view
            .get::<ReplicaObserved>(desired.id.as_str())
            .is_some_and(|observed| observed.state == ReplicaState::Running)
}

fn by_id(reports: Vec<v1::ReplicaReport>) -> Report {
    Arc::new(reports.into_iter().map(|report| (report.id.clone(), report)).collect())
}

impl Api {
    /// Collects these nodes' replica reports. A node that is down or slow to respond is omitted.
    pub(crate) async fn reports(&self, view: &View, nodes: BTreeSet<NodeId>) -> Reports {
        let reports = nodes.into_iter().filter(|node| !view.is_lost(*node)).map(|node| async move {
            let report = if node == self.parts().node {
                by_id(self.parts().containers.reports())
            } else {
                self.report_of(node).await
            };
            (node, report)
        });
        Reports(stream::iter(Vec::from_iter(reports)).buffer_unordered(MAX_CONCURRENT_NODES).collect().await)
    }

    async fn report_of(&self, node: NodeId) -> Report {
        if let Some(report) = self.inner.reports.find(node) {
            return report;
        }
        let response = self.call_node(node, v1::NodeReplicasRequest {}).await.map(|response| response.replicas);
        let ttl = if response.is_ok() { REPORT_TTL } else { UNRESPONSIVE_BACKOFF };
        let report = response.map(by_id).unwrap_or_default();
        self.inner.reports.lock().insert(node, (Instant::now() + ttl, Arc::clone(&report)));
        report
    }
}
