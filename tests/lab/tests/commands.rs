//! Tests commands, permissions and misbehaving clients. None of these cases damages the cluster, so they share one with
//! three hosts.

mod abuse;
mod fixture;
mod follower;
mod privileges;
mod remote;

use jaco_lab::{Case, cases};

pub(crate) const CASES: &[Case<fixture::Fixture>] = cases![
    follower::a_follower_serves_every_command,
    remote::a_context_works_from_outside,
    remote::a_revoked_token_is_rejected_on_every_node,
    privileges::a_deployer_gets_no_access_to_the_host,
    abuse::an_oversized_request_is_rejected,
    abuse::garbage_and_slow_clients_harm_nobody,
    abuse::ten_thousand_connections_harm_nobody,
];
