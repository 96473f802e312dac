//! Shows the cluster's nodes. Performs no I/O.

use std::collections::BTreeMap;

use jaco_proto::v1;
use jaco_text::natural;
use jaco_types::NodeState;
use maud::{Markup, html};

use super::replicas::ReplicaCounts;
use crate::action::Verb;
use crate::components::{ACTIONS, Row, Tone, empty_state, pairs, state, table, text};
use crate::request_context::UserContext;

pub(super) fn render(user: &UserContext, status: &v1::StatusResponse) -> Markup {
    html! {
        header.title { h1 { "Nodes" } p.buttons { a.button href="/charts" { "Charts" } } }
        div.card { (list(user, status, true)) }
        @if user.cluster.nodes.len() == 1 {
            div.card { (empty_state("A cluster with three nodes tolerates the failure of \
                               one. To add a node, run this command, which prints \
                               the command for the new server:", "jaco node issue-join-token")) }
        }
    }
}

pub(super) fn list(user: &UserContext, status: &v1::StatusResponse, with_buttons: bool) -> Markup {
    let mut replicas: BTreeMap<&str, Vec<&v1::Replica>> = BTreeMap::new();
    for replica in &status.replicas {
        replicas.entry(&replica.host).or_default().push(replica);
    }
    let mut nodes = Vec::from_iter(&user.cluster.nodes);
    nodes.sort_by(|a, b| natural(&a.hostname, &b.hostname));
    let row = |node: &v1::NodeInfo| {
        let condition = NodeState::try_from(node.status()).unwrap_or(NodeState::Joining);
        let tone = match condition {
            NodeState::Ready => Tone::Good,
            NodeState::Joining | NodeState::Draining => Tone::Busy,
            NodeState::IsolationUnavailable | NodeState::DrainTimeout | NodeState::Unreachable => Tone::Warning,
            NodeState::Down => Tone::Bad,
        };
        let role = match node.suffrage() {
            _ if node.role() == v1::NodeRole::Worker && node.serves_ingress => "worker with ingress",
            _ if node.role() == v1::NodeRole::Worker => "worker",
            _ if user.cluster.leader.as_ref() == Some(&node.hostname) => "leader",
            v1::Suffrage::Voter => "voter",
            v1::Suffrage::Nonvoter => "learner",
            v1::Suffrage::Unknown | v1::Suffrage::Unspecified => "",
        };
        let is_cordoned = matches!(condition, NodeState::Draining | NodeState::DrainTimeout)
            || node.status_details.contains_key("cordoned");
        let verb = if is_cordoned { Verb::Uncordon } else { Verb::Drain };
        let cells = [
            html! { span.name { (node.hostname) } },
            // Without a quorum, show a healthy node as unknown, because only a leader can detect that a node is down.
            if user.no_quorum_for.is_some() && tone == Tone::Good {
                state(Tone::Off, "unknown")
            } else {
                state(tone, condition.as_str())
            },
            text(ReplicaCounts::with_extras(replicas.remove(node.hostname.as_str()).unwrap_or_default())),
            text(role),
            text(&node.address),
            text(&node.version),
            html! { @if with_buttons { (verb.on(&node.hostname).button(user)) } },
        ];
        Row { cells, note: (!node.status_details.is_empty()).then(|| pairs(&node.status_details)) }
    };
    table(["Node", "State", "Replicas", "Role", "Address", "Version", ACTIONS], nodes.into_iter().map(row))
}
