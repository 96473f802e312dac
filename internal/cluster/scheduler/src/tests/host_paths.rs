//! Tests services that bind-mount host paths.

use super::copies::{assert_waits, choose, deploy, move_volume, placed, shop};
use super::*;
use crate::shared_data_warnings;

pub(super) fn binding(replicas: u32, source: &str, read_only: bool) -> ServiceSpec {
    let (mut service, source, target) = (service(replicas), source.to_owned(), "/data".to_owned());
    service.container.mounts.push(Mount::Bind {
        source,
        target,
        read_only,
        create_host_path: false,
        propagation: None,
    });
    service
}

#[test]
fn services_run_together_when_one_writes_into_the_path_of_the_other() {
    let always = |service| ServiceSpec { reschedule: Reschedule::Always, ..service };
    for (one, other, are_together) in [
        (binding(1, "/srv/shop", true), binding(1, "/srv/shop/uploads", false), true),
        (binding(1, "/srv/shop", false), binding(1, "/srv/shop", false), true),
        (binding(1, "/srv/shop", true), binding(1, "/srv/shop", true), false),
        (binding(1, "/srv/shop", false), binding(1, "/srv/shop2", false), false),
        (binding(1, "/", true), binding(1, "/srv/shop", false), false),
        (binding(1, "/var/run/docker.sock", false), binding(1, "/var/run/docker.sock", false), false),
        (always(binding(1, "/srv/shop", false)), binding(1, "/srv/shop", false), false),
    ] {
        let (world, mounts) =
            (World::current(&["a", "b"]), [&one, &other].map(|service| service.container.mounts.clone()));
        deploy(&world, shop([("one", one), ("other", other)]));
        assert_eq!(world.spread("shop").len() == 1, are_together, "{mounts:?}");
    }
}

#[test]
fn services_that_run_apart_stay_where_they_are_and_get_a_warning() {
    let world = World::current(&["a", "b"]);
    deploy(&world, shop([("web", binding(1, "/srv/shop", false)), ("worker", binding(1, "/srv/other", false))]));
    let shared = shop([("web", binding(1, "/srv/shop", false)), ("worker", binding(1, "/srv/shop/queue", false))]);
    deploy(&world, shared.clone());
    assert_eq!(placed(&world), ["web a", "worker b"]);
    assert!(shared_data_warnings(&world.view(), &shared)[0].contains("web runs on a and worker runs on b"));
}

#[test]
fn an_apply_warns_once_about_colocated_replicas_and_separated_services() {
    let world = World::current(&["a", "b"]);
    let pinned = with_placement(binding(1, "/srv/logs", false), hosts(&["b"]));
    let (reader, shared) = (binding(1, "/srv/logs", true), with_volume(service(1)));
    let spec = shop([("api", pinned), ("shipper", reader), ("web", with_volume(service(3))), ("worker", shared)]);
    let warnings = shared_data_warnings(&world.view(), &spec);
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert!(warnings[0].starts_with("api and shipper share /srv/logs"));
    assert!(
        warnings[1].starts_with("all replicas of web run on one node, because the service shares data with worker")
    );
    deploy(&world, spec.clone());
    assert_eq!(shared_data_warnings(&world.view(), &spec), [""; 0]);
}

#[test]
fn a_missing_path_is_created_only_if_no_node_has_ever_had_it() {
    let runs_on = |has_it: &str, has_had_it: bool| {
        let world = World::current(&["a", "b"]);
        for name in ["a", "b"] {
            world.put(HostPaths {
                node: node_id(name),
                exists: [(store_key("/srv/db"), name == has_it)].into(),
                compose_projects: Default::default(),
            });
        }
        if has_had_it {
            world.put(VolumeCopy::of_host_path("/srv/db", node_id("gone"), deployment("shop")));
        }
        let paths_to_make = ["/srv/db".to_owned()].into();
        deploy(&world, DeploymentSpec { paths_to_make, ..shop([("db", binding(1, "/srv/db", false))]) });
        placed(&world).concat()
    };
    assert_eq!([runs_on("", false), runs_on("b", false), runs_on("", true)], ["db a", "db b", ""]);
}

#[test]
fn the_use_of_a_path_on_a_node_that_is_gone_counts_on_any_other_but_not_for_a_global_service() {
    let world = World::current(&["a", "b", "c"]);
    world.put(VolumeCopy::of_host_path("/srv/db", node_id("c"), deployment("shop")));
    let is_first_use =
        |placement| world.view().is_first_use("/srv/db", &with_placement(service(1), placement), node_id("a"));
    assert!(is_first_use(hosts(&["a", "c"])));
    world.remove_node("c");
    world.put(Tombstone { node: node_id("c"), hostname: host("c"), public_keys: Vec::new(), removed_at_ms: 1 });
    assert_eq!([Placement::Spread, hosts(&["a"]), Placement::Global].map(is_first_use), [false, false, true]);
}

