//! Tests the reasons for which an apply with sandbox templates is rejected.

use super::*;

fn route(domain: &str, service: &str) -> RouteSpec {
    RouteSpec {
        domain: Domain::new(domain).unwrap(),
        path: String::new(),
        service: service_name(service),
        port: 80,
        tls: RouteTls::Off,
        strip_path: false,
        options: Default::default(),
    }
}

fn boxes(name: &str, range: &str) -> DeploymentSpec {
    let egress = Egress { internet: false, ranges: vec![range.parse().unwrap()] };
    let sandbox = Some(Box::new(SandboxTemplate { egress, ..SandboxTemplate::default() }));
    let routes = vec![route(&format!("*.{name}.test"), "base")];
    DeploymentSpec { routes, ..spec(name, [("base", ServiceSpec { sandbox, ..service(0) })]) }
}

fn routed(domain: &str) -> DeploymentSpec {
    DeploymentSpec { routes: vec![route(domain, "web")], ..spec("other", [("web", service(1))]) }
}

#[test]
fn no_other_deployment_gets_a_name_of_the_sandboxes_even_at_the_same_moment() {
    for name in ["api.boxes.test", "sandbox.boxes.test"] {
        let (own, other) = (boxes("boxes", "10.0.0.0/8"), routed(name));
        for [first, second] in [[&own, &other], [&other, &own]] {
            let world = World::current(&["a"]);
            let planned = intent::apply(&world.view(), &World::request(second.clone())).unwrap();
            world.apply(first.clone());
            assert!(world.commit(planned.transaction).is_err(), "{name} after {}", first.name);
            let error = world.try_apply(second.clone()).unwrap_err();
            assert_eq!((error.code, error.details["owner"].as_str()), (ErrorCode::RouteConflict, first.name.as_str()));
        }
    }
}

#[test]
fn names_above_and_further_below_the_sandboxes_stay_free() {
    let world = World::current(&["a"]);
    world.apply(boxes("boxes", "10.0.0.0/8"));
    let results =
        ["boxes.test", "api.eu.boxes.test", "www.boxes.test"].map(|name| world.try_apply(routed(name)).is_ok());
    assert_eq!(results, [true, true, false]);
}

#[test]
fn an_egress_with_a_colliding_key_is_rejected() {
    let world = World::current(&["a"]);
    world.apply(boxes("first", "10.0.215.209/32"));
    world.apply(boxes("same", "10.0.215.209/32"));
    assert_eq!(world.try_apply(boxes("second", "10.1.103.106/32")).unwrap_err().code, ErrorCode::NameConflict);
}

#[test]
fn templates_require_all_nodes_to_be_upgraded() {
    let world = World::current(&["a"]);
    let mut lower = Transaction::new("test");
    lower.put(ClusterMeta { feature_level: 6, ..world.view().cluster().unwrap().clone() });
    world.commit(lower).unwrap();
    assert_eq!(world.try_apply(boxes("boxes", "10.0.0.0/8")).unwrap_err().code, ErrorCode::VersionIncompatible);
}
