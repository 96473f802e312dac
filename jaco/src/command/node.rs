//! `node`: joins, lists, drains and removes nodes, and shows the state of their daemons.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use jaco_client::secrets;
use jaco_proto::v1::{
    CordonRequest, IssueJoinTokenRequest, ListRequest, ListVolumesResponse, NodeAcceptDataRequest, NodeDrainRequest,
    NodeJoinRequest, NodeListRequest, NodeRemoveRequest, NodeResetRequest, NodeState, NodeStatusRequest,
    NodeUncordonRequest, SetLogLevelRequest, Volume,
};
use jaco_types::{ErrorCode, UserError};

use super::{BEGIN, SHORT, WAIT};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::systemd;
use crate::text::parse_duration;
use crate::view::facts::{Cordoned, NamedNode};
use crate::view::node::{LogLevel, Node};
use crate::view::node_list::{Drained, JoinToken, Joined, NodeList, Removed, Uncordoned};
use crate::view::node_state;
use crate::view::simple::Sentence;
use crate::wait::daemon_ready;
use crate::wait::node::{Goal, until_done};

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

/// Flags of `node join`.
#[derive(Debug, Args)]
pub struct JoinArguments {
    /// Any node's API.
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_peer)]
    peer: String,
    /// Do not make systemd start jacod at boot.
    #[arg(long)]
    no_systemd_enable: bool,
}

/// The longest time for which a join token can be valid.
const LONGEST_VALIDITY: Duration = Duration::from_secs(7 * 24 * 3600);

fn parse_validity(text: &str) -> Result<Duration, String> {
    let validity = parse_duration(text)?;
    if validity < Duration::from_secs(1) || validity > LONGEST_VALIDITY {
        return Err("a join token is good for 1s to 7d".to_owned());
    }
    Ok(validity)
}

/// `host:port`, an IPv6 address in brackets.
fn parse_peer(text: &str) -> Result<String, String> {
    let port =
        text.rsplit_once(':').filter(|(host, _)| !host.is_empty() && (!host.contains(':') || host.ends_with(']')));
    match port.map(|(_, port)| port.parse::<u16>()) {
        Some(Ok(port)) if port > 0 => Ok(text.to_owned()),
        Some(Ok(_) | Err(_)) | None => Err("it is host:port of a member's API, port 7000 by default".to_owned()),
    }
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
        Command::IssueJoinToken { ttl, show_ca } => issue_join_token(*ttl, *show_ca, invocation).await,
        Command::Join(arguments) => join(arguments, invocation).await,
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
        Command::Drain { hostname, force, no_wait } => drain(hostname, *force, *no_wait, invocation).await,
        Command::Uncordon { hostname, no_wait: _ } => {
            let request = NodeUncordonRequest { hostname: hostname.clone(), request_id: None };
            let answer = invocation.connect().await?.node_uncordon(request, invocation.deadline(SHORT)).await?;
            invocation.printer().show(&Uncordoned { hostname: answer.hostname, schedulable: true })
        }
        Command::Label { hostname, changes } => super::node_label::run(hostname, changes, invocation).await,
        Command::Remove { hostname, force, no_wait } => remove(hostname, *force, *no_wait, invocation).await,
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

async fn issue_join_token(ttl: Duration, show_ca: bool, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let secret = secrets::new_token()?;
    let request = IssueJoinTokenRequest {
        token_hash: secret.hash().to_string(),
        ttl_ms: u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX),
        request_id: None,
    };
    let answer = client.issue_join_token(request, invocation.deadline(SHORT)).await?;
    let token = secrets::join_token(&secret, &answer.ca_fingerprint)?;
    let needs_sudo = !rustix::process::geteuid().is_root() || std::path::Path::new("/usr/bin/sudo").exists();
    invocation.printer().show(&JoinToken { needs_sudo, ..JoinToken::new(token, answer, show_ca) })
}

