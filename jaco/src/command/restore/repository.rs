//! Implements `restore --repository`, which restores the cluster state and images while the daemon is stopped, then
//! starts the daemon and restores the volumes through it.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use jaco_client::Client;
use jaco_proto::v1::{ClusterStatusRequest, NodeState, RestoreBackupRequest};
use jaco_types::{ErrorCode, UserError};
use prost::Message;

use super::run_jacod_with_input;
use crate::command::NORMAL_TIMEOUT;
use crate::command::backup::credentials::Login;
use crate::command::backup::restore::request_restore;
use crate::confirmation::confirm;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::systemd::{self, UNIT, systemctl};
use crate::terminal::{stderr_screen, write_stderr_verbatim};
use crate::text::now_ms;
use crate::text::parse_time;
use crate::view::backup::Restored;
use crate::view::repository::{ClusterPlan, RestoredCluster};

const SOCKET: &str = "jaco.socket";
const START_TIMEOUT: Duration = Duration::from_secs(120);
const START_POLL_INTERVAL: Duration = Duration::from_millis(200);
const FETCH_VOLUMES: &str = "jaco backup restore --missing";

/// Flags for restoring from a repository.
#[derive(Debug, Args)]
#[group(id = "from_repository")]
#[command(next_help_heading = "From a repository")]
#[command(group(clap::ArgGroup::new("only_with_repository").multiple(true).requires("repository").conflicts_with("input").args([
    "repository", "at", "no_volumes", "dry_run", "yes", "login_file", "repository_ca_file", "ssh_key_file", "known_hosts_file",
])))]
pub(super) struct Arguments {
    /// Repository address, as passed to `jaco backup init`.
    #[arg(long, value_name = "ADDRESS")]
    repository: Option<String>,
    #[command(flatten)]
    login: Login,
    /// Use the newest backup up to this time: "2026-12-29 14:05" (UTC), RFC 3339, or an age such as 2h.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Option<u64>,
    /// Skip volumes; run `jaco backup restore --missing` after more nodes have joined.
    #[arg(long)]
    no_volumes: bool,
    /// Only show the plan.
    #[arg(long)]
    dry_run: bool,
    /// Do not prompt for confirmation.
    #[arg(long)]
    yes: bool,
}

pub(super) async fn run(arguments: &super::Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    invocation.reject_remote_flags()?;
    let options = &arguments.from_repository;
    let login = options.login.read()?.encode_to_vec();
    let has_unit = !arguments.no_systemd_enable && systemd::property(UNIT, "LoadState").await == "loaded";
    if has_unit && !options.dry_run {
        check_not_member(invocation).await?;
    }
    let mut plan_arguments = jacod_arguments(arguments, options.at, true);
    if !options.dry_run {
        plan_arguments.push("--check-data-dir".into());
        // Unless this command stops the daemon, check the data directory's lock to see whether a daemon is using it.
        // The control socket cannot show that, because its daemon may use a different directory.
        let will_stop_daemon = has_unit && unit_may_run().await;
        plan_arguments.extend((!will_stop_daemon).then(|| "--check-lock".into()));
    }
    invocation.note("Reading the repository.");
    let plan: ClusterPlan = run_jacod_with_input(plan_arguments, Some(&login)).await?;
    if options.dry_run {
        return invocation.printer().show(&plan);
    }
    if !options.yes || invocation.shows_notes() {
        write_stderr_verbatim(&plan.text(stderr_screen().as_ref(), now_ms()));
    }
    if !options.yes {
        confirm("Restore?").await?;
    }

    let systemd_error = |error| UserError::internal("systemctl failed", error);
    if has_unit {
        check_not_member(invocation).await?;
        systemctl(&["stop", SOCKET, UNIT]).await.map_err(systemd_error)?;
    }
    // Use the planned backup, even if a running cluster has created a newer one since.
    let restored =
        run_jacod_with_input::<Restored>(jacod_arguments(arguments, Some(plan.ended_at_ms), false), Some(&login)).await;
    if has_unit && restored.is_err() {
        // Ignore errors here, so that the restore error is the one reported.
        systemctl(&["start", SOCKET]).await.ok();
    }
    let restored = restored?;
    let fetch = options
        .at
        .map_or(FETCH_VOLUMES.to_owned(), |at| format!("{FETCH_VOLUMES} --at {}", crate::text::timestamp_seconds(at)));
    let mut result = RestoredCluster::new(restored, fetch);
    if has_unit {
        invocation.note(&systemd::enable().await.text);
    }
    if has_unit && result.configured_hostname.is_none() {
        let remaining_steps = async {
            systemctl(&["start", UNIT]).await.map_err(systemd_error)?;
            let client = until_ready(invocation).await?;
            if options.no_volumes {
                return Ok(None);
            }
            let request = RestoreBackupRequest { at_ms: Some(plan.ended_at_ms), ..Default::default() };
            request_restore(&client, request, invocation).await.map(|done| Some(done.lines))
        };
        let with_hint = |error: UserError| UserError {
            message: format!(
                "the cluster state was restored, but a later step failed: {}; run `{}` to continue",
                error.message, result.fetch_command
            ),
            ..error
        };
        result.volumes = remaining_steps.await.map_err(with_hint)?;
        result.is_started = true;
    }
    invocation.printer().show(&result)
}

