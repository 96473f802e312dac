//! Tests the cost of a planning pass over a large cluster.
//!
//! The limits are far above the expected times, so that the test does not fail on a loaded machine.

use std::time::Instant;

use super::*;

#[test]
fn thousands_of_nodes_and_replicas_are_planned_quickly() {
    let names: Vec<String> = (0..2_000).map(|number| format!("node-{number:04}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let world = World::new(&names);
    for number in 0..100 {
        world.apply(spec(&format!("app-{number:03}"), [("db", with_volume(service(10))), ("web", service(90))]));
    }
    let mut planner = Planner::new();
    let mut pass = || time(|| planner.plan(&world.view(), TERM));
    let place = pass();
    world.settle();
    assert_eq!(world.view().count::<ReplicaDesired>(), 10_000);
    let full = pass();
    let idle = pass();
    world.apply(spec("app-050", [("db", with_volume(service(10))), ("web", with_image(service(90), "web:2"))]));
    let apply = pass();
    world.observe("app-007-web-3", ReplicaState::Degraded, None);
    let observed = pass();
    println!(
        "2,000 nodes, 10,000 replicas: all placed in {place:?}, all looked at in {full:?}; after no change {idle:?}, after an apply \
         {apply:?}, after one observation {observed:?}"
    );
    assert!(place < Duration::from_secs(60) && full < Duration::from_secs(20));
    assert!(idle.max(apply).max(observed) < Duration::from_secs(5));
}

#[test]
fn a_deployment_that_only_waits_for_its_containers_is_not_planned_again() {
    let world = World::current(&["a", "b"]);
    world.apply(spec("starting", [("web", service(1))]));
    world.apply(spec("unplaced", [("web", ServiceSpec { placement: hosts(&["b"]), ..service(1) })]));
    world.set_node("b", NodeState::Joining);
    world.plan_all();
    assert_eq!(world.deployment("starting").status, DeploymentStatus::Pending);
    assert_eq!(world.planner.borrow().dirty, [deployment("unplaced")].into());
}

fn time<R>(work: impl FnOnce() -> R) -> Duration {
    let began = Instant::now();
    work();
    began.elapsed()
}
