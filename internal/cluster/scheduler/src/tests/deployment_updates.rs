//! Tests which revision becomes the last stable revision, what an abort undoes, and updates that involve a static
//! address or a port conflict.

use super::rollouts::{command, revisions, roll_back, rolling, rollout, shop};
use super::*;
use crate::intent::{RolloutCommand, ServiceChange};

fn on_failure(failure_action: FailureAction) -> RolloutPolicy {
    RolloutPolicy { failure_action, ..RolloutPolicy::default() }
}

fn scale(world: &World, replicas: u32) {
    world.change(&ServiceChange::Scale([(service_name("web"), replicas)].into()));
}

#[test]
fn with_continue_a_revision_becomes_stable_only_when_a_replica_works() {
    let world = rolling(on_failure(FailureAction::Continue));
    for number in 0..4 {
        world.fail(&format!("shop-web-{number}"));
    }
    world.wait(86_400);
    assert_eq!(revisions(&world), [2; 4]);
    assert_eq!(rollout(&world).state, RolloutState::InProgress);
    assert_eq!(world.deployment("shop").outcomes.baseline, Some(1));

    world.observe("shop-web-0", ReplicaState::Running, None);
    assert_eq!(rollout(&world).state, RolloutState::Completed);
    let outcomes = world.deployment("shop").outcomes;
    assert_eq!(outcomes.baseline, Some(2));
    assert_eq!(outcomes.ran, [1], "three of its replicas have never run");
    assert_eq!(roll_back(&world), 1);
}

#[test]
fn an_abort_undoes_scaling_during_the_update() {
    let world = rolling(RolloutPolicy::default());
    scale(&world, 6);
    assert_eq!(revisions(&world), [3, 1, 1, 1, 3, 3]);
    world.fail("shop-web-0");
    world.settle();
    assert_eq!(revisions(&world), [1; 4]);
    assert_eq!(world.deployment("shop").outcomes.aborted, [3].into());
}

#[test]
fn an_abort_keeps_scaling_from_before_the_update() {
    let world = World::current(&["a", "b"]);
    world.apply(shop("web:1", RolloutPolicy::default()));
    world.settle();
    scale(&world, 6);
    world.settle();
    world.apply(shop("web:2", RolloutPolicy::default()));
    world.fail("shop-web-0");
    world.settle();
    assert_eq!(revisions(&world), [2; 6]);
    assert_eq!(
        world.replica("shop-web-5").generation,
        2,
        "a replica beyond the manifest's four has kept its container"
    );
}

#[test]
fn an_abort_of_a_superseded_revision_changes_nothing() {
    let world = rolling(RolloutPolicy::default());
    scale(&world, 5);
    world.plan_all();
    assert_eq!(command(&world, RolloutCommand::Abort { revision: Some(2) }), Err(ErrorCode::Conflict));
    assert_eq!(world.deployment("shop").active_revision, 3);
    assert_eq!(command(&world, RolloutCommand::Abort { revision: Some(3) }), Ok(()));
    assert_eq!(world.deployment("shop").active_revision, 1);
}

#[test]
fn a_resume_does_not_count_the_failure_that_paused_the_rollout() {
    let world = rolling(on_failure(FailureAction::Pause));
    world.fail("shop-web-0");
    assert_eq!(rollout(&world).state, RolloutState::Paused);
    command(&world, RolloutCommand::Resume).unwrap();
    assert_eq!(rollout(&world).state, RolloutState::InProgress);
    assert_eq!(revisions(&world), [2, 1, 1, 1]);
    world.fail("shop-web-0");
    assert_eq!(rollout(&world).state, RolloutState::Paused);
}

#[test]
fn a_container_with_a_static_address_stops_first_in_update_and_rollback() {
    let fixed = NetworkAttachment { ipv4_address: Some([10, 0, 0, 9].into()), ..NetworkAttachment::default() };
    for (attachment, order) in
        [(fixed, ReplaceOrder::StopFirst), (NetworkAttachment::default(), ReplaceOrder::StartFirst)]
    {
        let world = World::current(&["a"]);
        let mut web = service(1);
        web.update_config.order = Some(ReplaceOrder::StartFirst);
        web.container.networks.insert(NetworkName::new("default").unwrap(), attachment);
        world.apply(spec("shop", [("web", web.clone())]));
        world.settle();
        world.apply(spec("shop", [("web", with_image(web, "web:2"))]));
        world.plan_all();
        let there = world.replica("shop-web-0");
        assert_eq!((there.revision, there.order), (2, order));
        world.fail("shop-web-0");
        let back = world.replica("shop-web-0");
        assert_eq!((back.revision, back.order), (1, order));
    }
}

