//! Implements `cluster upgrade`, which installs a release on one node at a time, with the leader last.
//!
//! Each node verifies its own upgrade and rolls back automatically, so this command can be interrupted and run again.

use std::time::Duration;

use jaco_proto::v1::UpgradeOutcome;
use jaco_types::UserError;
use jaco_upgrade::ClusterUpgrade;

use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::progress::Meter;
use crate::view::facts::{UpgradedNode, UpgradedNodes};
use crate::view::simple::Listing;

/// Default timeout per node. The leader releases a node's upgrade lock before this expires.
const NODE_TIMEOUT: Duration = Duration::from_secs(720);

/// Arguments of `cluster upgrade`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// URL of the release directory or tarball, which each node downloads.
    #[arg(long, value_name = "HTTPS_URL", conflicts_with_all = ["ssh", "package"])]
    url: Option<String>,
    /// Without --url, upload the package to these nodes [default: the context's].
    #[arg(long, value_name = "USER@HOST", value_delimiter = ',')]
    ssh: Vec<jaco_client::ssh::Destination>,
    #[command(flatten)]
    package: crate::setup::PackageFlag,
    /// Allow a release that is older than the installed one.
    #[arg(long)]
    allow_downgrade: bool,
}

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let Arguments { url, ssh, package, allow_downgrade } = arguments;
    let nodes = match url {
        Some(url) => from_release(url, *allow_downgrade, invocation).await?,
        None => crate::setup::upgrade(ssh, package, *allow_downgrade, invocation).await?,
    };
    let rows = nodes.into_iter().map(|node| {
        let cells = [node.hostname.clone(), node.from.clone(), node.to.clone()];
        (node, cells)
    });
    invocation.printer().show(&Listing::new(|nodes| UpgradedNodes { nodes }, ["NODE", "FROM", "TO"], rows))
}

async fn from_release(
    url: &str,
    allow_downgrade: bool,
    invocation: &Invocation<'_>,
) -> Result<Vec<UpgradedNode>, Failure> {
    jaco_types::check_release_url(url)?;
    let client = invocation.connect().await?;
    let mut upgrade = ClusterUpgrade::new(&client, url, allow_downgrade);
    let mut nodes = Vec::new();
    while let Some(hostname) = upgrade.next_node().await.map_err(UserError::from)? {
        let mut meter = Meter::new(&hostname, invocation);
        let result = upgrade.upgrade(&hostname, invocation.deadline(NODE_TIMEOUT), || meter.show("upgrading", 0)).await;
        let UpgradeOutcome { from, to, .. } = result.map_err(UserError::from)?;
        meter.finish();
        nodes.push(UpgradedNode { hostname, from, to });
    }
    Ok(nodes)
}
