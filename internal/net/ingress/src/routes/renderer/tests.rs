use jaco_state::{Store, Transaction};
use jaco_testkit::{
    TestStore, cluster_store, delete_and_restore_each_record, deployed, deployment_name, deployment_spec, ready_node,
    replica_desired, replica_observed, route, service, service_name,
};
use jaco_types::{Domain, Endpoint, ForwardAuth, MeshPeer, NetworkName, NodeState, Protocol, ReplicaState, RouteTls};

use super::*;
use crate::H2C_LABEL;

/// Adds a deployment with a route, a published port, and a replica on node 2.
fn deploy(transaction: &mut Transaction, name: &str, host_port: u16) {
    let mut web = service("web:1", 1);
    web.container.labels.insert(H2C_LABEL.to_owned(), "true".to_owned());
    let deployed = deployed(deployment_spec(name, [("web", web)]));
    deployed.put_into(transaction);
    let desired = replica_desired(&deployed.revision, "web", 0, &ready_node(2, "two").node);
    let endpoints = vec![Endpoint { network: NetworkName::new("default").unwrap(), address: [10, 1, 0, 2].into() }];
    transaction.put(ReplicaObserved { endpoints, ..replica_observed(&desired, ReplicaState::Running) }).put(desired);
    let mut route = Route { tls: RouteTls::Auto, ..route(&format!("{name}.test"), name, "web", 80) };
    route.options.forward_auth =
        Some(ForwardAuth { service: service_name("web"), port: 81, path: "/".to_owned(), copy_headers: Vec::new() });
    let (deployment, service) = (deployment_name(name), service_name("web"));
    transaction.put(route).put(PortRoute {
        protocol: Protocol::Tcp,
        host_port,
        deployment,
        service,
        target: 82,
        binding: Default::default(),
    });
}

/// Adds a managed certificate for one deployment, and a custom certificate for the other.
fn certify(transaction: &mut Transaction) {
    let issued = jaco_testkit::blank_certificate();
    let managed: ManagedCertificate = serde_json::from_str(r#"{"domain": "shop.test"}"#).unwrap();
    let name = Domain::new("shop-two.test").unwrap();
    transaction
        .put(AcmeSettings { enabled: true, ..AcmeSettings::default() })
        .put(ManagedCertificate { issued: Some(issued.clone()), ..managed })
        .put(CustomCertificate { domains: vec![name.clone()], name, issued });
}

fn two_deployments() -> TestStore {
    let cluster = cluster_store(&["one", "two"]);
    let written = cluster.write(|transaction| {
        for number in [1, 2] {
            let (address, node) = ([10, 245, 0, number].into(), NodeId(number.into()));
            transaction.put(MeshPeer { address, node, public_key: String::new(), port: 1, host_routes: Vec::new() });
        }
        deploy(transaction, "shop", 8000);
        deploy(transaction, "shop-two", 8001);
        certify(transaction);
    });
    written.unwrap();
    cluster
}

#[test]
fn each_rule_points_to_a_backend_of_its_own_deployment() {
    let table = render(&two_deployments().store.view(), NodeId(1));
    let name = |at: usize| format!("{}:{}", table.backends[at].deployment, table.backends[at].port);
    let of_route =
        |rule: &RouteRule| format!("{} {} {}", rule.domain, name(rule.backend), name(rule.auth_backend.unwrap()));
    let of_port = |rule: &PortRule| format!("{} {}", rule.host_port, name(rule.backend));
    assert_eq!(
        Vec::from_iter(table.routes.iter().map(of_route).chain(table.ports.iter().map(of_port))),
        ["shop-two.test shop-two:80 shop-two:81", "shop.test shop:80 shop:81", "8000 shop:82", "8001 shop-two:82"]
    );
    assert!(table.routes.iter().all(|rule| rule.https_only));
    assert!(table.backends.iter().all(|backend| backend.endpoints.len() == 1));
}

#[test]
fn a_change_keeps_the_sections_of_other_deployments() {
    let cluster = two_deployments();
    let mut renderer = Renderer::default();
    renderer.render(&cluster.store.view(), NodeId(1));
    let written = cluster.write(|transaction| {
        transaction.delete::<ReplicaObserved>("shop-web-0");
    });
    written.unwrap();
    let view = cluster.store.view();
    renderer.drop_outdated(&view, &NodeReachability::read(&view, NodeId(1), &Default::default()));
    assert_eq!(Vec::from_iter(renderer.sections.into_keys()), [deployment_name("shop-two")]);
}

#[test]
fn cached_sections_match_a_full_render_whichever_record_changes() {
    let cluster = two_deployments();
    let mut renderer = Renderer::default();
    for state in [NodeState::Ready, NodeState::Down] {
        let written = cluster.write(|transaction| {
            transaction.put(NodeStatus { state, ..ready_node(2, "two").status });
        });
        written.unwrap();
        delete_and_restore_each_record(&cluster.store, |view, step| {
            assert_eq!(renderer.render(view, NodeId(1)), render(view, NodeId(1)), "{state:?}, {step}");
        });
    }
}

#[test]
fn a_route_or_an_observation_that_passes_to_another_deployment_changes_both_sections() {
    let cluster = two_deployments();
    let mut renderer = Renderer::default();
    let before = cluster.store.view();
    renderer.render(&before, NodeId(1));
    let observed = before.get::<ReplicaObserved>("shop-web-0").unwrap();
    let mut write = |fill: &dyn Fn(&mut Transaction) -> &mut Transaction| {
        let mut transaction = Transaction::new("test");
        fill(&mut transaction);
        cluster.store.commit(transaction).unwrap();
        let view = cluster.store.view();
        assert_eq!(renderer.render(&view, NodeId(1)), render(&view, NodeId(1)));
    };
    write(&|transaction| transaction.put(route("shop.test", "shop-two", "web", 80)));
    write(&|transaction| transaction.put(ReplicaObserved { deployment: deployment_name("gone"), ..observed.clone() }));
    write(&|transaction| transaction.delete::<ReplicaObserved>("shop-web-0"));
}
