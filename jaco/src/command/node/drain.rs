//! Implements `node drain`, which moves replicas off a node and warns about the data that they leave behind.

use jaco_client::Client;
use jaco_proto::v1::{ListRequest, ListVolumesResponse, NodeDrainRequest, NodeListRequest, NodeState, Volume};
use jaco_types::{ErrorCode, UserError};

use super::DrainOptions;
use crate::command::{SHORT_TIMEOUT, WAIT_TIMEOUT};
use crate::confirmation::Countdown;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::view::node_list::Drained;
use crate::wait::node::{Goal, until_done};

/// Returns the node's volumes and host paths that services use. A replicated volume moves with its services.
fn used_copies<'a>(listing: &'a ListVolumesResponse, hostname: &str) -> Vec<&'a Volume> {
    let copies = listing.volumes.iter().chain(&listing.missing).chain(&listing.paths);
    let is_replicated = |copy: &Volume| {
        listing.replicated.iter().any(|own| own.engine_name == copy.engine_name && own.state != "enabling")
    };
    let is_used = |copy: &Volume| !copy.services.is_empty() && !copy.is_scaled_down && !is_replicated(copy);
    copies.filter(|copy| copy.host.eq_ignore_ascii_case(hostname) && is_used(copy)).collect()
}

/// Returns the volumes and host paths in `used` that no service uses in the later listing.
fn abandoned_copies<'a>(used: &[&'a Volume], after: &ListVolumesResponse) -> impl Iterator<Item = &'a Volume> {
    used.iter().copied().filter(|copy| {
        let mut unused = after.volumes.iter().filter(|later| later.services.is_empty());
        unused.any(|later| later.engine_name == copy.engine_name && later.host == copy.host)
    })
}

fn abandoned_warning(copy: &Volume) -> String {
    let (name, host) = (crate::view::volume::name(copy), &copy.host);
    format!(
        "{} will continue without {name} on {host}; to return to that data, run `jaco node uncordon {host}` and \
         `jaco volume use {name} --node {host}`",
        copy.services.join(", ")
    )
}

fn list_failed_warning(hostname: &str, reason: &str) -> String {
    format!(
        "cannot list the volumes on {hostname}: {reason}. Services may continue without their data on that node; \
         run `jaco volume list` to see the copies left behind"
    )
}

pub(super) async fn run(
    hostname: &str,
    DrainOptions { force, waits }: DrainOptions,
    countdown: Countdown,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    // List the volumes before the drain. Afterward no service uses the node's volumes, so a listing would not show
    // which ones were abandoned.
    let list = async || client.volume_list(ListRequest {}, invocation.deadline(SHORT_TIMEOUT)).await;
    let before = if force || waits { list().await } else { Ok(Default::default()) };
    // A failed listing must not prevent an operator from draining a node.
    let or_warn = |listing: Result<ListVolumesResponse, UserError>| {
        listing.unwrap_or_else(|error| {
            invocation.warn(&list_failed_warning(hostname, &error.message));
            ListVolumesResponse::default()
        })
    };
    let mut warnings = Vec::from_iter(before.as_ref().err().map(|error| list_failed_warning(hostname, &error.message)));
    let before = before.unwrap_or_default();
    let used = used_copies(&before, hostname);
    // An unresponsive node's volumes are listed as missing only after the node is marked down.
    let mut unresponsive =
        before.unanswered.iter().filter(|(host, _)| used.is_empty() && host.eq_ignore_ascii_case(hostname));
    warnings.extend(unresponsive.next().map(|(_, reason)| list_failed_warning(hostname, reason)));
    if force {
        warnings.extend(used.iter().map(|copy| abandoned_warning(copy)));
        countdown.warn_and_wait(&warnings, invocation).await;
    } else {
        warnings.iter().for_each(|text| invocation.warn(text));
    }
    // A hung node delays the listing, which must not count against the drain timeout.
    let deadline = invocation.deadline(if waits { WAIT_TIMEOUT } else { SHORT_TIMEOUT });
    let request = NodeDrainRequest { hostname: hostname.to_owned(), force, request_id: None };
    let hostname = client.node_drain(request, deadline).await?.hostname;
    let progress = if waits { Some(until_done(&client, &hostname, Goal::Drained, deadline).await?) } else { None };
    // Without --force, only services with `reschedule: always` leave their data behind.
    if !force && !used.is_empty() {
        abandoned_copies(&used, &or_warn(list().await)).for_each(|copy| invocation.warn(&abandoned_warning(copy)));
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
    Err(incomplete_drain_error(&client, &hostname, &names, force, invocation).await.into())
}

/// Returns the error, with possible remedies, for the replicas `names` that cannot leave the node.
async fn incomplete_drain_error(
    client: &Client,
    hostname: &str,
    names: &str,
    force: bool,
    invocation: &Invocation<'_>,
) -> UserError {
    let nodes =
        client.node_list(NodeListRequest {}, invocation.deadline(SHORT_TIMEOUT)).await.unwrap_or_default().nodes;
    let is_down = nodes.iter().any(|node| node.hostname == hostname && node.status() == NodeState::Down);
    let hint = if force {
        ""
    } else if is_down {
        "; the node is down. Start it again, or restore a backup on another node with `jaco backup restore --node` \
         or `jaco volume restore --node`. With --force, the replicas start elsewhere with empty volumes"
    } else {
        ". A reboot is safe: these replicas stop until the node is back, and keep their data. To keep them running, \
         use `jaco volume move`. With --force, they start elsewhere with empty volumes"
    };
    UserError::new(ErrorCode::DrainNoPlacement, format!("{hostname} is cordoned, but still runs {names}{hint}"))
        .with("hostname", hostname)
        .with("replicas", names)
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
                Volume { is_scaled_down: true, ..copy("unused", "a", is_used) },
                copy("left", "b", is_used),
            ],
            ..Default::default()
        };
        let (before, after) = (list(true), list(false));
        assert_eq!(Vec::from_iter(abandoned_copies(&used_copies(&before, "a"), &after)), [&copy("left", "a", true)]);
    }
}
