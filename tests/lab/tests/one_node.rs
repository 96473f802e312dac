//! Tests the main features on a single node, with the real binaries and a real Docker daemon.

mod cluster;
mod exec;
mod manifest;
mod network;
mod replicas;
mod streams;

use jaco_lab::{Case, cases};

use crate::support::node::Node;

pub(crate) const CASES: &[Case<Node>] = cases![
    cluster::a_second_init_is_rejected,
    cluster::json_output_has_the_documented_fields,
    cluster::lookups_of_missing_objects_fail,
    manifest::apply_becomes_healthy_containers_behind_the_ingress,
    manifest::values_of_the_environment_are_not_readable_on_disk,
    manifest::scale_to_zero_three_and_one,
    manifest::services_are_restarted_stopped_and_started,
    manifest::a_change_replaces_containers_without_failed_requests,
    manifest::an_equal_apply_restarts_nothing,
    manifest::a_dry_run_shows_changes_and_makes_none,
    manifest::rollback_restores_a_stored_revision,
    manifest::a_service_removed_from_the_manifest_is_torn_down,
    manifest::delete_leaves_nothing_but_volumes,
    replicas::a_killed_container_comes_back,
    replicas::a_removed_container_comes_back,
    replicas::an_unhealthy_replica_leaves_routing_and_is_restarted,
    replicas::a_crash_loop_is_reported_and_retried,
    replicas::a_missing_image_is_reported,
    replicas::a_dependency_holds_the_start_back,
    replicas::a_named_volume_survives_a_replacement,
    network::published_ports_carry_tcp_and_udp,
    network::a_port_in_use_by_another_process_is_reported,
    network::networks_isolate_names,
    network::routes_choose_by_host_and_path,
    streams::logs_are_read_and_followed_over_a_replacement,
    exec::commands_run_in_containers,
    streams::a_watch_shows_every_change,
];
