//! Tests that services that must be co-located are placed on one node.

use std::collections::BTreeSet;

use super::moves::{operate, reserving};
use super::*;
use crate::Capacity;

fn joining(mut service: ServiceSpec, networks: &[&str]) -> ServiceSpec {
    let network = |name: &&str| (NetworkName::new(*name).unwrap(), NetworkAttachment::default());
    service.container.networks.extend(networks.iter().map(network));
    service
}

fn reading(mut service: ServiceSpec) -> ServiceSpec {
    service = with_volume(service);
    for mount in &mut service.container.mounts {
        if let Mount::Volume { read_only, .. } = mount {
            *read_only = true;
        }
    }
    service
}

fn on(host: &str, count: usize) -> BTreeMap<String, usize> {
    [(host.to_owned(), count)].into()
}

#[test]
fn services_with_the_same_volume_run_on_one_node_and_other_services_are_spread() {
    let world = World::new(&["a", "b", "c"]);
    world.apply(spec("busy", [("x", service(1))]));
    world.apply(spec("shop", [("backup", reading(service(1))), ("db", with_volume(service(2))), ("web", service(3))]));
    world.settle();
    let host_of = |id: &str| world.replica(id).hostname;
    assert_eq!(
        [host_of("shop-backup-0"), host_of("shop-db-0"), host_of("shop-db-1")],
        [host("b"), host("b"), host("b")]
    );
    let web: BTreeSet<Hostname> = (0..3).map(|number| host_of(&format!("shop-web-{number}"))).collect();
    assert_eq!(web.len(), 3, "it shares nothing");
    world.apply(spec("alone", [("db", with_volume(service(3)))]));
    world.settle();
    assert_eq!(world.spread("alone").len(), 3);
}

#[test]
fn a_volume_is_identified_by_its_docker_name() {
    let world = World::new(&["a", "b"]);
    let mut export = with_volume(service(1));
    if let Mount::Volume { source, .. } = &mut export.container.mounts[0] {
        *source = VolumeName::new("same").unwrap();
    }
    let mut shop = spec("shop", [("db", with_volume(service(1))), ("export", export)]);
    world.apply(shop.clone());
    world.settle();
    assert_eq!(world.spread("shop").len(), 2);
    let literal = VolumeSpec { literal_name: Some("store".to_owned()), ..VolumeSpec::default() };
    shop.name = deployment("twin");
    shop.volumes = ["data", "same"].map(|name| (VolumeName::new(name).unwrap(), literal.clone())).into();
    world.apply(shop);
    world.settle();
    assert_eq!(world.spread("twin"), on("a", 2));
}

#[test]
fn services_that_share_a_network_run_on_one_node_and_deployments_are_spread() {
    let world = World::new(&["a", "b", "c"]);
    let shop = |name| {
        let (front, back) = (&["front"][..], &["front", "back"][..]);
        let web = joining(service(3), front);
        spec(name, [("api", joining(service(1), back)), ("db", joining(service(1), &["back"])), ("web", web)])
    };
    for name in ["one", "two", "three"] {
        world.apply(shop(name));
        world.settle();
    }
    assert_eq!([world.spread("one"), world.spread("two"), world.spread("three")], [on("a", 5), on("b", 5), on("c", 5)]);
    let mut more = shop("two");
    more.services.get_mut("web").unwrap().replicas = 6;
    more.services.insert(service_name("cache"), joining(service(2), &["back"]));
    world.apply(more);
    world.settle();
    assert_eq!(world.spread("two"), on("b", 10), "what comes later goes where the others are");
    world.add_node("d");
    world.settle();
    assert_eq!(world.spread("two"), on("b", 10), "levelling would tear it apart");
}

#[test]
fn running_replicas_are_not_moved_and_new_ones_go_to_the_data() {
    let world = World::new(&["a", "b"]);
    world.apply(spec("shop", [("db", with_volume(service(1))), ("web", service(3))]));
    world.settle();
    let before = world.replicas("shop");
    let joined = |web| spec("shop", [("db", joining(with_volume(service(1)), &["n"])), ("web", joining(web, &["n"]))]);
    world.apply(joined(service(3)));
    world.settle();
    let nodes = |replicas: &[ReplicaDesired]| replicas.iter().map(|replica| replica.node).collect::<Vec<_>>();
    assert_eq!(nodes(&world.replicas("shop")), nodes(&before));
    let data = world.replica("shop-db-0").hostname;
    let before = world.spread("shop")[data.as_str()];
    world.apply(joined(service(6)));
    world.settle();
    assert_eq!(world.spread("shop")[data.as_str()], before + 3);
}

#[test]
fn pinned_services_stay_as_written_and_others_join_them() {
    let world = World::new(&["a", "b", "c"]);
    let db = joining(with_placement(service(1), hosts(&["c"])), &["n"]);
    let agent = joining(with_placement(service(1), Placement::Global), &["n", "other"]);
    let web = joining(service(2), &["n"]);
    world.set_node("c", NodeState::Unreachable);
    let only_by_agent = joining(service(3), &["other"]);
    world.apply(spec("shop", [("agent", agent), ("db", db), ("free", only_by_agent), ("web", web)]));
    world.settle();
    assert!(!world.ids("shop").iter().any(|id| id.starts_with("shop-web")), "it waits for c");
    let details = world.deployment("shop").status_details;
    assert_eq!((details["service"].as_str(), details["missing"].as_str()), ("db", "c"));
    world.set_node("c", NodeState::Ready);
    world.settle();
    for id in ["shop-db-0", "shop-web-0", "shop-web-1"] {
        assert_eq!(world.replica(id).hostname, host("c"));
    }
    assert_eq!(world.ids("shop").iter().filter(|id| id.contains("agent")).count(), 3);
    let free: BTreeSet<Hostname> =
        (0..3).map(|number| world.replica(&format!("shop-free-{number}")).hostname).collect();
    assert_eq!(free.len(), 3, "a global service keeps nobody together");
}

