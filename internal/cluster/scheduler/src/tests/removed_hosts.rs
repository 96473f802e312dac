//! Tests which replica gets which volume copy when a host is removed from `hosts` or added again.

use super::copies::{assert_waits, deploy, placed, shop};
use super::*;

/// Returns a database with one replica on each of these hosts.
fn pinned(names: &[&str]) -> DeploymentSpec {
    shop([("db", with_placement(with_volume(service(names.len() as u32)), hosts(names)))])
}

#[test]
fn removing_a_host_from_the_list_keeps_the_copies_of_the_other_hosts() {
    for is_dead in [false, true] {
        let world = World::current(&["a", "b"]);
        deploy(&world, pinned(&["a", "b"]));
        if is_dead {
            world.set_node("a", NodeState::Down);
        }
        world.apply(pinned(&["b"]));
        world.plan_once();
        assert_ne!(world.reason("shop").as_deref(), Some("data_missing"));
        world.plan_all();
        assert!(placed(&world).is_empty(), "the replica that ends on b may still write");
        world.settle();
        assert_eq!(placed(&world), ["db b"]);
        world.set_node("a", NodeState::Ready);
        deploy(&world, pinned(&["a", "b"]));
        assert_eq!(placed(&world), ["db b", "db a"], "each host has its copy again");
    }
}

#[test]
fn a_host_that_is_listed_again_before_its_replica_has_left_keeps_it() {
    let world = World::current(&["a", "b"]);
    deploy(&world, pinned(&["a", "b"]));
    world.set_node("b", NodeState::Unreachable);
    deploy(&world, pinned(&["b"]));
    assert_eq!(placed(&world), ["db a"], "it serves until b can take it");
    world.set_node("b", NodeState::Ready);
    deploy(&world, pinned(&["a", "b"]));
    let mut changed = pinned(&["a", "b"]);
    changed.services.values_mut().for_each(|db| db.container.image = "db:2".to_owned());
    deploy(&world, changed);
    assert_eq!((world.reason("shop"), world.deployment("shop").status), (None, DeploymentStatus::Active));
    assert_eq!(placed(&world), ["db a", "db b"]);
}

#[test]
fn a_replica_waits_for_its_data_if_the_replica_that_ends_frees_no_host() {
    let world = World::current(&["a", "b"]);
    deploy(&world, shop([("db", with_volume(service(4)))]));
    assert_eq!(placed(&world), ["db a", "db b", "db a", "db b"]);
    world.add_node("c");
    deploy(&world, pinned(&["b", "c"]));
    assert!(!placed(&world).contains(&"db c".to_owned()), "it must not start with an empty volume");
    assert_waits(&world, "shop/data is on a, which is not in the service's `hosts`");
}

#[test]
fn a_global_replica_that_ends_keeps_no_pinned_one_from_its_data() {
    let world = World::current(&["a", "b", "c"]);
    deploy(&world, shop([("db", with_placement(with_volume(service(1)), hosts(&["b"])))]));
    deploy(&world, shop([("db", with_placement(with_volume(service(1)), Placement::Global))]));
    world.apply(shop([("db", with_placement(with_volume(service(1)), hosts(&["a", "b", "c"])))]));
    world.plan_all();
    assert!(placed(&world).is_empty(), "the global replica on b may still write");
    world.settle();
    assert_eq!(placed(&world), ["db b"]);
}

#[test]
fn an_apply_knows_which_replica_its_data_keeps_on_a_removed_host() {
    let world = World::current(&["a", "b", "c"]);
    deploy(&world, pinned(&["a", "b"]));
    for (hosts, replica, is_kept) in
        [(&["b", "c"][..], "shop-db-0", true), (&["b"], "shop-db-0", false), (&["a"], "shop-db-1", false)]
    {
        assert_eq!(
            crate::is_pinned_by_data(&world.view(), &pinned(hosts), &world.replica(replica)),
            is_kept,
            "{hosts:?}"
        );
    }
}

#[test]
fn the_advice_names_the_node_if_several_have_a_copy() {
    let world = World::current(&["a", "b", "c"]);
    deploy(&world, pinned(&["a", "b"]));
    deploy(&world, pinned(&["b", "c"]));
    assert_waits(&world, "`jaco volume move shop/data NODE --node a`");
    assert_waits(&world, "`jaco volume start-empty shop/data --node a`");
}