/// Returns a copy choice for `/srv/db`.
fn choice(take: Option<&str>) -> intent::CopyChoice {
    let take = take.map(|host| VolumeCopy::of_host_path("/srv/db", node_id(host), deployment("shop")));
    let volume = VolumeCopy::name_of_host_path("/srv/db");
    intent::CopyChoice { volume, selected: take, instead_of: None, absent_on: Default::default() }
}

#[test]
fn a_replica_whose_path_was_on_a_lost_node_waits_although_other_nodes_have_that_path() {
    for (take, node) in [(Some("c"), "db c"), (None, "db b")] {
        let world = World::current(&["a", "b", "c"]);
        deploy(&world, shop([("db", binding(1, "/srv/db", false))]));
        world.remove_node("a");
        assert_waits(&world, "`jaco volume use /srv/db --node NODE`");
        assert_eq!(placed(&world), ["db a"]);
        choose(&world, &choice(take)).unwrap();
        assert_eq!(placed(&world), [node]);
    }
}

#[test]
fn a_socket_and_a_share_are_not_waited_for() {
    let share = ServiceSpec { reschedule: Reschedule::Always, ..binding(1, "/srv/db", false) };
    for service in [binding(1, "/var/run/docker.sock", false), share] {
        let world = World::current(&["a", "b"]);
        deploy(&world, shop([("db", service)]));
        world.remove_node("a");
        world.settle();
        assert_eq!(placed(&world), ["db b"]);
    }
}

#[test]
fn a_path_that_was_copied_by_hand_takes_its_replica_along_when_it_is_chosen() {
    let world = World::current(&["a", "b"]);
    deploy(&world, shop([("db", binding(1, "/srv/db", false))]));
    assert_eq!(choose(&world, &choice(None)), Err(ErrorCode::Conflict), "its data is there");
    choose(&world, &choice(Some("b"))).unwrap();
    assert_eq!(placed(&world), ["db b"]);
    assert!(world.view().get::<RevisionCounter>("shop").unwrap().data_nodes.is_empty(), "the record alone decides");
}

#[test]
fn a_service_of_another_deployment_goes_to_the_node_that_writes_into_its_path() {
    let always = |service| ServiceSpec { reschedule: Reschedule::Always, ..service };
    for (other, node) in [
        (binding(1, "/srv/db", true), "a"),
        (binding(1, "/srv", true), "a"),
        (binding(1, "/srv/db/dumps", false), "a"),
        (binding(1, "/srv/db2", true), "b"),
        (always(binding(1, "/srv/db", true)), "b"),
    ] {
        let (world, mounts) = (World::current(&["a", "b"]), other.container.mounts.clone());
        deploy(&world, shop([("db", binding(1, "/srv/db", false))]));
        deploy(&world, spec("backup", [("dump", other)]));
        assert_eq!(world.replica("backup-dump-0").hostname.as_str(), node, "{mounts:?}");
    }
}

#[test]
fn another_deployment_attracts_replicas_only_while_it_writes_and_apply_warns_once() {
    let (world, readers) = (World::current(&["a", "b"]), spec("logs", [("ship", binding(2, "/srv", true))]));
    deploy(&world, shop([("db", binding(1, "/srv/db", false))]));
    assert!(
        shared_data_warnings(&world.view(), &readers)[0]
            .starts_with("replicas of ship are scheduled on a, because the service bind-mounts /srv")
    );
    deploy(&world, readers.clone());
    assert_eq!((world.spread("logs").len(), shared_data_warnings(&world.view(), &readers).len()), (1, 0));
    deploy(&world, shop([("db", service(1))]));
    deploy(&world, DeploymentSpec { name: deployment("more"), ..readers });
    assert_eq!(world.spread("more").len(), 2);
}

#[test]
fn a_replica_starts_only_when_all_of_its_paths_and_volumes_are_on_one_node() {
    let mut db = with_volume(binding(1, "/srv/db", false));
    for _ in 0..2 {
        let world = World::current(&["a", "b"]);
        deploy(&world, shop([("db", db.clone())]));
        assert!(move_volume(&world, "a", "b").unwrap_err().message.contains("jaco volume use PATH"));
        choose(&world, &choice(Some("b"))).unwrap();
        assert_waits(&world, "but the replica's other data is on another node");
        assert_eq!(placed(&world), [""; 0]);
        move_volume(&world, "a", "b").unwrap();
        world.settle();
        assert_eq!(placed(&world), ["db b"]);
        db.container.mounts.reverse();
    }
}

#[test]
fn no_replica_returns_to_a_path_abandoned_by_a_forced_drain() {
    let world = World::current(&["a", "b", "c"]);
    deploy(&world, shop([("db", binding(1, "/srv/db", false))]));
    world.put(VolumeCopy { is_written: true, ..world.view().list::<VolumeCopy>().next().unwrap().clone() });
    super::moves::operate(&world, "a", NodeOperationKind::Drain, true);
    world.settle();
    world.remove_node("a");
    world.remove_node("b");
    assert_waits(&world, "host path /srv/db was on");
    choose(&world, &choice(None)).unwrap();
    assert_eq!(placed(&world), ["db c"]);
}

