//! Tests restarts of the daemon and of Docker while replicas are running, and that foreign containers are left alone.

mod daemon;
mod engine;
mod manager;
mod sockets;

use std::time::Duration;

use jaco_lab::{Case, cases, eventually};

use crate::support::node::Node;

/// Waits until the node reports that it can run containers.
pub(crate) fn wait_until_ready(node: &Node) -> anyhow::Result<()> {
    eventually(Duration::from_secs(40), "the node is ready", || {
        let status = node.json(&["node", "status"]).map_err(|error| format!("{error:#}"))?;
        if status["status"] == "ready" { Ok(()) } else { Err(status.to_string()) }
    })
}

pub(crate) const CASES: &[Case<Node>] = cases![
    daemon::the_daemon_restarts_under_running_replicas,
    daemon::routes_and_dns_are_served_while_the_daemon_is_hung_or_dead,
    daemon::containers_lost_while_the_daemon_was_stopped_are_restored,
    daemon::orphans_of_this_cluster_are_removed_and_foreign_containers_stay,
    daemon::a_foreign_container_with_a_needed_name_is_reported_and_kept,
    daemon::a_request_in_flight_completes_when_its_replica_is_replaced,
    engine::the_engine_restarts_and_keeps_its_containers,
    engine::the_engine_is_killed_and_comes_back,
    engine::a_container_that_the_engine_cannot_start_again_is_replaced,
    engine::the_engine_restarts_without_live_restore,
    engine::a_container_whose_layer_is_lost_is_replaced,
    engine::the_engine_is_absent_when_the_daemon_starts,
    sockets::an_upgrade_refuses_no_connection,
];