async fn join(arguments: &JoinArguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let deadline = invocation.deadline(BEGIN);
    let token = invocation.join_token()?;
    let client = invocation.connect_locally().await?;
    let request = NodeJoinRequest { peer: arguments.peer.clone(), token, server_name: invocation.server_name() };
    let answer = client.node_join(request, deadline).await?;
    if !answer.address_note.is_empty() {
        invocation.note(&answer.address_note);
    }
    let unit = if arguments.no_systemd_enable { systemd::Enabled::not_wanted() } else { systemd::enable().await };
    let status = daemon_ready::until_initialized(invocation, deadline).await?;
    let own = status.nodes.iter().find(|node| node.hostname == answer.hostname);
    let state = own.map(|node| node_state(node.status)).transpose()?;
    let others =
        status.nodes.iter().filter(|node| node.hostname != answer.hostname && node.status() == NodeState::Ready);
    let others = Vec::from_iter(others.map(|node| node.hostname.as_str()));
    let has_mesh = status.feature_level >= jaco_types::ClusterMeta::MESH_LEVEL && !others.is_empty();
    let mesh_problem = if has_mesh { crate::wait::mesh::problem(&others, invocation).await } else { None };
    if let Some(problem) = &mesh_problem {
        invocation.warn(&format!(
            "this node has joined, but its containers do not reach those of other nodes: {problem}. \
             `jaco doctor` checks it again"
        ));
    }
    let view = Joined {
        cluster_id: answer.cluster_id,
        hostname: answer.hostname,
        status: state.unwrap_or(jaco_types::NodeState::Joining),
        systemd_enabled: unit.enabled,
        unit: unit.text,
        mesh_problem,
    };
    invocation.printer().show(&view)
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

/// The volumes and paths of a node that services use.
fn used_copies<'a>(listed: &'a ListVolumesResponse, hostname: &str) -> Vec<&'a Volume> {
    let copies = listed.volumes.iter().chain(&listed.missing).chain(&listed.paths);
    copies.filter(|copy| copy.host == hostname && !copy.services.is_empty()).collect()
}

/// Those of them that a later list shows without a service.
fn left_copies<'a>(used: &[&'a Volume], after: &ListVolumesResponse) -> impl Iterator<Item = &'a Volume> {
    used.iter().copied().filter(|copy| {
        let mut unused = after.volumes.iter().filter(|now| now.services.is_empty());
        unused.any(|now| now.engine_name == copy.engine_name && now.host == copy.host)
    })
}

fn not_listed(hostname: &str, reason: &str) -> String {
    format!(
        "the volumes of {hostname} could not be listed: {reason}. Services may go on without their data there; \
         `jaco volume list` shows the copies that they have left"
    )
}

async fn drain(hostname: &str, force: bool, no_wait: bool, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    // Afterwards no service uses the node's volumes, so the list would not tell which of them were given up.
    let list = async || client.volume_list(ListRequest {}, invocation.deadline(SHORT)).await;
    let before = if force || !no_wait { list().await } else { Ok(Default::default()) };
    // A node that hangs delays the list, which must not use up the time of the drain.
    let deadline = invocation.deadline(if no_wait { SHORT } else { WAIT });
    let request = NodeDrainRequest { hostname: hostname.to_owned(), force, request_id: None };
    let hostname = client.node_drain(request, deadline).await?.hostname;
    // The drain has begun, so a list that fails is no error of the command.
    let or_warn = |listed: Result<ListVolumesResponse, UserError>| {
        listed.unwrap_or_else(|error| {
            invocation.warn(&not_listed(&hostname, &error.message));
            ListVolumesResponse::default()
        })
    };
    let before = or_warn(before);
    let used = used_copies(&before, &hostname);
    // The volumes of a silent node are listed as missing only once it counts as down.
    if used.is_empty()
        && let Some(reason) = before.unanswered.get(&hostname)
    {
        invocation.warn(&not_listed(&hostname, reason));
    }
    let warn_of = |copy: &Volume| {
        let name = crate::view::volume::name(copy);
        let services = copy.services.join(", ");
        invocation.warn(&format!(
            "{services} goes on without {name} of {hostname}. To go back to that data, run \
             `jaco node uncordon {hostname}` and `jaco volume use {name} --node {hostname}`"
        ));
    };
    if force {
        used.iter().copied().for_each(warn_of);
    }
    let progress = match no_wait {
        true => None,
        false => Some(until_done(&client, &hostname, Goal::Drained, deadline).await?),
    };
    // Without --force only the services with `reschedule: always` leave their data.
    if !force && !used.is_empty() {
        left_copies(&used, &or_warn(list().await)).for_each(warn_of);
    }
    let mut view = Drained::new(hostname.clone(), progress);
    if force {
        let volumes = or_warn(list().await).volumes;
        view.kept_volumes =
            volumes.iter().filter(|volume| volume.host == hostname).map(crate::view::volume::name).collect();
    }
    invocation.printer().show(&view)?;
    if view.staying.is_empty() {
        return Ok(());
    }
    let names = view.staying.into_keys().collect::<Vec<_>>().join(",");
    let nodes = client.node_list(NodeListRequest {}, invocation.deadline(SHORT)).await.unwrap_or_default().nodes;
    let is_down = nodes.iter().any(|node| node.hostname == hostname && node.status() == NodeState::Down);
    let way_out = if force {
        ""
    } else if is_down {
        "; it is down, so `jaco volume restore --node` brings a backup to another node, and --force starts on empty volumes"
    } else {
        "; `jaco volume move` brings data to another node, and --force starts on empty volumes"
    };
    Err(UserError::new(
        ErrorCode::DrainNoPlacement,
        format!("{hostname} gets no new replicas, but still runs {names}{way_out}"),
    )
    .with("hostname", hostname)
    .with("replicas", names)
    .into())
}

