//! Implements `node reboot`, which previews a rolling reboot, starts it, and follows its progress.

use std::time::Duration;

use clap::{ArgGroup, Args};
use jaco_client::{Client, Deadline};
use jaco_proto::v1::{CancelRebootRequest, GetRebootRequest, Reboot, StartRebootRequest};
use jaco_types::{ErrorCode, RebootStep, UserError};
use tokio::time::{Instant, sleep};

use crate::command::{NORMAL_TIMEOUT, SHORT_TIMEOUT};
use crate::confirmation::confirm;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::terminal::write_stderr_verbatim;
use crate::view::reboot::{preview, progress, result};

/// The reboot is polled, because the node that reports it goes down too.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the connected node may be unreachable. The cluster itself waits this long for a node to boot.
const RECONNECT_TIMEOUT: Duration = Duration::from_mins(20);

/// Arguments of `node reboot`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("action").required(true))]
pub struct Arguments {
    /// The nodes, in order.
    #[arg(value_name = "HOSTNAME", group = "action")]
    hostnames: Vec<String>,
    /// Reboot every node.
    #[arg(long, group = "action")]
    all: bool,
    /// Follow the reboot that is in progress.
    #[arg(long, group = "action")]
    wait: bool,
    /// End the reboot that is in progress.
    #[arg(long, group = "action")]
    cancel: bool,
    /// Reboot a node even if the others then have no quorum.
    #[arg(long, conflicts_with_all = ["wait", "cancel"])]
    allow_quorum_loss: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Do not wait until the nodes have rebooted.
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
}

pub(super) async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let deadline = || invocation.deadline(NORMAL_TIMEOUT);
    let reboot = if arguments.cancel {
        client.reboot_cancel(CancelRebootRequest { request_id: None }, deadline()).await?
    } else if arguments.wait {
        follow(&client, client.reboot_get(GetRebootRequest {}, deadline()).await?, invocation).await?
    } else {
        let Arguments { ref hostnames, all, allow_quorum_loss, .. } = *arguments;
        let request = StartRebootRequest {
            hostnames: hostnames.clone(),
            all,
            allow_quorum_loss,
            dry_run: true,
            request_id: None,
        };
        let plan = client.reboot_start(request.clone(), deadline()).await?;
        if invocation.shows_notes() || !arguments.yes {
            preview(&plan).iter().for_each(|line| write_stderr_verbatim(line));
        }
        if !arguments.yes {
            confirm("Reboot them?").await?;
        }
        // Name the confirmed nodes, in case another one has joined meanwhile.
        let hostnames = plan.nodes.into_iter().map(|node| node.hostname).collect();
        let started = client
            .reboot_start(StartRebootRequest { hostnames, all: false, dry_run: false, ..request }, deadline())
            .await?;
        if arguments.no_wait {
            return invocation.printer().show(&result(started));
        }
        invocation.note("The cluster continues if this command is interrupted. To stop it: jaco node reboot --cancel");
        follow(&client, started, invocation).await?
    };
    invocation.printer().show(&result(reboot))
}

/// Reports each step, and returns the reboot once it has succeeded.
async fn follow(client: &Client, mut reboot: Reboot, invocation: &Invocation<'_>) -> Result<Reboot, UserError> {
    let deadline = invocation.deadline_if_given();
    let (mut shown, mut responded_at) = (None, Instant::now());
    loop {
        let current = progress(&reboot);
        let text = current.clone().unwrap_or_default();
        match RebootStep::parse(&reboot.step) {
            _ if reboot.id == 0 => return Err(UserError::new(ErrorCode::Conflict, "no reboot is in progress")),
            Some(RebootStep::Succeeded) => return Ok(reboot),
            Some(RebootStep::Failed | RebootStep::Canceled) => {
                return Err(UserError::new(ErrorCode::RebootFailed, format!("the reboot stopped at {text}")));
            }
            Some(RebootStep::Checking | RebootStep::Draining | RebootStep::Rebooting | RebootStep::Recovering)
            | None => {}
        }
        if deadline.has_passed() {
            let text = format!("the reboot is still at {text}; to keep following it, run `jaco node reboot --wait`");
            return Err(UserError::new(ErrorCode::WaitTimeout, text));
        }
        if std::mem::replace(&mut shown, current) != shown {
            invocation.note(&text);
        }
        sleep(POLL_INTERVAL).await;
        match client.reboot_get(GetRebootRequest {}, Deadline::after(SHORT_TIMEOUT)).await {
            Ok(latest) if latest.id > reboot.id => {
                return Err(UserError::new(ErrorCode::Conflict, "another reboot has started since; see `jaco audit`"));
            }
            // A node that has just booted may respond with an older state.
            Ok(latest) if (latest.id, latest.completed) < (reboot.id, reboot.completed) => {}
            Ok(latest) => (reboot, responded_at) = (latest, Instant::now()),
            Err(error) if error.code.retryable() && responded_at.elapsed() < RECONNECT_TIMEOUT => {}
            Err(error) => return Err(error),
        }
    }
}
