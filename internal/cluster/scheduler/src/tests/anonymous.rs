//! Tests that replicas are placed according to the records of their anonymous volumes and modified project files.

use intent::{CopyChoice, VolumeMove};

use super::copies::{VOLUME, assert_waits, choose, deploy, placed, shop};
use super::moves::operate;
use super::*;

/// Returns the record that a node writes for a service's first replica. `digit` determines its name.
pub(super) fn reported(digit: usize, host: &str, service: &str, path: &str) -> VolumeCopy {
    let data = if path.starts_with('.') { OwnedData::File } else { OwnedData::AnonymousVolume };
    let owner =
        DataOwner { service: service_name(service), index: ReplicaIndex::Index(0).into(), data: data(path.to_owned()) };
    let copy = VolumeCopy::unnamed(format!("{digit:064}"), node_id(host), deployment("shop"), owner);
    VolumeCopy { is_written: true, ..copy.attached() }
}

fn choice(of: &VolumeCopy, take: Option<&str>) -> CopyChoice {
    let take =
        take.map(|host| VolumeCopy::new(of.volume.clone(), node_id(host), deployment("shop"), of.source.clone()));
    CopyChoice { volume: of.volume.clone(), selected: take, instead_of: None, absent_on: Default::default() }
}

pub(super) fn with_file(mut service: ServiceSpec) -> ServiceSpec {
    let file = ProjectMount { source: "./app.db".into(), target: "/app.db".into(), read_only: false, content: None };
    service.container.mounts.push(Mount::Project(file));
    service
}

/// Returns a cluster in which the service `db` runs on `c`, which the scheduler would choose last, and has data at this
/// path.
fn running(db: ServiceSpec, path: &str) -> (World, VolumeCopy) {
    let world = World::current(&["a", "b", "c"]);
    deploy(&world, shop([("db", with_placement(db.clone(), hosts(&["c"])))]));
    let copy = reported(1, "c", "db", path);
    world.put(copy.clone());
    deploy(&world, shop([("db", db)]));
    assert_eq!(placed(&world), ["db c"]);
    (world, copy)
}

#[test]
fn a_replica_returns_to_its_anonymous_volume_after_scaling_and_after_a_rename() {
    let (world, _) = running(service(1), "/data");
    for (between, runs) in
        [(shop([("db", service(0))]), vec![]), (shop([("postgres", service(1))]), vec!["postgres a"])]
    {
        deploy(&world, between);
        assert_eq!(placed(&world), runs);
        deploy(&world, shop([("db", service(1))]));
        assert_eq!(placed(&world), ["db c"]);
    }
}

#[test]
fn a_renamed_service_goes_to_its_file_once_its_predecessor_has_stopped() {
    let (world, file) = running(with_file(service(1)), "./app.db");
    // The file is modified only on shutdown.
    world.commit(Transaction::new("test").delete::<VolumeCopy>(file.key()).clone()).unwrap();
    world.apply(shop([("app", with_file(service(1)))]));
    world.plan_all();
    assert_eq!(placed(&world), [""; 0]);
    world.put(file);
    world.settle();
    assert_eq!(placed(&world), ["app c"]);
}

#[test]
fn a_service_that_gets_its_old_name_back_inherits_what_was_written_after_it_started_empty() {
    let (world, file) = running(with_file(service(1)), "./app.db");
    world.put(VolumeCopy { is_written: false, ..file });
    deploy(&world, shop([("app", with_placement(with_file(service(1)), hosts(&["b"])))]));
    assert_eq!(world.view().count::<VolumeCopy>(), 0);
    world.put(reported(2, "b", "app", "./app.db"));
    deploy(&world, shop([("db", with_file(service(1)))]));
    assert_eq!(placed(&world), ["db b"]);
}

#[test]
fn a_service_that_starts_empty_does_not_inherit_the_file_of_a_removed_one() {
    let (world, file) = running(with_file(service(1)), "./app.db");
    world.put(reported(2, "b", "worker", "./app.db"));
    choose(&world, &CopyChoice { absent_on: [node_id("c")].into(), ..choice(&file, None) }).unwrap();
    deploy(&world, shop([("db", with_file(service(0)))]));
    deploy(&world, shop([("db", with_file(service(1)))]));
    assert_ne!(placed(&world), ["db b"]);
}

