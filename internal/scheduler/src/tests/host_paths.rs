//! Tests services that bind paths of the node.

use super::copies::{deploy, placed, shop};
use super::*;
use crate::shared_data_warnings;

fn binding(replicas: u32, source: &str, read_only: bool) -> ServiceSpec {
    let (mut service, source, target) = (service(replicas), source.to_owned(), "/data".to_owned());
    service.container.mounts.push(Mount::Bind {
        source,
        target,
        read_only,
        create_host_path: false,
        propagation: None,
    });
    service
}

#[test]
fn services_run_together_when_one_writes_into_the_path_of_the_other() {
    let always = |service| ServiceSpec { reschedule: Reschedule::Always, ..service };
    for (one, other, are_together) in [
        (binding(1, "/srv/shop", true), binding(1, "/srv/shop/uploads", false), true),
        (binding(1, "/srv/shop", false), binding(1, "/srv/shop", false), true),
        (binding(1, "/srv/shop", true), binding(1, "/srv/shop", true), false),
        (binding(1, "/srv/shop", false), binding(1, "/srv/shop2", false), false),
        (binding(1, "/", true), binding(1, "/srv/shop", false), false),
        (binding(1, "/var/run/docker.sock", false), binding(1, "/var/run/docker.sock", false), false),
        (always(binding(1, "/srv/shop", false)), binding(1, "/srv/shop", false), false),
    ] {
        let (world, mounts) =
            (World::current(&["a", "b"]), [&one, &other].map(|service| service.container.mounts.clone()));
        deploy(&world, shop([("one", one), ("other", other)]));
        assert_eq!(world.spread("shop").len() == 1, are_together, "{mounts:?}");
    }
}

#[test]
fn services_that_run_apart_stay_where_they_are_and_get_a_warning() {
    let world = World::current(&["a", "b"]);
    deploy(&world, shop([("web", binding(1, "/srv/shop", false)), ("worker", binding(1, "/srv/other", false))]));
    let shared = shop([("web", binding(1, "/srv/shop", false)), ("worker", binding(1, "/srv/shop/queue", false))]);
    deploy(&world, shared.clone());
    assert_eq!(placed(&world), ["web a", "worker b"]);
    assert!(shared_data_warnings(&world.view(), &shared)[0].contains("web runs on a and worker on b"));
}

#[test]
fn an_apply_warns_once_of_replicas_on_one_node_and_of_hosts_that_may_part_services() {
    let world = World::current(&["a", "b"]);
    let pinned = with_placement(binding(1, "/srv/logs", false), hosts(&["b"]));
    let (reader, shared) = (binding(1, "/srv/logs", true), with_volume(service(1)));
    let spec = shop([("api", pinned), ("shipper", reader), ("web", with_volume(service(3))), ("worker", shared)]);
    let warnings = shared_data_warnings(&world.view(), &spec);
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert!(warnings[0].starts_with("api and shipper share /srv/logs"));
    assert!(warnings[1].starts_with("all replicas of web run on one node, because it shares data with worker"));
    deploy(&world, spec.clone());
    assert_eq!(shared_data_warnings(&world.view(), &spec), [""; 0]);
}
