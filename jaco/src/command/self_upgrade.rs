//! Implements `self-upgrade`, which installs a release on this node, and the hidden upgrade commands that systemd and
//! package scripts run.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use jaco_client::Deadline;
use jaco_proto::v1::GetUpgradeRequest;
use jaco_types::{UpgradeState, UserError};
use jaco_upgrade::{Curl, Layout, OnPackage, Request};

use super::NORMAL_TIMEOUT;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::subprocess;
use crate::upgrade::{LocalHost, Upgraded};

/// Default timeout for all downloads combined.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(300);
/// Default timeout for a package script to acquire the cluster's upgrade lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(600);

/// Arguments of `self-upgrade`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// URL of the release directory or tarball.
    #[arg(long, value_name = "HTTPS_URL")]
    url: String,
    /// Allow a release that is older than the installed one.
    #[arg(long)]
    allow_downgrade: bool,
    /// Directory that contains jaco and jacod [default: that of this jaco].
    #[arg(long, value_name = "DIR")]
    prefix: Option<PathBuf>,
    /// Overwrite package-managed files, and proceed without a quorum.
    #[arg(long)]
    force: bool,
}

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    crate::linux::require("self-upgrade")?;
    let Arguments { url, allow_downgrade, .. } = arguments;
    jaco_types::check_release_url(url)?;
    invocation.reject_remote_flags()?;
    let request = Request {
        url,
        allow_downgrade: *allow_downgrade,
        on_package: if arguments.force { OnPackage::Overwrite } else { OnPackage::Reject },
        without_quorum: arguments.force,
        download_timeout: invocation.deadline(DOWNLOAD_TIMEOUT).timeout(),
        request_id: None,
    };
    install(&request, &layout(arguments.prefix.as_deref())?, invocation).await
}

/// Performs the upgrade that `jaco cluster upgrade` requested for this node, if any.
pub async fn run_helper(invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect_locally().await?;
    let latest = client.get_upgrade(GetUpgradeRequest {}, Deadline::after(NORMAL_TIMEOUT)).await?.upgrade;
    let Some(upgrade) = latest else { return Ok(()) };
    let waits_for_this_node = upgrade.is_own && upgrade.state == UpgradeState::Requested.as_str();
    if !waits_for_this_node {
        return Ok(());
    }
    let request = Request {
        url: &upgrade.url,
        allow_downgrade: upgrade.allow_downgrade,
        on_package: OnPackage::InstallPackage,
        without_quorum: false,
        download_timeout: invocation.deadline(DOWNLOAD_TIMEOUT).timeout(),
        request_id: Some(upgrade.id),
    };
    install(&request, &layout(None)?, invocation).await
}

/// Restarts the daemon after a package replaced the binaries.
pub async fn restart_after_package(invocation: &Invocation<'_>) -> Result<(), Failure> {
    let lock_timeout = invocation.deadline(LOCK_TIMEOUT).timeout();
    let outcome = jaco_upgrade::restart_after_package(lock_timeout, &layout(None)?, &LocalHost(invocation)).await?;
    invocation.printer().show(&Upgraded::from(outcome))
}

/// Rolls back an upgrade that was interrupted during its health check.
pub async fn recover(invocation: &Invocation<'_>) -> Result<(), Failure> {
    Ok(jaco_upgrade::roll_back_interrupted(&layout(None)?, &LocalHost(invocation)).await?)
}

async fn install(request: &Request<'_>, layout: &Layout, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let outcome = jaco_upgrade::install(request, layout, &LocalHost(invocation), &Curl).await?;
    invocation.printer().show(&Upgraded::from(outcome))
}

/// Returns the installation layout. The binaries are in the given directory, or else next to the running binary.
fn layout(directory: Option<&Path>) -> Result<Layout, UserError> {
    match directory {
        Some(directory) => Layout::of_this_node(directory),
        None => Layout::of_this_node(&subprocess::daemon_path().with_file_name("")),
    }
}
