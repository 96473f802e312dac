use jaco_testkit::deployment_spec;
use jaco_types::{Protocol, ServiceSpec};

use super::*;
use crate::testing::{TestCluster, service};

fn shop(web: ServiceSpec) -> TestCluster {
    let cluster = TestCluster::new(2, "10.244.0.0/22");
    [1, 2].into_iter().for_each(|node| cluster.join_mesh(node, [node as u8; 32], &[]));
    cluster.run(deployment_spec("shop", [("web", web)]));
    cluster
}

#[test]
fn a_network_of_the_host_inside_the_pool_is_neither_guarded_nor_routed() {
    let cluster = shop(service(2, "{}"));
    let ranges = |routes: &[&str]| {
        let world = cluster.world(&Local {
            host_routes: routes.iter().map(|route| route.parse().unwrap()).collect(),
            ..Local::default()
        });
        format!("{:?} {:?}", world.policy.inside, world.mesh.unwrap().peers[0].ranges)
    };
    assert_eq!(ranges(&["10.0.0.0/8"]), "[10.244.0.0/22, 10.245.0.0/16] {10.244.1.0/24, 10.245.0.2/32}");
    assert_eq!(ranges(&["10.244.0.0/23"]), "[10.244.2.0/23, 10.245.0.0/16] {10.245.0.2/32}");
}

#[test]
fn kernel_ports_lead_to_local_replicas_spare_taken_ports_and_have_a_limit() {
    let cluster = shop(ServiceSpec { keep_client_address: true, ..service(2, "{}") });
    for host_port in 2000..4000 {
        let (deployment, service) = (jaco_testkit::deployment_name("shop"), jaco_testkit::service_name("web"));
        cluster.put(PortRoute { protocol: Protocol::Tcp, host_port, deployment, service, target: 80 });
    }
    let ports = cluster
        .world(&Local { unavailable_ports: [((Protocol::Tcp, 2000), String::new())].into(), ..Local::default() })
        .policy
        .ports;
    assert_eq!((ports.len(), ports[0].port), (MAX_PORT_RULES, 2001));
    assert_eq!(ports[0].targets, [SocketAddrV4::new(cluster.address("shop-web-0"), 80)]);
}

#[test]
fn a_container_cannot_have_the_daemon_ask_where_it_may_not_go_itself() {
    let cluster = shop(service(
        2,
        r#"{"dns": ["127.0.0.1", "0.0.0.0", "10.245.0.2", "10.244.0.1", "10.244.0.66", "10.244.1.3", "192.0.2.53"]}"#,
    ));
    let names = cluster.world(&Local::default()).names;
    assert_eq!(
        format!("{:?}", names.client(cluster.address("shop-web-0")).unwrap().0.upstreams),
        "[10.244.1.3:53, 192.0.2.53:53]"
    );
}
