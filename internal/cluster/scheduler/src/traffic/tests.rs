//! Tests where floating IPs move and which addresses are published, in a cluster that node 1 leads.

use jaco_state::Store;
use jaco_testkit::{TestStore, cluster_store, hostname, ready_node};
use jaco_types::{MESH_ISOLATED_DETAIL, NodeOperationKind, ShortOutages};

use super::*;
use crate::intent::request_node_operation;

const ADDRESS: &str = "192.0.2.100";
const SECOND: Duration = Duration::from_secs(1);

fn cluster(holder: u64, candidates: &[u64]) -> TestStore {
    let store = cluster_store(&["a", "b", "c"]);
    let ip = FloatingIp {
        candidates: candidates.iter().copied().map(NodeId).collect(),
        holder: Some(NodeId(holder)),
        is_active: true,
        ..FloatingIp::new(ADDRESS.parse().unwrap(), String::new(), String::new())
    };
    store.write(|transaction| _ = transaction.put(ip)).unwrap();
    store
}

/// The seconds since the last heartbeats of nodes 2 and 3.
fn sessions(ages: [u32; 2]) -> Sessions {
    let unresponsive_for = [NodeId(2), NodeId(3)].into_iter().zip(ages.map(|age| SECOND * age)).collect();
    Sessions { leading_for: 60 * SECOND, unresponsive_for, ..Sessions::default() }
}

/// Commits the leader's decision, and returns the holder and the previous holder.
fn decide(store: &TestStore, sessions: &Sessions) -> (u64, Option<u64>) {
    for transaction in assign_floating_ips(&store.view(), store.view().term(), NodeId(1), sessions) {
        store.commit(transaction).unwrap();
    }
    let ip = store.view().get::<FloatingIp>(ADDRESS).cloned().unwrap();
    (ip.holder.unwrap().0, ip.previous.map(|node| node.0))
}

fn set_status(store: &TestStore, id: u64, change: impl FnOnce(&mut NodeStatus)) {
    let mut status = ready_node(id, "n").status;
    change(&mut status);
    store.write(|transaction| _ = transaction.put(status)).unwrap();
}

fn drain(store: &TestStore, host: &str) {
    let drain = request_node_operation(&store.view(), &hostname(host), NodeOperationKind::Drain, false, 1, "test");
    store.commit(drain.unwrap()).unwrap();
}

#[test]
fn an_address_fails_over_after_three_seconds_and_does_not_move_back() {
    let store = cluster(2, &[2, 3]);
    assert_eq!(decide(&store, &sessions([2, 0])), (2, None));
    assert_eq!(decide(&store, &sessions([3, 0])), (3, None));
    assert_eq!(store.view().audit().last().unwrap().payload["hostname"], "c");
    assert_eq!(decide(&store, &sessions([0, 0])), (3, None));
}

#[test]
fn an_address_stays_if_every_other_candidate_has_failed_too() {
    assert_eq!(decide(&cluster(2, &[2, 3]), &sessions([3, 2])), (2, None));
}

#[test]
fn the_previous_leader_loses_its_address_three_seconds_after_its_last_message() {
    let after_election = |leading_for, gap| {
        let previous_leader = Some((NodeId(2), gap));
        decide(&cluster(2, &[1, 2]), &Sessions { leading_for, previous_leader, ..Sessions::default() }).0
    };
    assert_eq!(after_election(SECOND, 2 * SECOND), 2);
    assert_eq!(after_election(2 * SECOND, 3 * SECOND), 1);
    assert_eq!(after_election(Duration::ZERO, 60 * SECOND), 2, "it has had no chance to respond yet");
}

#[test]
fn a_holder_whose_link_is_down_loses_the_address_even_to_a_draining_node() {
    let store = cluster(2, &[3]);
    drain(&store, "c");
    assert_eq!(decide(&store, &sessions([0, 0])), (3, None));
}

#[test]
fn a_drain_or_a_broken_mesh_starts_a_planned_move_but_only_to_a_healthy_node() {
    let store = cluster(2, &[2, 3]);
    set_status(&store, 2, |status| status.state = NodeState::Joining);
    assert_eq!(decide(&store, &sessions([0, 0])), (2, None), "its daemon has only restarted");
    drain(&store, "b");
    set_status(&store, 3, |status| _ = status.details.insert(MESH_ISOLATED_DETAIL.into(), String::new()));
    assert_eq!(decide(&store, &sessions([0, 0])), (2, None));
    set_status(&store, 3, |_| {});
    assert_eq!(decide(&store, &sessions([0, 0])), (3, Some(2)));
}

#[test]
fn a_node_with_a_hung_data_plane_or_under_memory_pressure_receives_no_traffic() {
    for detail in [DATA_PLANE_DETAIL, jaco_types::MEMORY_PRESSURE_DETAIL] {
        let store = cluster(2, &[2, 3]);
        set_status(&store, 2, |status| _ = status.details.insert(detail.into(), String::new()));
        assert!(!accepts_traffic(&store.view(), NodeId(2)));
        assert_eq!(decide(&store, &sessions([0, 0])), (3, Some(2)));
        assert_eq!(store.view().audit().last().unwrap().payload["reason"], "unhealthy");
    }
}

#[test]
fn a_node_that_was_recently_unreachable_is_chosen_last() {
    let store = cluster(2, &[1, 2, 3]);
    set_status(&store, 1, |status| status.short_silences = ShortOutages::default().incremented(store.view().now_ms()));
    assert_eq!(decide(&store, &sessions([3, 0])), (3, None));
}

#[test]
fn public_addresses_replace_private_ones_and_a_floating_ip_belongs_to_no_node() {
    let store = cluster(1, &[1]);
    let published = || Vec::from_iter(dns_addresses(&store.view()).iter().map(|(ip, node)| format!("{ip}@{}", node.0)));
    assert_eq!(published(), ["192.0.2.1@1", "192.0.2.2@2", "192.0.2.3@3"]);
    let (mut a, mut b) = (ready_node(1, "a").node, ready_node(2, "b").node);
    a.public_addresses = [ADDRESS.parse().unwrap(), [203, 0, 113, 1].into(), [203, 0, 113, 9].into()].into();
    b.public_addresses = [[203, 0, 113, 2].into()].into();
    a.public_names = ["127.0.0.1", "100.64.0.1", "198.51.100.9"].map(|name| PublicName::new(name).unwrap()).into();
    b.public_names =
        ["b.example", "198.51.100.2", "198.51.100.9", "2001:db8::2"].map(|name| PublicName::new(name).unwrap()).into();
    store.write(|transaction| _ = transaction.put(a).put(b)).unwrap();
    assert_eq!(published(), ["198.51.100.2@2", "203.0.113.1@1", "2001:db8::2@2"]);
}
