use jaco_testkit::{deployment_spec, ready_node};
use jaco_types::{
    ENGINE_DETAIL, EVICTED_DETAIL, NodeId, NodeState, NodeStatus, ReplicaDesired, ReplicaObserved, ReplicaState,
};

use super::*;
use crate::local::Local;
use crate::testing::{TestCluster, service};

/// The container of `shop-front-0`, in a cluster with three replicas of `app` on three nodes and one replica of `db`.
struct Front {
    cluster: TestCluster,
    held: HeldAddresses,
}

impl Front {
    fn new() -> Self {
        let cluster = TestCluster::new(3, "10.244.0.0/16");
        let services = [("app", service(3, "{}")), ("db", service(1, "{}")), ("front", service(3, "{}"))];
        cluster.run(deployment_spec("shop", services));
        let front = Front { cluster, held: HeldAddresses::default() };
        front.cluster.put(ReplicaObserved { container_id: Some("c0".to_owned()), ..front.observed("shop-front-0") });
        front
    }

    fn with_client<T>(&mut self, work: impl FnOnce(&mut HeldAddresses, &Client) -> T) -> T {
        let names = self.cluster.world(&Default::default()).names;
        work(&mut self.held, names.client(self.cluster.address("shop-front-0")).unwrap().0)
    }

    fn ask(&mut self, name: &str) -> bool {
        self.with_client(|held, client| held.note(client, name, &client.resolve(name).unwrap()))
    }

    fn redirects(&mut self) -> Redirects {
        self.with_client(|held, client| held.redirects(client))
    }

    fn observed(&self, replica: &str) -> ReplicaObserved {
        self.cluster.view().get::<ReplicaObserved>(replica).unwrap().clone()
    }

    /// Gives a replica a container with this address, and returns the previous address.
    fn replace_at(&self, replica: &str, address: Ipv4Addr) -> Ipv4Addr {
        let (before, mut observed) = (self.cluster.address(replica), self.observed(replica));
        observed.endpoints[0].address = address.into();
        self.cluster.put(observed);
        before
    }

    /// Like `replace_at`, but with a free address. Returns the old and the new address.
    fn replace(&self, replica: &str) -> (Ipv4Addr, Ipv4Addr) {
        let next = Ipv4Addr::from(u32::from(self.cluster.address(replica)) + 16);
        (self.replace_at(replica, next), next)
    }

    fn fail(&self, replica: &str) -> Ipv4Addr {
        let address = self.cluster.address(replica);
        self.cluster.put(ReplicaObserved { state: ReplicaState::Failed, endpoints: vec![], ..self.observed(replica) });
        address
    }
}

#[test]
fn after_any_number_of_rollouts_each_address_leads_to_the_successor_of_its_replica() {
    let mut front = Front::new();
    assert!(front.ask("app") && !front.ask("app") && !front.ask("app.shop"));
    assert_eq!(front.redirects(), Redirects::new());
    let replicas = ["shop-app-0", "shop-app-1", "shop-app-2"];
    let first = replicas.map(|replica| front.cluster.address(replica));
    front.replace("shop-db-0");
    for _ in 0..2 {
        let newest = replicas.map(|replica| Redirect::To(front.replace(replica).1));
        assert_eq!(front.redirects(), first.into_iter().zip(newest).collect(), "and none of db, which it never got");
    }
    front.replace_at("shop-app-0", first[0]);
    assert!(!front.redirects().contains_key(&first[0]), "the replica has it again");
}

#[test]
fn another_replica_stands_in_after_a_crash_a_scale_down_and_the_death_of_a_node() {
    let mut front = Front::new();
    front.ask("app");
    let [kept, crashed, removed] = ["shop-app-0", "shop-app-1", "shop-app-2"].map(|id| front.cluster.address(id));
    let running = front.observed("shop-app-1");
    front.fail("shop-app-1");
    front.cluster.write(|transaction| transaction.delete::<ReplicaDesired>("shop-app-2".to_owned()));
    let expected = Redirects::from([(crashed, Redirect::To(kept)), (removed, Redirect::To(kept))]);
    assert_eq!(front.redirects(), expected);
    front.cluster.put(running);
    assert!(!front.redirects().contains_key(&crashed));
    let (details, short_silences) = Default::default();
    front.cluster.put(NodeStatus { id: NodeId(2), state: NodeState::Unreachable, details, short_silences });
    assert_eq!(front.redirects(), expected);
}