#[test]
fn a_replica_waits_for_a_lost_anonymous_volume_unless_that_was_empty() {
    let (world, copy) = running(service(1), "/data");
    world.remove_node("c");
    assert_waits(&world, "has left the cluster; restore it with `jaco volume restore shop/db-0:/data");
    choose(&world, &choice(&copy, Some("b"))).unwrap();
    assert_eq!(placed(&world), ["db b"]);
    world.put(VolumeCopy { is_written: false, ..reported(1, "b", "db", "/data") });
    world.remove_node("b");
    world.settle();
    assert_eq!(placed(&world), ["db a"]);
}

#[test]
fn a_move_takes_the_named_and_the_anonymous_volumes_of_a_service_together() {
    let (world, copy) = running(with_volume(service(1)), "/cache");
    for (volume, from, to) in [(copy.volume.as_str(), "c", "b"), (VOLUME, "b", "a")] {
        let planned = VolumeMove::plan(&world.view(), volume, node_id(from), &node(to)).unwrap();
        assert_eq!(Vec::from_iter(&planned.volumes), [&copy.volume, VOLUME]);
        world.commit(planned.transaction(&world.view(), "local")).unwrap();
        world.settle();
        assert_eq!(placed(&world), [format!("db {to}")]);
    }
}

#[test]
fn the_volume_that_a_forced_drain_has_left_can_take_the_place_of_its_successor() {
    let (world, first) = running(service(1), "/data");
    operate(&world, "c", NodeOperationKind::Drain, true);
    world.settle();
    assert_eq!(placed(&world), ["db a"]);
    let second = reported(2, "a", "db", "/data");
    world.put(second.clone());
    world.commit(Transaction::new("test").delete::<NodeOperation>(node_id("c").to_string()).clone()).unwrap();
    world.report_ready("c");
    let are_outdated =
        || [&first, &second].map(|copy| world.view().copy_on(&copy.volume, copy.node).unwrap().is_superseded());
    assert_eq!(are_outdated(), [true, false]);
    choose(&world, &choice(&first, Some("c"))).unwrap();
    assert_eq!((placed(&world), are_outdated()), (vec!["db c".to_owned()], [false, true]));
}

#[test]
fn a_replica_that_is_pinned_away_from_its_anonymous_volume_waits_for_a_choice() {
    let (world, copy) = running(service(1), "/data");
    world.apply(shop([("db", with_placement(service(1), hosts(&["b"])))]));
    assert_waits(&world, "shop/db-0:/data is on c, which is not in the service's `hosts`");
    choose(&world, &choice(&copy, None)).unwrap();
    assert_eq!(placed(&world), ["db b"]);
}

#[test]
fn a_moved_volume_takes_the_place_of_an_empty_one_that_its_replica_has_left_on_the_new_node() {
    let (world, copy) = running(service(1), "/data");
    let empty = VolumeCopy { is_written: false, ..reported(2, "a", "db", "/data") };
    world.put(empty.clone());
    let planned = VolumeMove::plan(&world.view(), &copy.volume, copy.node, &node("a")).unwrap();
    world.commit(planned.transaction(&world.view(), "local")).unwrap();
    assert!(world.view().is_superseded(&empty.volume, empty.node), "the node could mount either");
}

#[test]
fn a_move_does_not_take_the_place_of_a_written_volume_on_the_new_node() {
    let (world, copy) = running(service(1), "/data");
    let written = reported(2, "a", "db", "/data");
    world.put(written.clone());
    let error = VolumeMove::plan(&world.view(), &copy.volume, copy.node, &node("a")).unwrap_err();
    assert!(error.message.contains(&format!("`jaco volume remove {} --node a`", written.volume)), "{error:?}");
}

#[test]
fn reschedule_always_names_each_volume_at_the_apply_and_when_a_replica_leaves_it() {
    let db = ServiceSpec { reschedule: Reschedule::Always, ..with_volume(service(1)) };
    let warnings = |world: &World| crate::shared_data_warnings(&world.view(), &shop([("db", db.clone())]));
    assert!(warnings(&World::current(&["a"]))[0].contains("it restarts on another node without the data in shop/data"));
    let (world, _) = running(db.clone(), "/cache");
    assert_eq!(warnings(&world), [""; 0], "it is said once");
    world.set_node("c", NodeState::Down);
    world.settle();
    let reasons = crate::explain(&world.view(), "shop/db").unwrap().reasons.join(" ");
    assert!(reasons.ends_with("(node down). It left shop/data, shop/db-0:/cache behind."), "{reasons}");
}
