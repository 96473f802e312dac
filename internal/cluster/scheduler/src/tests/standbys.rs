//! Tests standby replicas for an unresponsive node, and that a lossy link does not move replicas back and forth.

use super::*;
use crate::{Sessions, evaluate_liveness};

fn running(web: ServiceSpec) -> World {
    let world = World::current(&["a", "b", "c"]);
    world.apply(spec("shop", [("web", web)]));
    world.settle();
    world
}

fn standbys_after(world: &World, node: &str, state: NodeState) -> usize {
    world.set_node(node, state);
    world.settle();
    world.replicas("shop").iter().filter(|replica| replica.role == ReplicaRole::Spare).count()
}

#[test]
fn a_standby_is_removed_when_the_node_returns_or_the_replica_runs_elsewhere() {
    let world = running(with_port(service(3)));
    let before = world.replicas("shop");
    assert_eq!(
        [NodeState::Unreachable, NodeState::Joining, NodeState::Ready].map(|state| standbys_after(&world, "c", state)),
        [1, 1, 0]
    );
    assert_eq!(world.replicas("shop"), before);
    assert_eq!([NodeState::Unreachable, NodeState::Down].map(|state| standbys_after(&world, "c", state)), [1, 0]);
    assert_eq!(standbys_after(&world, "b", NodeState::Unreachable), 0, "two nodes are silent");
}

#[test]
fn a_node_shutdown_starts_standbys_before_the_node_becomes_unresponsive() {
    let world = running(with_port(service(1)));
    let (replica, details) = (world.replica("shop-web-0"), [(SHUTDOWN_DETAIL.to_owned(), "true".to_owned())].into());
    world.put(ReplicaObserved { details, ..observation(&replica, ReplicaState::Pending, None) });
    world.plan_all();
    let spares: Vec<_> = world.replicas("shop").into_iter().filter(|other| other.role == ReplicaRole::Spare).collect();
    assert!(spares.len() == 1 && spares[0].node != replica.node, "{spares:?}");
    world.settle();
    assert_eq!(world.ids("shop"), ["shop-web-0"]);
}

#[test]
fn a_service_that_is_unsafe_to_run_twice_gets_no_standby() {
    let serving = || with_port(service(3));
    for web in [
        service(3),
        with_volume(serving()),
        ServiceSpec { exclusive: true, ..serving() },
        ServiceSpec { templates: Some(Templates::Identity), ..serving() },
    ] {
        assert_eq!(standbys_after(&running(web), "c", NodeState::Unreachable), 0);
    }
}

/// Returns a random heartbeat gap. Each round trip fails with a probability of 36%, as with 20% packet loss in each
/// direction, and TCP doubles its retransmission delay after each failure.
fn outage_seconds(random: &mut u64) -> u64 {
    let mut delay_ms = 200;
    loop {
        *random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        if (*random >> 33) % 100 >= 36 || delay_ms > 20_000 {
            return 1 + (delay_ms - 200) / 1000;
        }
        delay_ms *= 2;
    }
}

/// Evaluates liveness after `c` has been unresponsive for this long. Returns whether its state changed.
fn evaluate_outage(world: &World, seconds: u64) -> bool {
    let unresponsive_for = [(node_id("b"), Duration::ZERO), (node_id("c"), Duration::from_secs(seconds))].into();
    let sessions = Sessions { unresponsive_for, wall_ms: world.facts.borrow().wall_ms, ..Sessions::default() };
    let mut changes = evaluate_liveness(&world.view(), TERM, node_id("a"), &sessions);
    changes.pop().map(|change| world.commit(change).unwrap()).is_some()
}

#[test]
fn no_replica_returns_to_a_node_that_has_just_come_back_or_is_flapping() {
    let world = running(service(3));
    for (seconds_back, nodes_in_use) in [(19, 2), (20, 3), (120, 2), (600, 3)] {
        assert!(evaluate_outage(&world, 15));
        world.settle();
        world.wait(60);
        assert!(evaluate_outage(&world, 0));
        world.report_ready("c");
        world.wait(seconds_back);
        world.settle();
        assert_eq!(world.spread("shop").len(), nodes_in_use);
    }
}

#[test]
fn an_hour_of_packet_loss_starts_only_a_few_containers() {
    for mut random in 1..=5 {
        let (world, mut silences) = (running(with_port(service(3))), 0);
        while world.facts.borrow().now < Duration::from_secs(3600) {
            for seconds in 0..outage_seconds(&mut random) {
                if evaluate_outage(&world, seconds) {
                    if seconds == 0 {
                        silences += 1;
                        world.report_ready("c");
                    }
                    world.settle();
                }
                world.wait(1);
            }
        }
        let starts =
            ["spare_started", "replica_rescheduled", "rebalance_moved"].map(|event| world.audited(event).len());
        // Three outages make the node unstable, and the standby from the fourth is kept. Each outage may cause one
        // start of each kind.
        assert!(silences > 30 && starts.iter().all(|count| *count <= 4), "{silences} silences, {starts:?}");
        world.report_ready("c");
        world.wait(1860);
        world.settle();
        assert!(world.spread("shop").values().eq(&[1, 1, 1]), "the node is used again once it is steady");
    }
}

#[test]
fn a_drained_node_that_is_shut_down_does_not_prevent_standbys() {
    let world = running(with_port(service(2)));
    super::moves::operate(&world, "c", NodeOperationKind::Drain, false);
    world.set_node("c", NodeState::Down);
    assert_eq!(standbys_after(&world, "b", NodeState::Unreachable), 1);
}

/// Returns a cluster in which node `c` is unstable, so that the standby for its replica is kept.
fn with_lasting_standby() -> World {
    let world = running(with_port(service(3)));
    for _ in 0..4 {
        for seconds in [4, 0] {
            evaluate_outage(&world, seconds);
            world.settle();
        }
        world.report_ready("c");
        world.wait(10);
    }
    world
}

#[test]
fn a_standby_follows_the_revision_and_attempt_of_its_replica() {
    let world = with_lasting_standby();
    world.apply(spec("shop", [("web", with_port(service(3)))]));
    world.settle();
    let replicas = Vec::from_iter(world.replicas("shop").iter().map(|replica| (replica.revision, replica.attempt)));
    assert_eq!(replicas, [(2, 2); 4]);
}

#[test]
fn a_standby_does_not_stay_on_the_node_of_its_replica() {
    let world = with_lasting_standby();
    let standby = world.replica("shop-web-2.spare");
    world.put(ReplicaDesired { node: node_id("c"), hostname: host("c"), ..standby });
    world.settle();
    assert_eq!(world.replicas("shop").len(), 3);
}
