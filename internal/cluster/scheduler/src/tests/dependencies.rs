//! Tests that replicas wait for their dependencies.

use super::*;

use DependencyCondition::{Healthy, Started};

fn waiting_on(world: &World, id: &str) -> Vec<String> {
    world.replica(id).waiting_on.iter().map(ToString::to_string).collect()
}

fn shop(condition: DependencyCondition, required: bool) -> DeploymentSpec {
    let web = with_dependency(service(1), "db", condition, required);
    spec("shop", [("db", with_image(service(1), "db:1")), ("web", web)])
}

#[test]
fn a_replica_waits_for_a_healthy_dependency() {
    let world = World::new(&["a"]);
    world.apply(shop(Healthy, true));
    world.plan_once();
    assert_eq!(waiting_on(&world, "shop-web-0"), ["db"]);
    world.observe("shop-db-0", ReplicaState::Pulling, None);
    world.observe("shop-db-0", ReplicaState::Degraded, None);
    world.plan_once();
    assert_eq!(waiting_on(&world, "shop-web-0"), ["db"], "degraded is not healthy");
    world.observe("shop-db-0", ReplicaState::Running, None);
    assert!(world.plan_once());
    assert!(waiting_on(&world, "shop-web-0").is_empty());
    assert_eq!(world.replica("shop-web-0").generation, 1, "opening the gate is no new container");
}

#[test]
fn started_is_met_by_degraded_but_not_by_pulling() {
    let world = World::new(&["a"]);
    world.apply(shop(Started, true));
    world.plan_once();
    world.observe("shop-db-0", ReplicaState::Pulling, None);
    world.plan_once();
    assert_eq!(waiting_on(&world, "shop-web-0"), ["db"]);
    world.observe("shop-db-0", ReplicaState::Degraded, None);
    world.plan_once();
    assert!(waiting_on(&world, "shop-web-0").is_empty());
}

#[test]
fn an_optional_dependency_and_one_without_replicas_never_block() {
    let world = World::new(&["a"]);
    world.apply(shop(Healthy, false));
    world.plan_once();
    assert!(waiting_on(&world, "shop-web-0").is_empty());
    let mut off = shop(Healthy, true);
    off.name = deployment("off");
    off.services.get_mut("db").unwrap().replicas = 0;
    world.apply(off);
    world.plan_once();
    assert!(waiting_on(&world, "off-web-0").is_empty());
}

#[test]
fn a_dependency_that_fails_later_neither_stops_a_replica_nor_delays_its_restart() {
    let world = World::new(&["a"]);
    world.apply(shop(Healthy, true));
    world.settle();
    world.observe("shop-db-0", ReplicaState::Failed, Some(ErrorCode::ContainerExited));
    world.plan_once();
    assert!(waiting_on(&world, "shop-web-0").is_empty(), "a running replica is not stopped for its dependency");
    world.observe("shop-web-0", ReplicaState::Failed, Some(ErrorCode::ContainerExited));
    world.plan_once();
    assert!(waiting_on(&world, "shop-web-0").is_empty(), "nor is its restart held");
}

#[test]
fn only_replicas_of_the_current_revision_meet_a_dependency() {
    let world = World::new(&["a"]);
    world.apply(shop(Healthy, true));
    world.settle();
    let mut changed = shop(Healthy, true);
    for service in changed.services.values_mut() {
        service.container.image.push_str("-new");
    }
    world.apply(changed);
    world.plan_once();
    assert_eq!(world.replica("shop-db-0").generation, 2);
    assert_eq!(world.replica("shop-web-0").generation, 1, "it serves on until the new dependency is up");
    assert_eq!(world.reason("shop").as_deref(), Some("waiting"));
    world.plan_once();
    assert_eq!(
        world.deployment("shop").status_details.get("waiting_on").map(String::as_str),
        None,
        "db itself is late"
    );
    world.settle();
    assert_eq!(world.replica("shop-web-0").generation, 2);
    assert_eq!(world.deployment("shop").status, DeploymentStatus::Active);
}

#[test]
fn a_new_attempt_of_a_replica_that_is_down_waits_again() {
    let world = World::new(&["a"]);
    world.apply(spec("shop", [("db", with_image(service(1), "db:1")), ("web", service(1))]));
    world.plan_once();
    world.observe("shop-web-0", ReplicaState::Failed, Some(ErrorCode::RestartExhausted));
    world.apply(shop(Healthy, true));
    world.plan_once();
    assert_eq!(waiting_on(&world, "shop-web-0"), ["db"]);
    world.settle();
    assert_eq!(world.deployment("shop").status, DeploymentStatus::Active);
}

