//! `cluster upgrade`: has each node install a release, one after the other and the leader last.
//!
//! Each node judges its own upgrade and goes back by itself, so this command may be interrupted and run again.

use std::collections::BTreeSet;
use std::time::Duration;

use jaco_client::{Client, Deadline};
use jaco_proto::v1::{
    ClusterStatusRequest, ClusterStatusResponse, GetUpgradeRequest, RequestUpgradeRequest, UpgradeOutcome,
};
use jaco_types::{ErrorCode, UpgradeState, UserError};

use super::self_upgrade::Source;
use super::{NORMAL, SHORT};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::transfer::Meter;
use crate::upgrade::works;
use crate::view::facts::{UpgradedNode, UpgradedNodes};
use crate::view::simple::Listing;

/// Default deadline for each node. The leader has ended a turn before that.
const EACH_NODE: Duration = Duration::from_secs(720);
/// Longest wait for all nodes to be ready.
const SETTLE: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(500);

pub async fn run(source: &Source, invocation: &Invocation<'_>) -> Result<(), Failure> {
    jaco_types::check_release_url(&source.url)?;
    let client = invocation.connect().await?;
    let (mut done, mut rows) = (BTreeSet::new(), Vec::new());
    while let Some(hostname) = next_node(&until_all_work(&client, SETTLE).await?, &done) {
        let outcome = upgrade_node(&client, &hostname, source, invocation).await.map_err(|error| {
            let rest =
                if done.is_empty() { "No other node was touched" } else { "The nodes before it keep the release" };
            UserError { message: format!("{hostname}: {}. {rest}", error.message), ..error }.with("hostname", &hostname)
        })?;
        let UpgradeOutcome { from, to, .. } = outcome;
        let cells = [hostname.clone(), from.clone(), to.clone()];
        rows.push((UpgradedNode { hostname: hostname.clone(), from, to }, cells));
        done.insert(hostname);
    }
    invocation.printer().show(&Listing::new(|nodes| UpgradedNodes { nodes }, ["NODE", "FROM", "TO"], rows.into_iter()))
}

/// The leader comes last, so that the cluster needs one election only.
fn next_node(cluster: &ClusterStatusResponse, done: &BTreeSet<String>) -> Option<String> {
    let left = cluster.nodes.iter().map(|node| &node.hostname).filter(|hostname| !done.contains(*hostname));
    left.min_by_key(|hostname| (cluster.leader.as_ref() == Some(hostname), *hostname)).cloned()
}

/// Waits until every node works. With one node away already, the restart of another could cost the majority.
pub(super) async fn until_all_work(client: &Client, patience: Duration) -> Result<ClusterStatusResponse, UserError> {
    let deadline = Deadline::after(patience);
    loop {
        let cluster = client.cluster_status(ClusterStatusRequest {}, Deadline::after(SHORT)).await?;
        if !cluster.initialized {
            let text = "this node belongs to no cluster; `jaco self-upgrade` upgrades a single node";
            return Err(UserError::new(ErrorCode::ClusterUninitialized, text));
        }
        let Some(absent) = cluster.nodes.iter().find(|node| !works(node.status())) else { return Ok(cluster) };
        if deadline.has_passed() {
            let text = format!(
                "{} is not ready, so no further node is upgraded; repair or remove it, and run this again",
                absent.hostname
            );
            return Err(UserError::new(ErrorCode::Conflict, text).with("hostname", &absent.hostname));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn upgrade_node(
    client: &Client,
    hostname: &str,
    source: &Source,
    invocation: &Invocation<'_>,
) -> Result<UpgradeOutcome, UserError> {
    let (id, deadline) = (rand::random(), invocation.deadline(EACH_NODE));
    let request = RequestUpgradeRequest {
        id,
        hostname: hostname.to_owned(),
        url: source.url.clone(),
        allow_downgrade: source.allow_downgrade,
    };
    client.request_upgrade(request, Deadline::after(NORMAL)).await?;
    let mut meter = Meter::new(hostname, invocation);
    while !deadline.has_passed() {
        meter.show("upgrading", 0);
        tokio::time::sleep(PAUSE).await;
        let latest = match client.get_upgrade(GetUpgradeRequest {}, Deadline::after(SHORT)).await {
            Ok(answer) => answer.upgrade.filter(|latest| latest.id == id),
            // The node that answers has its turn too.
            Err(error) if error.code.retryable() || error.code == ErrorCode::Internal => continue,
            Err(error) => return Err(error),
        };
        let upgrade = latest
            .ok_or_else(|| UserError::new(ErrorCode::Conflict, "another upgrade has begun; see `jaco node list`"))?;
        let outcome = upgrade.outcome.unwrap_or_default();
        match UpgradeState::parse(&upgrade.state) {
            Some(UpgradeState::Succeeded) => {
                meter.finish();
                return Ok(outcome);
            }
            Some(UpgradeState::Failed) => {
                return Err(UserError::new(
                    ErrorCode::parse(&outcome.code).unwrap_or(ErrorCode::UpgradeFailed),
                    outcome.message,
                ));
            }
            Some(UpgradeState::Requested | UpgradeState::Running) | None => {}
        }
    }
    Err(UserError::new(ErrorCode::WaitTimeout, "its upgrade has not ended yet, and goes on; run this again later"))
}

#[cfg(test)]
mod tests {
    use jaco_proto::v1::NodeInfo;

    use super::*;

    #[test]
    fn the_leader_is_upgraded_last() {
        let nodes = ["a", "b", "c"].map(|name| NodeInfo { hostname: name.into(), ..Default::default() }).into();
        let cluster = ClusterStatusResponse { nodes, leader: Some("a".into()), ..Default::default() };
        let (mut done, mut order) = (BTreeSet::new(), String::new());
        while let Some(next) = next_node(&cluster, &done) {
            order += &next;
            done.insert(next);
        }
        assert_eq!(order, "bca");
    }
}
