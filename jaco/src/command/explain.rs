//! Implements `explain`, which explains replica placement and connectivity.

use clap::{Args, Subcommand};
use jaco_proto::v1::{ConnectionResult, ExplainConnectionRequest, ExplainRequest};

use super::NORMAL_TIMEOUT;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::view::connection::Connection;

/// Arguments of `explain`.
#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true)]
pub struct Arguments {
    /// Replica or deployment/service: show why it runs on its node, and why each other node does not fit.
    #[arg(required = true)]
    replica: Option<String>,
    #[command(subcommand)]
    command: Option<Command>,
}

/// Subcommands of `explain`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Check whether one replica is allowed and able to reach another. Exits with code 1 if there is no response.
    Connection {
        /// Source replica or deployment/service.
        from: String,
        /// Destination replica or deployment/service.
        to: String,
        /// Connect to this TCP port instead of sending a ping.
        #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
        port: Option<u16>,
    },
}

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let Some(Command::Connection { from, to, port }) = &arguments.command else {
        let request = ExplainRequest { target: arguments.replica.clone().unwrap_or_default() };
        let response = invocation.connect().await?.explain(request, invocation.deadline(NORMAL_TIMEOUT)).await?;
        return invocation.printer().show(&crate::view::placement::explanation(response));
    };
    let request = ExplainConnectionRequest { from: from.clone(), to: to.clone(), port: port.map(u32::from) };
    let response = invocation.connect().await?.explain_connection(request, invocation.deadline(NORMAL_TIMEOUT)).await?;
    let has_responded = response.result() == ConnectionResult::Answered;
    invocation.printer().show(&Connection::new(response, *port))?;
    if has_responded { Ok(()) } else { Err(Failure::Code(1)) }
}
