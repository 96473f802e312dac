//! Implements `node remove`, which removes a node from the cluster and warns about the data and keys stored on it.

use jaco_proto::v1::{ListRequest, ListVolumesResponse, NodeListRequest, NodeRemoveRequest};

use super::DrainOptions;
use crate::command::{SHORT_TIMEOUT, WAIT_TIMEOUT};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::view::node_list::Removed;
use crate::wait::node::{Goal, until_done};

pub(super) async fn run(
    hostname: &str,
    DrainOptions { force, waits }: DrainOptions,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let deadline = invocation.deadline(if waits { WAIT_TIMEOUT } else { SHORT_TIMEOUT });
    let client = invocation.connect().await?;
    let nodes = client.node_list(NodeListRequest {}, invocation.deadline(SHORT_TIMEOUT)).await?.nodes;
    let request = NodeRemoveRequest { hostname: hostname.to_owned(), force, request_id: None };
    let hostname = client.node_remove(request, deadline).await?.hostname;
    let (removed, remaining): (Vec<_>, Vec<_>) = nodes.into_iter().partition(|node| node.hostname == hostname);
    if let [removed] = removed.as_slice() {
        // Update the context before waiting, because the wait may fail if this client is connected to the removed node.
        invocation.replace_node_in_context(
            &removed.grpc_address,
            remaining
                .into_iter()
                .filter(|node| node.role() != jaco_proto::v1::NodeRole::Worker)
                .map(|node| node.grpc_address)
                .collect(),
        )?;
    }
    let progress = if waits { Some(until_done(&client, &hostname, Goal::Removed, deadline).await?) } else { None };
    invocation.printer().show(&Removed::new(hostname.clone(), force, progress))?;
    // Ignore a failed listing: this client may have been connected to the removed node, and the removal has succeeded.
    if force && let Ok(listing) = client.volume_list(ListRequest {}, invocation.deadline(SHORT_TIMEOUT)).await {
        warn_of_lost_data(&listing, &hostname, invocation);
    }
    if removed.iter().any(|node| node.role() == jaco_proto::v1::NodeRole::Worker) {
        invocation
            .note(&format!("If {hostname} may be compromised, change the secrets of the services that ran on it."));
        return Ok(());
    }
    invocation.note(&format!(
        "{hostname} held a copy of the cluster's keys. If its disk may be compromised, replace the cluster CA: jaco \
         cluster rotate-ca"
    ));
    Ok(())
}

fn warn_of_lost_data(listing: &ListVolumesResponse, hostname: &str, invocation: &Invocation<'_>) {
    let remedies = [
        (&listing.missing, "`jaco backup restore`, or `jaco volume restore`, `use` or `start-empty`"),
        (&listing.paths, "`jaco volume use` or `start-empty`"),
    ];
    for (copies, commands) in remedies {
        for copy in copies.iter().filter(|copy| copy.host == hostname && !copy.services.is_empty()) {
            let name = crate::view::volume::name(copy);
            invocation.warn(&format!("{name} was on {hostname}; its replica will not start until you run {commands}"));
        }
    }
}
