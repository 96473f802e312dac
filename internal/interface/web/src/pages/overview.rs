//! Shows the cluster's overall health: problems, deployments, nodes and recent changes.

use std::collections::BTreeMap;

use jaco_proto::v1;
use jaco_text::natural;
use jaco_types::UserError;
use maud::{Markup, html};

use super::replicas::ReplicaCounts;
use super::{audit, deployment, nodes, problems, routes};
use crate::components::{Tone, empty_state, empty_value, pluralize, section, state, table, text, truncation_notice};
use crate::request_context::{RequestContext, UserContext};
use crate::urls;

const CHANGE_EVENT_TYPES: [&str; 12] = [
    "apply",
    "rollback",
    "scale",
    "restart",
    "stop",
    "start",
    "delete",
    "rollout_aborted",
    "node_down",
    "node_recovered",
    "node_evicted",
    "node_drain",
];
const MAX_CHANGES: usize = 6;
const MAX_DEPLOYMENTS: usize = 200;

pub(super) async fn load(context: &RequestContext, status: &v1::StatusResponse) -> Result<Markup, UserError> {
    Ok(render(&context.user, status, &audit::recent_events(context, &CHANGE_EVENT_TYPES, MAX_CHANGES).await?))
}

fn render(user: &UserContext, status: &v1::StatusResponse, changes: &[v1::AuditEvent]) -> Markup {
    let causes = problems::causes(&status.problems);
    let unplaced = status.deployments.iter().flat_map(|deployment| deployment.unplaced_replicas.values()).sum();
    let counts = ReplicaCounts::of(&status.replicas, unplaced);
    let (tone, headline) = headline(&causes, counts, &user.cluster.nodes);
    let all_nodes = &user.cluster.nodes;
    let ready = all_nodes.iter().filter(|node| node.status() == v1::NodeState::Ready).count();
    html! {
        header class={ "headline " (tone.class()) } {
            h1 { (headline) }
            p.faint {
                @if !status.deployments.is_empty() {
                    span { (pluralize(status.deployments.len(), "deployment")) " ·" } " " span { (counts) " replicas running ·" } " "
                }
                span { (ready) " of " (pluralize(all_nodes.len(), "node")) " ready" }
                @if user.no_quorum_for.is_some() { " (as of when this node last had a quorum)" }
            }
        }
        (problems::render(&causes, "", user.now_ms))
        (section("Deployments", &deployments(status)))
        (section("Nodes", &nodes::list(user, status, false)))
        (section("Recent changes", &audit::changes(changes, user.now_ms)))
    }
}

fn headline(causes: &[problems::RootCause<'_>], counts: ReplicaCounts, nodes: &[v1::NodeInfo]) -> (Tone, String) {
    let unresponsive = nodes.iter().filter(|node| node.status() == v1::NodeState::Unreachable).count();
    match causes.first() {
        Some(first) => {
            (if first.problem.is_critical { Tone::Bad } else { Tone::Warning }, pluralize(causes.len(), "problem"))
        }
        // A failure that just started is not reported as a problem yet, but the cluster must not be shown as healthy.
        None if unresponsive > 0 => (Tone::Warning, format!("No response from {}", pluralize(unresponsive, "node"))),
        None if counts.failing > 0 => (Tone::Warning, format!("{} failing", pluralize(counts.failing, "replica"))),
        None if counts.running < counts.desired => (Tone::Busy, "Replicas are starting".to_owned()),
        None => (Tone::Good, "The cluster is healthy".to_owned()),
    }
}

fn deployments(status: &v1::StatusResponse) -> Markup {
    if status.deployments.is_empty() {
        return empty_state(
            "No deployments yet. To deploy, run this in a directory with a compose file:",
            "jaco apply",
        );
    }
    let mut replicas: BTreeMap<&str, Vec<&v1::Replica>> = BTreeMap::new();
    for replica in &status.replicas {
        replicas.entry(&replica.deployment).or_default().push(replica);
    }
    let mut entries = Vec::from_iter(status.deployments.iter().map(|item| {
        let counts = ReplicaCounts::of(
            replicas.remove(item.name.as_str()).unwrap_or_default(),
            item.unplaced_replicas.values().sum(),
        );
        (deployment::condition(item, counts, status), counts, item)
    }));
    entries.sort_by(|(a, _, item), (b, _, other)| {
        (a.0 != Tone::Bad).cmp(&(b.0 != Tone::Bad)).then_with(|| natural(&item.name, &other.name))
    });
    let rows = entries.iter().take(MAX_DEPLOYMENTS).map(|((tone, label), counts, item)| {
        let name = html! {
            a.name href=(urls::deployment(&item.name)) { (item.name) }
            @if item.preview.is_some() { " " span.faint { "preview" } }
        };
        let route = status.routes.iter().find(|route| route.deployment == item.name);
        [
            name,
            state(*tone, label),
            text(counts),
            text(item.applied_revision),
            route.map_or_else(empty_value, routes::url),
        ]
    });
    html! {
        (table(["Deployment", "State", "Replicas", "Revision", "URL"], rows))
        (truncation_notice(entries.len(), MAX_DEPLOYMENTS, "jaco status"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn healthy_only_if_every_node_responds_and_every_replica_runs() {
        use v1::NodeState::{Draining, Ready, Unreachable};
        let problem = [v1::Problem::default()];
        for (problems, node, running, failing, expected) in [
            (&[][..], Ready, 2, 0, "The cluster is healthy"),
            (&[], Draining, 2, 0, "The cluster is healthy"),
            (&[], Ready, 1, 0, "Replicas are starting"),
            (&[], Ready, 1, 1, "1 replica failing"),
            (&[], Unreachable, 2, 0, "No response from 1 node"),
            (&problem, Unreachable, 1, 1, "1 problem"),
        ] {
            let nodes = [v1::NodeInfo { status: node.into(), ..Default::default() }];
            assert_eq!(
                headline(&problems::causes(problems), ReplicaCounts { running, failing, desired: 2 }, &nodes).1,
                expected
            );
        }
    }
}
