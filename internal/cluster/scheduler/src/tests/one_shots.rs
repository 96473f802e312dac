//! Tests one-shot services, such as a migration that other services wait for.

use super::*;

fn one_shot(image: &str) -> ServiceSpec {
    ServiceSpec { restart: RestartMode::OnFailure, ..with_image(service(1), image) }
}

/// Applies a revision whose `web` waits for `migrate`, and lets the migration start.
fn apply_version(world: &World, version: u32) {
    let web = with_image(service(1), &format!("web:{version}"));
    let web = with_dependency(web, "migrate", DependencyCondition::Completed, true);
    world.apply(spec("shop", [("migrate", one_shot(&format!("migrate:{version}"))), ("web", web)]));
    world.plan_all();
    let view = world.view();
    let migration = view.get::<ReplicaDesired>("shop-migrate-0").filter(|replica| World::is_alive(&view, replica.node));
    if migration.is_some_and(|replica| replica.trial.is_some()) {
        // It stays in health verification until it exits.
        world.observe_verification("shop-migrate-0", ReplicaState::Running, VerificationState::Open);
    }
    world.settle();
}

fn complete(world: &World, id: &str) {
    world.observe(id, ReplicaState::Completed, None);
    world.plan_all();
}

/// Returns a cluster that runs version 1.
fn running() -> World {
    let world = World::current(&["a", "b"]);
    apply_version(&world, 1);
    complete(&world, "shop-migrate-0");
    world.settle();
    world
}

#[test]
fn a_migration_has_one_container_at_a_time_even_if_its_node_is_unresponsive() {
    let world = running();
    apply_version(&world, 2);
    let migration = world.replica("shop-migrate-0");
    assert_eq!(migration.order, ReplaceOrder::StopFirst);
    world.set_node(migration.hostname.as_str(), NodeState::Down);
    apply_version(&world, 3);
    world.wait(86_400);
    assert_eq!(world.replica("shop-migrate-0").node, migration.node);
    world.remove_node(migration.hostname.as_str());
    world.plan_all();
    assert_ne!(world.replica("shop-migrate-0").node, migration.node);
}

#[test]
fn a_migration_waits_for_that_of_a_deleted_deployment() {
    let world = World::current(&["a", "b"]);
    apply_version(&world, 1);
    let host = world.replica("shop-migrate-0").hostname.to_string();
    world.set_node(&host, NodeState::Down);
    world.commit(intent::delete(&world.view(), &deployment("shop"), "local").unwrap().transaction).unwrap();
    world.settle();
    apply_version(&world, 1);
    assert_eq!(world.ids("shop"), ["shop-web-0"]);
    world.set_node(&host, NodeState::Ready);
    world.settle();
    assert_eq!(world.ids("shop"), ["shop-migrate-0", "shop-web-0"]);
}

fn assert_runs_without_migration(world: &World, image: &str) {
    world.settle();
    let web = world.replica("shop-web-0");
    let runs = world.view().spec(&web.deployment, web.revision).unwrap().services[&web.service].container.image.clone();
    assert_eq!((runs.as_str(), web.waiting_on), (image, Vec::new()));
    assert_eq!(world.ids("shop"), ["shop-web-0"]);
    assert_eq!(world.deployment("shop").status, DeploymentStatus::Active);
}

#[test]
fn a_rollback_neither_runs_the_old_migration_nor_waits_for_it() {
    let rollback_triggers: [fn(&World); 3] = [
        |world| world.fail("shop-migrate-0"),
        |world| {
            complete(world, "shop-migrate-0");
            world.fail("shop-web-0");
        },
        |world| {
            complete(world, "shop-migrate-0");
            world.settle();
            super::rollouts::roll_back(world);
        },
    ];
    for trigger_rollback in rollback_triggers {
        let world = running();
        apply_version(&world, 2);
        trigger_rollback(&world);
        assert_runs_without_migration(&world, "web:1");
        world.change(&intent::ServiceChange::Restart([service_name("web")].into()));
        assert_runs_without_migration(&world, "web:1");
        apply_version(&world, 1);
        assert_runs_without_migration(&world, "web:1");
        apply_version(&world, 3);
        assert_eq!(world.ids("shop"), ["shop-migrate-0", "shop-web-0"], "a new revision has its migration");
    }
}

#[test]
fn an_abort_lets_a_running_migration_end() {
    // It may inherit a health check from its image that it never passes.
    for state in [ReplicaState::Running, ReplicaState::Pending, ReplicaState::Degraded] {
        let world = running();
        apply_version(&world, 2);
        let seen = observation(&world.replica("shop-migrate-0"), state, None);
        world.put(ReplicaObserved {
            container_id: Some("c1".to_owned()),
            trial: Some(VerificationState::Open),
            ..seen
        });
        let abort = intent::RolloutCommand::Abort { revision: Some(2) };
        let aborted = intent::run_rollout_command(&world.view(), &deployment("shop"), None, abort, &Requester::local());
        world.commit(aborted.unwrap()).unwrap();
        world.wait(60);
        assert_eq!(world.replica("shop-migrate-0").revision, 2, "{state}");
        complete(&world, "shop-migrate-0");
        assert_runs_without_migration(&world, "web:1");
    }
}

