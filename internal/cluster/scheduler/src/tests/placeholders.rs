//! Tests per-replica volumes, whose names contain placeholders.

use super::copies::{assert_waits, choose, deploy, placed, shop};
use super::moves::operate;
use super::*;

fn per_replica(replicas: u32) -> DeploymentSpec {
    let mut spec = shop([("db", with_volume(service(replicas)))]);
    spec.volumes.get_mut(&VolumeName::new("data").unwrap()).unwrap().literal_name = Some("db-{{.Task.Slot}}".into());
    spec
}

/// Returns a copy choice for the first replica's volume.
fn choice(take: Option<&str>) -> intent::CopyChoice {
    let take =
        take.map(|host| VolumeCopy::new("db-1".to_owned(), node_id(host), deployment("shop"), "db-1".to_owned()));
    intent::CopyChoice { volume: "db-1".to_owned(), selected: take, instead_of: None, absent_on: Default::default() }
}

#[test]
fn each_replica_finds_its_volume_by_the_record_and_waits_when_that_is_lost() {
    for (take, expected) in [(Some("b"), ["db b", "db b"]), (None, ["db c", "db b"])] {
        let world = World::current(&["a", "b", "c"]);
        deploy(&world, per_replica(2));
        assert!(world.view().get::<RevisionCounter>("shop").unwrap().data_nodes.is_empty());
        deploy(&world, per_replica(0));
        world.remove_node("a");
        deploy(&world, per_replica(2));
        assert_waits(&world, "shop/db-1 was on");
        assert_eq!(placed(&world), ["db b"]);
        choose(&world, &choice(take)).unwrap();
        assert_eq!(placed(&world), expected);
    }
}

#[test]
fn a_volume_that_only_an_earlier_version_has_remembered_is_waited_for() {
    let world = World::new(&["a", "b"]);
    deploy(&world, per_replica(1));
    deploy(&world, per_replica(0));
    world.remove_node("a");
    world.put(ClusterMeta { feature_level: ClusterMeta::ONE_SHOTS_LEVEL, ..cluster_meta() });
    deploy(&world, per_replica(1));
    assert_waits(&world, "shop/db-1 was on");
    choose(&world, &choice(None)).unwrap();
    assert_eq!(placed(&world), ["db b"]);
}

#[test]
fn a_copy_that_a_forced_drain_has_left_does_not_stand_in_for_a_lost_one() {
    let world = World::current(&["a", "b", "c"]);
    deploy(&world, per_replica(1));
    operate(&world, "a", NodeOperationKind::Drain, true);
    world.settle();
    assert_eq!(placed(&world), ["db b"]);
    assert!(world.view().is_superseded("db-1", node_id("a")));
    world.remove_node("b");
    assert_waits(&world, "shop/db-1 was on");
}

#[test]
fn a_replica_avoids_its_outdated_copies_and_reports_if_no_other_node_is_left() {
    let world = World::current(&["a", "b", "c"]);
    deploy(&world, per_replica(1));
    for (drained, next) in [("a", "db b"), ("b", "db c")] {
        operate(&world, drained, NodeOperationKind::Drain, true);
        world.settle();
        assert_eq!(placed(&world), [next]);
        world.commit(intent::uncordon(&world.view(), &host(drained), "local").unwrap()).unwrap();
        world.report_ready(drained);
    }
    world.remove_node("c");
    choose(&world, &choice(None)).unwrap();
    assert_waits(&world, "has an outdated or diverged copy of volume shop/db-1");
}

fn per_node(service: ServiceSpec) -> DeploymentSpec {
    let mut spec = shop([("db", with_volume(service))]);
    spec.volumes.get_mut(&VolumeName::new("data").unwrap()).unwrap().literal_name =
        Some("db-{{.Node.Hostname}}".into());
    spec
}

#[test]
fn a_volume_that_is_named_after_its_node_is_waited_for_and_replaced_by_that_of_another_node() {
    let world = World::current(&["a", "b", "c"]);
    deploy(&world, per_node(service(1)));
    assert!(world.view().get::<RevisionCounter>("shop").unwrap().data_nodes.is_empty());
    world.remove_node("a");
    assert_waits(&world, "shop/db-a was on a");
    let take = Some(VolumeCopy::new("db-c".to_owned(), node_id("c"), deployment("shop"), "db-c".to_owned()));
    choose(&world, &intent::CopyChoice { volume: "db-c".to_owned(), selected: take, ..choice(None) }).unwrap();
    assert_eq!(placed(&world), ["db c"]);
}