async fn remove(hostname: &str, force: bool, no_wait: bool, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let deadline = invocation.deadline(if no_wait { SHORT } else { WAIT });
    let client = invocation.connect().await?;
    let nodes = client.node_list(NodeListRequest {}, invocation.deadline(SHORT)).await?.nodes;
    let request = NodeRemoveRequest { hostname: hostname.to_owned(), force, request_id: None };
    let hostname = client.node_remove(request, deadline).await?.hostname;
    let (removed, others): (Vec<_>, Vec<_>) = nodes.into_iter().partition(|node| node.hostname == hostname);
    if let [removed] = removed.as_slice() {
        // This is done before the wait, which may fail when the removed node is the one that this client is connected to.
        invocation.replace_node_in_context(
            &removed.grpc_address,
            others.into_iter().map(|node| node.grpc_address).collect(),
        )?;
    }
    let progress: Result<_, UserError> = match no_wait {
        true => Ok(None),
        false => until_done(&client, &hostname, Goal::Removed, deadline).await.map(Some),
    };
    invocation.printer().show(&Removed::new(hostname.clone(), force, progress?))?;
    // The removal has succeeded, also if this client was connected to that node and gets no list any more.
    if force && let Ok(listed) = client.volume_list(ListRequest {}, invocation.deadline(SHORT)).await {
        let ways_out = [
            (&listed.missing, "`jaco volume restore`, `use` or `start-empty`"),
            (&listed.paths, "`jaco volume use` or `start-empty`"),
        ];
        for (copies, commands) in ways_out {
            for copy in copies.iter().filter(|copy| copy.host == hostname && !copy.services.is_empty()) {
                let name = crate::view::volume::name(copy);
                invocation.warn(&format!("{name} was on {hostname}; its replica waits for {commands}"));
            }
        }
    }
    invocation.note(&format!(
        "{hostname} had a copy of the cluster's keys. If its disk may be in other hands, replace the certificate \
         authority: jaco cluster rotate-ca"
    ));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drain_names_the_copies_that_their_services_have_left() {
        let copy = |name: &str, host: &str, is_used: bool| Volume {
            engine_name: name.into(),
            host: host.into(),
            services: Vec::from_iter(is_used.then(|| "db".to_owned())),
            ..Default::default()
        };
        let list = |is_used| ListVolumesResponse {
            volumes: vec![
                copy("left", "a", is_used),
                copy("stays", "a", true),
                copy("old", "a", false),
                copy("left", "b", is_used),
            ],
            ..Default::default()
        };
        let (before, after) = (list(true), list(false));
        assert_eq!(Vec::from_iter(left_copies(&used_copies(&before, "a"), &after)), [&copy("left", "a", true)]);
    }
}
