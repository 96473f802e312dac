//! Encodes the metrics that every node reads from the cluster state: node and deployment states, and the last backup.

use jaco_state::View;
use jaco_types::{Deployment, DeploymentStatus, Node, NodeState, NodeStatus};
use prometheus_client::encoding::DescriptorEncoder;

use super::gauges;

pub(super) fn encode(encoder: &mut DescriptorEncoder<'_>, view: &View, version: &str) -> std::fmt::Result {
    gauges(
        encoder,
        "build_info",
        "Always 1, labeled with the daemon version",
        [(vec![("version", version.to_owned())], 1.0)].into_iter(),
    )?;
    let nodes = view.list::<Node>().map(|node| {
        let state = view.get::<NodeStatus>(&node.id.to_string()).map_or(NodeState::Joining, |status| status.state);
        (vec![("hostname", node.hostname.to_string()), ("state", state.to_string())], 1.0)
    });
    gauges(encoder, "node_state", "1 for the current state of each node", nodes)?;
    let deployments = |predicate: fn(&Deployment) -> bool| {
        view.list::<Deployment>()
            .map(move |deployment| (vec![("deployment", deployment.name.to_string())], predicate(deployment).into()))
    };
    let active = deployments(|deployment| deployment.status == DeploymentStatus::Active);
    gauges(encoder, "deployment_active", "1 while all replicas of a deployment are running", active)?;
    let aborted = deployments(|deployment| deployment.outcomes.last_abort.is_some());
    gauges(encoder, "deployment_aborted", "1 if the last update of a deployment was aborted", aborted)?;
    let backup = view.audit().rfind(|record| record.event == "backup_taken");
    let backup = backup.map(|record| (Vec::new(), record.time_ms as f64 / 1e3));
    gauges(encoder, "backup_timestamp_seconds", "Time of the last backup in the audit log", backup.into_iter())
}
