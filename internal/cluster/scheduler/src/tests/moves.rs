//! Tests rescheduling between nodes: drains, spread rebalancing and free capacity.

use super::*;
use crate::Capacity;

pub(super) fn operate(world: &World, name: &str, kind: NodeOperationKind, force: bool) {
    let mut transaction = Transaction::new("test");
    transaction.put(NodeOperation {
        node: node_id(name),
        kind,
        force,
        requested_by: "local".to_owned(),
        requested_at_ms: 1,
        replicas: Vec::new(),
        migrated: Vec::new(),
        dropped: Vec::new(),
        timed_out: false,
        is_reboot: false,
    });
    world.commit(transaction).unwrap();
}

fn hosts_of(world: &World) -> Vec<(String, String)> {
    let placement = |replica: &ReplicaDesired| (replica.id.to_string(), replica.hostname.to_string());
    world.replicas("shop").iter().map(placement).collect()
}

fn placements(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(id, host)| ((*id).to_owned(), (*host).to_owned())).collect()
}

#[test]
fn a_drained_replica_serves_on_until_its_replacement_runs() {
    let world = World::new(&["a", "b"]);
    world.set_node("b", NodeState::Joining);
    world.apply(spec("shop", [("web", service(2))]));
    world.settle();
    world.set_node("b", NodeState::Ready);
    operate(&world, "a", NodeOperationKind::Drain, false);
    world.plan_once();
    let moving = [("shop-web-0", "b"), ("shop-web-0.old", "a"), ("shop-web-1", "b"), ("shop-web-1.old", "a")];
    assert_eq!(hosts_of(&world), placements(&moving));
    let view = world.view();
    for id in ["shop-web-0.old", "shop-web-1.old"] {
        let old_copy = world.replica(id);
        let observed = crate::service::observed(&view, &old_copy).expect("what was observed goes with it");
        assert_eq!((observed.state, old_copy.generation), (ReplicaState::Running, 1));
    }
    assert_eq!(view.count::<ReplicaObserved>(), 2);
    assert!(!world.plan_once(), "nothing more until one runs");
    world.observe("shop-web-1", ReplicaState::Running, None);
    world.plan_once();
    assert_eq!(hosts_of(&world), placements(&[("shop-web-0", "b"), ("shop-web-0.old", "a"), ("shop-web-1", "b")]));
    assert_eq!(world.deployment("shop").status, DeploymentStatus::Pending);
    world.settle();
    assert_eq!(hosts_of(&world), placements(&[("shop-web-0", "b"), ("shop-web-1", "b")]));
    assert_eq!(world.deployment("shop").status, DeploymentStatus::Active);
}

#[test]
fn a_stateful_replica_moves_only_if_allowed_and_then_stop_first() {
    let world = World::new(&["a", "b"]);
    world.set_node("b", NodeState::Joining);
    let always = ServiceSpec { reschedule: Reschedule::Always, ..with_volume(service(1)) };
    let never = ServiceSpec { reschedule: Reschedule::Never, ..service(1) };
    world.apply(spec("shop", [("always", always), ("data", with_volume(service(1))), ("never", never)]));
    world.settle();
    world.set_node("b", NodeState::Ready);
    operate(&world, "a", NodeOperationKind::Remove, false);
    world.plan_once();
    assert_eq!(world.ids("shop"), ["shop-data-0", "shop-never-0"], "the one that may is removed first");
    assert!(!world.plan_once(), "and made only when its node says that it is gone");
    world.settle();
    assert_eq!(hosts_of(&world), placements(&[("shop-always-0", "b"), ("shop-data-0", "a"), ("shop-never-0", "a")]));
    operate(&world, "a", NodeOperationKind::Remove, true);
    world.settle();
    assert_eq!(hosts_of(&world), placements(&[("shop-always-0", "b"), ("shop-data-0", "a"), ("shop-never-0", "b")]));
    operate(&world, "a", NodeOperationKind::Drain, true);
    world.settle();
    assert_eq!(hosts_of(&world), placements(&[("shop-always-0", "b"), ("shop-data-0", "b"), ("shop-never-0", "b")]));
}

