use jaco_testkit::{deployment_spec, ready_node};
use jaco_types::{
    ENGINE_DETAIL, EVICTED_DETAIL, NodeId, NodeState, NodeStatus, ReplicaDesired, ReplicaObserved, ReplicaState,
};

use super::*;
use crate::local::LocalState;
use crate::testing::{TestCluster, service};

/// The container of `shop-front-0`, in a cluster with three replicas of `app` on three nodes and one replica of `db`.
struct Front {
    cluster: TestCluster,
    resolved: ResolvedAddresses,
}

impl Front {
    fn new() -> Self {
        let cluster = TestCluster::new(3, "10.244.0.0/16");
        let services = [("app", service(3, "{}")), ("db", service(1, "{}")), ("front", service(3, "{}"))];
        cluster.run(deployment_spec("shop", services));
        let front = Front { cluster, resolved: ResolvedAddresses::default() };
        front.cluster.put(ReplicaObserved { container_id: Some("c0".to_owned()), ..front.observed("shop-front-0") });
        front
    }

    fn with_client<T>(&mut self, work: impl FnOnce(&mut ResolvedAddresses, &Client) -> T) -> T {
        let names = self.cluster.world(&Default::default()).names;
        work(&mut self.resolved, names.client(self.cluster.address("shop-front-0")).unwrap().0)
    }

    fn lookup(&mut self, name: &str) -> bool {
        self.with_client(|resolved, client| resolved.record(client, name, &client.resolve(name).unwrap()))
    }

    fn redirects(&mut self) -> Redirects {
        self.with_client(|resolved, client| resolved.redirects(client))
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
fn each_address_redirects_to_its_replicas_replacement_after_any_rollout() {
    let mut front = Front::new();
    assert!(front.lookup("app") && !front.lookup("app") && !front.lookup("app.shop"));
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
fn another_replica_substitutes_after_a_crash_scale_down_or_node_failure() {
    let mut front = Front::new();
    front.lookup("app");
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
fn peer_on_an_unresponsive_node_is_not_redirected() {
    let mut front = Front::new();
    front.lookup("front");
    let (details, short_silences) = Default::default();
    front.cluster.put(NodeStatus { id: NodeId(2), state: NodeState::Unreachable, details, short_silences });
    assert_eq!(front.redirects(), Redirects::new());
}

#[test]
fn no_replica_substitutes_for_a_peer_or_an_individually_resolved_replica() {
    let mut front = Front::new();
    for name in ["front", "app", "1.app", "app"] {
        front.lookup(name);
    }
    front.fail("shop-front-1");
    front.fail("shop-app-1");
    assert_eq!(front.redirects(), Redirects::new());
    let (before, after) = front.replace("shop-front-2");
    assert_eq!(front.redirects(), Redirects::from([(before, Redirect::To(after))]));
}

#[test]
fn reused_address_reaches_another_service_only_after_it_is_resolved_again() {
    let mut front = Front::new();
    front.lookup("db");
    let (resolved, successor) = front.replace("shop-db-0");
    front.replace_at("shop-app-0", resolved);
    assert_eq!(front.redirects(), Redirects::from([(resolved, Redirect::To(successor))]));
    assert!(misroutes(&front.redirects(), &[resolved]) && !misroutes(&front.redirects(), &[resolved, successor]));
    front.fail("shop-db-0");
    assert_eq!(front.redirects(), Redirects::from([(resolved, Redirect::Nowhere)]));
    front.lookup("app");
    assert_eq!(front.redirects(), Redirects::new());
}

#[test]
fn resolved_addresses_survive_a_restart_and_are_assumed_without_their_file() {
    let (mut front, dir) = (Front::new(), tempfile::tempdir().unwrap());
    let path = dir.path().join("network/held.json");
    assert_eq!(file::read::<ResolvedAddresses>(&path), None);
    front.with_client(|resolved, client| resolved.assume_all_resolved(client));
    file::write(&path, &front.resolved).unwrap();
    front.resolved = file::read::<ResolvedAddresses>(&path).unwrap();
    let (before, after) = front.replace("shop-db-0");
    assert_eq!(front.redirects(), Redirects::from([(before, Redirect::To(after))]));
    assert!(front.resolved.retain(|_| false) && front.redirects().is_empty());
}

#[test]
fn connections_are_reset_when_their_node_is_lost_or_their_replica_is_replaced() {
    let mut front = Front::new();
    front.lookup("app");
    let node = front.observed("shop-app-1").node;
    let old = front.cluster.address("shop-app-1");
    let is_lost = |front: &Front, has_responded| {
        let names =
            front.cluster.world(&LocalState { pings: [(node, has_responded)].into(), ..LocalState::default() }).names;
        let client = names.client(front.cluster.address("shop-front-0")).unwrap().0;
        let is_in_dns = client.resolve("shop-app-1").unwrap().iter().any(|target| target.address == old);
        let lost = lost_addresses(&names, client, front.resolved.redirects(client).into_keys());
        let is_lost = lost.iter().any(|range| range.contains(&old));
        assert_ne!(is_lost, is_in_dns, "name and connections go together");
        is_lost
    };
    front.cluster.set_state(node.0, NodeState::Unreachable);
    assert!(!is_lost(&front, false), "a short interruption");
    front.cluster.set_state(node.0, NodeState::Down);
    assert!(is_lost(&front, false));
    let names = front.cluster.world(&LocalState::default()).names;
    assert!(names.lost.is_empty() && names.abandoned.is_empty(), "this daemon has just started");
    assert!(!is_lost(&front, true), "only its daemon is silent");
    front.fail("shop-app-1");
    assert!(is_lost(&front, true), "the store no longer has that container");
}

#[test]
fn connections_to_a_replaced_local_container_are_reset_if_docker_cannot_stop_it() {
    let mut front = Front::new();
    front.lookup("app");
    assert_eq!(front.observed("shop-app-0").node, front.observed("shop-front-0").node);
    let (old, _) = front.replace("shop-app-0");
    let lost_with = |details: &[&str]| {
        let details = details.iter().map(|key| ((*key).to_owned(), String::new())).collect();
        front.cluster.put(NodeStatus { details, ..ready_node(1, "n").status });
        let names = front.cluster.world(&LocalState::default()).names;
        let client = names.client(front.cluster.address("shop-front-0")).unwrap().0;
        Vec::from_iter(lost_addresses(&names, client, front.resolved.redirects(client).into_keys()))
    };
    assert_eq!(lost_with(&[ENGINE_DETAIL]), [], "a short restart of the engine");
    assert_eq!(lost_with(&[EVICTED_DETAIL]), [], "the engine stops it gracefully");
    assert_eq!(lost_with(&[ENGINE_DETAIL, EVICTED_DETAIL]), [old.into()]);
}
