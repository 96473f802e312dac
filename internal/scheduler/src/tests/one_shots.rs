//! Tests services that end, such as a migration that the others wait for.

use super::*;

fn one_shot(image: &str) -> ServiceSpec {
    ServiceSpec { restart: RestartMode::OnFailure, ..with_image(service(1), image) }
}

/// Applies a release whose `web` waits for `migrate`, and lets the migration start.
fn release(world: &World, version: u32) {
    let web = with_image(service(1), &format!("web:{version}"));
    let web = with_dependency(web, "migrate", DependencyCondition::Completed, true);
    world.apply(spec("shop", [("migrate", one_shot(&format!("migrate:{version}"))), ("web", web)]));
    world.plan_all();
    let view = world.view();
    let migration = view.get::<ReplicaDesired>("shop-migrate-0").filter(|replica| World::is_alive(&view, replica.node));
    if migration.is_some_and(|replica| replica.trial.is_some()) {
        // It is on trial until it has ended.
        world.observe_trial("shop-migrate-0", ReplicaState::Running, TrialState::Open);
    }
    world.settle();
}

fn complete(world: &World, id: &str) {
    world.observe(id, ReplicaState::Completed, None);
    world.plan_all();
}

/// Release 1 runs.
fn released() -> World {
    let world = World::current(&["a", "b"]);
    release(&world, 1);
    complete(&world, "shop-migrate-0");
    world.settle();
    world
}

#[test]
fn a_migration_has_one_container_at_a_time_also_when_its_node_is_silent() {
    let world = released();
    release(&world, 2);
    let migration = world.replica("shop-migrate-0");
    assert_eq!(migration.order, ReplaceOrder::StopFirst);
    world.set_node(migration.hostname.as_str(), NodeState::Down);
    release(&world, 3);
    world.wait(86_400);
    assert_eq!(world.replica("shop-migrate-0").node, migration.node);
    world.remove_node(migration.hostname.as_str());
    world.plan_all();
    assert_ne!(world.replica("shop-migrate-0").node, migration.node);
}

#[test]
fn a_migration_waits_for_that_of_a_deleted_deployment() {
    let world = World::current(&["a", "b"]);
    release(&world, 1);
    let host = world.replica("shop-migrate-0").hostname.to_string();
    world.set_node(&host, NodeState::Down);
    world.commit(intent::delete(&world.view(), &deployment("shop"), "local").unwrap().transaction).unwrap();
    world.settle();
    release(&world, 1);
    assert_eq!(world.ids("shop"), ["shop-web-0"]);
    world.set_node(&host, NodeState::Ready);
    world.settle();
    assert_eq!(world.ids("shop"), ["shop-migrate-0", "shop-web-0"]);
}