/// Reports that the replica's container has anonymous volumes that its image declares.
pub(super) fn report_anonymous_volumes(world: &World, id: &str) {
    let observed = world.view().get::<ReplicaObserved>(id).unwrap().clone();
    let mut transaction = Transaction::new("test");
    transaction.put(ReplicaObserved { has_anonymous_volumes: true, ..observed });
    world.commit(transaction).unwrap();
}

#[test]
fn a_replica_with_volumes_that_only_its_image_declares_is_not_moved() {
    let world = World::new(&["a", "b"]);
    world.set_node("b", NodeState::Joining);
    world.apply(spec("shop", [("cache", service(1)), ("db", service(2))]));
    world.settle();
    for id in ["shop-db-0", "shop-db-1"] {
        report_anonymous_volumes(&world, id);
    }
    let shop = DeploymentName::new("shop").unwrap();
    let stop = |names: &[&str]| {
        let names = names.iter().map(|name| ServiceName::new(*name).unwrap()).collect();
        intent::ServiceChange::Stop(names).check_data(&world.view(), &shop)
    };
    assert!(stop(&[]).unwrap_err().message.contains("jaco scale shop/db=0"), "a stop would delete the data");
    assert!(stop(&["db"]).is_err() && stop(&["cache"]).is_ok());
    world.set_node("b", NodeState::Ready);
    assert!(!world.plan_once(), "two on one node are not levelled out");
    world.set_node("a", NodeState::Down);
    while world.plan_once() {}
    assert_eq!(hosts_of(&world), placements(&[("shop-cache-0", "b"), ("shop-db-0", "a"), ("shop-db-1", "a")]));
    world.set_node("a", NodeState::Ready);
    let result = intent::request_node_operation(
        &world.view(),
        &Hostname::new("a").unwrap(),
        NodeOperationKind::Remove,
        false,
        1,
        "local",
    );
    assert!(result.unwrap_err().message.contains("shop-db-0,shop-db-1"));
}

#[test]
fn a_drained_node_takes_no_replicas_and_after_a_timeout_none_move_off_it() {
    let world = World::new(&["a", "b"]);
    operate(&world, "b", NodeOperationKind::Drain, false);
    world.apply(spec("shop", [("web", service(2))]));
    world.settle();
    assert_eq!(world.spread("shop"), [("a".to_owned(), 2)].into());
    let view = world.view();
    let operation = view.get::<NodeOperation>(&node_id("b").to_string()).unwrap();
    let mut transaction = Transaction::new("test");
    transaction.delete::<NodeOperation>(node_id("b").to_string());
    transaction.put(NodeOperation { node: node_id("a"), timed_out: true, ..operation.clone() });
    world.commit(transaction).unwrap();
    world.settle();
    assert_eq!(world.spread("shop"), [("a".to_owned(), 2)].into(), "not levelled either: it takes and gives nothing");
}

#[test]
fn a_move_whose_target_dies_goes_to_another_node_and_the_old_copy_serves_on() {
    let world = World::new(&["a", "b", "c"]);
    for name in ["b", "c"] {
        world.set_node(name, NodeState::Joining);
    }
    world.apply(spec("shop", [("web", service(1))]));
    world.settle();
    world.set_node("b", NodeState::Ready);
    operate(&world, "a", NodeOperationKind::Drain, false);
    world.plan_once();
    world.set_node("b", NodeState::Down);
    world.set_node("c", NodeState::Ready);
    world.plan_once();
    assert_eq!(hosts_of(&world), placements(&[("shop-web-0", "c"), ("shop-web-0.old", "a")]));
    world.set_node("a", NodeState::Down);
    world.plan_once();
    assert_eq!(hosts_of(&world), placements(&[("shop-web-0", "c")]), "a lost node serves nothing");
}

