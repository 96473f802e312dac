//! Implements `network`, which lists and inspects networks, and creates and removes external ones.

use clap::Subcommand;
use jaco_proto::v1::{ChangeNetworkRequest, ListNetworksRequest};

use super::{NORMAL_TIMEOUT, print_remarks};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::view::network::{Changed, List};

/// Subcommands of `network`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// List networks and show address pool usage.
    #[command(alias = "ls")]
    List,
    /// Show a network's subnets and replica addresses.
    Inspect {
        /// deployment/network, or the name of an external network.
        network: String,
    },
    /// Create a network for use with `external: true`.
    Create {
        /// Network name.
        network: String,
        /// Give the containers IPv6 addresses too.
        #[arg(long)]
        ipv6: bool,
    },
    /// Remove an external network that no deployment uses.
    #[command(alias = "rm")]
    Remove {
        /// Network name.
        network: String,
    },
}

pub async fn run(command: &Command, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let deadline = invocation.deadline(NORMAL_TIMEOUT);
    let mut printer = invocation.printer();
    let change = |name: &String| ChangeNetworkRequest { name: name.clone(), ..Default::default() };
    match command {
        Command::List => {
            let list = List::try_from(client.network_list(ListNetworksRequest::default(), deadline).await?)?;
            print_remarks(invocation, &list.remarks);
            printer.show(&list)
        }
        Command::Inspect { network } => {
            let list =
                List::try_from(client.network_list(ListNetworksRequest { name: network.clone() }, deadline).await?)?;
            list.networks.iter().try_for_each(|network| printer.show(network))
        }
        Command::Create { network, ipv6 } => {
            client.network_create(ChangeNetworkRequest { ipv6: *ipv6, ..change(network) }, deadline).await?;
            printer.show(&Changed { network: network.clone(), exists: true })
        }
        Command::Remove { network } => {
            client.network_remove(change(network), deadline).await?;
            printer.show(&Changed { network: network.clone(), exists: false })
        }
    }
}
