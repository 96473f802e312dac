use jaco_testkit::deployment_spec;
use jaco_types::{Ipv6Range, NetworkSpec, NodeState, Protocol, ServiceSpec};

use jaco_types::{Forwarding, PortBinding, PortRoute};

use super::*;
use crate::testing::{TestCluster, dual_stack_shop, fixed_network, scope, service};

fn shop(web: ServiceSpec) -> TestCluster {
    let cluster = TestCluster::new(2, "10.244.0.0/22");
    [1, 2].into_iter().for_each(|node| cluster.join_mesh(node, [node as u8; 32], &[]));
    cluster.run(deployment_spec("shop", [("web", web)]));
    cluster
}

#[test]
fn host_network_inside_the_pool_is_neither_filtered_nor_routed() {
    let cluster = shop(service(2, "{}"));
    let ranges = |routes: &[&str]| {
        let world = cluster.world(&LocalState {
            host_routes: routes.iter().map(|route| route.parse().unwrap()).collect(),
            ..LocalState::default()
        });
        format!("{:?} {:?}", world.policy.cluster_ranges, world.mesh.unwrap().peers[0].ranges)
    };
    assert_eq!(ranges(&["10.0.0.0/8"]), "[10.244.0.0/22, 10.245.0.0/16] {10.244.1.0/24, 10.245.0.2/32}");
    assert_eq!(ranges(&["10.244.0.0/23"]), "[10.244.2.0/23, 10.245.0.0/16] {10.245.0.2/32}");
}

#[test]
fn a_bridge_lists_the_workers_that_have_a_subnet_of_its_network() {
    let cluster = shop(service(2, "{}"));
    let workers = || cluster.world(&LocalState::default()).policy.bridges.into_values().next().unwrap().workers;
    assert_eq!(workers(), [].into());
    let other = cluster.view().get::<Node>(&NodeId(2).to_string()).unwrap().clone();
    cluster.put(Node { role: jaco_types::NodeRole::Worker, ..other });
    assert_eq!(workers(), [[10, 245, 0, 2].into()].into());
}

#[test]
fn a_rewritten_mesh_record_shows_as_a_boot_of_its_node() {
    let cluster = shop(service(2, "{}"));
    let boots = || cluster.world(&LocalState::default()).names.boots;
    let (before, block) = (boots(), "10.244.1.0/24".parse().unwrap());
    cluster.put(cluster.view().on_node::<MeshPeer>(NodeId(2)).next().unwrap().clone());
    assert!(before.len() == 1 && boots()[&block] > before[&block]);
}

#[test]
fn kernel_ports_forward_to_local_replicas_skip_used_ports_and_are_limited() {
    let cluster = shop(ServiceSpec { keep_client_address: true, ..service(2, "{}") });
    for host_port in 2000..4000 {
        let (deployment, service) = (jaco_testkit::deployment_name("shop"), jaco_testkit::service_name("web"));
        cluster.put(PortRoute {
            protocol: Protocol::Tcp,
            host_port,
            deployment,
            service,
            target: 80,
            binding: Default::default(),
        });
    }
    let ports = cluster
        .world(&LocalState {
            unavailable_ports: [((Protocol::Tcp, 2000), String::new())].into(),
            ..LocalState::default()
        })
        .policy
        .ports;
    assert_eq!((ports.len(), *ports[0].ports.start()), (ports::MAX_PORT_RULES, 2001));
    assert_eq!(ports[0].targets, [(cluster.address("shop-web-0"), 80).into()]);
}

#[test]
fn container_cannot_use_an_upstream_that_it_may_not_reach_itself() {
    let cluster = shop(service(
        2,
        r#"{"dns": ["127.0.0.1", "0.0.0.0", "10.245.0.2", "10.244.0.1", "10.244.0.66", "10.244.1.3", "192.0.2.53"]}"#,
    ));
    let names = cluster.world(&LocalState::default()).names;
    assert_eq!(
        format!("{:?}", names.client(cluster.address("shop-web-0")).unwrap().0.upstreams),
        "[10.244.1.3:53, 192.0.2.53:53]"
    );
}

fn in_mesh(nodes: u8) -> TestCluster {
    let cluster = TestCluster::new(nodes.into(), "10.244.0.0/16");
    (1..=nodes).for_each(|node| cluster.join_mesh(node.into(), [node; 32], &[]));
    cluster
}

fn peers(cluster: &TestCluster, local: &LocalState) -> Vec<Peer> {
    cluster.world(local).mesh.map(|mesh| mesh.peers).unwrap_or_default()
}