/// Returns a cluster in which revision 1 runs on `a` and `b`, and revision 2 has just published port 8080.
fn publishing(failure_action: FailureAction) -> World {
    let world = World::current(&["a", "b"]);
    let web = ServiceSpec { update_config: on_failure(failure_action), ..service(1) };
    world.apply(spec("shop", [("web", web.clone())]));
    world.settle();
    world.apply(spec("shop", [("web", with_port(web))]));
    world.settle();
    world
}

fn report_taken_port(world: &World, node: &str) {
    let ports: UnavailablePorts = [((Protocol::Tcp, 8080), "address in use".to_owned())].into();
    let mut status = world.view().get::<NodeStatus>(&node_id(node).to_string()).unwrap().clone();
    status.details.insert(PORTS_DETAIL.to_owned(), format_unavailable_ports(&ports).unwrap());
    world.put(status);
    world.plan_all();
}

#[test]
fn a_new_port_that_no_node_can_open_aborts_the_update() {
    let world = publishing(FailureAction::Rollback);
    report_taken_port(&world, "a");
    assert_eq!(rollout(&world).state, RolloutState::InProgress);
    report_taken_port(&world, "b");
    let record = world.deployment("shop");
    assert_eq!(record.active_revision, 1);
    let cause = record.outcomes.last_abort.unwrap();
    assert_eq!(cause.reason, "no node can open port 8080/tcp: it is in use by another process");
    assert_eq!(cause.details["cause"], "port_conflict");
    assert_eq!(world.view().count::<PortRoute>(), 0);
}

#[test]
fn a_new_port_that_one_node_can_open_completes_when_the_nodes_have_tried() {
    let world = publishing(FailureAction::Rollback);
    report_taken_port(&world, "a");
    world.wait(1);
    assert_eq!(world.deployment("shop").outcomes.baseline, Some(1));
    world.wait(1);
    assert_eq!(world.deployment("shop").outcomes.baseline, Some(2));
}

#[test]
fn a_failing_new_service_is_rolled_back_only_if_it_took_over_a_port() {
    let publisher = |name: &str, protocol, host_port| {
        let mut service = with_port(service(1));
        service.ports = service.ports.into_iter().map(|port| PublishedPort { protocol, host_port, ..port }).collect();
        spec("shop", [(name, service)])
    };
    for (protocol, host_port, active) in [(Protocol::Tcp, 8080, 1), (Protocol::Udp, 8080, 2), (Protocol::Tcp, 8081, 2)]
    {
        let world = World::current(&["a", "b"]);
        world.apply(publisher("web", Protocol::Tcp, 8080));
        world.settle();
        world.apply(publisher("app", protocol, host_port));
        world.fail("shop-app-0");
        assert_eq!(world.deployment("shop").active_revision, active, "{host_port}/{protocol:?}");
    }
}

#[test]
fn a_replica_that_the_rollout_has_not_touched_counts_as_down_only_when_it_has_failed() {
    for failures in [0, 1] {
        let world = publishing(FailureAction::Rollback);
        let replica = world.replica("shop-web-0");
        world.put(ReplicaObserved { failures, ..observation(&replica, ReplicaState::Pending, None) });
        world.wait(2);
        let is_held = rollout(&world).reason == "it is waiting for replicas that are down for unrelated reasons";
        assert_eq!(is_held, failures > 0);
    }
}

#[test]
fn an_unresponsive_node_does_not_count_as_able_to_open_a_port() {
    let world = publishing(FailureAction::Rollback);
    world.set_node("b", NodeState::Down);
    report_taken_port(&world, "a");
    assert_eq!(world.deployment("shop").active_revision, 1);
}

#[test]
fn a_taken_port_follows_the_failure_action() {
    for (failure_action, state) in
        [(FailureAction::Pause, RolloutState::Paused), (FailureAction::Continue, RolloutState::Completed)]
    {
        let world = publishing(failure_action);
        report_taken_port(&world, "a");
        report_taken_port(&world, "b");
        world.wait(2);
        assert_eq!(rollout(&world).state, state);
        assert_eq!(world.deployment("shop").active_revision, 2);
    }
}
