//! Implements `rollout`, which shows, pauses, resumes and aborts rolling updates.

use clap::{Args, Subcommand};
use jaco_proto::v1::{CommandRolloutRequest, RolloutCommand, StatusRequest};

use super::{NORMAL_TIMEOUT, ServiceReference, WAIT_TIMEOUT, parse_deployment_or_service};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::progress::Progress;
use crate::view::facts::RolloutChanged;
use crate::view::rollout::Rollouts;
use crate::view::simple::Sentence;
use crate::wait::{Target, until_running};

/// Subcommands of `rollout`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show the progress of each service's latest rollout.
    Status {
        /// A deployment or one of its services [default: all].
        #[arg(value_name = "DEPLOYMENT[/SERVICE]", value_parser = parse_deployment_or_service)]
        target: Option<ServiceReference>,
        /// First wait until the deployment's update has finished, like apply --wait.
        #[arg(short, long, requires = "target")]
        wait: bool,
    },
    /// Pause a rollout, so that no more replicas are replaced.
    Pause(RolloutSelector),
    /// Resume a rollout and retry failed replicas.
    Resume(RolloutSelector),
    /// Roll the whole deployment back to its last successful revision.
    Abort(RolloutSelector),
}

/// Selects the rollouts that a command applies to.
#[derive(Debug, Args)]
pub struct RolloutSelector {
    /// A deployment or one of its services.
    #[arg(value_name = "DEPLOYMENT[/SERVICE]", value_parser = parse_deployment_or_service)]
    target: ServiceReference,
}

pub async fn run(command: &Command, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let (selector, command, verb, state) = match command {
        Command::Status { target, wait } => return status(target.clone().unwrap_or_default(), *wait, invocation).await,
        Command::Pause(selector) => (selector, RolloutCommand::Pause, "Paused", "paused"),
        Command::Resume(selector) => (selector, RolloutCommand::Resume, "Resumed", "in_progress"),
        Command::Abort(selector) => (selector, RolloutCommand::Abort, "Aborted", "aborted"),
    };
    let ServiceReference { deployment, service } = selector.target.clone();
    let request = CommandRolloutRequest {
        deployment: deployment.clone(),
        service,
        command: command.into(),
        ..Default::default()
    };
    invocation.connect().await?.command_rollout(request, invocation.deadline(NORMAL_TIMEOUT)).await?;
    let text = format!("{verb} the rollout; see `jaco rollout status {deployment}`.");
    let view = RolloutChanged { deployment, state };
    invocation.printer().show(&Sentence::new(text, &view.deployment, &view))
}

async fn status(
    ServiceReference { deployment, service }: ServiceReference,
    wait: bool,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let request = StatusRequest { deployment, service };
    let mut status = client.status(request.clone(), invocation.deadline(NORMAL_TIMEOUT)).await?;
    if wait && let Some(found) = status.deployments.first() {
        // After an abort, wait for the aborted revision, so that scripts see its failure.
        let aborted = crate::wait::rollout::aborted(&status).map(|rollout| rollout.target_revision);
        let target = Target {
            deployment: found.name.clone(),
            revision: aborted.unwrap_or(found.applied_revision),
            attempt: found.attempt,
            index: status.index,
        };
        until_running(&client, &target, invocation.deadline(WAIT_TIMEOUT), &mut Progress::new(invocation)).await?;
        status = client.status(request, invocation.deadline(NORMAL_TIMEOUT)).await?;
    }
    invocation.printer().show(&Rollouts::from(status.rollouts))
}
