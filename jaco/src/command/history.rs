//! Implements `history`, which lists the stored revisions of a deployment.

use clap::Args;
use jaco_proto::v1::HistoryRequest;

use super::NORMAL_TIMEOUT;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::view::history::History;

/// Arguments of `history`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// The deployment.
    deployment: String,
}

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let request = HistoryRequest { deployment: arguments.deployment.clone() };
    invocation.printer().show(&History::from(client.history(request, invocation.deadline(NORMAL_TIMEOUT)).await?))
}
