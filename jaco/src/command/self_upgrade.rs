//! `self-upgrade`: installs a release on this node. Also the two hidden commands by which systemd and packages do that.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use jaco_client::Deadline;
use jaco_proto::v1::GetUpgradeRequest;
use jaco_types::{UpgradeState, UserError};
use jaco_upgrade::{Curl, Layout, OnPackage, Request};

use super::NORMAL;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::programs;
use crate::upgrade::{ThisMachine, Upgraded};

/// Default deadline of all downloads together.
const DOWNLOAD_LIMIT: Duration = Duration::from_secs(300);
/// Default deadline of a package's wait for its turn.
const TURN_LIMIT: Duration = Duration::from_secs(600);

/// The flags that name a release.
#[derive(Debug, Args)]
pub struct Source {
    /// The folder of the release, or its tarball.
    #[arg(long, value_name = "HTTPS_URL")]
    pub url: String,
    /// Accept a release that is older than the installed one.
    #[arg(long)]
    pub allow_downgrade: bool,
}

/// Arguments of `self-upgrade`.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    source: Source,
    /// The directory of jaco and jacod [default: that of this jaco].
    #[arg(long, value_name = "DIR")]
    prefix: Option<PathBuf>,
    /// Also replace a package's files, and go on without a majority.
    #[arg(long)]
    force: bool,
}

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    crate::linux::require("self-upgrade")?;
    let Source { url, allow_downgrade } = &arguments.source;
    jaco_types::check_release_url(url)?;
    invocation.refuse_remote_flags()?;
    let request = Request {
        url,
        allow_downgrade: *allow_downgrade,
        on_package: if arguments.force { OnPackage::Overwrite } else { OnPackage::Refuse },
        without_majority: arguments.force,
        download_limit: invocation.deadline(DOWNLOAD_LIMIT).length(),
        requested_as: None,
    };
    install(&request, &layout(arguments.prefix.as_deref())?, invocation).await
}

/// Carries out the upgrade that `jaco cluster upgrade` has requested of this node, if there is one.
pub async fn as_helper(invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect_locally().await?;
    let latest = client.get_upgrade(GetUpgradeRequest {}, Deadline::after(NORMAL)).await?.upgrade;
    let Some(upgrade) = latest else { return Ok(()) };
    let waits_for_this_node = upgrade.is_own && upgrade.state == UpgradeState::Requested.as_str();
    if !waits_for_this_node {
        return Ok(());
    }
    let request = Request {
        url: &upgrade.url,
        allow_downgrade: upgrade.allow_downgrade,
        on_package: OnPackage::InstallPackage,
        without_majority: false,
        download_limit: invocation.deadline(DOWNLOAD_LIMIT).length(),
        requested_as: Some(upgrade.id),
    };
    install(&request, &layout(None)?, invocation).await
}

/// Restarts the daemon after a package has replaced the programs.
pub async fn after_package(invocation: &Invocation<'_>) -> Result<(), Failure> {
    let turn_limit = invocation.deadline(TURN_LIMIT).length();
    let outcome = jaco_upgrade::restart_after_package(turn_limit, &layout(None)?, &ThisMachine(invocation)).await?;
    invocation.printer().show(&Upgraded::from(outcome))
}

async fn install(request: &Request<'_>, layout: &Layout, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let outcome = jaco_upgrade::install(request, layout, &ThisMachine(invocation), &Curl).await?;
    invocation.printer().show(&Upgraded::from(outcome))
}

/// The programs are in the given directory, or else beside this one.
fn layout(directory: Option<&Path>) -> Result<Layout, UserError> {
    match directory {
        Some(directory) => Layout::of_this_node(directory),
        None => Layout::of_this_node(&programs::daemon().with_file_name("")),
    }
}
