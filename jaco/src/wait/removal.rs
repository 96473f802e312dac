//! Waits until old containers are removed.
//!
//! Does not wait for containers on a node that is down. The node removes them when it returns.

use std::time::Duration;

use jaco_client::{Client, Deadline};
use jaco_proto::v1::{NodeInfo, NodeListRequest, NodeState, Replica, StatusRequest, StatusResponse};
use jaco_types::{ErrorCode, UserError};

use crate::progress::{Progress, Step, StepState};
use crate::status_stream::StatusStream;
use crate::text::duration;

/// How often nodes are checked while old containers remain. A node that goes down produces no deployment event.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Timeout for each node list request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the cluster's nodes, or `None` if the request fails.
async fn nodes(client: &Client) -> Option<Vec<NodeInfo>> {
    client.node_list(NodeListRequest {}, Deadline::after(REQUEST_TIMEOUT)).await.ok().map(|response| response.nodes)
}

/// Returns whether a node cannot remove its containers, because it is down or no longer a cluster member.
fn is_dead(host: &str, nodes: &[NodeInfo]) -> bool {
    nodes.iter().find(|node| node.hostname == host).is_none_or(|node| node.status() == NodeState::Down)
}

/// Returns notes for the user if all these replicas are on dead nodes, or `None` if any is on a live node.
fn dead_node_notes(remaining: &[Replica], nodes: &[NodeInfo]) -> Option<String> {
    let note = |replica: &Replica| {
        let state = if nodes.iter().any(|node| node.hostname == replica.host) {
            "is down; the node will remove the container when it comes back"
        } else {
            "was removed from the cluster; the container may remain on that host"
        };
        format!("Note: {} is on {}, which {state}\n", replica.id, replica.host)
    };
    remaining.iter().all(|replica| is_dead(&replica.host, nodes)).then(|| remaining.iter().map(note).collect())
}

/// Returns whether all these replicas are on dead nodes, and if so prints a note about each.
pub(super) async fn are_all_on_dead_nodes(client: &Client, remaining: &[Replica], progress: &mut Progress) -> bool {
    let Some(nodes) = nodes(client).await else { return false };
    let Some(note) = dead_node_notes(remaining, &nodes) else { return false };
    progress.print(&note);
    true
}

/// Returns the progress of a replica whose container is being removed.
pub fn step(replica: &Replica) -> Step {
    let activity = format!("stopping on {}", replica.host);
    Step { id: replica.id.clone(), activity, detail: None, error_detail: None, state: StepState::Working }
}

/// Waits until a deployment and its containers are removed. Does not wait for containers on dead nodes.
///
/// Fails with `wait_timeout`, or any error from contacting the daemon.
pub async fn until_gone(
    client: &Client,
    deployment: &str,
    index: u64,
    deadline: Deadline,
    progress: &mut Progress,
) -> Result<(), UserError> {
    let request = StatusRequest { deployment: deployment.to_owned(), ..StatusRequest::default() };
    let mut statuses = StatusStream::new(client, request).tolerate_quorum_loss();
    let mut remaining = RemainingResources::default();
    loop {
        let snapshot = match deadline.limit(statuses.next(Some(POLL_INTERVAL))).await {
            None => return Err(timed_out(deployment, deadline, &remaining)),
            // A deleted deployment has a status until its last container is removed.
            Some(Err(error)) if error.code == ErrorCode::DeploymentNotFound => {
                progress.update(&[]);
                return Ok(());
            }
            Some(snapshot) => snapshot?,
        };
        remaining = RemainingResources::of(&snapshot, deployment);
        if snapshot.index < index {
            continue;
        }
        progress.update(&remaining.replicas.iter().map(step).collect::<Vec<_>>());
        let is_gone =
            remaining.replicas.is_empty() || are_all_on_dead_nodes(client, &remaining.replicas, progress).await;
        if !remaining.has_record && is_gone {
            return Ok(());
        }
    }
}

/// What remains of a deleted deployment.
#[derive(Debug, Default)]
struct RemainingResources {
    has_record: bool,
    replicas: Vec<Replica>,
}

impl RemainingResources {
    fn of(status: &StatusResponse, deployment: &str) -> RemainingResources {
        RemainingResources {
            has_record: status.deployments.iter().any(|record| record.name == deployment),
            replicas: status.replicas.iter().filter(|replica| replica.deployment == deployment).cloned().collect(),
        }
    }
}

fn timed_out(deployment: &str, deadline: Deadline, remaining: &RemainingResources) -> UserError {
    let record = remaining.has_record.then(|| format!("deployment/{deployment}"));
    let replicas = remaining.replicas.iter().map(|replica| format!("replica/{} on {}", replica.id, replica.host));
    let remaining: Vec<String> = record.into_iter().chain(replicas).collect();
    let after = duration(deadline.timeout());
    let message =
        format!("deployment {deployment} was deleted, but these remain after {after}: {}", remaining.join(", "));
    UserError::new(ErrorCode::WaitTimeout, message).with("deployment", deployment)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::fixtures::{deployment, replica};

    fn node(hostname: &str, state: NodeState) -> NodeInfo {
        NodeInfo { hostname: hostname.into(), status: state.into(), ..NodeInfo::default() }
    }

    fn on(host: &str, id: &str) -> Replica {
        Replica { host: host.into(), ..replica(id) }
    }

    #[test]
    fn only_replicas_on_dead_nodes_are_not_waited_for() {
        let nodes = [node("n1", NodeState::Ready), node("n2", NodeState::Down), node("n3", NodeState::Unreachable)];
        let (alive, dead, unresponsive, removed) = (on("n1", "a"), on("n2", "b"), on("n3", "c"), on("n4", "d"));
        assert_eq!(dead_node_notes(&[alive, dead.clone()], &nodes), None);
        assert_eq!(dead_node_notes(&[unresponsive], &nodes), None, "it may be back in a moment");
        let note = dead_node_notes(&[dead, removed], &nodes).unwrap();
        assert!(note.starts_with("Note: b is on n2, which is down; ") && note.lines().count() == 2, "{note}");
        assert!(note.contains("d is on n4, which was removed"), "{note}");
    }

    #[test]
    fn timeout_error_lists_what_remains_and_where() {
        let status = StatusResponse {
            deployments: vec![deployment()],
            replicas: vec![replica("shop-web-0")],
            ..StatusResponse::default()
        };
        let message = |name: &str| {
            timed_out(name, Deadline::after(Duration::from_secs(5)), &RemainingResources::of(&status, name)).message
        };
        assert!(message("shop").ends_with("these remain after 5s: deployment/shop, replica/shop-web-0 on n1"));
        assert!(message("sho").ends_with("remain after 5s: "), "{}", message("sho"));
    }
}
