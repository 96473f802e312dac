//! Tests rollouts from their first step to their completion or abort.

use super::*;
use crate::intent::RolloutCommand;

pub(super) fn shop(image: &str, update_config: RolloutPolicy) -> DeploymentSpec {
    spec("shop", [("web", ServiceSpec { update_config, ..with_image(service(4), image) })])
}

/// Returns a cluster in which revision 1 is running and the first batch of revision 2 is undergoing health
/// verification.
pub(super) fn rolling(policy: RolloutPolicy) -> World {
    let world = World::current(&["a", "b"]);
    world.apply(shop("web:1", policy));
    world.settle();
    world.apply(shop("web:2", policy));
    world.plan_all();
    world
}

pub(super) fn revisions(world: &World) -> Vec<u64> {
    world.plan_all();
    world.replicas("shop").iter().map(|replica| replica.revision).collect()
}

pub(super) fn rollout(world: &World) -> Rollout {
    world.plan_all();
    world.view().get::<Rollout>("shop/web").unwrap().clone()
}

pub(super) fn command(world: &World, command: RolloutCommand) -> Result<(), ErrorCode> {
    let transaction =
        intent::run_rollout_command(&world.view(), &deployment("shop"), None, command, &Requester::local());
    transaction.map(|transaction| drop(world.commit(transaction).unwrap())).map_err(|error| error.code)
}

pub(super) fn roll_back(world: &World) -> u64 {
    let rolled = intent::rollback(&world.view(), &deployment("shop"), None, &Requester::local(), 5).unwrap();
    world.commit(rolled.transaction).unwrap();
    world.plan_all();
    rolled.revision
}

#[test]
fn the_next_batch_waits_for_verification_and_the_delay() {
    let world = rolling(RolloutPolicy {
        parallelism: Some(2),
        delay: Some(Duration::from_secs(30)),
        ..RolloutPolicy::default()
    });
    world.start_all();
    world.observe_verification("shop-web-1", ReplicaState::Running, VerificationState::Open);
    world.wait(100);
    assert_eq!((revisions(&world), rollout(&world).step), (vec![2, 2, 1, 1], 1));
    world.observe("shop-web-1", ReplicaState::Running, None);
    world.plan_all();
    assert_eq!(world.plan().next_pass_at, Some(Duration::from_secs(130)));
    world.wait(29);
    assert_eq!(revisions(&world), [2, 2, 1, 1]);
    world.wait(1);
    assert_eq!(revisions(&world), [2; 4]);
    world.settle();
    assert_eq!((rollout(&world).state, world.deployment("shop").outcomes.ran), (RolloutState::Completed, vec![1, 2]));
}

#[test]
fn a_failed_step_permanently_rolls_back_to_the_previous_revision() {
    let world = rolling(RolloutPolicy::default());
    world.start_all();
    world.plan_all();
    world.fail("shop-web-1");
    world.settle();
    world.wait(86_400);
    assert_eq!(revisions(&world), [1; 4]);
    assert_eq!(world.replica("shop-web-2").generation, 1, "the others were never touched");
    let record = world.deployment("shop");
    assert_eq!((record.status, record.outcomes.aborted), (DeploymentStatus::Active, [2].into()));
    assert_eq!((world.audited("rollback").len(), world.audited("rollout_aborted").len()), (1, 1));
}

#[test]
fn many_bad_revisions_in_a_row_do_not_lose_the_good_one() {
    let world = rolling(RolloutPolicy::default());
    for number in 3..20 {
        world.apply(shop(&format!("web:{number}"), RolloutPolicy::default()));
        assert_eq!(revisions(&world), [number, 1, 1, 1]);
    }
    world.fail("shop-web-0");
    world.settle();
    world.apply(shop("good:1", RolloutPolicy::default()));
    world.settle();
    assert_eq!(roll_back(&world), 1);
    // The image of revision 1 is gone.
    world.fail("shop-web-0");
    world.settle();
    assert_eq!(revisions(&world), [20; 4]);
}

#[test]
fn a_rollback_and_the_repair_of_a_broken_service_are_never_aborted() {
    let world = rolling(RolloutPolicy::default());
    world.fail("shop-web-0");
    world.fail("shop-web-0");
    assert_eq!(world.audited("rollback").len(), 1);
    assert_eq!(command(&world, RolloutCommand::Abort { revision: None }), Err(ErrorCode::NoPreviousRevision));

    let world = World::current(&["a"]);
    for image in ["bad:1", "bad:2"] {
        world.apply(shop(image, RolloutPolicy::default()));
        world.fail("shop-web-0");
    }
    assert_eq!(revisions(&world), [2; 4]);
}

#[test]
fn failures_are_tolerated_up_to_the_ratio_and_then_lead_to_the_failure_action() {
    let actions = [
        (FailureAction::Pause, [2, 2, 1, 1]),
        (FailureAction::Continue, [2, 2, 2, 1]),
        (FailureAction::Rollback, [1; 4]),
    ];
    for (failure_action, expected) in actions {
        let world = rolling(RolloutPolicy { failure_action, max_failure_permille: 250, ..RolloutPolicy::default() });
        world.fail("shop-web-0");
        assert_eq!(revisions(&world), [2, 2, 1, 1]);
        world.fail("shop-web-1");
        assert_eq!(revisions(&world), expected);
    }
}

