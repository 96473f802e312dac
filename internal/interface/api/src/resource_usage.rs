//! Measures the current resource usage of nodes and containers by querying every node.

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{Node, ReplicaObserved};

use crate::Api;

impl Api {
    /// Returns the usage of all nodes and the selected containers. A node that does not respond is listed without
    /// usage.
    pub(crate) async fn resource_usage(&self, view: &View, request: &v1::UsageRequest) -> v1::UsageResponse {
        let mut usage = v1::UsageResponse::default();
        for (node, response) in self.call_all_nodes(view, v1::MeasureUsageRequest {}).await {
            let v1::MeasureUsageResponse { machine, replicas } = response.unwrap_or_default();
            usage.nodes.push(v1::NodeUsage { hostname: node.hostname.to_string(), usage: machine });
            let selected = replicas.into_iter().filter_map(|(id, used)| replica_usage(view, node, (id, used), request));
            usage.replicas.extend(selected);
        }
        usage.nodes.sort_by(|a, b| a.hostname.cmp(&b.hostname));
        usage.replicas.sort_by(|a, b| a.id.cmp(&b.id));
        usage
    }
}

/// Returns a replica's usage, if the request selects it.
fn replica_usage(
    view: &View,
    node: &Node,
    (id, usage): (String, v1::Usage),
    request: &v1::UsageRequest,
) -> Option<v1::ReplicaUsage> {
    let replica = view.get::<ReplicaObserved>(&id)?;
    let is_selected = (request.deployment.is_empty() || replica.deployment.as_str() == request.deployment)
        && (request.service.is_empty() || replica.service.as_str() == request.service);
    is_selected.then_some(v1::ReplicaUsage {
        id,
        deployment: replica.deployment.to_string(),
        service: replica.service.to_string(),
        host: node.hostname.to_string(),
        usage: Some(usage),
    })
}
