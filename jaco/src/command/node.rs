//! Implements `node`, which joins, lists, drains, reboots and removes nodes, and shows daemon status.

mod drain;
mod join;
mod label;
mod reboot;
mod remove;
mod role;

use std::time::Duration;

use clap::{Subcommand, ValueEnum};
use jaco_proto::v1::{
    CordonRequest, NodeAcceptDataRequest, NodeListRequest, NodeResetRequest, NodeStatusRequest, NodeUncordonRequest,
    SetLogLevelRequest,
};

use self::join::{JoinArguments, parse_ttl};
use super::{SHORT_TIMEOUT, WAIT_TIMEOUT};
use crate::confirmation::Countdown;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::join_token::Role;
use crate::view::facts::{Cordoned, NamedNode};
use crate::view::node::{LogLevel, Node};
use crate::view::node_list::{NodeList, Uncordoned};
use crate::view::simple::Sentence;
use crate::wait::daemon_ready;

/// Subcommands of `node`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Install JACO on servers over SSH, and join them to the cluster.
    Add {
        /// The servers; the user must be root or able to run sudo.
        #[arg(required = true, value_name = "USER@HOST", value_delimiter = ',')]
        servers: Vec<jaco_client::ssh::Destination>,
        #[command(flatten)]
        package: crate::setup::PackageFlag,
        /// The role of the new nodes.
        #[arg(long, value_enum, default_value_t)]
        role: Role,
    },
    /// Create a token that allows one node to join.
    IssueJoinToken {
        /// Token lifetime, at most 7d.
        #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = parse_ttl)]
        ttl: Duration,
        /// Also print the cluster CA certificate.
        #[arg(long)]
        show_ca: bool,
        /// The role of the node that joins.
        #[arg(long, value_enum, default_value_t)]
        role: Role,
    },
    /// Join this node to a cluster. Pass the join token with --token-file, JACO_JOIN_TOKEN or --token.
    Join(JoinArguments),
    /// List nodes.
    #[command(alias = "ls")]
    List,
    /// Show or change the node labels used by `deploy.placement`.
    Label {
        /// The node.
        hostname: String,
        /// NAME=VALUE sets a label, NAME- removes it.
        #[arg(value_name = "NAME=VALUE|NAME-")]
        changes: Vec<String>,
    },
    /// Stop scheduling new replicas on a node; running ones stay.
    Cordon {
        /// The node.
        hostname: String,
    },
    /// Cordon a node and reschedule the replicas that can move.
    Drain {
        /// The node.
        hostname: String,
        /// Also move stateful replicas, to empty volumes; old volumes are kept.
        #[arg(long)]
        force: bool,
        /// Do not wait until the node is drained.
        #[arg(long)]
        no_wait: bool,
        #[command(flatten)]
        countdown: Countdown,
    },
    /// Make a node schedulable again.
    Uncordon {
        /// The node.
        hostname: String,
        /// Accepted for symmetry with drain; has no effect.
        #[arg(long)]
        no_wait: bool,
    },
    /// Make a worker a manager, which holds the cluster state and all keys.
    Promote {
        /// The node.
        hostname: String,
    },
    /// Make a manager a worker, which receives only what its own replicas need.
    Demote {
        /// The node.
        hostname: String,
    },
    /// Set whether a worker serves the routes, for which it receives the TLS keys.
    Ingress {
        /// The node.
        hostname: String,
        /// The new setting.
        #[arg(value_enum)]
        setting: role::Switch,
    },
    /// Drain and reboot nodes, one at a time.
    Reboot(reboot::Arguments),
    /// Drain a node and remove it from the cluster.
    Remove {
        /// The node.
        hostname: String,
        /// Also move stateful replicas, and do not wait for a dead node.
        #[arg(long)]
        force: bool,
        /// Do not wait until the node is removed.
        #[arg(long)]
        no_wait: bool,
    },
    /// Let the replicas of a node that was restored from a disk snapshot start with the snapshot's older data.
    AcceptData {
        /// The node.
        hostname: String,
    },
    /// Reset a cloned node so it can join as a new one; volumes are kept.
    Reset,
    /// Show the status of a node's daemon and its control loops.
    Status {
        /// The node [default: the connected node].
        #[arg(default_value = "", hide_default_value = true)]
        hostname: String,
    },
    /// Set the log level of a node's daemon until it restarts.
    LogLevel {
        /// The log level.
        #[arg(value_enum)]
        level: Level,
        /// The node [default: the connected node].
        #[arg(default_value = "", hide_default_value = true)]
        hostname: String,
    },
}

