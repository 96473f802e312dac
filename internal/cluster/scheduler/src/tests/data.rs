//! Tests that new replicas are placed on the node that stores their data.

use jaco_types::NodeOperationKind;

use super::moves::operate;
use super::*;

/// Stops a database and loads its node with other deployments, so that only its data would bring it back there. Returns
/// the node.
fn stopped_database(world: &World, database: &ServiceSpec) -> Hostname {
    world.apply(spec("shop", [("db", database.clone())]));
    world.settle();
    let home = world.replica("shop-db-0").hostname;
    world.apply(spec("shop", [("db", ServiceSpec { replicas: 0, ..database.clone() })]));
    world.settle();
    for name in ["x", "y", "z"] {
        world.apply(spec(name, [("web", with_placement(service(1), hosts(&[home.as_str()])))]));
    }
    world.settle();
    home
}

#[test]
fn a_database_comes_back_to_its_volume_after_a_stop_a_delete_and_under_another_name() {
    let world = World::new(&["a", "b", "c"]);
    let home = stopped_database(&world, &with_volume(service(1)));
    world.apply(spec("shop", [("db", with_volume(service(1)))]));
    world.settle();
    assert_eq!(world.replica("shop-db-0").hostname, home);
    world.apply(spec("shop", [("postgres", with_volume(service(1)))]));
    world.settle();
    assert_eq!(world.replica("shop-postgres-0").hostname, home);
    let deleted = intent::delete(&world.view(), &deployment("shop"), "local").unwrap();
    world.commit(deleted.transaction).unwrap();
    world.settle();
    world.apply(spec("shop", [("db", with_volume(service(1))), ("web", service(3))]));
    world.settle();
    assert_eq!(world.replica("shop-db-0").hostname, home);
    assert_eq!(world.spread("shop").len(), 3, "what has no data goes anywhere");
}

#[test]
fn each_replica_comes_back_to_its_own_volume() {
    let world = World::new(&["a", "b", "c"]);
    world.apply(spec("shop", [("db", with_volume(service(3)))]));
    world.settle();
    let before: Vec<_> = world.replicas("shop").into_iter().map(|replica| (replica.id, replica.node)).collect();
    for (replicas, busy) in [(1, "b"), (0, "c"), (3, "a")] {
        world.apply(spec(&format!("busy-{busy}"), [("web", with_placement(service(1), hosts(&[busy])))]));
        world.apply(spec("shop", [("db", with_volume(service(replicas)))]));
        world.settle();
    }
    let after: Vec<_> = world.replicas("shop").into_iter().map(|replica| (replica.id, replica.node)).collect();
    assert_eq!(after, before);
}

#[test]
fn a_database_waits_for_the_node_of_its_volume_unless_its_data_may_be_left() {
    let world = World::new(&["a", "b"]);
    let home = stopped_database(&world, &with_volume(service(1)));
    world.set_node(home.as_str(), NodeState::Down);
    world.apply(spec("shop", [("db", with_volume(service(1)))]));
    world.settle();
    assert!(world.ids("shop").is_empty());
    let details = world.deployment("shop").status_details;
    assert_eq!(details["message"], format!("it is waiting for {home}, where its data is stored"));
    let always = ServiceSpec { reschedule: Reschedule::Always, ..with_volume(service(1)) };
    world.apply(spec("shop", [("db", always)]));
    world.settle();
    let elsewhere = world.replica("shop-db-0").hostname;
    assert_ne!(elsewhere, home);
    world.set_node(home.as_str(), NodeState::Ready);
    world.apply(spec("shop", [("db", with_volume(service(0)))]));
    world.settle();
    world.apply(spec("shop", [("db", with_volume(service(1)))]));
    world.settle();
    assert_eq!(world.replica("shop-db-0").hostname, elsewhere, "its newest data is there");
}

