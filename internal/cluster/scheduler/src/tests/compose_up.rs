//! Tests the scheduling that `reading: compose-up` changes.

use super::*;

fn up<const N: usize>(name: &str, services: [(&str, ServiceSpec); N]) -> DeploymentSpec {
    DeploymentSpec { is_compose_up: true, ..spec(name, services) }
}

fn with_container(replicas: u32, json: &str) -> ServiceSpec {
    ServiceSpec { container: serde_json::from_str(json).unwrap(), ..service(replicas) }
}

fn on_socket(mut service: ServiceSpec) -> ServiceSpec {
    let (source, target) = ("/var/run/docker.sock".to_owned(), "/socket".to_owned());
    let mount = Mount::Bind { source, target, read_only: false, create_host_path: false, propagation: None };
    service.container.mounts.push(mount);
    managed(service)
}

fn managed(service: ServiceSpec) -> ServiceSpec {
    ServiceSpec { shares_engine: true, ..service }
}

fn hosts_of(world: &World, deployments: &[&str]) -> String {
    let hosts = deployments.iter().flat_map(|name| world.replicas(name)).map(|replica| replica.hostname.to_string());
    hosts.collect()
}

#[test]
fn the_mode_needs_every_node_to_support_it() {
    let error = World::new(&["a"]).try_apply(up("shop", [("web", service(1))])).unwrap_err();
    assert!(error.code == ErrorCode::VersionIncompatible && error.message.contains("compose-up"), "{error}");
}

#[test]
fn an_optional_dependency_is_awaited_until_it_fails() {
    use DependencyCondition::{Completed, Healthy};
    for (condition, state, code) in [
        (Completed, ReplicaState::Completed, None),
        (Completed, ReplicaState::Failed, Some(ErrorCode::RestartExhausted)),
        (Healthy, ReplicaState::Running, None),
        (Healthy, ReplicaState::Degraded, None),
        (Healthy, ReplicaState::Pending, Some(ErrorCode::ImagePullFailed)),
    ] {
        let world = World::current(&["a"]);
        world.apply(up("shop", [("db", service(1)), ("web", with_dependency(service(1), "db", condition, false))]));
        world.plan_once();
        world.observe("shop-db-0", ReplicaState::Pulling, None);
        world.plan_once();
        assert_eq!(world.replica("shop-web-0").waiting_on, [service_name("db")]);
        world.observe("shop-db-0", state, code);
        world.plan_once();
        assert_eq!(world.replica("shop-web-0").waiting_on, [], "{condition:?} {state:?}");
    }
}

