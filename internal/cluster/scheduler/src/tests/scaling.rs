//! Tests the autoscaler and the rebalancer over simulated hours.

use super::*;
use crate::{Autoscaler, Rebalancer, ReplicaUsage, Requests, Usage, Utilization};

fn share_cores(world: &World, cores: f64) -> BTreeMap<ReplicaId, ReplicaUsage> {
    let replicas = world.replicas("shop");
    let used = ReplicaUsage {
        nano_cpus: (cores * 1e9 / replicas.len() as f64) as u64,
        memory: (cores * 1000.0 / replicas.len() as f64) as u64,
    };
    replicas.into_iter().map(|replica| (replica.id, used)).collect()
}

/// Returns the scaling changes over one hour as (second, replicas). `load` yields the cores in use, if measured, and
/// the requests per second.
fn autoscale(settings: Autoscale, load: impl Fn(u64) -> (Option<f64>, f64)) -> Vec<(u64, usize)> {
    let (world, mut autoscaler, mut changes) = (World::current(&["a"]), Autoscaler::default(), Vec::new());
    let mut web = ServiceSpec { autoscale: Some(settings), ..service(settings.max) };
    web.container.resources.memory = Some(1000);
    world.apply(spec("shop", [("web", web)]));
    world.settle();
    for second in 0..3600 {
        let (cores, per_second) = load(second);
        let replicas = cores.map(|cores| share_cores(&world, cores)).unwrap_or_default();
        let usage = Usage {
            replicas,
            requests: [("shop/web".into(), Requests { per_second, in_flight: 0 })].into(),
            ..Usage::default()
        };
        for transaction in autoscaler.pass(&world.view(), TERM, Duration::from_secs(second), &usage) {
            world.commit(transaction).unwrap();
            world.settle();
            changes.push((second, world.replicas("shop").len()));
        }
    }
    changes
}

#[test]
fn one_to_three_replicas_at_50_percent_follow_the_load_and_do_not_flap() {
    let limits = Autoscale { max: 3, ..Autoscale::default() };
    for settings in [Autoscale { cpu: Some(50), ..limits }, Autoscale { memory: Some(50), ..limits }] {
        let follow = |cores: fn(u64) -> Option<f64>| autoscale(settings, |second| (cores(second), 0.0));
        assert_eq!(follow(|second| Some(if second < 600 { 9.0 } else { 0.1 })), [(15, 3), (900, 1)]);
        assert_eq!(follow(|second| Some(if second % 60 < 10 { 2.0 } else { 0.1 })), [], "short peaks");
        assert_eq!(follow(|second| Some(if second % 240 < 30 { 0.8 } else { 0.1 })), [(15, 2)], "waves");
        assert_eq!(
            follow(|second| Some(if second % 1200 < 600 { 0.56 } else { 0.47 })),
            [(15, 2)],
            "a load around the target"
        );
        assert_eq!(follow(|second| (second < 60).then_some(1.4)), [(15, 3)], "no measurements");
    }
}

#[test]
fn a_service_sleeps_after_its_window_and_wakes_at_once() {
    let settings = Autoscale { min: 0, max: 5, requests_per_second: Some(10), ..Autoscale::default() };
    let changes = autoscale(settings, |second| (Some(0.01), if (1000..1100).contains(&second) { 35.0 } else { 0.0 }));
    assert_eq!(changes, [(300, 0), (1000, 1), (1016, 4), (1400, 0)]);
}

/// Returns the reasons in the audit log after half an hour. Each node has one core. The replicas use `cores`, and other
/// processes use `foreign`.
fn rebalance(web: ServiceSpec, cores: f64, foreign: [f64; 2]) -> Vec<String> {
    let (world, mut rebalancer) = (World::current(&["a", "b"]), Rebalancer::default());
    ["a", "b"].into_iter().for_each(|name| world.set_resources(name, &[(CPUS, 1_000_000_000), (MEMORY, 1 << 30)]));
    world.apply(spec("shop", [("web", web)]));
    world.settle();
    for second in (0..1800).step_by(3) {
        let share = |name: &str| {
            cores * world.spread("shop").get(name).copied().unwrap_or(0) as f64 / world.replicas("shop").len() as f64
        };
        let nodes = ["a", "b"]
            .into_iter()
            .zip(foreign)
            .map(|(name, cpu)| (node_id(name), Utilization { cpu: cpu + share(name), memory: 0.1 }));
        let usage = Usage { nodes: nodes.collect(), replicas: share_cores(&world, cores), ..Usage::default() };
        if let Some(transaction) = rebalancer.pass(&world.view(), TERM, Duration::from_secs(second), &usage) {
            assert!(second > 60, "pressure is smoothed");
            world.commit(transaction).unwrap();
            assert_eq!(
                world.ids("shop").contains(&"shop-web-0.old".to_owned()),
                !world.audited("rebalance_moved").is_empty()
            );
            world.settle();
        }
    }
    [world.audited("rebalance_moved"), world.audited("rebalance_skipped")].concat()
}

