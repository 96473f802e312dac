//! Upgrades nodes over SSH, one at a time and the leader last. The package's own script takes the upgrade lock, checks
//! the new daemon, and rolls back.

use std::time::Duration;

use jaco_client::ssh::Destination;
use jaco_types::{ErrorCode, UserError};

use super::server::Server;
use super::steps::Steps;
use super::{PackageFlag, clean_up, connect, install, status_of};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::progress::StepState;
use crate::timeouts::NORMAL_TIMEOUT;
use crate::view::facts::UpgradedNode;

const READY_TIMEOUT: Duration = Duration::from_secs(15);

/// Installs a package on these nodes, or else on those through which the context tunnels.
pub async fn upgrade(
    destinations: &[Destination],
    package: &PackageFlag,
    allows_downgrade: bool,
    invocation: &Invocation<'_>,
) -> Result<Vec<UpgradedNode>, Failure> {
    let mut destinations = destinations.to_vec();
    if destinations.is_empty()
        && let Some(in_use) = invocation.context()?
    {
        let ssh = in_use.clusters.find(&in_use.name, &in_use.path)?.ssh.iter();
        destinations = ssh.map(|destination| destination.parse()).collect::<Result<_, _>>()?;
    }
    if destinations.is_empty() {
        let text = "pass the release with --url, or the nodes with --ssh; the context has no SSH servers";
        return Err(UserError::new(ErrorCode::Usage, text).into());
    }
    let servers = connect(&destinations, invocation).await?;
    let options: &[&str] = if allows_downgrade { &["--allow-downgrades"] } else { &[] };
    let result = upgrade_all(&Vec::from_iter(&servers), package, options, invocation).await;
    clean_up(&servers).await;
    result
}

async fn upgrade_all(
    servers: &[&Server],
    package: &PackageFlag,
    options: &[&str],
    invocation: &Invocation<'_>,
) -> Result<Vec<UpgradedNode>, Failure> {
    let (packages, steps) = (package.load(servers, invocation).await?, Steps::new(invocation));
    let check = async |_, server: &Server| {
        if !server.is_member {
            return Err(server.error(ErrorCode::ClusterUninitialized, "it is not a node; list the nodes with --ssh"));
        }
        if packages.of(server).is_none() {
            return Err(server.error(ErrorCode::Usage, "there is no package for it; pass --package or --url"));
        }
        install::stage(server, &packages, options).await?;
        let client = server.client().await?;
        let own = client.node_status(Default::default(), invocation.deadline(NORMAL_TIMEOUT)).await?;
        Ok((status_of(&client).await?, own, client))
    };
    let mut nodes = Vec::from_iter(servers.iter().zip(steps.each(servers, "checking the package", check).await?));
    nodes.sort_by_key(|(_, (status, own, _))| status.leader.as_ref() == Some(&own.hostname));
    let cluster = nodes.first().map(|(_, (status, ..))| status.clone()).unwrap_or_default();
    if let Some((server, _)) = nodes.iter().find(|(_, (status, ..))| status.cluster_id != cluster.cluster_id) {
        let text = format!("it does not belong to cluster {}, so nothing was changed", cluster.cluster_name);
        return Err(server.error(ErrorCode::Conflict, text).into());
    }
    let mut upgraded = Vec::new();
    for (server, (_, own, client)) in nodes {
        let upgrade = async |_, server: &Server| {
            jaco_upgrade::wait_until_all_ready(&client, READY_TIMEOUT).await?;
            server.run(&[&["install_package"], options].concat(), &[], ErrorCode::UpgradeFailed).await?;
            server.client().await?.node_status(Default::default(), invocation.deadline(NORMAL_TIMEOUT)).await
        };
        let to =
            String::from_iter(steps.each(&[server], "upgrading", upgrade).await?.into_iter().map(|new| new.version));
        steps.show(server, &format!("runs {to}"), StepState::Done);
        upgraded.push(UpgradedNode { hostname: own.hostname, from: own.version, to });
    }
    for node in cluster.nodes.iter().filter(|node| upgraded.iter().all(|own| own.hostname != node.hostname)) {
        invocation.warn(&format!("{} still runs {}; name it with --ssh", node.hostname, node.version));
    }
    Ok(upgraded)
}