#[test]
fn replicas_go_only_to_nodes_with_their_devices() {
    let gpus = |count| format!(r#"{{"device_requests": [{{"count": {count}, "capabilities": [["gpu"]]}}]}}"#);
    let zigbee = r#"{"devices": [{"host": "/dev/ttyUSB0", "container": "/dev/ttyUSB0", "permissions": "rw"}]}"#;
    for (service, expected) in [
        (with_container(2, &gpus(-1)), "bc"),
        (with_container(2, &gpus(2)), "cc"),
        (with_placement(with_container(1, &gpus(1)), Placement::Global), "bc"),
        (with_container(2, zigbee), "bb"),
        (with_container(1, &gpus(3)), ""),
    ] {
        let world = World::current(&["a", "b", "c"]);
        for (name, present) in [("a", ""), ("b", "/dev/nvidia0 /dev/ttyUSB0"), ("c", "/dev/nvidia0 /dev/nvidia1")] {
            let paths = ["/dev/nvidia0", "/dev/nvidia1", "/dev/nvidia2", "/dev/ttyUSB0"];
            let exists = paths.map(|path| (store_key(path), present.contains(path))).into();
            world.put(HostPaths { node: node_id(name), exists, compose_projects: Default::default() });
        }
        world.apply(up("shop", [("model", service)]));
        world.settle();
        assert_eq!(hosts_of(&world, &["shop"]), expected);
        if expected.is_empty() {
            let message = &world.deployment("shop").status_details["message"];
            assert_eq!(message, "the GPU or device /dev/nvidia2 does not exist on a,b,c");
        }
    }
}

#[test]
fn a_global_service_leaves_a_node_only_once_it_reports_that_the_device_is_missing() {
    let world = World::current(&["a", "b"]);
    let zigbee = r#"{"devices": [{"host": "/dev/ttyUSB0", "container": "/dev/ttyUSB0", "permissions": "rw"}]}"#;
    world.apply(up("shop", [("hub", with_placement(with_container(1, zigbee), Placement::Global))]));
    for (name, has_device, expected) in [("a", true, "ab"), ("b", false, "a")] {
        let exists = [(store_key("/dev/ttyUSB0"), has_device)].into();
        world.put(HostPaths { node: node_id(name), exists, compose_projects: Default::default() });
        world.settle();
        assert_eq!(hosts_of(&world, &["shop"]), expected);
    }
}

#[test]
fn a_proxy_and_its_backends_share_a_node_and_fail_over_together() {
    let world = World::current(&["a", "b", "c"]);
    world.apply(up("shop", [("proxy", on_socket(service(1))), ("web", managed(service(2))), ("worker", service(2))]));
    world.settle();
    assert_eq!(hosts_of(&world, &["shop"]), "aaabc");
    world.set_node("a", NodeState::Down);
    world.settle();
    assert_eq!(hosts_of(&world, &["shop"]), "bbbbc");
}

#[test]
fn backends_follow_the_proxy_of_another_deployment_and_it_follows_those_with_data() {
    let world = World::current(&["a", "b", "c"]);
    let edge = NetworkName::new("edge").unwrap();
    world.commit(intent::create_network(&world.view(), &edge, false, "local").unwrap()).unwrap();
    let on_edge = |replicas| with_container(replicas, r#"{"networks": {"edge": {"external": "edge"}}}"#);
    let deploy = |name, service| {
        world.apply(up(name, [("main", service)]));
        world.settle();
    };
    deploy("proxy", on_socket(on_edge(1)));
    deploy("shop", managed(on_edge(2)));
    assert_eq!(hosts_of(&world, &["proxy", "shop"]), "aaa");
    world.set_node("a", NodeState::Down);
    world.settle();
    assert_eq!(hosts_of(&world, &["proxy", "shop"]), "bbb");

    deploy("wiki", managed(with_volume(on_edge(1))));
    world.set_node("b", NodeState::Down);
    world.settle();
    assert_eq!(hosts_of(&world, &["proxy", "shop", "wiki"]), "cccb");
    world.set_node("b", NodeState::Ready);
    world.settle();
    assert_eq!(hosts_of(&world, &["proxy", "shop", "wiki"]), "bbbb");
}

#[test]
fn other_programs_on_the_socket_follow_the_proxy_and_agents_attract_nothing() {
    let world = World::current(&["a", "b", "c"]);
    world
        .commit(intent::create_network(&world.view(), &NetworkName::new("edge").unwrap(), false, "local").unwrap())
        .unwrap();
    let on_edge = |replicas| with_container(replicas, r#"{"networks": {"edge": {"external": "edge"}}}"#);
    let ports = vec![PublishedPort { protocol: Protocol::Tcp, host_port: 80, target: 80, binding: Default::default() }];
    for (name, service) in [
        ("agent", ServiceSpec { placement: jaco_types::Placement::Global, ..on_socket(on_edge(1)) }),
        ("proxy", ServiceSpec { ports, ..on_socket(on_edge(1)) }),
        ("portainer", on_socket(on_edge(1))),
        ("shop", managed(on_edge(3))),
    ] {
        world.apply(up(name, [("main", service)]));
        world.settle();
    }
    assert_eq!(hosts_of(&world, &["proxy", "portainer", "shop"]), "aaaaa");
}

#[test]
fn a_taken_loopback_port_is_skipped_and_overlapping_ranges_conflict() {
    let world = World::current(&["a"]);
    let publish = |name, host_port, binding| {
        let ports = vec![PublishedPort { protocol: Protocol::Udp, host_port, target: host_port, binding }];
        world.try_apply(up(name, [("web", ServiceSpec { ports, ..service(1) })]))
    };
    let loopback = || PortBinding { addresses: vec!["127.0.0.1".parse().unwrap()], ..Default::default() };
    let range = |last| PortBinding { last_port: Some(last), ..Default::default() };
    for (name, port, binding) in [("one", 5000, loopback()), ("two", 5000, loopback()), ("rtp", 5000, range(6000))] {
        publish(name, port, binding).unwrap();
    }
    assert_eq!(publish("turn", 6000, range(7000)).unwrap_err().code, ErrorCode::PortConflict);
    assert_eq!(
        Vec::from_iter(world.view().list::<PortRoute>().map(|port| port.deployment.to_string())),
        ["one", "rtp"]
    );
}

fn publishing(host_port: u16, binding: PortBinding, service: ServiceSpec) -> ServiceSpec {
    let ports = vec![PublishedPort { protocol: Protocol::Tcp, host_port, target: host_port, binding }];
    ServiceSpec { ports, ..service }
}

#[test]
fn backends_follow_a_socket_proxy_and_one_that_cannot_is_reported() {
    let world = World::current(&["a", "b", "c"]);
    let edge = NetworkName::new("edge").unwrap();
    world.commit(intent::create_network(&world.view(), &edge, false, "local").unwrap()).unwrap();
    let on_edge = |replicas| with_container(replicas, r#"{"networks": {"edge": {"external": "edge"}}}"#);
    let traefik = with_container(1, r#"{"networks": {"edge": {"external": "edge"}, "api": {}}}"#);
    let filter = on_socket(with_container(1, r#"{"networks": {"api": {}}}"#));
    world.apply(up("proxy", [("filter", filter), ("traefik", managed(publishing(80, Default::default(), traefik)))]));
    world.settle();
    world.apply(up("shop", [("web", managed(on_edge(3)))]));
    world.settle();
    assert_eq!(hosts_of(&world, &["proxy", "shop"]), "aaaaa");

    let on_c = Placement::Hosts(vec![jaco_types::Hostname::new("c").unwrap()]);
    world.apply(up("wiki", [("web", managed(with_placement(on_edge(1), on_c)))]));
    world.settle();
    let view = world.view();
    let missed = ["shop", "wiki"].map(|name| {
        let spec = view.active_spec(&jaco_testkit::deployment_name(name)).unwrap();
        crate::proxy_that_misses(&view, spec, &service_name("web")).map(ToString::to_string)
    });
    assert_eq!(missed, [None, Some("proxy".to_owned())]);
}

#[test]
fn a_mail_server_runs_on_the_node_with_its_address_while_that_is_up() {
    let world = World::current(&["a", "b", "c"]);
    let node = world.view().get::<jaco_types::Node>(&node_id("c").to_string()).unwrap().clone();
    world.put(jaco_types::Node { public_addresses: [[203, 0, 113, 3].into()].into(), ..node });
    let (addresses, forwarding) = (vec![[203, 0, 113, 3].into()], jaco_types::Forwarding::DirectOnly);
    let binding = PortBinding { addresses, forwarding, last_port: None };
    world.apply(up("mail", [("smtp", publishing(2525, binding, service(1)))]));
    for (state, expected) in [(NodeState::Ready, "c"), (NodeState::Down, "a"), (NodeState::Ready, "c")] {
        world.set_node("c", state);
        world.settle();
        assert_eq!(hosts_of(&world, &["mail"]), expected);
    }
}
