//! Implements `cluster readdress`, which reconnects the nodes after all their addresses have changed.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use jaco_client::Client;
use jaco_proto::v1::{NodeListRequest, ReaddressRequest};
use jaco_types::{ErrorCode, UserError};

use super::{BOOTSTRAP_TIMEOUT, SHORT_TIMEOUT};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::view::facts::Readdressed;
use crate::view::simple::Sentence;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Arguments of `cluster readdress`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// The new addresses of the other nodes, in any order.
    #[arg(value_name = "ADDRESS[:PORT]", required = true)]
    addresses: Vec<String>,
}

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let deadline = invocation.deadline(BOOTSTRAP_TIMEOUT);
    let client = invocation.connect_locally().await?;
    let response = client.readdress(ReaddressRequest { addresses: arguments.addresses.clone() }, deadline).await?;
    let found: BTreeMap<String, String> = response.found.into_iter().collect();
    if found.is_empty() {
        let text = "no other cluster node responds at these addresses; check that jacod is running there, and that \
                    cluster_addr in its jacod.yaml is not the old address";
        return Err(UserError::new(ErrorCode::Unreachable, text).into());
    }
    if !response.missing.is_empty() {
        invocation.warn(&format!("nodes not found at these addresses: {}", response.missing.join(", ")));
    }
    deadline.limit(until_recorded(&client, &found, invocation)).await.ok_or_else(|| {
        let text =
            "the nodes that were found could not record their new addresses; they must include a quorum of the voters";
        UserError::new(ErrorCode::Unreachable, text)
    })?;
    let locations = Vec::from_iter(found.iter().map(|(hostname, address)| format!("{hostname} at {address}")));
    let names = Vec::from_iter(found.keys().cloned()).join("\n");
    let text = format!("The cluster reconnected to {}", locations.join(", "));
    invocation.printer().show(&Sentence::new(text, &names, &Readdressed { found, missing: response.missing }))
}

/// Waits until the new addresses are in the cluster state, which requires a quorum.
async fn until_recorded(client: &Client, found: &BTreeMap<String, String>, invocation: &Invocation<'_>) {
    loop {
        let nodes =
            client.node_list(NodeListRequest {}, invocation.deadline(SHORT_TIMEOUT)).await.unwrap_or_default().nodes;
        let is_recorded = |(hostname, address): (&String, &String)| {
            let host = address.rsplit_once(':').map(|(host, _)| host.trim_matches(['[', ']']));
            nodes.iter().any(|node| node.hostname == *hostname && Some(node.address.as_str()) == host)
        };
        if found.iter().all(is_recorded) {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