#[test]
fn a_replica_moves_to_changed_hosts_without_an_interruption() {
    let world = World::new(&["a", "b"]);
    world.apply(spec("shop", [("web", with_placement(service(1), hosts(&["a"])))]));
    world.settle();
    world.apply(spec("shop", [("web", with_placement(service(1), hosts(&["b"])))]));
    world.plan_once();
    assert_eq!(hosts_of(&world), placements(&[("shop-web-0", "b"), ("shop-web-0.old", "a")]));
    world.apply(spec("shop", [("web", with_placement(service(1), hosts(&["a"])))]));
    world.settle();
    assert_eq!(hosts_of(&world), placements(&[("shop-web-0", "a")]));
}

#[test]
fn spread_rebalancing_moves_one_replica_at_a_time_and_only_when_all_serve() {
    let world = World::new(&["a", "b"]);
    world.set_node("b", NodeState::Joining);
    world.apply(spec("shop", [("web", service(6))]));
    world.settle();
    world.observe("shop-web-2", ReplicaState::Degraded, None);
    world.set_node("b", NodeState::Ready);
    assert!(world.plan().transactions.iter().all(|plan| {
        !plan.writes.iter().any(|write| matches!(write, jaco_state::Write::Put(Entity::ReplicaDesired(_))))
    }));
    world.observe("shop-web-2", ReplicaState::Running, None);
    let mut max_replicas = 0;
    for _ in 0..20 {
        world.plan_once();
        max_replicas = max_replicas.max(world.ids("shop").len());
        world.start_all();
    }
    assert_eq!(max_replicas, 7, "one replica is in two places at a time");
    assert_eq!(world.spread("shop"), [("a".to_owned(), 3), ("b".to_owned(), 3)].into());
    assert_eq!(world.replica("shop-web-5").hostname, host("b"), "the highest indexes go");
}

#[test]
fn stateful_and_colocated_services_are_not_rebalanced() {
    let world = World::new(&["a", "b"]);
    world.set_node("b", NodeState::Joining);
    let mut side = service(4);
    side.container.network_mode = NetworkMode::Service(service_name("web"));
    world.apply(spec("shop", [("db", with_volume(service(4))), ("side", side), ("web", service(4))]));
    world.settle();
    world.set_node("b", NodeState::Ready);
    world.settle();
    assert_eq!(world.spread("shop"), [("a".to_owned(), 12)].into());
}

pub(super) fn reserving(mut service: ServiceSpec, nano_cpus: u64, memory: u64) -> ServiceSpec {
    service.container.resources.reserved_nano_cpus = Some(nano_cpus);
    service.container.resources.memory_reservation = Some(memory);
    service
}

#[test]
fn reservations_are_respected_and_freed() {
    let world = World::new(&["a", "b"]);
    let capacity = Capacity { nano_cpus: 4_000_000_000, memory: 1_000 };
    world.facts.borrow_mut().capacity = ["a", "b"].map(|name| (node_id(name), capacity)).into();
    world.apply(spec("big", [("web", reserving(service(2), 3_000_000_000, 100))]));
    world.settle();
    world.apply(spec("shop", [("web", reserving(service(3), 1_000_000_000, 10))]));
    world.settle();
    assert_eq!(world.ids("shop").len(), 2, "one core is left on each");
    let details = world.deployment("shop").status_details;
    let fact = |name: &str| details.get(name).map(String::as_str);
    assert_eq!(fact("reason"), Some("cannot_satisfy_host_placement"));
    assert_eq!((fact("eligible"), fact("missing")), (Some(""), Some("1")));
    assert_eq!((fact("resource"), fact("wanted"), fact("largest")), (Some("cpus"), Some("1"), Some("4")));
    let message = "a replica reserves 1 core; the largest node has 4, and not enough of it is free";
    assert_eq!(fact("message"), Some(message));
    world.apply(spec("small", [("web", service(5))]));
    world.settle();
    assert_eq!(world.ids("small").len(), 5, "what declares nothing always fits");
    let deleted = intent::delete(&world.view(), &deployment("big"), "local").unwrap();
    world.commit(deleted.transaction).unwrap();
    world.settle();
    assert_eq!(world.ids("shop").len(), 3);
    assert_eq!(world.deployment("shop").status, DeploymentStatus::Active);
}

