//! Implements `cluster upgrade`, which installs a release on one node at a time, with the leader last.
//!
//! Each node verifies its own upgrade and rolls back automatically, so this command can be interrupted and run again.

use std::time::Duration;

use jaco_proto::v1::UpgradeOutcome;
use jaco_types::UserError;
use jaco_upgrade::ClusterUpgrade;

use super::self_upgrade::Source;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::progress::Meter;
use crate::view::facts::{UpgradedNode, UpgradedNodes};
use crate::view::simple::Listing;

/// Default timeout per node. The leader releases a node's upgrade lock before this expires.
const NODE_TIMEOUT: Duration = Duration::from_secs(720);

pub async fn run(source: &Source, invocation: &Invocation<'_>) -> Result<(), Failure> {
    jaco_types::check_release_url(&source.url)?;
    let client = invocation.connect().await?;
    let mut upgrade = ClusterUpgrade::new(&client, &source.url, source.allow_downgrade);
    let mut rows = Vec::new();
    while let Some(hostname) = upgrade.next_node().await.map_err(UserError::from)? {
        let mut meter = Meter::new(&hostname, invocation);
        let result = upgrade.upgrade(&hostname, invocation.deadline(NODE_TIMEOUT), || meter.show("upgrading", 0)).await;
        let UpgradeOutcome { from, to, .. } = result.map_err(UserError::from)?;
        meter.finish();
        let cells = [hostname.clone(), from.clone(), to.clone()];
        rows.push((UpgradedNode { hostname, from, to }, cells));
    }
    invocation.printer().show(&Listing::new(|nodes| UpgradedNodes { nodes }, ["NODE", "FROM", "TO"], rows.into_iter()))
}
