//! Implements `backup restore`, which shows the restore plan, prompts for confirmation, and has the cluster execute
//! exactly that plan.

use clap::{ArgGroup, Args};
use jaco_client::Client;
use jaco_proto::v1::RestoreBackupRequest;
use jaco_proto::v1::backup_event::Event;
use jaco_types::{ErrorCode, UserError};

use super::events::follow;
use crate::command::NORMAL_TIMEOUT;
use crate::confirmation::confirm;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::terminal::{stderr_screen, write_stderr_verbatim};
use crate::text::{now_ms, parse_time};
use crate::view::repository::RestorePlan;

/// Arguments of `backup restore`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("what").args(["name", "node", "missing"]).required(true).multiple(true)))]
#[command(override_usage = "jaco backup restore <DEPLOYMENT|VOLUME> [--at <TIME>] [--as <NAME>]\n       \
                            jaco backup restore --node <DEAD NODE>\n       jaco backup restore --missing")]
pub(super) struct Arguments {
    /// A deployment, or a single volume such as shop/db.
    name: Option<String>,
    /// Restore this dead node's data to other nodes; with a name, restore only the copies on this node.
    #[arg(long)]
    node: Option<String>,
    /// Restore every missing volume that a replica is waiting for.
    #[arg(long, conflicts_with = "name")]
    missing: bool,
    /// Use the newest backup up to this time: "2026-12-29 14:05" (UTC), RFC 3339, or an age such as 2h.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Option<u64>,
    /// Restore as a new deployment, without routes, ports or jobs.
    #[arg(long = "as", value_name = "NAME", requires = "name", conflicts_with = "node")]
    second: Option<String>,
    /// Node that receives the data of a dead node, or the new deployment of --as [default: any eligible node].
    #[arg(long, value_name = "NODE")]
    to: Option<String>,
    /// Discard the replaced data instead of keeping it for 7 days.
    #[arg(long)]
    discard: bool,
    /// Only show the plan.
    #[arg(long)]
    dry_run: bool,
    /// Do not prompt for confirmation.
    #[arg(long)]
    yes: bool,
}

pub(super) async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let texts = [&arguments.name, &arguments.node, &arguments.second, &arguments.to];
    // Reject empty values. An unset variable in a script must not turn `--as` into a restore over the original data.
    if texts.iter().any(|text| text.as_deref() == Some("")) {
        let text = "the deployment or volume name, --node, --as and --to must not be empty";
        return Err(UserError::new(ErrorCode::Usage, text).into());
    }
    let [name, node, second, to] = texts.map(|text| text.clone().unwrap_or_default());
    let mut request = RestoreBackupRequest {
        name,
        node,
        at_ms: arguments.at,
        second,
        to,
        discards_content: arguments.discard,
        dry_run: true,
        ..Default::default()
    };
    let client = invocation.connect().await?;
    if arguments.dry_run {
        return invocation.printer().show(&request_restore(&client, request, invocation).await?);
    }
    if !arguments.yes {
        let plan = request_restore(&client, request.clone(), invocation).await?;
        // A plan without volumes changes nothing, so it needs no confirmation. The next request reports why it is
        // empty.
        if !plan.volumes.is_empty() || !request.second.is_empty() {
            print_plan(&plan);
            confirm("Restore?").await?;
        }
        request.plan = plan.digest;
    }
    invocation
        .printer()
        .show(&request_restore(&client, RestoreBackupRequest { dry_run: false, ..request }, invocation).await?)
}

fn print_plan(plan: &RestorePlan) {
    write_stderr_verbatim(&plan.text(stderr_screen().as_ref(), now_ms()));
}

/// Sends a restore request and returns the plan and its result. Except in a dry run, prints the plan first if the user
/// has not already confirmed it.
pub async fn request_restore(
    client: &Client,
    request: RestoreBackupRequest,
    invocation: &Invocation<'_>,
) -> Result<RestorePlan, UserError> {
    let shows_plan = !request.dry_run && request.plan.is_empty() && invocation.shows_notes();
    let events = client.restore_backup(request.clone(), invocation.deadline(NORMAL_TIMEOUT)).await?;
    let mut plan = RestorePlan::default();
    let keep_plan = |event| {
        if let Event::Plan(wire_plan) = event {
            plan = RestorePlan::new(wire_plan, &request);
            if shows_plan && !plan.volumes.is_empty() {
                print_plan(&plan);
            }
        }
    };
    let lines = follow(events, "restore", invocation, keep_plan).await?.lines;
    Ok(RestorePlan { lines, ..plan })
}
