//! `node`: joins, lists, drains and removes nodes, and shows the state of their daemons.

mod drain;
mod join;
mod label;
mod remove;

use std::time::Duration;

use clap::{Subcommand, ValueEnum};
use jaco_proto::v1::{
    CordonRequest, NodeAcceptDataRequest, NodeListRequest, NodeResetRequest, NodeStatusRequest, NodeUncordonRequest,
    SetLogLevelRequest,
};

use self::join::{JoinArguments, parse_validity};
use super::{SHORT, WAIT};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::question::Countdown;
use crate::view::facts::{Cordoned, NamedNode};
use crate::view::node::{LogLevel, Node};
use crate::view::node_list::{NodeList, Uncordoned};
use crate::view::simple::Sentence;
use crate::wait::daemon_ready;

/// Commands about nodes.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Make a token that lets one node join.
    IssueJoinToken {
        /// How long the token is good, at most 7d.
        #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = parse_validity)]
        ttl: Duration,
        /// Print the cluster's CA certificate, too.
        #[arg(long)]
        show_ca: bool,
    },
    /// Have this node join a cluster; its join token is in --token-file or JACO_JOIN_TOKEN, or it is --token.
    Join(JoinArguments),
    /// The nodes.
    #[command(alias = "ls")]
    List,
    /// Show or change the labels that `deploy.placement` compares.
    Label {
        /// The node.
        hostname: String,
        /// NAME=VALUE sets a label, NAME- removes it.
        #[arg(value_name = "NAME=VALUE|NAME-")]
        changes: Vec<String>,
    },
    /// Give a node no new replicas; those it has stay.
    Cordon {
        /// The node.
        hostname: String,
    },
    /// Move off a node what can move, and give it nothing new.
    Drain {
        /// The node.
        hostname: String,
        /// Start replicas with data elsewhere, on empty volumes; the old volumes stay.
        #[arg(long)]
        force: bool,
        /// Do not wait until it is empty.
        #[arg(long)]
        no_wait: bool,
        #[command(flatten)]
        countdown: Countdown,
    },
    /// Let a node take replicas again.
    Uncordon {
        /// The node.
        hostname: String,
        /// Accepted as with drain; there is nothing to wait for.
        #[arg(long)]
        no_wait: bool,
    },
    /// Move everything off a node, and let it go.
    Remove {
        /// The node.
        hostname: String,
        /// Also what has data of its own there, and without waiting for a dead node.
        #[arg(long)]
        force: bool,
        /// Do not wait until it is gone.
        #[arg(long)]
        no_wait: bool,
    },
    /// Start the replicas of a node that was put back to a snapshot, on the data that it has now.
    AcceptData {
        /// The node.
        hostname: String,
    },
    /// Make this copy of another node a machine that can join as a new one; its volumes stay.
    Reset,
    /// A node's daemon and its loops.
    Status {
        /// The node [default: the one that answers].
        #[arg(default_value = "", hide_default_value = true)]
        hostname: String,
    },
    /// Set what a node's daemon logs, until it starts again.
    LogLevel {
        /// The level.
        #[arg(value_enum)]
        level: Level,
        /// The node [default: the one that answers].
        #[arg(default_value = "", hide_default_value = true)]
        hostname: String,
    },
}

/// How the replicas leave a node that is drained or removed.
#[derive(Debug, Clone, Copy)]
struct Leaving {
    /// Also those go that have data there.
    force: bool,
    /// Whether the command waits until they have left.
    waits: bool,
}

/// Levels of the daemon's log.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Level {
    Debug,
    Info,
    Warn,
    Error,
}

impl Level {
    fn as_str(self) -> &'static str {
        match self {
            Level::Debug => "debug",
            Level::Info => "info",
            Level::Warn => "warn",
            Level::Error => "error",
        }
    }
}

pub async fn run(command: &Command, invocation: &Invocation<'_>) -> Result<(), Failure> {
    match command {
        Command::IssueJoinToken { ttl, show_ca } => join::issue_token(*ttl, *show_ca, invocation).await,
        Command::Join(arguments) => join::run(arguments, invocation).await,
        Command::List => {
            let answer = invocation.connect().await?.node_list(NodeListRequest {}, invocation.deadline(SHORT)).await?;
            invocation.add_nodes_to_context(&answer.nodes);
            invocation.printer().show(&NodeList::try_from(answer)?)
        }
        Command::Cordon { hostname } => {
            invocation
                .connect()
                .await?
                .cordon(CordonRequest { hostname: hostname.clone(), request_id: None }, invocation.deadline(SHORT))
                .await?;
            let text = format!("Node {hostname} gets no new replicas until `jaco node uncordon {hostname}`");
            let facts = Cordoned { hostname: hostname.clone(), schedulable: false };
            invocation.printer().show(&Sentence::new(text, hostname, &facts))
        }
        Command::Drain { hostname, force, no_wait, countdown } => {
            drain::run(hostname, Leaving { force: *force, waits: !no_wait }, *countdown, invocation).await
        }
        Command::Uncordon { hostname, no_wait: _ } => {
            let request = NodeUncordonRequest { hostname: hostname.clone(), request_id: None };
            let answer = invocation.connect().await?.node_uncordon(request, invocation.deadline(SHORT)).await?;
            invocation.printer().show(&Uncordoned { hostname: answer.hostname, schedulable: true })
        }
        Command::Label { hostname, changes } => label::run(hostname, changes, invocation).await,
        Command::Remove { hostname, force, no_wait } => {
            remove::run(hostname, Leaving { force: *force, waits: !no_wait }, invocation).await
        }
        Command::AcceptData { hostname } => accept_data(hostname, invocation).await,
        Command::Reset => reset(invocation).await,
        Command::Status { hostname } => {
            let request = NodeStatusRequest { hostname: hostname.clone() };
            let answer = invocation.connect().await?.node_status(request, invocation.deadline(SHORT)).await?;
            invocation.printer().show(&Node::try_from(answer)?)
        }
        Command::LogLevel { level, hostname } => {
            let request = SetLogLevelRequest { level: level.as_str().to_owned(), hostname: hostname.clone() };
            let answer = invocation.connect().await?.set_log_level(request, invocation.deadline(SHORT)).await?;
            invocation.printer().show(&LogLevel { hostname: answer.hostname, level: answer.level })
        }
    }
}

async fn accept_data(hostname: &str, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let request = NodeAcceptDataRequest { hostname: hostname.to_owned(), request_id: None };
    let hostname = invocation.connect().await?.node_accept_data(request, invocation.deadline(SHORT)).await?.hostname;
    let text = format!("Replicas on node {hostname} start on the data that it has now");
    invocation.printer().show(&Sentence::new(text, &hostname, &NamedNode { hostname: hostname.clone() }))
}

async fn reset(invocation: &Invocation<'_>) -> Result<(), Failure> {
    let deadline = invocation.deadline(WAIT);
    let hostname = invocation.connect_locally().await?.node_reset(NodeResetRequest {}, deadline).await?.hostname;
    daemon_ready::until_uninitialized(invocation, deadline).await?;
    let text =
        format!("{hostname} belongs to no cluster now; give it a host name of its own, and run `jaco node join`");
    invocation.printer().show(&Sentence::new(text, &hostname, &NamedNode { hostname: hostname.clone() }))
}