#[test]
fn the_other_hosts_keep_their_volumes_when_one_is_removed() {
    let world = World::current(&["a", "b", "c"]);
    deploy(&world, per_node(with_placement(service(3), hosts(&["a", "b", "c"]))));
    deploy(&world, per_node(with_placement(service(2), hosts(&["b", "c"]))));
    assert_eq!(placed(&world), ["db c", "db b"]);
}

#[test]
fn the_status_warns_about_a_second_copy_of_a_replicas_volume() {
    let world = World::current(&["a", "b"]);
    deploy(&world, per_replica(1));
    world.put(VolumeCopy { is_written: true, ..choice(Some("b")).selected.unwrap() });
    let question = crate::unassigned_copy_warning(&world.view(), &per_replica(1)).unwrap();
    assert!(question.starts_with("shop/db-1 is in use on a, but b also has data"), "{question}");
}

fn written(volume: &str, host: &str) -> VolumeCopy {
    VolumeCopy {
        is_written: true,
        ..VolumeCopy::new(volume.to_owned(), node_id(host), deployment("shop"), volume.to_owned())
    }
}

#[test]
fn a_forced_drain_of_a_dead_node_avoids_an_unassigned_copy() {
    let world = World::current(&["a", "b", "c"]);
    deploy(&world, per_node(service(1)));
    world.put(written("db-b", "b"));
    world.set_node("a", NodeState::Down);
    operate(&world, "a", NodeOperationKind::Drain, true);
    world.settle();
    assert_eq!(placed(&world), ["db c"]);
}

#[test]
fn a_replica_with_only_outdated_copies_reports_that_and_can_reuse_its_own() {
    let world = World::current(&["a", "b", "c"]);
    world.put(written("db-b", "b").superseded());
    world.apply(per_node(with_placement(service(2), hosts(&["a", "b"]))));
    assert_waits(&world, "has an outdated or diverged copy of volume shop/db-b");
    choose(
        &world,
        &intent::CopyChoice { volume: "db-b".to_owned(), selected: Some(written("db-b", "b")), ..choice(None) },
    )
    .unwrap();
    assert_eq!(placed(&world), ["db a", "db b"]);
    assert!(!world.view().is_superseded("db-a", node_id("a")), "the other replica has lost its volume");
}

#[test]
fn no_move_is_advised_for_a_volume_with_placeholders() {
    let world = World::current(&["a", "b"]);
    deploy(&world, per_node(service(1)));
    world.apply(per_node(with_placement(service(1), hosts(&["b"]))));
    assert_waits(&world, "back it up with `jaco volume backup shop/db-a FILE`");
}

#[test]
fn sharing_a_per_node_volume_warns_and_abandoning_it_needs_confirmation() {
    let (world, mut apart) = (World::current(&["a", "b"]), service(2));
    apart.node_rules.max_replicas_per_node = Some(1);
    let warnings = [per_node(service(2)), per_node(apart), per_replica(2)];
    assert_eq!(warnings.map(|spec| crate::shared_data_warnings(&world.view(), &spec).len()), [1, 0, 0]);
    deploy(&world, per_node(service(2)));
    operate(&world, "b", NodeOperationKind::Drain, true);
    world.settle();
    world.commit(intent::uncordon(&world.view(), &host("b"), "local").unwrap()).unwrap();
    world.report_ready("b");
    let back = intent::CopyChoice { volume: "db-b".to_owned(), selected: Some(written("db-b", "b")), ..choice(None) };
    assert_eq!(choose(&world, &back), Err(ErrorCode::Usage));
}

#[test]
fn each_replica_of_a_lost_node_names_its_own_volume() {
    let world = World::current(&["a"]);
    deploy(&world, per_replica(2));
    world.remove_node("a");
    let why = crate::lost_data(&world.view(), &world.replica("shop-db-1")).unwrap();
    assert!(why.contains("`jaco volume start-empty shop/db-2`"), "{why}");
}
