//! Tests which addresses are published as nodes fail and return.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use jaco_state::Store;
use jaco_testkit::ready_node;
use jaco_types::NodeState::{Down, Joining, Ready, Unreachable};
use jaco_types::{Node, NodeState, NodeStatus, PublicName};
use tokio::time::Instant;

use super::{ALL, Cluster, FIRST_TWO, joined};
use crate::dns::plan::Health;

struct Leader {
    cluster: Cluster,
    health: Health,
    published: BTreeSet<IpAddr>,
    start: Instant,
}

impl Leader {
    fn new(cluster: Cluster) -> Leader {
        let mut leader =
            Leader { cluster, health: Health::default(), published: BTreeSet::new(), start: Instant::now() };
        leader.at(0);
        leader
    }

    /// Publishes the plan for this second, and returns it.
    fn at(&mut self, second: u64) -> String {
        let now = self.start + Duration::from_secs(second);
        self.published = self.health.plan(&self.cluster.store.view(), &self.published, now);
        joined(&self.published)
    }

    /// Each step is a second, a node and its state from then on, and the expected addresses.
    #[track_caller]
    fn expect(&mut self, steps: &[(u64, u64, NodeState, &str)]) {
        for &(second, node, state, addresses) in steps {
            self.cluster.set_state(node, state);
            assert_eq!(self.at(second), addresses, "at {second} s");
        }
    }
}

#[test]
fn a_dead_node_is_removed_after_five_seconds_and_returns_after_thirty() {
    let mut leader = Leader::new(Cluster::new());
    leader.expect(&[(10, 3, Unreachable, ALL), (14, 3, Down, ALL), (15, 3, Down, FIRST_TWO)]);
    leader.expect(&[(20, 3, Ready, FIRST_TWO), (49, 3, Ready, FIRST_TWO), (50, 3, Ready, ALL)]);
}

#[test]
fn a_daemon_restart_changes_nothing() {
    Leader::new(Cluster::new()).expect(&[
        (1, 3, Unreachable, ALL),
        (4, 3, Joining, ALL),
        (5, 3, Ready, ALL),
        (9, 3, Ready, ALL),
    ]);
}

#[test]
fn a_flapping_node_stays_out() {
    let mut leader = Leader::new(Cluster::new());
    leader.expect(&[(1, 3, Unreachable, ALL), (6, 3, Unreachable, FIRST_TWO)]);
    for second in (10..200).step_by(30) {
        leader.expect(&[(second, 3, Ready, FIRST_TWO), (second + 28, 3, Ready, FIRST_TWO)]);
        leader.expect(&[(second + 29, 3, Unreachable, FIRST_TWO)]);
    }
}

#[test]
fn a_drained_or_removed_node_is_removed_at_once() {
    let mut leader = Leader::new(Cluster::new());
    leader.cluster.drain(3);
    assert_eq!(leader.at(0), FIRST_TWO);
    let key = ready_node(2, "b").node.id.to_string();
    leader.cluster.store.write(|transaction| _ = transaction.delete::<Node>(&key).delete::<NodeStatus>(&key)).unwrap();
    assert_eq!(leader.at(0), "192.0.2.1");
}

#[test]
fn the_last_addresses_stay_until_any_node_can_replace_them() {
    let mut leader = Leader::new(Cluster::new());
    leader.expect(&[(1, 3, Down, ALL), (6, 1, Down, FIRST_TWO), (6, 2, Down, FIRST_TWO), (900, 2, Down, FIRST_TWO)]);
    leader.expect(&[(901, 3, Ready, "192.0.2.3")]);
}

#[test]
fn an_address_family_stays_while_a_node_is_configured_with_it() {
    let cluster = Cluster::new();
    let with_names = |id, hostname, names: &[&str]| Node {
        public_names: names.iter().map(|name| PublicName::new(*name).unwrap()).collect(),
        ..ready_node(id, hostname).node
    };
    cluster.put(with_names(1, "a", &["198.51.100.1"]));
    cluster.put(with_names(2, "b", &["198.51.100.2", "2001:db8::2"]));
    let mut leader = Leader::new(cluster);
    leader.expect(&[(1, 2, Down, "198.51.100.1 198.51.100.2 2001:db8::2"), (6, 2, Down, "198.51.100.1 2001:db8::2")]);
    leader.cluster.put(with_names(2, "b", &["198.51.100.2"]));
    assert_eq!(leader.at(7), "198.51.100.1");
}
