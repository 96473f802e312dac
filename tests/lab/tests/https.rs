//! Tests HTTPS on a cluster of three hosts. Host 4 runs the CA and the clients, and joins the cluster later.

mod edge;
mod fixture;
mod orders;

use jaco_lab::{Case, cases};

pub(crate) const CASES: &[Case<fixture::Fixture>] = cases![
    orders::every_node_serves_one_certificate_and_resumes_the_sessions_of_the_others,
    orders::the_next_leader_finishes_the_order_of_a_killed_one,
    orders::without_acme_no_packet_reaches_the_ca,
    orders::a_deleted_deployment_loses_the_certificate_that_no_other_uses,
    edge::a_protected_route_survives_key_rotation_and_a_restart_without_quorum,
    edge::the_only_replica_is_replaced_without_a_failed_request,
    edge::a_service_publishes_80_and_443_beside_the_routes,
    orders::a_new_node_serves_the_certificate_without_an_order,
    orders::a_ca_that_was_away_for_an_hour_and_has_lost_its_accounts_issues_again,
];