fn jacod_arguments(arguments: &super::Arguments, at_ms: Option<u64>, is_dry_run: bool) -> Vec<OsString> {
    // Pass each flag and value as one argument, so that a value that starts with a hyphen is not parsed as a flag.
    let flag = |name: &str, value: &std::ffi::OsStr| [name.as_ref(), value].join("=".as_ref());
    let mut jacod_arguments =
        vec!["restore-repository".into(), flag("--recovery-key-file", arguments.recovery_key_file.as_ref())];
    jacod_arguments
        .extend(arguments.from_repository.repository.iter().map(|address| flag("--repository", address.as_ref())));
    jacod_arguments.extend(arguments.name.iter().map(|name| flag("--name", name)));
    jacod_arguments.extend(at_ms.map(|at_ms| format!("--at-ms={at_ms}").into()));
    jacod_arguments.extend(arguments.old_nodes_are_off.then(|| "--old-nodes-are-off".into()));
    jacod_arguments.extend(is_dry_run.then(|| "--dry-run".into()));
    jacod_arguments
}

/// Returns whether the unit may have a process, which includes while it is starting or stopping.
async fn unit_may_run() -> bool {
    !matches!(systemd::property(UNIT, "ActiveState").await.as_str(), "inactive" | "failed")
}

/// Fails if this host belongs to a cluster, so that its daemon is not stopped for a restore that would be rejected.
async fn check_not_member(invocation: &Invocation<'_>) -> Result<(), UserError> {
    if systemd::property(UNIT, "ActiveState").await != "active" {
        return Ok(());
    }
    let status = invocation
        .connect_locally()
        .await?
        .cluster_status(ClusterStatusRequest {}, invocation.deadline(NORMAL_TIMEOUT))
        .await?;
    if !status.initialized {
        return Ok(());
    }
    let text = format!(
        "this host belongs to cluster {}; restore a lost cluster on a fresh host, or restore this cluster's volumes \
         with `jaco backup restore`",
        status.cluster_name
    );
    Err(UserError::new(ErrorCode::RestoreNotEmpty, text))
}

/// Waits until the node is ready, because volumes are restored only to ready nodes.
async fn until_ready(invocation: &Invocation<'_>) -> Result<Client, UserError> {
    let ready = async {
        let client = invocation.connect_locally().await?;
        let mut polls = tokio::time::interval(START_POLL_INTERVAL);
        loop {
            polls.tick().await;
            let status = client.cluster_status(ClusterStatusRequest {}, invocation.deadline(NORMAL_TIMEOUT)).await?;
            if status.nodes.iter().any(|node| node.status() == NodeState::Ready) {
                return Ok(client);
            }
        }
    };
    let timed_out = |_| {
        UserError::new(
            ErrorCode::WaitTimeout,
            "timed out waiting for the node to become ready; run `jaco node status` for details",
        )
    };
    tokio::time::timeout(START_TIMEOUT, ready).await.map_err(timed_out)?
}