#[test]
fn a_chain_starts_in_order() {
    let world = World::new(&["a"]);
    world.apply(spec(
        "shop",
        [
            ("a-web", with_dependency(service(2), "b-api", Healthy, true)),
            ("b-api", with_dependency(service(2), "c-db", Healthy, true)),
            ("c-db", service(1)),
        ],
    ));
    let mut started = Vec::new();
    for _ in 0..4 {
        world.plan_once();
        world.start_all();
        started.push(world.view().count::<ReplicaObserved>());
    }
    assert_eq!(started, [1, 3, 5, 5]);
}

fn await_health(world: &World, id: &str, trial: Option<VerificationState>) {
    let details = [(AWAITS_HEALTH_DETAIL.to_owned(), "true".to_owned())].into();
    world.put(ReplicaObserved { details, trial, ..observation(&world.replica(id), ReplicaState::Pending, None) });
    world.plan_all();
}

#[test]
fn a_plain_dependency_waits_for_the_start_and_not_for_the_health_check() {
    for (condition, waits) in [(Started, false), (Healthy, true)] {
        let world = World::current(&["a"]);
        world.apply(shop(condition, true));
        world.plan_all();
        await_health(&world, "shop-db-0", None);
        assert_eq!(!waiting_on(&world, "shop-web-0").is_empty(), waits, "{condition:?}");
    }
}

#[test]
fn an_unverified_dependency_unblocks_new_services_but_not_replacements() {
    let world = World::current(&["a"]);
    world.apply(shop(Started, true));
    world.settle();
    let mut changed = shop(Started, true);
    changed.services.values_mut().for_each(|service| service.container.image.push_str("-new"));
    changed.services.insert(service_name("setup"), with_dependency(service(1), "db", Started, true));
    world.apply(changed);
    world.plan_all();
    assert_eq!(waiting_on(&world, "shop-setup-0"), ["db"]);
    await_health(&world, "shop-db-0", Some(VerificationState::Open));
    assert!(waiting_on(&world, "shop-setup-0").is_empty());
    assert_eq!(world.replica("shop-web-0").generation, 1);
}

#[test]
fn restart_replaces_a_service_after_all_replicas_of_its_dependency_and_only_then() {
    let shop = |image: &str, restart: bool| {
        let follower = |of| {
            let depends_on = [(service_name(of), Dependency { restart, ..Dependency::on(Started) })].into();
            ServiceSpec { depends_on, ..service(1) }
        };
        spec("shop", [("db", with_image(service(2), image)), ("web", follower("db")), ("front", follower("web"))])
    };
    let world = World::current(&["a"]);
    let generations = || ["shop-db-1", "shop-web-0", "shop-front-0"].map(|id| world.replica(id).generation);
    for (image, restart, expected) in [("db:1", false, [1; 3]), ("db:2", false, [2, 1, 1]), ("db:2", true, [2, 1, 1])] {
        world.apply(shop(image, restart));
        world.settle();
        assert_eq!(generations(), expected);
    }
    world.apply(shop("db:3", true));
    world.plan_all();
    world.start_all();
    world.plan_all();
    assert_eq!(generations(), [3, 1, 1], "the second replica has not passed its trial");
    world.settle();
    world.apply(shop("db:3", true));
    world.settle();
    assert_eq!(generations(), [3, 2, 2]);
    world.change(&intent::ServiceChange::Restart([service_name("web")].into()));
    world.settle();
    assert_eq!(generations(), [3, 3, 3]);
}

#[test]
fn a_paused_rollout_of_a_dependency_holds_back_no_failover() {
    let shop = |image: &str| {
        let depends_on = [(service_name("db"), Dependency { restart: true, ..Dependency::on(Started) })].into();
        let db = with_placement(with_image(service(2), image), hosts(&["a"]));
        spec("shop", [("db", db), ("web", ServiceSpec { depends_on, ..service(3) })])
    };
    let world = World::current(&["a", "b", "c"]);
    world.apply(shop("db:1"));
    world.settle();
    world.apply(shop("db:2"));
    world.plan_all();
    world.start_all();
    super::rollouts::command(&world, intent::RolloutCommand::Pause).unwrap();
    let on_b = world.replicas("shop").into_iter().find(|replica| replica.hostname == host("b")).unwrap();
    world.set_node("b", NodeState::Down);
    world.settle();
    assert_ne!(world.replica(on_b.id.as_str()).hostname, host("b"));
    assert!(waiting_on(&world, on_b.id.as_str()).is_empty());
    let view = world.view();
    let mut rollouts = view.list::<jaco_types::Rollout>().filter(|rollout| rollout.service == service_name("db"));
    assert_eq!(rollouts.next().unwrap().state, jaco_types::RolloutState::Paused);
}
