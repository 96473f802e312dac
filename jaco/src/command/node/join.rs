//! Implements `node issue-join-token` and `node join`, which add a host to the cluster.

use std::time::Duration;

use clap::Args;
use jaco_proto::v1::{NodeJoinRequest, NodeState};

use crate::command::{BOOTSTRAP_TIMEOUT, SHORT_TIMEOUT};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::join_token::{self, Role};
use crate::systemd;
use crate::text::parse_duration;
use crate::view::node_list::{JoinToken, Joined};
use crate::view::node_state;
use crate::wait::daemon_ready;

/// Flags of `node join`.
#[derive(Debug, Args)]
pub struct JoinArguments {
    /// API address of any manager.
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_peer)]
    peer: String,
    /// Do not enable jacod to start at boot.
    #[arg(long)]
    no_systemd_enable: bool,
}

/// The maximum lifetime of a join token.
const MAX_TOKEN_TTL: Duration = Duration::from_secs(7 * 24 * 3600);

pub(super) fn parse_ttl(text: &str) -> Result<Duration, String> {
    let ttl = parse_duration(text)?;
    if ttl < Duration::from_secs(1) || ttl > MAX_TOKEN_TTL {
        return Err("the join token lifetime must be between 1s and 7d".to_owned());
    }
    Ok(ttl)
}

/// Validates a `host:port` address. An IPv6 address must be in brackets.
fn parse_peer(text: &str) -> Result<String, String> {
    let port =
        text.rsplit_once(':').filter(|(host, _)| !host.is_empty() && (!host.contains(':') || host.ends_with(']')));
    match port.map(|(_, port)| port.parse::<u16>()) {
        Some(Ok(port)) if port > 0 => Ok(text.to_owned()),
        Some(Ok(_) | Err(_)) | None => {
            Err("expected the API address of a cluster node as host:port (the default port is 7000)".to_owned())
        }
    }
}

pub(super) async fn issue_token(
    ttl: Duration,
    role: Role,
    show_ca: bool,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let (token, response) = join_token::issue(&client, role, ttl, invocation.deadline(SHORT_TIMEOUT)).await?;
    let needs_sudo = !rustix::process::geteuid().is_root() || std::path::Path::new("/usr/bin/sudo").exists();
    invocation.printer().show(&JoinToken { needs_sudo, ..JoinToken::new(token, response, show_ca) })
}

pub(super) async fn run(arguments: &JoinArguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let deadline = invocation.deadline(BOOTSTRAP_TIMEOUT);
    let token = invocation.join_token()?;
    let client = invocation.connect_locally().await?;
    let request = NodeJoinRequest { peer: arguments.peer.clone(), token, server_name: invocation.server_name() };
    let response = client.node_join(request, deadline).await?;
    if !response.address_note.is_empty() {
        invocation.note(&response.address_note);
    }
    let unit = if arguments.no_systemd_enable { systemd::Enabled::skipped() } else { systemd::enable().await };
    let status = daemon_ready::until_initialized(invocation, deadline).await?;
    let local_node = status.nodes.iter().find(|node| node.hostname == response.hostname);
    let state = local_node.map(|node| node_state(node.status)).transpose()?;
    let peers =
        status.nodes.iter().filter(|node| node.hostname != response.hostname && node.status() == NodeState::Ready);
    let peers = Vec::from_iter(peers.map(|node| node.hostname.as_str()));
    let has_mesh = status.feature_level >= jaco_types::ClusterMeta::MESH_LEVEL && !peers.is_empty();
    let mesh_problem = match invocation.connect_locally().await {
        Ok(client) if has_mesh => crate::wait::mesh::problem(&client, &peers, invocation).await,
        Ok(_) | Err(_) => None,
    };
    if let Some(problem) = &mesh_problem {
        invocation.warn(&format!(
            "this node joined the cluster, but its containers cannot reach containers on other nodes: {problem}; \
             run `jaco doctor` to check again"
        ));
    }
    let view = Joined {
        cluster_id: response.cluster_id,
        hostname: response.hostname,
        status: state.unwrap_or(jaco_types::NodeState::Joining),
        systemd_enabled: unit.enabled,
        unit: unit.text,
        mesh_problem,
    };
    invocation.printer().show(&view)
}
