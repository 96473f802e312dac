//! Tests node rules, host paths, one-shot services and volume moves.

use jaco_types::{Constraint, HostPaths, Mount, RestartMode, store_key};

use super::*;
use crate::intent::{VolumeMove, label_node};

fn cluster() -> World {
    let world = World::new(&["a", "b", "c"]);
    write(&world, |transaction| {
        transaction
            .put(ClusterMeta { feature_level: ClusterMeta::PROJECTS_LEVEL, ..world.view().cluster().unwrap().clone() });
    });
    world
}

fn write(world: &World, change: impl FnOnce(&mut Transaction)) {
    let mut transaction = Transaction::new("local");
    change(&mut transaction);
    world.commit(transaction).unwrap();
}

fn zones(world: &World, zones: [&str; 3]) {
    for (name, zone) in ["a", "b", "c"].into_iter().zip(zones) {
        write(world, |transaction| {
            label_node(transaction, &world.view(), &node(name), &[("zone".to_owned(), Some(zone.to_owned()))].into())
                .unwrap()
        });
    }
}

fn settled(world: &World) -> [usize; 3] {
    world.settle();
    ["a", "b", "c"].map(|host| world.spread("shop").get(host).copied().unwrap_or(0))
}

fn in_zone(mut service: ServiceSpec, zone: &str) -> ServiceSpec {
    service.node_rules.constraints.push(Constraint {
        label: Some("zone".to_owned()),
        equals: true,
        value: zone.to_owned(),
    });
    service
}

#[test]
fn replicas_follow_a_label_unless_they_have_data() {
    let world = cluster();
    zones(&world, ["x", "y", "x"]);
    world.apply(spec(
        "shop",
        [
            ("backup", with_volume(service(1))),
            ("db", in_zone(with_volume(service(1)), "y")),
            ("web", in_zone(service(3), "Y")),
        ],
    ));
    assert_eq!(settled(&world), [0, 5, 0]);
    zones(&world, ["x", "x", "y"]);
    assert_eq!(settled(&world), [0, 2, 3]);
}

#[test]
fn replicas_spread_over_zones_up_to_the_limit_of_each_node() {
    let (world, mut web) = (cluster(), service(8));
    zones(&world, ["x", "x", "y"]);
    web.node_rules.spread_over.push("zone".to_owned());
    for (max_per_node, replicas, expected) in [(None, 8, [2, 2, 4]), (Some(3), 8, [3, 2, 3]), (Some(3), 10, [3, 3, 3])]
    {
        (web.node_rules.max_replicas_per_node, web.replicas) = (max_per_node, replicas);
        world.apply(spec("shop", [("web", web.clone())]));
        assert_eq!(settled(&world), expected);
    }
    assert!(world.deployment("shop").status_details["message"].contains("has reached max_replicas_per_node (3)"));
}

#[test]
fn a_bind_mount_waits_for_all_nodes_to_check_and_goes_where_the_path_exists() {
    let (world, mut web) = (cluster(), service(1));
    web.container.mounts.push(Mount::Bind {
        source: "/srv".into(),
        target: "/srv".into(),
        read_only: false,
        create_host_path: false,
        propagation: None,
    });
    world.apply(spec("shop", [("web", web)]));
    let report = |found: [Option<bool>; 3]| {
        for (name, exists) in ["a", "b", "c"].into_iter().zip(found) {
            write(&world, |transaction| {
                transaction.put(HostPaths {
                    node: node_id(name),
                    exists: exists.map(|exists| (store_key("/srv"), exists)).into_iter().collect(),
                    compose_projects: Default::default(),
                });
            });
        }
        settled(&world)
    };
    assert_eq!(report([Some(true), None, None]), [0, 0, 0]);
    assert_eq!(report([Some(false); 3]), [0, 0, 0]);
    assert_eq!(world.deployment("shop").status_details["message"], "/srv does not exist on a,b,c");
    assert_eq!(report([Some(false), Some(false), Some(true)]), [0, 0, 1]);
}

#[test]
fn a_dependent_waits_for_every_run_and_a_dead_node_repeats_none() {
    let world = cluster();
    let job = ServiceSpec { restart: RestartMode::No, ..service(2) };
    world.apply(spec(
        "shop",
        [("job", job), ("web", with_dependency(service(1), "job", DependencyCondition::Completed, true))],
    ));
    world.plan_once();
    for id in ["shop-job-0", "shop-job-1"] {
        assert_eq!(world.replica("shop-web-0").waiting_on.len(), 1);
        world.observe(id, ReplicaState::Completed, None);
        world.plan_once();
    }
    let done = world.replica("shop-job-0");
    world.set_node(done.hostname.as_str(), NodeState::Down);
    world.plan_once();
    assert!(world.replica("shop-web-0").waiting_on.is_empty() && world.replica("shop-job-0") == done);
}

#[test]
fn a_move_takes_all_users_of_a_volume_and_never_goes_onto_data() {
    let world = cluster();
    let mut shop = spec("shop", [("backup", with_volume(service(1))), ("db", with_volume(service(1)))]);
    let key = shop.services["db"].container.volumes().next().unwrap().clone();
    shop.volumes.insert(key.clone(), Default::default());
    world.apply(shop.clone());
    assert_eq!(settled(&world), [2, 0, 0]);
    let plan = |from, to| VolumeMove::plan(&world.view(), &shop.engine_volume(&key), node_id(from), &node(to));
    world.commit(plan("a", "c").unwrap().transaction(&world.view(), "local")).unwrap();
    assert_eq!(settled(&world), [0, 0, 2]);
    assert!(plan("a", "c").is_err() && plan("a", "b").is_err() && plan("c", "a").is_ok());
}