#[test]
fn a_service_waits_for_data_on_a_dead_node_and_moves_together_with_stateless_services() {
    let world = World::new(&["a", "b"]);
    let (db, web) = (joining(with_volume(service(1)), &["n"]), joining(service(2), &["n"]));
    world.apply(spec("data", [("db", db), ("web", web.clone())]));
    world.apply(spec(
        "hurry",
        [
            ("db", joining(with_volume(service(1)), &["n"])),
            ("web", { ServiceSpec { reschedule: Reschedule::Always, ..web.clone() } }),
        ],
    ));
    world.settle();
    assert_eq!((world.spread("data"), world.spread("hurry")), (on("a", 3), on("b", 3)));
    world.set_node("a", NodeState::Down);
    world.settle();
    assert_eq!(world.spread("data"), on("a", 3), "elsewhere it would be without its database for good");
    assert_eq!(world.reason("data").as_deref(), Some("node_down"));
    world.set_node("a", NodeState::Ready);
    world.set_node("b", NodeState::Down);
    world.settle();
    assert_eq!(
        world.spread("hurry"),
        [("a".to_owned(), 2), ("b".to_owned(), 1)].into(),
        "it says that it does not wait"
    );
    world.apply(spec("light", [("api", joining(service(1), &["n"])), ("web", web)]));
    world.settle();
    world.set_node("b", NodeState::Ready);
    world.settle();
    assert_eq!(world.spread("light"), on("a", 3));
    operate(&world, "a", NodeOperationKind::Drain, false);
    world.settle();
    assert_eq!(world.spread("light"), on("b", 3), "all of it has moved");
    operate(&world, "a", NodeOperationKind::Drain, true);
    world.settle();
    assert_eq!(world.spread("data"), on("b", 3), "by force the data stays behind");
}

#[test]
fn the_chosen_node_fits_all_services_or_the_status_names_the_missing_resource() {
    let world = World::new(&["a", "b"]);
    let capacity = |memory: u64| Capacity { nano_cpus: 4_000_000_000, memory: memory << 20 };
    world.facts.borrow_mut().capacity = [(node_id("a"), capacity(1000)), (node_id("b"), capacity(3000))].into();
    let needs = |replicas, memory: u64| joining(reserving(service(replicas), 0, memory << 20), &["n"]);
    world.apply(spec("shop", [("db", needs(1, 900)), ("web", needs(2, 600))]));
    world.settle();
    assert_eq!(world.spread("shop"), on("b", 3));
    world.apply(spec("shop", [("db", needs(1, 900)), ("web", needs(4, 600))]));
    world.settle();
    assert_eq!(world.spread("shop"), on("b", 4));
    let message = world.deployment("shop").status_details["message"].clone();
    assert_eq!(
        message,
        "a replica reserves 600 MiB of memory; b, where the services that share a network or volume with it are \
         running, has 3000 MiB, and not enough of it is free"
    );
    world.apply(spec("huge", [("web", reserving(service(1), 0, 65_536 << 20))]));
    world.settle();
    let details = world.deployment("huge").status_details;
    let fact = |name: &str| details.get(name).map(String::as_str);
    assert_eq!((fact("resource"), fact("wanted")), (Some("memory"), Some("65536 MiB")));
    assert_eq!((fact("largest"), fact("eligible")), (Some("3000 MiB"), Some("")));
    assert_eq!(fact("message"), Some("a replica reserves 65536 MiB of memory; the largest node has 3000 MiB"));
}

#[test]
fn with_the_mesh_only_a_fixed_subnet_keeps_services_on_one_node() {
    let world = World::new(&["a", "b", "c"]);
    let project = |name, subnet: &str| {
        let mut project = spec(name, [("web", joining(service(3), &["net"])), ("db", joining(service(1), &["net"]))]);
        let fixed = subnet.parse().ok().map(|subnet| FixedSubnet {
            subnet,
            gateway: ranges::first_host(subnet),
            ip_range: subnet,
        });
        project.networks.insert(NetworkName::new("net").unwrap(), NetworkSpec { fixed, ..NetworkSpec::default() });
        project
    };
    let error_code = |name, subnet| world.try_apply(project(name, subnet)).unwrap_err().code;
    assert_eq!(error_code("fixed", "172.28.0.0/24"), ErrorCode::VersionIncompatible);
    let mut upgrade = Transaction::new("test");
    upgrade.put(ClusterMeta { feature_level: ClusterMeta::MESH_LEVEL, ..jaco_testkit::cluster_meta() });
    world.commit(upgrade).unwrap();
    world.apply(project("shop", "none"));
    world.apply(project("fixed", "172.28.0.0/24"));
    world.settle();
    assert_eq!(["shop", "fixed"].map(|name| world.spread(name).len()), [3, 1]);
    assert_eq!(
        ["172.28.0.0/16", "10.244.9.0/24"].map(|subnet| error_code("other", subnet)),
        [ErrorCode::NameConflict; 2]
    );
    assert_eq!(error_code("shop", "172.29.0.0/24"), ErrorCode::ValidationFailed, "its replicas are spread already");
}
