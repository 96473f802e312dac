//! Implements `rollback`, which rolls a deployment back to a stored revision.

use clap::Args;
use jaco_proto::v1::RollbackRequest;

use super::{NORMAL_TIMEOUT, WAIT_TIMEOUT, print_remarks, wait_and_show};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::text::one_line;
use crate::view::change::{Diff, DryRun, RolledBack};
use crate::wait::Target;

/// Arguments of `rollback`.
#[derive(Debug, Args)]
#[command(after_help = "\
\
Examples:
  jaco rollback shop --dry-run   show what would change
  jaco rollback shop --to 3      use a revision from `jaco history shop`")]
pub struct Arguments {
    /// The deployment.
    deployment: String,
    /// Revision to roll back to [default: the last one that ran].
    #[arg(long, value_name = "REVISION")]
    to: Option<u64>,
    /// Wait until all replicas are running.
    #[arg(long, conflicts_with = "dry_run")]
    wait: bool,
    /// Only show what would change.
    #[arg(long)]
    dry_run: bool,
}

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let request = RollbackRequest {
        deployment: arguments.deployment.clone(),
        to: arguments.to,
        dry_run: arguments.dry_run,
        request_id: None,
    };
    let wait_deadline = invocation.deadline(WAIT_TIMEOUT);
    let response = client.rollback(request, invocation.deadline(NORMAL_TIMEOUT)).await?;
    if arguments.dry_run {
        invocation.note(&format!("Would roll back to revision {}:", response.revision));
        let view = DryRun::of_rollback(response)?;
        invocation.printer().show(&view)?;
        print_remarks(invocation, &view.remarks);
        return Ok(());
    }
    if Diff::from(response.diff.clone()).is_empty() {
        let revision = response.revision;
        let name = one_line(&response.deployment);
        invocation.note(&format!(
            "Revision {revision} is identical to the previously active revision.\nRun `jaco history {name}` to find \
             an earlier revision for `--to`."
        ));
    }
    if !arguments.wait {
        let view = RolledBack::new(response, None)?;
        print_remarks(invocation, &view.remarks);
        return invocation.printer().show(&view);
    }
    let target = Target {
        deployment: response.deployment.clone(),
        revision: response.revision,
        attempt: response.attempt,
        index: response.index,
    };
    wait_and_show(&client, &target, wait_deadline, invocation, |outcome| {
        let view = RolledBack::new(response, Some(outcome))?;
        print_remarks(invocation, &view.remarks);
        Ok(view)
    })
    .await
}