fn set_address(cluster: &TestCluster, node: u64, address: &str) {
    let known = cluster.view().get::<Node>(&NodeId(node).to_string()).unwrap().clone();
    cluster.put(Node { address: address.to_owned(), ..known });
}

#[test]
fn mesh_needs_two_recorded_nodes_and_its_ranges_are_unreachable_until_then() {
    for order in [[1, 2], [2, 1]] {
        let cluster = TestCluster::new(2, "10.244.0.0/16");
        for node in order {
            let world = cluster.world(&LocalState::default());
            assert_eq!(
                (world.mesh, format!("{:?}", world.unreachable).as_str()),
                (None, "[10.244.0.0/16, 10.245.0.0/16]")
            );
            cluster.join_mesh(node, [node as u8; 32], &[]);
        }
        assert_eq!(peers(&cluster, &LocalState::default()).len(), 1);
    }
}

#[test]
fn a_peer_has_its_blocks_its_address_and_its_measured_mtu() {
    let cluster = in_mesh(2);
    for network in ["a", "b", "c", "d", "e"] {
        cluster.allocate(2, &scope(&format!("shop/{network}")), &Default::default()).unwrap();
    }
    let peer = Peer {
        node: NodeId(2),
        key: [2; 32],
        endpoint: "192.0.2.2:51820".parse().unwrap(),
        address: Ipv4Addr::new(10, 245, 0, 2),
        ranges: ["10.244.1.0/24", "10.244.3.0/24", "10.245.0.2/32"].map(|range| range.parse().unwrap()).into(),
        mtu: 1280,
    };
    let expected =
        MeshConfig { address: Ipv4Addr::new(10, 245, 0, 1), listen: Ipv4Addr::UNSPECIFIED.into(), peers: vec![peer] };
    assert_eq!(
        cluster.world(&LocalState { mtus: [(NodeId(2), 1280)].into(), ..LocalState::default() }).mesh,
        Some(expected)
    );
    set_address(&cluster, 2, "2001:db8::2");
    let mesh = cluster.world(&LocalState::default()).mesh.unwrap();
    assert_eq!((mesh.listen, mesh.peers[0].mtu), (Ipv6Addr::UNSPECIFIED.into(), MTU));
}

#[test]
fn peers_exclude_removed_nodes_and_invalid_records_but_include_down_nodes() {
    let cluster = in_mesh(5);
    cluster.write(|transaction| transaction.delete::<Node>(NodeId(2).to_string()));
    set_address(&cluster, 3, "no address");
    let record = cluster.view().on_node::<MeshPeer>(NodeId(4)).next().unwrap().clone();
    cluster.put(MeshPeer { public_key: "c2hvcnQ=".to_owned(), ..record });
    cluster.set_state(5, NodeState::Down);
    assert_eq!(Vec::from_iter(peers(&cluster, &LocalState::default()).iter().map(|peer| peer.node)), [NodeId(5)]);
}

#[test]
fn static_subnet_is_routed_to_the_last_responsive_node_that_allocated_it() {
    let cluster = in_mesh(3);
    let fixed: Ipv4Net = "172.28.0.0/24".parse().unwrap();
    let owners = |local: &LocalState| -> Vec<u64> {
        peers(&cluster, local)
            .iter()
            .filter(|peer| peer.ranges.contains(&fixed.into()))
            .map(|peer| peer.node.0)
            .collect()
    };
    for node in [3, 2] {
        cluster.allocate(node, &scope("shop/a"), &fixed_network("172.28.0.0/24")).unwrap();
        assert_eq!(owners(&LocalState::default()), [node]);
    }
    cluster.set_state(2, NodeState::Unreachable);
    assert_eq!(owners(&LocalState::default()), [3]);
    let world = cluster.world(&LocalState::default());
    assert!(world.policy.cluster_ranges.contains(&fixed) && world.unreachable.contains(&fixed.into()));

    let in_lan = LocalState { host_routes: vec!["172.28.0.0/16".parse().unwrap()], ..LocalState::default() };
    let world = cluster.world(&in_lan);
    assert!(
        owners(&in_lan).is_empty()
            && !world.policy.cluster_ranges.contains(&fixed)
            && !world.unreachable.contains(&fixed.into())
    );
}