#[test]
fn a_replica_is_not_bound_to_data_that_an_operator_abandoned() {
    let world = World::new(&["a", "b"]);
    world.apply(spec("shop", [("db", with_volume(service(1)))]));
    world.settle();
    let home = world.replica("shop-db-0").hostname;
    operate(&world, home.as_str(), NodeOperationKind::Drain, true);
    assert!(world.plan_once());
    assert!(world.ids("shop").is_empty(), "it stops first");
    // The drain has finished because no replica is left, and the node is not schedulable.
    let mut transaction = Transaction::new("test");
    transaction.delete::<NodeOperation>(node_id(home.as_str()).to_string());
    transaction.put(NodeSchedulability { id: node_id(home.as_str()), schedulable: false });
    world.commit(transaction).unwrap();
    world.settle();
    assert_ne!(world.replica("shop-db-0").hostname, home);
}

#[test]
fn a_group_of_services_comes_back_to_its_data() {
    let world = World::new(&["a", "b", "c"]);
    let joined = |mut service: ServiceSpec| {
        service.container.networks.insert(NetworkName::new("n").unwrap(), NetworkAttachment::default());
        service
    };
    let shop = |replicas| {
        spec("shop", [("db", joined(with_volume(service(replicas)))), ("web", joined(service(replicas * 2)))])
    };
    world.apply(shop(1));
    world.settle();
    let home = world.replica("shop-db-0").hostname;
    world.apply(shop(0));
    world.apply(spec("busy", [("web", with_placement(service(1), hosts(&[home.as_str()])))]));
    world.settle();
    world.apply(shop(1));
    world.settle();
    assert_eq!(world.spread("shop"), [(home.to_string(), 3)].into());
}

/// Two databases that write to the same volume corrupt it.
#[test]
fn a_renamed_database_starts_when_the_old_one_has_stopped() {
    let world = World::new(&["a", "b"]);
    world.apply(spec("shop", [("db", with_volume(service(1))), ("web", service(1))]));
    world.settle();
    world.apply(spec("shop", [("postgres", with_volume(service(1))), ("front", service(1))]));
    while world.plan_once() {}
    assert_eq!(world.ids("shop"), ["shop-front-0"], "what has no data does not wait");
    world.settle();
    assert_eq!(world.ids("shop"), ["shop-front-0", "shop-postgres-0"]);
}

fn mounting(mut service: ServiceSpec, volume: &str, read_only: bool) -> ServiceSpec {
    let (source, target) = (VolumeName::new(volume).unwrap(), format!("/{volume}"));
    service.container.mounts.push(Mount::Volume { source, target, read_only, nocopy: false, subpath: None });
    service
}

fn on_host(service: ServiceSpec, host: &str) -> ServiceSpec {
    with_placement(service, hosts(&[host]))
}

#[test]
fn a_service_that_gets_a_volume_goes_to_the_node_where_another_service_has_written_to_it() {
    let world = World::new(&["a", "b"]);
    world.apply(spec(
        "shop",
        [("app", on_host(service(1), "b")), ("blue", on_host(mounting(service(1), "v", false), "a"))],
    ));
    world.settle();
    world.apply(spec("shop", [("app", service(1))]));
    world.settle();
    assert_eq!(world.replica("shop-app-0").hostname, host("b"), "what runs is not moved");
    world.apply(spec("shop", [("app", mounting(service(1), "v", false))]));
    world.settle();
    assert_eq!(world.replica("shop-app-0").hostname, host("a"));
    // A second volume with data on another node does not move the service away from the first.
    world.apply(spec(
        "shop",
        [("app", mounting(service(1), "v", false)), ("other", on_host(mounting(service(1), "w", false), "b"))],
    ));
    world.settle();
    world.apply(spec("shop", [("app", mounting(mounting(service(1), "w", false), "v", false))]));
    world.settle();
    assert_eq!(world.replica("shop-app-0").hostname, host("a"));
}

