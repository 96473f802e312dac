//! Shows the cluster's overall health: problems, deployments, nodes and recent changes.

use std::collections::BTreeMap;

use jaco_proto::v1;
use jaco_text::natural;
use jaco_types::UserError;
use maud::{Markup, html};

use super::replicas::ReplicaCounts;
use super::{audit, deployment, nodes, problems, routes};
use crate::components::{Tone, counted, empty_state, nothing, section, state, table, text, truncation_notice};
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
    Ok(render(&context.user, status, &audit::newest(context, &CHANGE_EVENT_TYPES, MAX_CHANGES).await?))
}

fn render(user: &UserContext, status: &v1::StatusResponse, changes: &[v1::AuditEvent]) -> Markup {
    let causes = problems::causes(&status.problems);
    let unplaced = status.deployments.iter().flat_map(|deployment| deployment.unplaced_replicas.values()).sum();
    let tally = ReplicaCounts::of(&status.replicas, unplaced);
    let (tone, headline) = headline(&causes, tally, &user.cluster.nodes);
    let all_nodes = &user.cluster.nodes;
    let ready = all_nodes.iter().filter(|node| node.status() == v1::NodeState::Ready).count();
    html! {
        header class={ "headline " (tone.class()) } {
            h1 { (headline) }
            p.faint {
                @if !status.deployments.is_empty() {
                    span { (counted(status.deployments.len(), "deployment")) " ·" } " " span { (tally) " replicas running ·" } " "
                }
                span { (ready) " of " (counted(all_nodes.len(), "node")) " ready" }
                @if user.no_quorum_for.is_some() { " (as of when this node last had a quorum)" }
            }
        }
        (problems::render(&causes, "", user.now_ms))
        (section("Deployments", &deployments(status)))
        (section("Nodes", &nodes::list(user, status, false)))
        (section("Recent changes", &audit::changes(changes, user.now_ms)))
    }
}

fn headline(causes: &[problems::RootCause<'_>], tally: ReplicaCounts, nodes: &[v1::NodeInfo]) -> (Tone, String) {
    let unresponsive = nodes.iter().filter(|node| node.status() == v1::NodeState::Unreachable).count();
    match causes.first() {
        Some(first) => {
            (if first.problem.is_critical { Tone::Bad } else { Tone::Warning }, counted(causes.len(), "problem"))
        }
        // A failure that just started is not reported as a problem yet, but the cluster must not be shown as healthy.
        None if unresponsive > 0 => (Tone::Warning, format!("No response from {}", counted(unresponsive, "node"))),
        None if tally.failing > 0 => (Tone::Warning, format!("{} failing", counted(tally.failing, "replica"))),
        None if tally.running < tally.desired => (Tone::Busy, "Replicas are starting".to_owned()),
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
    let mut listed = Vec::from_iter(status.deployments.iter().map(|one| {
        let tally = ReplicaCounts::of(
            replicas.remove(one.name.as_str()).unwrap_or_default(),
            one.unplaced_replicas.values().sum(),
        );
        (deployment::condition(one, tally, status), tally, one)
    }));
    listed.sort_by(|(a, _, one), (b, _, other)| {
        (a.0 != Tone::Bad).cmp(&(b.0 != Tone::Bad)).then_with(|| natural(&one.name, &other.name))
    });
    let rows = listed.iter().take(MAX_DEPLOYMENTS).map(|((tone, word), tally, one)| {
        let name = html! {
            a.name href=(urls::deployment(&one.name)) { (one.name) }
            @if one.preview.is_some() { " " span.faint { "preview" } }
        };
        let route = status.routes.iter().find(|route| route.deployment == one.name);
        [name, state(*tone, word), text(tally), text(one.applied_revision), route.map_or_else(nothing, routes::url)]
    });
    html! {
        (table(["Deployment", "State", "Replicas", "Revision", "URL"], rows))
        (truncation_notice(listed.len(), MAX_DEPLOYMENTS, "jaco status"))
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