#[test]
fn a_paused_rollout_rescues_replicas_with_their_old_spec() {
    let world = rolling(RolloutPolicy::default());
    world.start_all();
    let planned_before = world.plan().transactions.remove(0);
    command(&world, RolloutCommand::Pause).unwrap();
    assert!(world.commit(planned_before).is_err());
    world.set_node("b", NodeState::Down);
    world.settle();
    assert_eq!((revisions(&world), world.spread("shop")["a"]), (vec![2, 1, 1, 1], 4));
    command(&world, RolloutCommand::Resume).unwrap();
    world.settle();
    assert_eq!(revisions(&world), [2; 4]);
    assert_eq!(command(&world, RolloutCommand::Pause), Err(ErrorCode::Conflict));
}

#[test]
fn a_rollback_follows_rollback_config() {
    let world = World::current(&["a"]);
    let rollback_config =
        RolloutPolicy { parallelism: Some(0), order: Some(ReplaceOrder::StopFirst), ..RolloutPolicy::default() };
    for image in ["web:1", "web:2"] {
        world.apply(spec("shop", [("web", ServiceSpec { rollback_config, ..with_image(service(3), image) })]));
        world.settle();
    }
    roll_back(&world);
    assert_eq!((revisions(&world), world.replica("shop-web-2").order), (vec![1; 3], ReplaceOrder::StopFirst));
}

#[test]
fn a_rollout_holds_while_a_replica_waits_for_its_dead_node() {
    let world = World::current(&["a", "b"]);
    world.apply(spec("shop", [("web", with_volume(service(2)))]));
    world.settle();
    world.set_node("b", NodeState::Down);
    world.apply(spec("shop", [("web", with_image(with_volume(service(2)), "web:2"))]));
    world.settle();
    assert_eq!((world.replica("shop-web-0").revision, world.audited("rollout_invariant_hold").len()), (1, 1));
}

#[test]
fn a_rollout_pauses_if_another_deployment_blocks_the_rollback() {
    let world = World::current(&["a"]);
    world.apply(spec("shop", [("web", with_port(service(2)))]));
    world.settle();
    world.apply(spec("shop", [("web", with_image(service(2), "web:2"))]));
    world.apply(spec("other", [("web", with_port(service(1)))]));
    world.fail("shop-web-0");
    assert!(rollout(&world).state == RolloutState::Paused && rollout(&world).reason.contains("cannot roll back"));
}

#[test]
fn a_restart_does_not_resume_a_paused_rollout() {
    let world = rolling(RolloutPolicy::default());
    command(&world, RolloutCommand::Pause).unwrap();
    world.change(&intent::ServiceChange::Restart([].into()));
    world.settle();
    assert_eq!(revisions(&world), [2, 1, 1, 1]);
}

#[test]
fn an_update_removes_replicas_and_services_only_after_it_completes() {
    let world = World::current(&["a"]);
    world.apply(spec("shop", [("cache", service(1)), ("web", service(2))]));
    world.settle();
    world.apply(spec("shop", [("web", with_image(service(1), "web:2"))]));
    assert_eq!(revisions(&world), [1, 2, 1]);
    world.settle();
    assert_eq!(revisions(&world), [2]);
}

#[test]
fn a_constraint_that_no_node_meets_leaves_a_global_service_running() {
    let (world, mut web) = (World::current(&["a", "b"]), with_placement(service(1), Placement::Global));
    for _ in 0..2 {
        world.apply(spec("shop", [("web", web.clone())]));
        world.settle();
        web.node_rules.constraints.push(Constraint { label: None, equals: true, value: "typo".into() });
    }
    assert_eq!(
        (revisions(&world), world.reason("shop").unwrap().as_str()),
        (vec![1, 1], "cannot_satisfy_host_placement")
    );
}

#[test]
fn a_new_dependency_that_cannot_start_aborts_the_update() {
    let world = rolling(RolloutPolicy::default());
    world.settle();
    world.apply(spec(
        "shop",
        [("db", service(1)), ("web", with_dependency(service(4), "db", DependencyCondition::Started, true))],
    ));
    world.plan_all();
    world.observe("shop-db-0", ReplicaState::Failed, Some(ErrorCode::RestartExhausted));
    assert_eq!(revisions(&world), [2; 4]);
}

#[test]
fn a_command_during_an_update_keeps_the_services_that_an_abort_needs() {
    let world = World::current(&["a"]);
    world.apply(spec("shop", [("cache", service(1)), ("web", service(1))]));
    world.settle();
    world.apply(spec("shop", [("web", with_image(service(1), "web:2"))]));
    world.change(&intent::ServiceChange::Scale([(service_name("web"), 2)].into()));
    assert_eq!(revisions(&world), [1, 1, 3]);
}

