//! `self-upgrade`: installs a release on this node. Also the two hidden commands by which systemd and packages do that.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use jaco_client::Deadline;
use jaco_proto::v1::GetUpgradeRequest;
use jaco_types::{ErrorCode, UpgradeState};

use super::NORMAL;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::upgrade::{OnPackage, UpgradeRequest, Upgrader};

/// Longest wait of a package for its turn. A package manager must not hang for ever, so the daemon is then restarted without it.
const TURN: Duration = Duration::from_secs(600);
/// Longest wait for a majority, which the restart of another node may cost for a moment.
const MAJORITY: Duration = Duration::from_secs(90);
const TURN_PAUSE: Duration = Duration::from_secs(1);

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
    let on_package = if arguments.force { OnPackage::Overwrite } else { OnPackage::Refuse };
    let mut upgrader = Upgrader::open(arguments.prefix.as_deref(), invocation).await?;
    let ended = upgrader
        .install(&UpgradeRequest {
            url,
            allow_downgrade: *allow_downgrade,
            on_package,
            without_majority: arguments.force,
        })
        .await;
    upgrader.finish(ended).await
}

/// Carries out the upgrade that `jaco cluster upgrade` has requested of this node, if there is one.
pub async fn as_helper(invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect_locally().await?;
    let latest = client.get_upgrade(GetUpgradeRequest {}, Deadline::after(NORMAL)).await?.upgrade;
    let Some(request) = latest.filter(|latest| latest.is_own && latest.state == UpgradeState::Requested.as_str())
    else {
        return Ok(());
    };
    let mut upgrader = Upgrader::open(None, invocation).await?;
    upgrader.take_turn(request.id).await?;
    let request = UpgradeRequest {
        url: &request.url,
        allow_downgrade: request.allow_downgrade,
        on_package: OnPackage::InstallPackage,
        without_majority: false,
    };
    let ended = upgrader.install(&request).await;
    upgrader.finish(ended).await
}

/// Restarts the daemon after a package has replaced the programs. Servers that upgrade at the same hour of the night take turns.
pub async fn after_package(invocation: &Invocation<'_>) -> Result<(), Failure> {
    let mut upgrader = Upgrader::open(None, invocation).await?;
    let (id, deadline, mut has_waited) = (rand::random(), invocation.deadline(TURN), false);
    let majority = Deadline::after(MAJORITY);
    while let Err(error) = upgrader.take_turn(id).await {
        let may_wait = error.code == ErrorCode::Conflict || (error.code.retryable() && !majority.has_passed());
        if !may_wait || deadline.has_passed() {
            invocation.warn(&format!("jacod is restarted without its turn: {}", error.message));
            break;
        }
        if !std::mem::replace(&mut has_waited, true) {
            invocation.note("Waiting for the upgrade of another node");
        }
        tokio::time::sleep(TURN_PAUSE).await;
    }
    let ended = upgrader.restart().await;
    upgrader.finish(ended).await
}