#[test]
fn a_service_that_comes_from_another_deployment_follows_its_path_and_waits_for_it() {
    for (is_lost, expected) in [(false, vec!["a"]), (true, vec![])] {
        let world = World::current(&["a", "b", "c"]);
        deploy(&world, shop([("db", binding(1, "/srv/db", false))]));
        deploy(&world, shop([("web", with_placement(service(1), hosts(&["a"])))]));
        if is_lost {
            world.remove_node("a");
        }
        deploy(&world, spec("shopdb", [("db", binding(1, "/srv/db", false))]));
        assert_eq!(Vec::from_iter(world.spread("shopdb").into_keys()), expected);
    }
}

#[test]
fn a_socket_keeps_no_volume_from_moving() {
    let world = World::current(&["a", "b"]);
    deploy(&world, shop([("db", with_volume(binding(1, "/var/run/docker.sock", false)))]));
    move_volume(&world, "a", "b").unwrap();
    world.settle();
    assert_eq!(placed(&world), ["db b"]);
}

#[test]
fn a_path_with_placeholders_is_awaited_and_abandoned_per_replica() {
    let (world, own) = (World::current(&["a", "b"]), binding(1, "/srv/{{ .Service.Name }}", false));
    world.set_node("b", NodeState::Down);
    deploy(&world, shop([("db", own.clone()), ("cache", own)]));
    world.set_node("b", NodeState::Ready);
    world.remove_node("a");
    assert_waits(&world, "`jaco volume use /srv/cache --node NODE`");
    choose(&world, &intent::CopyChoice { volume: VolumeCopy::name_of_host_path("/srv/cache"), ..choice(None) })
        .unwrap();
    assert_waits(&world, "`jaco volume use /srv/db --node NODE`");
    assert!(!placed(&world).contains(&"db b".to_owned()));
}

#[test]
fn a_reader_does_not_wait_for_a_path_that_another_deployment_writes_no_more() {
    let world = World::current(&["a", "b"]);
    deploy(&world, spec("old", [("db", binding(1, "/srv/db", false))]));
    deploy(&world, spec("old", [("db", service(1))]));
    world.remove_node("a");
    deploy(&world, shop([("web", binding(1, "/srv/db", true))]));
    assert_eq!(placed(&world), ["web b"]);
}

#[test]
fn a_device_keeps_a_volume_from_moving() {
    let world = World::current(&["a", "b"]);
    deploy(&world, shop([("db", with_volume(binding(1, "/dev/sdb", false)))]));
    assert!(move_volume(&world, "a", "b").unwrap_err().message.contains("it writes to a host path"));
}

#[test]
fn choosing_a_path_that_replaces_none_attracts_the_replica_or_is_rejected() {
    let world = World::current(&["a", "b", "c"]);
    assert_eq!(choose(&world, &choice(Some("c"))), Err(ErrorCode::Conflict));
    deploy(&world, shop([("db", binding(0, "/srv/db", false))]));
    choose(&world, &choice(Some("c"))).unwrap();
    deploy(&world, shop([("db", binding(1, "/srv/db", false))]));
    assert_eq!(placed(&world), ["db c"]);
}

#[test]
fn a_reader_follows_a_path_with_placeholders_to_another_deployment() {
    let world = World::current(&["a", "b"]);
    deploy(&world, shop([("db", binding(1, "/srv/db-{{.Task.Slot}}", false))]));
    deploy(&world, spec("backup", [("dump", binding(1, "/srv/db-{{.Task.Slot}}", true))]));
    assert_eq!(world.replica("backup-dump-0").hostname.as_str(), "a");
}

#[test]
fn another_services_path_on_the_new_node_lets_no_volume_move() {
    let world = World::current(&["a", "b"]);
    let web = with_placement(binding(1, "/srv/uploads", false), hosts(&["b"]));
    deploy(&world, shop([("db", with_volume(binding(1, "/srv/{{.Replica.Service}}", false))), ("web", web)]));
    assert!(move_volume(&world, "a", "b").unwrap_err().message.contains("jaco volume use PATH"));
}

#[test]
fn another_replicas_path_on_the_new_node_lets_no_volume_move() {
    let world = World::current(&["a", "b"]);
    deploy(&world, shop([("db", binding(2, "/srv/db-{{.Task.Slot}}", false))]));
    assert_eq!(placed(&world), ["db a", "db b"]);
    let volume = super::anonymous::reported(1, "a", "db", "/data");
    world.put(volume.clone());
    let error = intent::VolumeMove::plan(&world.view(), &volume.volume, volume.node, &node("b")).unwrap_err();
    assert!(error.message.contains("jaco volume use PATH"), "{error}");
}
