//! Selects the architecture of a service's image, and the node that builds it. Does no I/O.

use std::cmp::Reverse;

use jaco_proto::v1;
use jaco_types::{Node, Placement, ServiceSpec, UserError};

use crate::error::BuildError;

/// If any node with the required architecture has this label, only labeled nodes build.
const LABEL: &str = "builder";

/// Returns the architecture of `platform`, or else the most common one among the service's replicas, or else among the
/// nodes that may run it.
///
/// `replicas` returns the number of replicas on a node. Existing replicas take priority because their data may tie them
/// to their nodes.
pub fn architecture_for(service: &ServiceSpec, nodes: &[&Node], replicas: impl Fn(&Node) -> usize) -> String {
    if let Some(platform) = &service.container.platform {
        return platform.split('/').nth(1).unwrap_or(platform).to_owned();
    }
    let is_allowed = |node: &Node| {
        let is_listed = match &service.placement {
            Placement::Hosts(hosts) => hosts.contains(&node.hostname),
            Placement::Spread | Placement::Pack | Placement::Global => true,
        };
        is_listed && service.node_rules.unmet_by(node).is_none()
    };
    let weight = |architecture: &&String| {
        let all = || nodes.iter().filter(|node| node.architecture == **architecture);
        let allowed = || all().filter(|node| is_allowed(node));
        (
            allowed().map(|node| replicas(node)).sum::<usize>(),
            allowed().count(),
            all().count(),
            Reverse((*architecture).clone()),
        )
    };
    let known = nodes.iter().map(|node| &node.architecture).filter(|architecture| !architecture.is_empty());
    known.max_by_key(weight).cloned().unwrap_or_default()
}

/// Returns the nodes that are eligible to build for this architecture.
pub fn eligible_nodes<'a>(nodes: &[&'a Node], architecture: &str) -> Vec<&'a Node> {
    let mut eligible = nodes.to_vec();
    eligible.retain(|node| node.architecture == architecture && label(node) != Some("false"));
    if eligible.iter().any(|node| label(node).is_some()) {
        eligible.retain(|node| label(node).is_some());
    }
    eligible
}

fn label(node: &Node) -> Option<&str> {
    node.labels.get(LABEL).map(String::as_str)
}

/// An eligible build node and its status.
pub struct Candidate<'a> {
    /// The node.
    pub node: &'a Node,
    /// Whether the node is the leader.
    pub is_leader: bool,
    /// The node's status response, or the reason why there is none.
    pub status: Result<v1::BuilderStatusResponse, String>,
}

/// How suitable a node is. The fields are in order of priority.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_schedulable: bool,
    last_build_ms: u64,
    is_follower: bool,
    is_idle: bool,
    available_memory_bytes: u64,
}

/// Selects the node that last built for the deployment, because it has the caches, or else the idle follower with the
/// most free memory.
///
/// Errors: `build_failed`, with each node's reason.
pub fn choose<'a>(candidates: &[Candidate<'a>], architecture: &str) -> Result<&'a Node, UserError> {
    let rank = |candidate: &Candidate<'a>| {
        let status = candidate.status.as_ref().ok().filter(|status| status.problem.is_empty())?;
        let rank = Rank {
            is_schedulable: !candidate.node.cordoned,
            last_build_ms: status.last_build_ms,
            is_follower: !candidate.is_leader,
            is_idle: !status.is_busy,
            available_memory_bytes: status.available_memory_bytes,
        };
        Some((rank, candidate.node))
    };
    if let Some((_, node)) = candidates.iter().filter_map(rank).max_by_key(|(rank, _)| *rank) {
        return Ok(node);
    }
    let reason = |Candidate { node, status, .. }: &Candidate<'_>| {
        format!("{}: {}", node.hostname, status.as_ref().map_or_else(|error| error, |status| &status.problem))
    };
    if candidates.is_empty() {
        return Err(BuildError::NoNodeOfArchitecture(architecture.to_owned()).into());
    }
    Err(BuildError::NoCapableNode(candidates.iter().take(5).map(reason).collect()).into())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn node(name: &str, architecture: &str, label: Option<&str>) -> Node {
        let labels = label.map_or(json!({}), |value| json!({ LABEL: value }));
        let fields = json!({
            "id": jaco_types::NodeId(1), "hostname": name, "address": "", "grpc_address": "", "version": "",
            "joined_at_ms": 0, "architecture": architecture, "labels": labels,
        });
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn the_architecture_is_that_of_the_platform_the_replicas_or_most_allowed_nodes() {
        let nodes = [node("a", "amd64", None), node("b", "arm64", None), node("c", "arm64", None)];
        let chosen = |service: serde_json::Value, has_replica: &str| {
            let replicas = |node: &Node| usize::from(node.hostname.as_str() == has_replica);
            architecture_for(&serde_json::from_value(service).unwrap(), &Vec::from_iter(&nodes), replicas)
        };
        let plain = json!({"replicas": 1, "container": {"image": "x"}});
        assert_eq!([chosen(plain.clone(), ""), chosen(plain, "a")], ["arm64", "amd64"]);
        let on_a = json!({"replicas": 1, "placement": {"hosts": ["a"]}, "container": {"image": "x"}});
        assert_eq!(chosen(on_a, "b"), "amd64");
        assert_eq!(
            chosen(json!({"replicas": 1, "container": {"image": "x", "platform": "linux/amd64/v2"}}), "b"),
            "amd64"
        );
    }

    #[test]
    fn the_label_narrows_the_nodes_of_an_architecture() {
        let nodes = [
            node("a", "amd64", None),
            node("b", "amd64", Some("true")),
            node("c", "arm64", None),
            node("d", "arm64", Some("false")),
        ];
        let names = |architecture| {
            String::from_iter(
                eligible_nodes(&Vec::from_iter(&nodes), architecture).iter().map(|node| node.hostname.as_str()),
            )
        };
        assert_eq!(["amd64", "arm64", "s390x"].map(names), ["b", "c", ""]);
    }

    #[test]
    fn the_last_builder_comes_first_and_the_leader_last() {
        let nodes = ["leader", "small", "large"].map(|name| node(name, "amd64", None));
        let status =
            |available_memory_bytes| v1::BuilderStatusResponse { available_memory_bytes, ..Default::default() };
        let chosen = |statuses: [Result<v1::BuilderStatusResponse, String>; 3]| {
            let candidate = |(node, status)| Candidate { node, is_leader: std::ptr::eq(node, &nodes[0]), status };
            let candidates = Vec::from_iter(nodes.iter().zip(statuses).map(candidate));
            choose(&candidates, "amd64").map_or_else(|error| error.message, |node| node.hostname.to_string())
        };
        let last = v1::BuilderStatusResponse { last_build_ms: 5, is_busy: true, ..status(1) };
        let unable = || Ok(v1::BuilderStatusResponse { problem: "no buildx".into(), ..last.clone() });
        assert_eq!(chosen([Ok(status(9)), Ok(status(1)), Ok(status(2))]), "large");
        assert_eq!(chosen([Ok(status(9)), Ok(last.clone()), Ok(status(2))]), "small");
        assert_eq!(chosen([Ok(status(9)), unable(), Err("down".into())]), "leader");
        assert_eq!(
            chosen([unable(), unable(), Err("down".into())]),
            "no node can build: leader: no buildx; small: no buildx; large: down"
        );
    }
}