#[test]
fn a_restart_runs_the_migration_that_a_rollback_skipped() {
    let world = running();
    apply_version(&world, 2);
    world.fail("shop-migrate-0");
    world.settle();
    world.change(&intent::ServiceChange::Restart([service_name("migrate")].into()));
    world.settle();
    assert_eq!(world.ids("shop"), ["shop-migrate-0", "shop-web-0"]);
}

#[test]
fn a_rollback_distinguishes_completed_services_from_running_ones() {
    let world = World::current(&["a"]);
    for image in ["old:1", "new:1"] {
        let mut reader = with_image(service(1), image);
        reader.container.volumes_from.push(VolumesFrom { service: service_name("lender"), read_only: true });
        let ending = ["lender", "seed", "server"].map(|name| (name, one_shot(image)));
        let mut shop = spec("shop", ending);
        shop.services.insert(service_name("reader"), reader);
        world.apply(shop);
        world.settle();
        ["shop-lender-0", "shop-seed-0"].into_iter().for_each(|id| complete(&world, id));
        world.settle();
    }
    super::rollouts::roll_back(&world);
    world.settle();
    let replicas: Vec<_> =
        world.replicas("shop").iter().map(|replica| format!("{} {}", replica.service, replica.revision)).collect();
    assert_eq!(replicas, ["lender 1", "reader 1", "server 1"]);
}

#[test]
fn a_cluster_with_older_nodes_stores_nothing_that_they_would_lose() {
    let world = World::current(&["a"]);
    world.put(ClusterMeta { feature_level: ClusterMeta::ROLLOUTS_LEVEL, ..cluster_meta() });
    apply_version(&world, 1);
    complete(&world, "shop-migrate-0");
    world.settle();
    apply_version(&world, 2);
    world.fail("shop-migrate-0");
    let outcomes = world.deployment("shop").outcomes;
    assert!(outcomes.completed.is_empty() && outcomes.skipped.is_empty(), "{outcomes:?}");

    // The last node is upgraded. Only the dependency shows that the migration of revision 1 had completed.
    complete(&world, "shop-migrate-0");
    world.settle();
    apply_version(&world, 3);
    world.put(ClusterMeta { feature_level: ClusterMeta::ONE_SHOTS_LEVEL, ..cluster_meta() });
    world.fail("shop-migrate-0");
    assert_runs_without_migration(&world, "web:1");
}

#[test]
fn a_rollback_keeps_a_one_shot_service_that_the_update_did_not_change() {
    let world = World::current(&["a"]);
    for image in ["web:1", "bad:1"] {
        let prepare = with_placement(one_shot("prepare:1"), Placement::Global);
        world.apply(spec("shop", [("prepare", prepare), ("web", with_image(service(1), image))]));
        world.plan_all();
        if image == "web:1" {
            world.settle();
            complete(&world, world.replicas("shop")[0].id.as_str());
            world.settle();
        }
    }
    world.fail("shop-web-0");
    world.settle();
    assert_eq!(world.deployment("shop").active_revision, 1);
    world.add_node("b");
    world.settle();
    assert_eq!(world.replicas("shop").iter().filter(|replica| replica.service.as_str() == "prepare").count(), 2);
}

#[test]
fn a_replica_that_is_lost_during_a_migration_serves_again_in_its_old_version() {
    let world = World::current(&["a"]);
    apply_version(&world, 1);
    complete(&world, "shop-migrate-0");
    world.settle();
    world.add_node("b");
    apply_version(&world, 2);
    world.set_node("a", NodeState::Down);
    world.plan_all();
    let web = world.replica("shop-web-0");
    assert_eq!((web.hostname.as_str(), web.revision, web.waiting_on), ("b", 1, Vec::new()));
}

#[test]
fn commands_on_the_whole_deployment_do_not_run_a_skipped_migration() {
    use intent::ServiceChange::{Restart, Start, Stop};
    let world = running();
    apply_version(&world, 2);
    world.fail("shop-migrate-0");
    world.settle();
    for commands in [[Stop, Start], [Stop, Restart], [Restart, Restart]] {
        for command in commands {
            world.change(&command([].into()));
            world.settle();
        }
        assert_runs_without_migration(&world, "web:1");
    }
}

#[test]
fn a_rollback_does_not_skip_a_running_service_with_anonymous_volumes() {
    let world = World::current(&["a"]);
    world.apply(spec("shop", [("db", one_shot("db:1"))]));
    world.settle();
    // Someone stopped it with `docker stop`.
    complete(&world, "shop-db-0");
    world.apply(spec("shop", [("db", one_shot("db:2"))]));
    world.settle();
    let running = observation(&world.replica("shop-db-0"), ReplicaState::Running, None);
    world.put(ReplicaObserved { has_anonymous_volumes: true, ..running });
    super::rollouts::roll_back(&world);
    world.plan_all();
    assert_eq!(world.replica("shop-db-0").revision, 1);
}
