//! Implements `status`, which prints deployments, replicas and routes, and watches them with `-w`.

mod live;

use clap::Args;
use jaco_proto::v1::StatusRequest;

use super::{NORMAL_TIMEOUT, ServiceReference, parse_deployment_or_service, print_remarks};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::live::timed_out;
use crate::printer::Format;
use crate::status_stream::StatusStream;
use crate::terminal;
use crate::view::status::Status;

/// Arguments of `status`.
#[derive(Debug, Args)]
#[command(after_help = "\
\
Examples:
  jaco status             show everything
  jaco status shop -w     watch one deployment
  jaco status shop/web    show one service")]
pub struct Arguments {
    /// Only show this deployment or service [default: all].
    #[arg(value_name = "DEPLOYMENT[/SERVICE]", value_parser = parse_deployment_or_service)]
    target: Option<ServiceReference>,
    /// Watch for changes.
    #[arg(short, long)]
    watch: bool,
}

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let target = arguments.target.as_ref();
    let request = StatusRequest {
        deployment: target.map(|target| target.deployment.clone()).unwrap_or_default(),
        service: target.map(|target| target.service.clone()).unwrap_or_default(),
    };
    let client = invocation.connect().await?;
    if arguments.watch {
        let statuses = StatusStream::new(&client, request);
        let is_live = terminal::stdout_screen().is_some_and(|screen| screen.can_redraw)
            && invocation.format() == Format::Table
            && !invocation.is_quiet();
        return if is_live { live::watch(invocation, statuses).await } else { watch(invocation, statuses).await };
    }
    let status = Status::try_from(client.status(request, invocation.deadline(NORMAL_TIMEOUT)).await?)?;
    invocation.printer().show(&status)?;
    print_remarks(invocation, &status.remarks);
    Ok(())
}

/// Prints each new state below the previous one.
async fn watch(invocation: &Invocation<'_>, mut statuses: StatusStream<'_>) -> Result<(), Failure> {
    let deadline = invocation.deadline_if_given();
    let mut printer = invocation.printer();
    let mut shown: Option<Status> = None;
    loop {
        let Some(snapshot) = deadline.limit(statuses.next(None)).await else {
            return Err(timed_out(deadline.timeout(), statuses.is_connected()).into());
        };
        let status = Status::try_from(snapshot?)?;
        if shown.as_ref() == Some(&status) {
            continue;
        }
        if shown.is_none() {
            print_remarks(invocation, &status.remarks);
        }
        printer.frame(&status)?;
        shown = Some(status);
    }
}