#[test]
fn a_service_that_only_reads_goes_to_the_volume_of_a_stopped_writer() {
    let world = World::new(&["a", "b"]);
    let site = |writers, readers| {
        let writer = on_host(mounting(service(writers), "v", false), "b");
        spec("site", [("fill", writer), ("web", mounting(service(readers), "v", true))])
    };
    world.apply(site(1, 2));
    world.settle();
    world.apply(site(0, 0));
    world.apply(spec("busy", [("web", on_host(service(1), "b"))]));
    world.settle();
    world.apply(site(0, 2));
    world.settle();
    assert_eq!(world.spread("site"), [("b".to_owned(), 2)].into());
}

#[test]
fn a_node_with_the_data_of_a_stopped_service_is_not_removed_without_force() {
    let world = World::new(&["a", "b"]);
    let mut database = with_volume(service(1));
    world.apply(spec("shop", [("db", database.clone())]));
    world.settle();
    let home = world.replica("shop-db-0").hostname;
    database.replicas = 0;
    database.stopped = Some(StoppedService { replicas: 1, placement: Placement::default() });
    world.apply(spec("shop", [("db", database)]));
    world.settle();
    let remove =
        |force| intent::request_node_operation(&world.view(), &home, NodeOperationKind::Remove, force, 1, "local");
    let error = remove(false).map(|_| ()).unwrap_err();
    assert!(error.code == ErrorCode::DrainNoPlacement && error.message.contains("shop/db"), "{error}");
    // A drain keeps the data on the node, so accepting it does not imply accepting a removal.
    world
        .commit(
            intent::request_node_operation(&world.view(), &home, NodeOperationKind::Drain, true, 1, "local").unwrap(),
        )
        .unwrap();
    assert_eq!(remove(false).map(|_| ()).unwrap_err().code, ErrorCode::DrainNoPlacement);
    remove(true).unwrap();
}

#[test]
fn many_volumes_with_long_names_take_little_of_a_transaction() {
    let world = World::new(&["a"]);
    for revision in 0..8 {
        let mut shop = spec("shop", [("db", service(1))]);
        for number in 0..200 {
            let name = format!("v{revision}-{number}");
            shop.services.values_mut().for_each(|db| *db = mounting(db.clone(), &name, false));
            let literal = VolumeSpec { literal_name: Some(format!("{name}{:x<240}", "")), ..VolumeSpec::default() };
            shop.volumes.insert(VolumeName::new(name).unwrap(), literal);
        }
        world.apply(shop);
        world.settle();
    }
    let counter = world.view().get::<RevisionCounter>("shop").unwrap().clone();
    let remembered: usize = counter.data_nodes.values().map(BTreeMap::len).sum();
    assert_eq!(remembered, 1024);
    let bytes = counter.into_entity().encode().unwrap().len();
    assert!(bytes < 64 << 10, "{bytes} bytes with each apply");
}

#[test]
fn a_second_writer_on_another_node_takes_no_service_away_from_its_data() {
    for other in ["admin", "tool"] {
        let world = World::new(&["a", "b"]);
        let writer = |replicas| mounting(service(replicas), "v", false);
        let deploy = |db, second: Option<ServiceSpec>| {
            world.apply(spec("shop", [("db", writer(db))].into_iter().chain(second.map(|second| (other, second)))));
            world.settle();
        };
        let hosts = || ["db", other].map(|name| world.replica(&format!("shop-{name}-0")).hostname);
        deploy(1, None);
        deploy(1, Some(on_host(writer(1), "b")));
        assert_eq!(hosts(), [host("a"), host("b")]);

        // Simulate an older version, which remembered no nodes.
        deploy(1, Some(writer(1)));
        let counter = world.view().get::<RevisionCounter>("shop").unwrap().clone();
        let mut forget = Transaction::new("test");
        forget.put(RevisionCounter { data_nodes: BTreeMap::new(), ..counter });
        world.commit(forget).unwrap();
        deploy(1, Some(writer(1)));
        assert_eq!(hosts(), [host("a"), host("b")], "after an upgrade");

        deploy(0, Some(writer(1)));
        deploy(0, Some(writer(0)));
        deploy(1, Some(writer(1)));
        assert_eq!(hosts(), [host("a"), host("b")], "after a stop");
    }
}

