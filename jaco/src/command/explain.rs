//! `explain`: says why the cluster does something.

use clap::Subcommand;
use jaco_proto::v1::{ConnectionResult, ExplainConnectionRequest};

use super::NORMAL;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::view::connection::Connection;

/// The commands below `explain`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Whether one replica may reach another, and whether it does. Exit code 1 if it gets no answer.
    Connection {
        /// A replica, or deployment/service.
        from: String,
        /// A replica, or deployment/service.
        to: String,
        /// Try this TCP port instead of a ping.
        #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
        port: Option<u16>,
    },
}

pub async fn run(command: &Command, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let Command::Connection { from, to, port } = command;
    let request = ExplainConnectionRequest { from: from.clone(), to: to.clone(), port: port.map(u32::from) };
    let answer = invocation.connect().await?.explain_connection(request, invocation.deadline(NORMAL)).await?;
    let is_answered = answer.result() == ConnectionResult::Answered;
    invocation.printer().show(&Connection::new(answer, *port))?;
    if is_answered { Ok(()) } else { Err(Failure::Code(1)) }
}