#[test]
fn a_packed_service_fills_one_node_by_its_limits_and_then_the_next() {
    let world = World::new(&["a", "b"]);
    let capacity = Capacity { nano_cpus: 4_000_000_000, memory: 1_000 };
    world.facts.borrow_mut().capacity = ["a", "b"].map(|name| (node_id(name), capacity)).into();
    let mut packed = with_placement(service(3), Placement::Pack);
    packed.container.resources.memory = Some(500);
    world.apply(spec("shop", [("web", packed)]));
    world.settle();
    assert_eq!(world.spread("shop"), [("a".to_owned(), 2), ("b".to_owned(), 1)].into());
}

#[test]
fn a_replica_on_a_lost_node_meets_no_dependency() {
    let world = World::new(&["a", "b"]);
    let web = with_dependency(service(1), "db", DependencyCondition::Healthy, true);
    world.apply(spec("shop", [("db", with_placement(with_volume(service(1)), hosts(&["a"])))]));
    world.settle();
    world.set_node("a", NodeState::Down);
    world.apply(spec("shop", [("db", with_placement(with_volume(service(1)), hosts(&["a"]))), ("web", web)]));
    world.plan_once();
    assert_eq!(world.replica("shop-web-0").waiting_on, [service_name("db")]);
}

#[test]
fn a_replica_is_colocated_with_the_replica_that_has_the_same_index() {
    let world = World::new(&["a", "b", "c", "d"]);
    world.set_node("d", NodeState::Joining);
    let mut side = service(3);
    side.container.network_mode = NetworkMode::Service(service_name("web"));
    let web = ServiceSpec { reschedule: Reschedule::Always, ..with_volume(service(3)) };
    world.apply(spec("shop", [("side", side), ("web", web)]));
    world.settle();
    world.set_node("d", NodeState::Ready);
    let before = world.replica("shop-side-2");
    operate(&world, "b", NodeOperationKind::Drain, false);
    world.settle();
    assert_eq!(world.replica("shop-side-2"), before, "it does not move while another one is away");
    for id in ["shop-side-1", "shop-web-1"] {
        assert_eq!(world.replica(id).hostname, host("d"));
    }
}

#[test]
fn an_old_copy_that_an_older_leader_wrote_is_read_with_its_role() {
    use jaco_testkit::{deployed, deployment_spec, hostname, ready_node, replica_desired, service};
    use jaco_types::{ReplicaIndex, ReplicaRole};

    let stored = |record: &ReplicaDesired| {
        let store = jaco_testkit::cluster_store(&["a"]);
        store.write(|transaction| _ = transaction.put(record.clone())).unwrap();
        jaco_state::Store::view(&*store.store).get::<ReplicaDesired>(record.id.as_str()).unwrap().role
    };
    let shop = deployed(deployment_spec("shop", [("web", service("web:1", 1))]));
    let current = replica_desired(&shop.revision, "web", 0, &ready_node(1, "a").node);
    assert_eq!(stored(&current), ReplicaRole::Current);
    // The default role is not serialized, so these are the bytes that an older version wrote.
    let without_role = ReplicaDesired { role: ReplicaRole::Current, ..current.to_old_copy().unwrap() };
    assert_eq!(stored(&without_role), ReplicaRole::OldCopy);
    let global = ReplicaDesired { index: ReplicaIndex::Host(hostname("db.old")), ..without_role };
    assert_eq!(stored(&global), ReplicaRole::Current);
}

#[test]
fn a_stop_first_replica_that_loses_a_second_node_waits_for_its_container_on_the_first() {
    let world = World::new(&["a", "b", "c"]);
    world.apply(spec("shop", [("db", ServiceSpec { reschedule: Reschedule::Always, ..with_volume(service(1)) })]));
    world.settle();
    world.set_node("a", NodeState::Down);
    world.plan_once();
    assert_eq!(world.replica("shop-db-0").hostname, host("b"));
    world.set_node("b", NodeState::Down);
    world.set_node("a", NodeState::Ready);
    operate(&world, "a", NodeOperationKind::Drain, false);
    world.plan_once();
    assert!(world.replicas("shop").is_empty(), "its container on a is still there");
    world.settle();
    assert_eq!(world.replica("shop-db-0").hostname, host("c"));
}
