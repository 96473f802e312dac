//! Tests connectivity and DNS in a cluster of three hosts, before and after every kind of fault.
//!
//! Host 1 runs the machine's Docker version, and host 2 the newest. Host 3 runs the machine's version with
//! iptables-legacy until it is upgraded.

mod compose;
mod dns;
mod faults;
mod fixture;
mod ipv6;
mod lan;
mod matrix;
mod serving;
mod wire;

use jaco_lab::{Case, cases};

use fixture::Fixture;

pub(crate) const CASES: &[Case<Fixture>] = cases![
    faults::the_hosts_have_the_oldest_and_the_newest_engine,
    matrix::only_containers_in_the_same_network_reach_each_other,
    dns::outside_names_are_forwarded_except_from_internal_networks,
    wire::no_plaintext_passes_between_hosts,
    wire::forged_sources_are_dropped,
    wire::tailscale_finds_no_path_through_the_mesh,
    wire::the_mtu_follows_a_path_that_drops_large_packets,
    serving::every_node_serves_routes_and_ports,
    serving::a_new_cluster_serves_routes_and_ports_over_ipv6,
    serving::a_rollout_fails_no_request_on_any_node,
    serving::the_kernel_path_keeps_the_address_of_the_client,
    ipv6::ipv6_leaves_from_the_hosts_address_except_from_internal_networks,
    ipv6::a_published_port_shows_the_ipv6_client_once_its_network_has_ipv6,
    ipv6::hosts_keep_their_advertised_ipv6_route_also_after_a_reboot,
    compose::an_external_network_joins_two_deployments,
    compose::a_fixed_subnet_is_on_one_node_and_served_by_all,
    compose::network_modes_work,
    compose::many_networks_are_created_and_deleted_beside_a_busy_one,
    faults::a_stopped_daemon_leaves_its_containers_isolated,
    faults::a_restart_of_the_daemon_breaks_no_connection,
    faults::rules_and_device_come_back_when_they_are_deleted,
    faults::a_node_without_its_table_starts_nothing_and_recovers,
    faults::a_route_of_one_host_takes_its_addresses_out_of_use,
    faults::a_container_with_an_address_of_an_earlier_subnet_starts,
    faults::a_pulled_cable_leaves_no_stale_dns_record,
    faults::engines_restart_and_are_upgraded,
    faults::a_host_reboots,
    faults::ufw_is_switched_on,
];