#[test]
fn a_replica_created_during_a_pause_uses_the_last_stable_revision() {
    let world = rolling(RolloutPolicy::default());
    command(&world, RolloutCommand::Pause).unwrap();
    world.change(&intent::ServiceChange::Scale([(service_name("web"), 5)].into()));
    assert_eq!(revisions(&world), [3, 1, 1, 1, 1]);
}

#[test]
fn a_bad_revision_in_the_middle_of_a_move_is_aborted() {
    let stop_first = ServiceSpec { reschedule: Reschedule::Always, ..with_volume(service(1)) };
    for web in [service(1), stop_first] {
        let world = World::current(&["a", "b"]);
        world.apply(spec("shop", [("web", web.clone())]));
        world.settle();
        super::moves::operate(&world, "a", NodeOperationKind::Drain, false);
        world.plan_all();
        world.apply(spec("shop", [("web", with_image(web, "web:2"))]));
        world.plan_all();
        world.stop_all();
        world.fail("shop-web-0");
        assert_eq!(world.deployment("shop").active_revision, 1);
    }
}

#[test]
fn a_failure_does_not_start_a_service_that_was_stopped_meanwhile() {
    let world = World::current(&["a"]);
    for image in ["web:1", "web:2"] {
        world.settle();
        world.apply(spec("shop", [("web", with_image(service(1), image)), ("worker", service(1))]));
    }
    world.change(&intent::ServiceChange::Stop([service_name("worker")].into()));
    world.fail("shop-web-0");
    assert_eq!((rollout(&world).state, world.ids("shop").len()), (RolloutState::Paused, 1));
}

#[test]
fn a_broken_service_does_not_keep_a_revision_from_becoming_stable() {
    let world = World::current(&["a"]);
    for image in ["bad:1", "bad:2"] {
        world.apply(spec("shop", [("cache", service(1)), ("web", with_image(service(1), image))]));
        world.plan_all();
        world.observe("shop-cache-0", ReplicaState::Running, None);
        world.fail("shop-web-0");
    }
    assert_eq!(world.deployment("shop").outcomes.baseline, Some(2));
}

#[test]
fn a_revision_that_never_ran_does_not_become_stable() {
    let world = World::current(&["a"]);
    for image in ["bad:1", "bad:2"] {
        world.apply(shop(image, RolloutPolicy::default()));
        world.fail("shop-web-0");
    }
    assert_eq!(world.deployment("shop").outcomes.baseline, None);

    let world = World::current(&["a"]);
    let apply = |image, failure_action| {
        let update_config = RolloutPolicy { failure_action, ..RolloutPolicy::default() };
        world.apply(spec(
            "shop",
            [("cache", service(1)), ("web", ServiceSpec { update_config, ..with_image(service(1), image) })],
        ));
    };
    apply("web:1", FailureAction::Rollback);
    world.settle();
    apply("bad:1", FailureAction::Continue);
    world.fail("shop-web-0");
    assert_eq!(world.deployment("shop").active_revision, 2);
    apply("bad:2", FailureAction::Rollback);
    world.fail("shop-web-0");
    assert_eq!(world.deployment("shop").active_revision, 1);
}

#[test]
fn the_record_names_the_serving_revision_during_update_and_rollback() {
    let world = rolling(RolloutPolicy::default());
    world.start_all();
    world.plan_all();
    world.fail("shop-web-1");
    assert_eq!(["shop-web-0", "shop-web-1"].map(|id| world.replica(id).outgoing_revision).map(Option::unwrap), [1, 1]);
    world.start_all();
    world.plan_all();
    assert_eq!(world.replica("shop-web-0").outgoing_revision, Some(2));
}

#[test]
fn a_service_that_stays_broken_does_not_keep_later_revisions_from_being_stable() {
    let world = World::current(&["a"]);
    let apply = |web, worker| {
        let update_config = RolloutPolicy { failure_action: FailureAction::Continue, ..RolloutPolicy::default() };
        let worker = ServiceSpec { update_config, ..with_image(service(1), worker) };
        world.apply(spec("shop", [("web", with_image(service(1), web)), ("worker", worker)]));
        world.plan_all();
    };
    apply("web:1", "worker:1");
    world.settle();
    apply("web:1", "bad:1");
    world.fail("shop-worker-0");
    apply("web:2", "bad:1");
    world.fail("shop-worker-0");
    world.observe("shop-web-0", ReplicaState::Running, None);
    world.plan_all();
    apply("bad:2", "bad:1");
    world.fail("shop-web-0");
    assert_eq!(world.deployment("shop").active_revision, 3);
}

#[test]
fn an_update_without_any_replica_completes() {
    let world = World::current(&["a"]);
    for replicas in [1, 0] {
        world.apply(spec("shop", [("web", service(replicas))]));
        world.settle();
    }
    assert_eq!((world.ids("shop").len(), world.deployment("shop").status), (0, DeploymentStatus::Active));
}