/// Options for moving replicas off a node that is drained or removed.
#[derive(Debug, Clone, Copy)]
struct DrainOptions {
    /// Whether stateful replicas move too.
    force: bool,
    /// Whether the command waits until the replicas have moved.
    waits: bool,
}

/// Daemon log levels.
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
        Command::Add { servers, package, role } => {
            Box::pin(crate::setup::add(servers, package, *role, invocation)).await
        }
        Command::IssueJoinToken { ttl, show_ca, role } => join::issue_token(*ttl, *role, *show_ca, invocation).await,
        Command::Join(arguments) => join::run(arguments, invocation).await,
        Command::List => {
            let response =
                invocation.connect().await?.node_list(NodeListRequest {}, invocation.deadline(SHORT_TIMEOUT)).await?;
            invocation.printer().show(&NodeList::try_from(response)?)
        }
        Command::Cordon { hostname } => {
            invocation
                .connect()
                .await?
                .cordon(
                    CordonRequest { hostname: hostname.clone(), request_id: None },
                    invocation.deadline(SHORT_TIMEOUT),
                )
                .await?;
            let text = format!(
                "Node {hostname} is cordoned: no new replicas are scheduled on it until `jaco node uncordon \
                 {hostname}`"
            );
            let view = Cordoned { hostname: hostname.clone(), schedulable: false };
            invocation.printer().show(&Sentence::new(text, hostname, &view))
        }
        Command::Drain { hostname, force, no_wait, countdown } => {
            drain::run(hostname, DrainOptions { force: *force, waits: !no_wait }, *countdown, invocation).await
        }
        Command::Uncordon { hostname, no_wait: _ } => {
            let request = NodeUncordonRequest { hostname: hostname.clone(), request_id: None };
            let response =
                invocation.connect().await?.node_uncordon(request, invocation.deadline(SHORT_TIMEOUT)).await?;
            invocation.printer().show(&Uncordoned { hostname: response.hostname, schedulable: true })
        }
        Command::Promote { hostname } => role::promote(hostname, invocation).await,
        Command::Demote { hostname } => role::demote(hostname, invocation).await,
        Command::Ingress { hostname, setting } => role::set_ingress(hostname, *setting, invocation).await,
        Command::Reboot(arguments) => reboot::run(arguments, invocation).await,
        Command::Label { hostname, changes } => label::run(hostname, changes, invocation).await,
        Command::Remove { hostname, force, no_wait } => {
            remove::run(hostname, DrainOptions { force: *force, waits: !no_wait }, invocation).await
        }
        Command::AcceptData { hostname } => accept_data(hostname, invocation).await,
        Command::Reset => reset(invocation).await,
        Command::Status { hostname } => {
            let request = NodeStatusRequest { hostname: hostname.clone() };
            let response = invocation.connect().await?.node_status(request, invocation.deadline(SHORT_TIMEOUT)).await?;
            invocation.printer().show(&Node::try_from(response)?)
        }
        Command::LogLevel { level, hostname } => {
            let request = SetLogLevelRequest { level: level.as_str().to_owned(), hostname: hostname.clone() };
            let response =
                invocation.connect().await?.set_log_level(request, invocation.deadline(SHORT_TIMEOUT)).await?;
            invocation.printer().show(&LogLevel { hostname: response.hostname, level: response.level })
        }
    }
}

async fn accept_data(hostname: &str, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let request = NodeAcceptDataRequest { hostname: hostname.to_owned(), request_id: None };
    let hostname =
        invocation.connect().await?.node_accept_data(request, invocation.deadline(SHORT_TIMEOUT)).await?.hostname;
    let text = format!("Replicas on node {hostname} will start with the data now on that node");
    invocation.printer().show(&Sentence::new(text, &hostname, &NamedNode { hostname: hostname.clone() }))
}

async fn reset(invocation: &Invocation<'_>) -> Result<(), Failure> {
    let deadline = invocation.deadline(WAIT_TIMEOUT);
    let hostname = invocation.connect_locally().await?.node_reset(NodeResetRequest {}, deadline).await?.hostname;
    daemon_ready::until_uninitialized(invocation, deadline).await?;
    let text =
        format!("{hostname} no longer belongs to a cluster; give it a unique hostname, then run `jaco node join`");
    invocation.printer().show(&Sentence::new(text, &hostname, &NamedNode { hostname: hostname.clone() }))
}
