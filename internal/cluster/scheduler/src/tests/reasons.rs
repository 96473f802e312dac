//! Tests that resource limits and constraints are respected, and that the explanations agree with the planner.

use proptest::prelude::*;

use super::*;
use crate::{explain, plan_dry_run, unmovable_replicas};

const NODES: [&str; 4] = ["a", "b", "c", "d"];

fn with_gpus(service: ServiceSpec, count: u64) -> ServiceSpec {
    ServiceSpec { generic_resources: [("gpu".to_owned(), count)].into(), ..service }
}

#[test]
fn a_replica_that_outgrows_its_node_moves_or_stays_as_it_is() {
    let world = World::current(&["a", "b"]);
    world.set_resources("a", &[("gpu", 1)]);
    world.set_resources("b", &[("gpu", 2)]);
    for (gpus, host, revision) in [(1, "a", 1), (2, "b", 2), (3, "b", 2)] {
        world.apply(spec("shop", [("web", with_gpus(service(1), gpus))]));
        world.settle();
        let replica = world.replica("shop-web-0");
        assert_eq!((replica.hostname.as_str(), replica.revision), (host, revision));
    }
    assert!(world.deployment("shop").status_details["nodes"].contains("`resources: {gpu: 3}`"));
}

#[test]
fn a_drain_moves_what_it_can_and_names_the_rest() {
    let world = World::current(&["a"]);
    world.set_resources("a", &[("gpu", 1)]);
    world.apply(spec(
        "shop",
        [("db", with_volume(service(1))), ("model", with_gpus(service(1), 1)), ("web", service(1))],
    ));
    world.settle();
    world.add_node("b");
    for (force, expected) in [(false, &["shop-db-0", "shop-model-0"][..]), (true, &["shop-model-0"])] {
        world
            .commit(
                intent::request_node_operation(&world.view(), &host("a"), NodeOperationKind::Drain, force, 1, "local")
                    .unwrap(),
            )
            .unwrap();
        assert_eq!(
            unmovable_replicas(&world.view(), node_id("a")).keys().map(ReplicaId::as_str).collect::<Vec<_>>(),
            expected
        );
        world.settle();
        assert_eq!(world.spread("shop")["a"], expected.len());
    }
}

proptest! {
    #![proptest_config(super::property_config(100))]

    #[test]
    fn no_node_is_overbooked_and_a_replica_waits_only_if_no_node_is_eligible(
        gpus in prop::array::uniform4(0..6_u64),
        cordoned in 0..4_usize,
        services in prop::collection::vec((1..6_u32, 0..3_u64, 0..4_usize), 1..5),
    ) {
        let world = World::current(&NODES);
        NODES.into_iter().zip(gpus).for_each(|(name, count)| world.set_resources(name, &[("gpu", count)]));
        world.commit(intent::cordon(&world.view(), &host(NODES[cordoned]), "local").unwrap()).unwrap();
        let mut used = [0; 4];
        for (number, (replicas, need, avoided)) in services.into_iter().enumerate() {
            let (name, mut web) = (format!("app{number}"), with_gpus(service(replicas), need));
            web.node_rules.constraints.push(Constraint { label: None, equals: false, value: NODES[avoided].into() });
            world.apply(spec(&name, [("web", web)]));
            let promised = plan_dry_run(&world.view(), &deployment(&name)).unwrap().placed;
            world.settle();
            prop_assert_eq!(&promised, &world.replicas(&name).into_iter().map(|replica| (replica.id, replica.hostname)).collect());
            for node in promised.values().map(|host| NODES.iter().position(|name| *name == host.as_str()).unwrap()) {
                used[node] += need;
                prop_assert!(used[node] <= gpus[node] && node != avoided && node != cordoned);
            }
            let explained = explain(&world.view(), &format!("{name}/web")).unwrap();
            prop_assert_eq!(explained.host.is_some(), promised.len() == replicas as usize);
            prop_assert!(explained.host.is_some() || explained.other_nodes.iter().all(|(_, rejection)| rejection.is_some()));
        }
    }

    #[test]
    fn a_new_node_and_a_dead_one_cause_the_fewest_moves(replicas in 0..30_u32) {
        let world = World::current(&NODES[..3]);
        world.apply(spec("shop", [("web", service(replicas))]));
        world.settle();
        world.add_node("d");
        world.settle();
        prop_assert_eq!(world.audited("rebalance_moved").len(), replicas as usize / 4);
        let lost = world.spread("shop").get("a").copied().unwrap_or(0);
        world.set_node("a", NodeState::Down);
        world.settle();
        prop_assert_eq!((world.audited("replica_rescheduled").len(), world.audited("rebalance_moved").len()), (lost, replicas as usize / 4));
    }
}