#[test]
fn bridge_allows_only_its_own_networks_subnets_on_cluster_members() {
    let cluster = in_mesh(3);
    for (node, name) in [(1, "shop/a"), (2, "blog/a"), (2, "shop/a"), (2, "shop/b"), (3, "shop/a")] {
        cluster.allocate(node, &scope(name), &Default::default()).unwrap();
    }
    let opened = || {
        let bridges = cluster.world(&LocalState::default()).policy.bridges;
        assert_eq!(Vec::from_iter(bridges.keys()), [&scope("shop/a").bridge_name()]);
        format!("{:?}", bridges.values().next().unwrap().remote_subnets)
    };
    assert_eq!(opened(), "{10.244.1.64, 10.244.2.0}");
    cluster.write(|transaction| transaction.delete::<Node>(NodeId(3).to_string()));
    assert_eq!(opened(), "{10.244.1.64}");
}

#[test]
fn only_a_running_container_with_several_networks_gets_routes_and_waits_for_them() {
    let cluster = shop(service(2, r#"{"networks": {"a": {}, "b": {}}}"#));
    let run = ContainerInstance { container: "c".to_owned(), started_at_ms: 1, namespace: String::new() };
    let address = |network: &str, address: &str| (scope(network).engine_name(), address.parse().ok());
    let container = LocalContainer {
        addresses: [address("shop/a", "10.244.0.2"), address("shop/b", "10.244.0.66")].into(),
        instance: Some(run.clone()),
        ..cluster.container("shop-web-0")
    };
    let local = |container| LocalState { containers: Some(vec![container]), ..LocalState::default() };
    let routes = |container| format!("{:?}", cluster.world(&local(container)).container_routes.get(&run));
    assert_eq!(routes(container.clone()), "Some([(10.244.0.1, [10.244.1.0/26]), (10.244.0.65, [10.244.1.64/26])])");
    assert_eq!(routes(LocalContainer { instance: None, ..container.clone() }), "None");
    assert_eq!(
        routes(LocalContainer { addresses: [address("shop/a", "10.244.0.2")].into(), ..container.clone() }),
        "None"
    );

    let waits = |local: &LocalState| {
        cluster.world(local).names.client(Ipv4Addr::new(10, 244, 0, 2)).unwrap().0.waits_for_routes
    };
    assert!(waits(&local(container.clone())));
    assert!(!waits(&LocalState { routes_attempted: [run.clone()].into(), ..local(container) }));
}

#[test]
fn dns_clients_come_from_the_store_until_docker_has_listed_them() {
    let cluster = shop(service(1, "{}"));
    let client_replica = |containers| {
        let names = cluster.world(&LocalState { containers, ..LocalState::default() }).names;
        names.client(cluster.address("shop-web-0")).unwrap().0.replica.clone()
    };
    assert_eq!([client_replica(None), client_replica(Some(Vec::new()))], ["shop-web-0", ""]);
}

#[test]
fn holes_are_cut_out_of_a_range_exactly() {
    let cut = |holes: &[&str]| {
        let holes: Vec<Ipv4Net> = holes.iter().map(|hole| hole.parse().unwrap()).collect();
        format!("{:?}", without("10.0.0.0/22".parse().unwrap(), &holes))
    };
    assert_eq!(cut(&["10.0.4.0/24"]), "[10.0.0.0/22]");
    assert_eq!(cut(&["10.0.1.0/25", "10.0.3.0/24"]), "[10.0.0.0/24, 10.0.1.128/25, 10.0.2.0/24]");
    assert_eq!(cut(&["10.0.0.0/23", "10.0.2.0/23"]), "[]");
}

#[test]
fn direct_ports_are_forwarded_on_their_addresses_and_leave_routes_and_other_ports_alone() {
    let cluster = shop(service(1, "{}"));
    let (deployment, service) = (jaco_testkit::deployment_name("shop"), jaco_testkit::service_name("web"));
    for (host_port, addresses, last_port, forwarding) in [
        (80, "", None, Forwarding::Direct),
        (2000, "127.0.0.1 192.0.2.1 2001:db8::1", None, Forwarding::Direct),
        (10000, "", Some(20000), Forwarding::DirectOnly),
        (10001, "", None, Forwarding::Proxy),
        (20000, "", None, Forwarding::Proxy),
    ] {
        let addresses = addresses.split_whitespace().map(|address| address.parse().unwrap()).collect();
        let (deployment, service) = (deployment.clone(), service.clone());
        let binding = PortBinding { addresses, last_port, forwarding };
        cluster.put(PortRoute { protocol: Protocol::Tcp, host_port, deployment, service, target: 81, binding });
    }
    let forwarded = || {
        let ports = cluster.world(&LocalState::default()).policy.ports.into_iter();
        Vec::from_iter(ports.map(|port| format!("{:?} {:?} {}", port.address, port.ports, port.targets[0].port())))
    };
    let (ranges, bound) = (["None 10000..=10000 10000", "None 10002..=19999 10002"], "Some(192.0.2.1) 2000..=2000 81");
    assert_eq!(forwarded(), [ranges[0], ranges[1], "None 80..=80 81", bound]);

    let (domain, tls, options) =
        (jaco_types::Domain::new("shop.test").unwrap(), Default::default(), Default::default());
    let path = String::new();
    cluster.put(jaco_types::Route { domain, path, deployment, service, port: 80, tls, strip_path: false, options });
    assert_eq!(forwarded(), [ranges[0], ranges[1], bound]);
}

fn publishing(container: &str, target: u16) -> ServiceSpec {
    let port =
        jaco_types::PublishedPort { protocol: Protocol::Tcp, host_port: 8080, target, binding: Default::default() };
    ServiceSpec { ports: vec![port], ..service(1, container) }
}

#[test]
fn a_container_is_reached_on_the_port_of_its_own_revision() {
    let cluster = shop(publishing("{}", 80));
    let (deployment, service) = (jaco_testkit::deployment_name("shop"), jaco_testkit::service_name("web"));
    let binding = PortBinding { forwarding: Forwarding::Direct, ..Default::default() };
    cluster.put(PortRoute { protocol: Protocol::Tcp, host_port: 8080, deployment, service, target: 3000, binding });
    assert_eq!(cluster.world(&LocalState::default()).policy.ports[0].targets[0].port(), 80);
}

#[test]
fn a_deployment_in_an_older_mode_still_sees_the_gateway_of_a_shared_network() {
    let on_edge = r#"{"networks": {"edge": {"external": "edge"}}}"#;
    let cluster = shop(service(1, on_edge));
    let unmasked = || Vec::from_iter(cluster.world(&LocalState::default()).policy.unmasked_containers);
    assert!(unmasked().is_empty());
    let blog = deployment_spec("blog", [("web", publishing(on_edge, 80))]);
    cluster.run(jaco_types::DeploymentSpec { is_compose_up: true, ..blog });
    assert_eq!(unmasked(), [cluster.address("shop-web-0")]);
}

#[test]
fn ipv6_subnets_are_routed_and_allowed_only_for_networks_that_this_node_has() {
    let cluster = in_mesh(2);
    let ipv6 = NetworkSpec { ipv6: Some(Ipv6Range::DEFAULT), ..NetworkSpec::default() };
    cluster.allocate(2, &scope("blog/a"), &ipv6).unwrap();
    assert_eq!(cluster.world(&LocalState::default()).policy.ipv6_ranges, []);
    cluster.run(dual_stack_shop(service(2, "{}")));
    let world = cluster.world(&LocalState::default());
    assert_eq!(format!("{:?}", world.policy.ipv6_ranges), "[fd00::af4:0/112]");
    assert!(world.unreachable.contains(&world.policy.ipv6_ranges[0].into()));
    assert_eq!(
        format!("{:?}", world.mesh.unwrap().peers[0].ranges),
        "{10.244.1.0/24, 10.245.0.2/32, fd00::af4:140/122}"
    );
    let bridge = &world.policy.bridges[&scope("shop/default").bridge_name()];
    assert_eq!(format!("{:?}", bridge.remote_ipv6_subnets), "Some({fd00::af4:140})");
}

#[test]
fn a_direct_port_is_forwarded_over_ipv6_unless_the_node_serves_only_ipv4() {
    let cluster = in_mesh(1);
    cluster.run(dual_stack_shop(publishing("{}", 80)));
    let (deployment, service) = (jaco_testkit::deployment_name("shop"), jaco_testkit::service_name("web"));
    let binding = PortBinding { forwarding: Forwarding::Direct, ..Default::default() };
    cluster.put(PortRoute { protocol: Protocol::Tcp, host_port: 8080, deployment, service, target: 80, binding });
    let targets = |serves_ipv6| {
        let ports = cluster.world(&LocalState { serves_ipv6: Some(serves_ipv6), ..LocalState::default() }).policy.ports;
        format!("{:?}", Vec::from_iter(ports.into_iter().flat_map(|port| port.targets)))
    };
    assert_eq!([true, false].map(targets), ["[10.244.0.2:80, [fd00::af4:2]:80]", "[10.244.0.2:80]"]);
}