#[test]
fn a_replica_that_must_never_move_stays_when_it_gets_a_volume_of_another_node() {
    let world = World::new(&["a", "b"]);
    let app = ServiceSpec { reschedule: Reschedule::Never, ..service(1) };
    let blue = on_host(mounting(service(1), "v", false), "b");
    for app in [on_host(app.clone(), "a"), mounting(app, "v", false)] {
        world.apply(spec("shop", [("app", app), ("blue", blue.clone())]));
        world.settle();
        assert_eq!(world.replica("shop-app-0").hostname, host("a"));
    }
}

#[test]
fn a_colocated_service_returns_to_its_followers_data_and_waits_there() {
    let world = World::new(&["a", "b"]);
    let deploy = |replicas| {
        let mut db = with_volume(service(replicas));
        db.container.pid = Some("service:app".to_owned());
        world.apply(spec("shop", [("app", service(replicas)), ("db", db)]));
        world.settle();
    };
    deploy(1);
    let (home, before) = (world.replica("shop-db-0").hostname, world.spread("shop"));
    world.apply(spec("busy", [("web", on_host(service(1), home.as_str()))]));
    deploy(0);
    deploy(1);
    assert_eq!(world.spread("shop"), before);
    world.set_node(home.as_str(), NodeState::Down);
    world.settle();
    assert_eq!(world.spread("shop"), before);
}

#[test]
fn a_node_with_the_data_of_a_service_that_is_scaled_to_0_is_not_removed_without_force() {
    let world = World::new(&["a", "b"]);
    for replicas in [1, 0] {
        world.apply(spec("shop", [("db", with_volume(service(replicas)))]));
        world.settle();
    }
    let remove =
        |name| intent::request_node_operation(&world.view(), &host(name), NodeOperationKind::Remove, false, 1, "local");
    assert!(remove("a").unwrap_err().message.contains("shop/db"));
    remove("b").unwrap();
}

#[test]
fn a_rejected_removal_names_the_cause_for_each_replica() {
    let world = World::new(&["a", "b"]);
    world.apply(spec("shop", [("db", with_volume(service(1))), ("web", on_host(service(1), "a"))]));
    world.settle();
    let error = intent::request_node_operation(&world.view(), &host("a"), NodeOperationKind::Remove, false, 1, "local")
        .unwrap_err();
    assert!(
        error.message.contains("eligible for shop-web-0:")
            && error.message.contains("prevents rescheduling shop-db-0:"),
        "{error}"
    );
}

#[test]
fn a_stopped_service_keeps_its_node_when_another_writer_moves_away() {
    let world = World::new(&["a", "b"]);
    for (replicas, tool) in [(1, "a"), (0, "a"), (0, "b"), (1, "b")] {
        let writer = |replicas| mounting(service(replicas), "v", false);
        world.apply(spec("shop", [("db", writer(replicas)), ("tool", on_host(writer(1), tool))]));
        world.settle();
    }
    assert_eq!(["shop-db-0", "shop-tool-0"].map(|id| world.replica(id).hostname), [host("a"), host("b")]);
}

#[test]
fn a_follower_does_not_start_without_its_data_if_its_colocated_service_moved() {
    let world = World::new(&["a", "b"]);
    let deploy = |app, replicas| {
        let mut db = with_volume(service(replicas));
        db.container.pid = Some("service:app".to_owned());
        world.apply(spec("shop", [("app", app), ("db", db)]));
        world.settle();
    };
    deploy(on_host(service(1), "a"), 1);
    deploy(on_host(service(1), "b"), 0);
    deploy(on_host(service(1), "b"), 1);
    assert_eq!(world.ids("shop"), ["shop-app-0"]);
    deploy(service(1), 1);
    assert_eq!(world.spread("shop"), [("a".to_owned(), 2)].into());
}
