//! Tests that faulty input from users, clients, Docker and disks produces a typed error and leaves the daemon running.
//!
//! The error says where the problem is and how to fix it. Nothing is applied, and nothing is lost.

mod clients;
mod disk;
mod engine;
mod manifests;
mod observe;
mod start;

use jaco_lab::{Case, cases};

use crate::support::node::NodeWithoutDocker;

pub(crate) const CASES: &[Case<NodeWithoutDocker>] = cases![
    start::calls_before_init_are_rejected,
    start::an_invalid_configuration_is_rejected_and_the_key_is_named,
    start::a_second_daemon_fails_to_start,
    clients::garbage_on_the_control_socket_disturbs_no_other_client,
    clients::disconnected_clients_leave_no_descriptors_open,
    clients::garbage_at_the_ingress_disturbs_no_other_client,
    clients::wrong_command_lines_are_usage_errors,
    manifests::invalid_manifests_are_rejected_with_the_error_location,
    manifests::missing_and_unreadable_files_are_named,
    manifests::an_oversized_manifest_is_rejected_quickly,
    engine::invalid_docker_responses_are_reported_and_survived,
    observe::metrics_and_readiness_are_served,
    observe::loops_are_shown_and_the_log_level_can_be_changed,
    disk::a_full_disk_rejects_changes_until_space_is_freed,
];