#[test]
fn a_busy_node_sheds_one_replica_or_the_skip_reason_is_audited() {
    assert_eq!(rebalance(service(1), 0.4, [0.55, 0.1]), ["pressure"]);
    assert_eq!(rebalance(service(1), 0.4, [0.4, 0.0]), [""; 0], "not hot");
    assert_eq!(rebalance(service(1), 0.4, [0.55, 0.8]), [""; 0], "no cool node");
    assert_eq!(rebalance(service(1), 0.4, [0.55, 0.5]), ["dst_cap"; 3]);
    assert_eq!(rebalance(service(1), 0.05, [0.9, 0.1]), ["relief_floor"; 3]);
    assert_eq!(rebalance(service(2), 0.4, [0.75, 0.1]), ["anti_affinity"; 3]);
    assert_eq!(rebalance(with_volume(service(1)), 0.4, [0.55, 0.1]), ["no_candidate"; 3]);
}

/// Returns a cluster of two single-core nodes, one of which runs a replica.
fn with_one_replica() -> World {
    let world = World::current(&["a", "b"]);
    ["a", "b"].into_iter().for_each(|name| world.set_resources(name, &[(CPUS, 1_000_000_000), (MEMORY, 1 << 30)]));
    world.apply(spec("shop", [("web", service(1))]));
    world.settle();
    world
}

/// Runs a rebalancer pass while the replica's node is fully loaded and the other node is idle.
fn pass_with_hot_replica(world: &World, rebalancer: &mut Rebalancer, second: u64) {
    let hot = world.replica("shop-web-0").node;
    let utilization = |node| (node, Utilization { cpu: if node == hot { 1.0 } else { 0.1 }, memory: 0.1 });
    let nodes = [node_id("a"), node_id("b")].map(utilization).into();
    let usage = Usage { nodes, replicas: share_cores(world, 0.4), ..Usage::default() };
    if let Some(transaction) = rebalancer.pass(&world.view(), TERM, Duration::from_secs(second), &usage) {
        world.commit(transaction).unwrap();
    }
}

#[test]
fn a_replica_that_makes_each_node_hot_moves_once_in_ten_minutes() {
    let world = with_one_replica();
    let mut rebalancer = Rebalancer::default();
    let mut moves = Vec::new();
    for second in (0..1500).step_by(30) {
        let before = world.replica("shop-web-0").node;
        pass_with_hot_replica(&world, &mut rebalancer, second);
        world.settle();
        if world.replica("shop-web-0").node != before {
            moves.push(second);
        }
    }
    assert_eq!(moves, [150, 750, 1350]);
    assert_eq!(world.audited("rebalance_skipped"), ["cooldown_replica"; 2]);
}

#[test]
fn the_rebalancer_leaves_a_replica_alone_until_its_rollout_has_completed() {
    let world = with_one_replica();
    let mut rebalancer = Rebalancer::default();
    world.apply(spec("shop", [("web", with_image(service(1), "web:2"))]));
    world.plan_all();
    world.observe_verification("shop-web-0", ReplicaState::Running, VerificationState::Open);
    world.plan_all();
    for second in (0..300).step_by(30) {
        pass_with_hot_replica(&world, &mut rebalancer, second);
    }
    assert_eq!(world.audited("rebalance_skipped"), ["no_candidate"]);
    assert_eq!(world.audited("rebalance_moved"), [""; 0]);

    world.observe("shop-web-0", ReplicaState::Running, None);
    world.plan_all();
    pass_with_hot_replica(&world, &mut rebalancer, 300);
    assert_eq!(world.audited("rebalance_moved"), ["pressure"]);
}

#[test]
fn aborting_an_update_that_removed_autoscale_keeps_the_scaled_replica_count() {
    let world = World::current(&["a"]);
    let scaled =
        ServiceSpec { autoscale: Some(Autoscale { max: 8, cpu: Some(50), ..Autoscale::default() }), ..service(8) };
    for web in [service(4), scaled, with_image(service(3), "bad:1")] {
        world.settle();
        world.apply(spec("shop", [("web", web)]));
    }
    world.fail("shop-web-0");
    world.settle();
    assert_eq!((world.deployment("shop").active_revision, world.ids("shop").len()), (2, 4));
}