#[test]
fn a_peer_on_a_silent_node_is_still_reached() {
    let mut front = Front::new();
    front.ask("front");
    let (details, short_silences) = Default::default();
    front.cluster.put(NodeStatus { id: NodeId(2), state: NodeState::Unreachable, details, short_silences });
    assert_eq!(front.redirects(), Redirects::new());
}

#[test]
fn no_other_replica_stands_in_for_a_peer_or_for_one_that_was_asked_for() {
    let mut front = Front::new();
    for name in ["front", "app", "1.app", "app"] {
        front.ask(name);
    }
    front.fail("shop-front-1");
    front.fail("shop-app-1");
    assert_eq!(front.redirects(), Redirects::new());
    let (before, after) = front.replace("shop-front-2");
    assert_eq!(front.redirects(), Redirects::from([(before, Redirect::To(after))]));
}

#[test]
fn an_address_never_leads_to_another_service_until_the_container_has_got_it_for_that() {
    let mut front = Front::new();
    front.ask("db");
    let (held, successor) = front.replace("shop-db-0");
    front.replace_at("shop-app-0", held);
    assert_eq!(front.redirects(), Redirects::from([(held, Redirect::To(successor))]));
    assert!(mislead(&front.redirects(), &[held]) && !mislead(&front.redirects(), &[held, successor]));
    front.fail("shop-db-0");
    assert_eq!(front.redirects(), Redirects::from([(held, Redirect::Nowhere)]));
    front.ask("app");
    assert_eq!(front.redirects(), Redirects::new());
}

#[test]
fn held_addresses_outlive_the_daemon_and_without_their_file_all_count_as_held() {
    let (mut front, folder) = (Front::new(), tempfile::tempdir().unwrap());
    let path = folder.path().join("network/held.json");
    assert_eq!(file::read::<HeldAddresses>(&path), None);
    front.with_client(|held, client| held.suppose_all(client));
    file::write(&path, &front.held).unwrap();
    front.held = file::read::<HeldAddresses>(&path).unwrap();
    let (before, after) = front.replace("shop-db-0");
    assert_eq!(front.redirects(), Redirects::from([(before, Redirect::To(after))]));
    assert!(front.held.retain(|_| false) && front.redirects().is_empty());
}

#[test]
fn connections_end_when_their_node_is_lost_or_their_replica_has_been_replaced() {
    let mut front = Front::new();
    front.ask("app");
    let node = front.observed("shop-app-1").node;
    let old = front.cluster.address("shop-app-1");
    let is_lost = |front: &Front, has_answered| {
        let names = front.cluster.world(&Local { echoes: [(node, has_answered)].into(), ..Local::default() }).names;
        let client = names.client(front.cluster.address("shop-front-0")).unwrap().0;
        let is_named = client.resolve("shop-app-1").unwrap().iter().any(|target| target.address == old);
        let lost = lost_addresses(&names, client, front.held.redirects(client).into_keys());
        let is_lost = lost.iter().any(|range| range.contains(&old));
        assert_ne!(is_lost, is_named, "name and connections go together");
        is_lost
    };
    front.cluster.set_state(node.0, NodeState::Unreachable);
    assert!(!is_lost(&front, false), "a short interruption");
    front.cluster.set_state(node.0, NodeState::Down);
    assert!(is_lost(&front, false));
    let names = front.cluster.world(&Local::default()).names;
    assert!(names.lost.is_empty() && names.abandoned.is_empty(), "this daemon has just started");
    assert!(!is_lost(&front, true), "only its daemon is silent");
    front.fail("shop-app-1");
    assert!(is_lost(&front, true), "the store no longer has that container");
}

#[test]
fn connections_to_a_replaced_neighbour_end_if_the_engine_cannot_stop_it() {
    let mut front = Front::new();
    front.ask("app");
    assert_eq!(front.observed("shop-app-0").node, front.observed("shop-front-0").node);
    let (old, _) = front.replace("shop-app-0");
    let lost_with = |details: &[&str]| {
        let details = details.iter().map(|key| ((*key).to_owned(), String::new())).collect();
        front.cluster.put(NodeStatus { details, ..ready_node(1, "n").status });
        let names = front.cluster.world(&Local::default()).names;
        let client = names.client(front.cluster.address("shop-front-0")).unwrap().0;
        Vec::from_iter(lost_addresses(&names, client, front.held.redirects(client).into_keys()))
    };
    assert_eq!(lost_with(&[ENGINE_DETAIL]), [], "a short restart of the engine");
    assert_eq!(lost_with(&[EVICTED_DETAIL]), [], "the engine stops it gracefully");
    assert_eq!(lost_with(&[ENGINE_DETAIL, EVICTED_DETAIL]), [old.into()]);
}
