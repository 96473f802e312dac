//! Implements `floating-ip`, which manages the addresses that the cluster keeps on a healthy node.

use std::time::Duration;

use clap::Subcommand;
use jaco_proto::v1::{AddFloatingIpRequest, FloatingIp, ListRequest, MoveFloatingIpRequest, RemoveRequest};
use jaco_types::{ErrorCode, UserError};

use super::SHORT_TIMEOUT;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::view::failover::{FloatingIps, floating_ip_active, floating_ip_removed};

/// Longer than the timeout of a hook.
const MOVE_TIMEOUT: Duration = Duration::from_secs(60);

/// Subcommands of `floating-ip`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Keep an address on one healthy node.
    Add {
        /// An unused IPv4 or IPv6 address.
        address: String,
        /// Announce it on this interface [default: the one in its subnet].
        #[arg(long, value_name = "NAME")]
        interface: Option<String>,
        /// Have a provider route it, using this hook in /etc/jaco/hooks.
        #[arg(long, value_name = "NAME", conflicts_with = "interface")]
        hook: Option<String>,
    },
    /// List the addresses and the nodes that hold them.
    #[command(alias = "ls")]
    List,
    /// Move an address to another node.
    #[command(alias = "mv")]
    Move {
        /// The floating IP.
        address: String,
        /// The node [default: any other ready node].
        hostname: Option<String>,
    },
    /// Remove an address from the cluster.
    #[command(alias = "rm")]
    Remove {
        /// The floating IP.
        address: String,
    },
}

pub async fn run(command: &Command, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let or_empty = |text: &Option<String>| text.clone().unwrap_or_default();
    let ip = match command {
        Command::Add { address, interface, hook } => {
            let (address, interface, hook) = (address.clone(), or_empty(interface), or_empty(hook));
            let request = AddFloatingIpRequest { address, interface, hook, request_id: None };
            client.floating_ip_add(request, invocation.deadline(MOVE_TIMEOUT)).await?
        }
        Command::Move { address, hostname } => {
            let request =
                MoveFloatingIpRequest { address: address.clone(), hostname: or_empty(hostname), request_id: None };
            client.floating_ip_move(request, invocation.deadline(MOVE_TIMEOUT)).await?
        }
        Command::List => {
            let status = client.failover_list(ListRequest {}, invocation.deadline(SHORT_TIMEOUT)).await?;
            let floating_ips = status.floating_ips.into_iter().map(Into::into).collect();
            return invocation.printer().show(&FloatingIps { floating_ips });
        }
        Command::Remove { address } => {
            let request = RemoveRequest { name: address.clone(), request_id: None };
            let removed = client.floating_ip_remove(request, invocation.deadline(SHORT_TIMEOUT)).await?;
            return invocation.printer().show(&floating_ip_removed(removed.name));
        }
    };
    check_active(&ip)?;
    invocation.printer().show(&floating_ip_active(ip))
}

fn check_active(ip: &FloatingIp) -> Result<(), UserError> {
    let FloatingIp { address, state, hostname, failure, .. } = ip;
    let (code, what) = match state.as_str() {
        "active" => return Ok(()),
        "failed" => (ErrorCode::ProviderFailed, format!("failed on {hostname}: {failure}")),
        _ => (ErrorCode::WaitTimeout, format!("is still {state}")),
    };
    let text = format!("floating IP {address} {what}; the cluster keeps trying, see `jaco floating-ip list`");
    Err(UserError::new(code, text).with("address", address))
}
