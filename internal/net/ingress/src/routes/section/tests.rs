use std::sync::Arc;

use jaco_state::{MemoryStore, Store, SystemClock, Transaction};
use jaco_testkit::{
    Deployed, deployed, deployment_name, deployment_spec, ready_node, replica_desired, replica_observed, service,
    service_name,
};
use jaco_types::{
    Endpoint, NetworkName, NodeId, NodeState, OutgoingContainer, PortRoute, Protocol, ReplicaDesired, ReplicaObserved,
    ReplicaState, Route, RouteSpec, VerificationState,
};

use super::{MeshPeer, NodeStatus};
use crate::routes::renderer::{Renderer, render};
use crate::routes::table::{Table, UpstreamProtocol};

fn endpoint(network: &str, address: &str) -> Endpoint {
    Endpoint { network: NetworkName::new(network).unwrap(), address: address.parse().unwrap() }
}

fn shop() -> Deployed {
    deployed(deployment_spec("shop", [("web", service("web:1", 1))]))
}

fn desired(index: u32, generation: u64) -> ReplicaDesired {
    ReplicaDesired { generation, ..replica_desired(&shop().revision, "web", index, &ready_node(1, "one").node) }
}

fn observed(index: u32, generation: u64, state: ReplicaState) -> ReplicaObserved {
    ReplicaObserved {
        container_id: Some(format!("c{index}g{generation}")),
        endpoints: vec![endpoint("back", &format!("10.1.0.{index}")), endpoint("aaa", &format!("10.9.0.{index}"))],
        ..replica_observed(&desired(index, generation), state)
    }
}

fn route(path: &str) -> Route {
    let strip_path = !path.is_empty();
    Route { path: path.to_owned(), strip_path, ..jaco_testkit::route("Shop.Example", "shop", "web", 8080) }
}

fn table_of(fill: impl FnOnce(&mut Transaction)) -> Table {
    let store = MemoryStore::new(Arc::new(SystemClock::new()));
    let mut transaction = Transaction::new("test");
    transaction.put(route(""));
    fill(&mut transaction);
    store.commit(transaction).unwrap();
    render(&store.view(), NodeId(1))
}

fn containers(table: &Table) -> Vec<&str> {
    table.backends[0].endpoints.iter().map(|endpoint| endpoint.container.as_str()).collect()
}

#[test]
fn running_replicas_of_the_current_generation_are_upstreams_by_their_first_network() {
    let table = table_of(|transaction| {
        for (index, state) in [
            ReplicaState::Running,
            ReplicaState::Degraded,
            ReplicaState::Pending,
            ReplicaState::Failed,
            ReplicaState::Stopped,
            ReplicaState::Running,
        ]
        .into_iter()
        .enumerate()
        {
            let index = u32::try_from(index).unwrap();
            transaction.put(desired(index, 1)).put(observed(index, 1, state));
        }
        // Observed, but no longer desired.
        transaction.put(observed(9, 1, ReplicaState::Running));
    });
    assert_eq!(containers(&table), ["c0g1", "c5g1"]);
    assert_eq!(table.backends[0].endpoints[1].address, "10.1.0.5:8080".parse().unwrap());
    assert_eq!(table.routes[0].domain, "shop.example");
}

#[test]
fn a_route_without_replicas_stays_and_has_no_upstream() {
    let table = table_of(|_| {});
    assert_eq!(table.routes.len(), 1);
    assert!(table.backends[0].endpoints.is_empty());
}

#[test]
fn the_outgoing_container_serves_until_its_replacement_runs() {
    let outgoing = |state| {
        table_of(|transaction| {
            let mut observed = observed(0, 2, state);
            observed.outgoing = Some(OutgoingContainer {
                generation: 1,
                container_id: "old".to_owned(),
                endpoints: vec![endpoint("aaa", "10.1.0.99")],
            });
            transaction.put(desired(0, 2)).put(observed);
        })
    };
    assert_eq!(containers(&outgoing(ReplicaState::Pending)), ["old"]);
    assert_eq!(containers(&outgoing(ReplicaState::Running)), ["c0g2"]);
}

/// Returns the table while revision 2 hands the route over from `web`, which listens on port 80, to `app`.
fn renamed(
    state: ReplicaState,
    verification: Option<VerificationState>,
    change: impl FnOnce(&mut Transaction),
) -> Table {
    let Route { domain, path, service: web, tls, strip_path, options, .. } = route("");
    let mut before = shop();
    let routes = &mut Arc::make_mut(&mut before.revision.spec).routes;
    routes.push(RouteSpec { domain, path, service: web, port: 80, tls, strip_path, options });
    let mut after = deployed(deployment_spec("shop", [("app", service("app:1", 1))]));
    after.revision.revision = 2;
    after.deployment.active_revision = 2;
    after.deployment.outcomes.baseline = Some(1);
    let app = replica_desired(&after.revision, "app", 0, &ready_node(1, "one").node);
    let seen = ReplicaObserved {
        container_id: Some("app".to_owned()),
        endpoints: vec![endpoint("back", "10.1.0.7")],
        trial: verification,
        ..replica_observed(&app, state)
    };
    table_of(|transaction| {
        after.put_into(transaction);
        transaction.put(before.revision).put(Route { service: service_name("app"), ..route("") });
        transaction.put(desired(0, 1)).put(observed(0, 1, ReplicaState::Running)).put(app).put(seen);
        change(transaction);
    })
}

#[test]
fn previous_service_serves_a_route_until_its_successor_is_verified() {
    let addresses = |state, verification| {
        let table = renamed(state, verification, |_| {});
        Vec::from_iter(table.backends[0].endpoints.iter().map(|endpoint| endpoint.address.to_string()))
    };
    let [old, new] = ["10.1.0.0:80", "10.1.0.7:8080"];
    assert_eq!(addresses(ReplicaState::Pending, Some(VerificationState::Open)), [old]);
    // A container is running before its application listens, and just before it crashes.
    assert_eq!(addresses(ReplicaState::Running, Some(VerificationState::Open)), [new, old]);
    assert_eq!(addresses(ReplicaState::Running, Some(VerificationState::Failed)), [new, old]);
    assert_eq!(addresses(ReplicaState::Running, None), [new]);
}

#[test]
fn a_predecessor_on_an_unreachable_node_shares_no_requests() {
    let far = NodeId(2);
    for (state, expected) in [(NodeState::Ready, &["app", "c1g1"][..]), (NodeState::Unreachable, &["app"])] {
        let table = renamed(ReplicaState::Running, Some(VerificationState::Open), |transaction| {
            transaction.put(observed(0, 1, ReplicaState::Stopped));
            transaction.put(ReplicaDesired { node: far, ..desired(1, 1) });
            transaction.put(ReplicaObserved { node: far, ..observed(1, 1, ReplicaState::Running) });
            for number in [1, 2] {
                let node = NodeId(number.into());
                let address = [10, 243, 0, number].into();
                transaction.put(MeshPeer {
                    address,
                    node,
                    public_key: String::new(),
                    port: 1,
                    host_routes: Vec::new(),
                });
            }
            transaction.put(NodeStatus {
                id: far,
                state,
                details: Default::default(),
                short_silences: Default::default(),
            });
        });
        assert_eq!(containers(&table), expected);
    }
}

#[test]
fn old_container_serves_until_node_sees_new_generation_unless_rescheduled() {
    let kept = table_of(|transaction| {
        transaction.put(desired(0, 2)).put(observed(0, 1, ReplicaState::Running));
    });
    assert_eq!(containers(&kept), ["c0g1"]);
    let moved = table_of(|transaction| {
        let mut desired = desired(0, 2);
        desired.node = NodeId(2);
        transaction.put(desired).put(observed(0, 1, ReplicaState::Running));
    });
    assert!(containers(&moved).is_empty());
}

#[test]
fn ports_and_routes_to_one_container_port_share_a_backend() {
    let table = table_of(|transaction| {
        transaction.put(route("/api"));
        for (host_port, target) in [(9000, 8080), (9001, 53)] {
            transaction.put(PortRoute {
                binding: Default::default(),
                protocol: Protocol::Tcp,
                host_port,
                deployment: deployment_name("shop"),
                service: service_name("web"),
                target,
            });
        }
    });
    assert_eq!(table.routes.iter().map(|route| route.backend).collect::<Vec<_>>(), [0, 0]);
    assert_eq!(table.ports.iter().map(|port| port.backend).collect::<Vec<_>>(), [0, 1]);
    assert!(table.routes[1].strip_path);
}

#[test]
fn labels_select_a_protocol_for_all_or_some_ports() {
    let own_port = format!("1, {}", route("").port);
    for (label, value, expected) in [
        ("jaco.io/h2c", "true", UpstreamProtocol::H2c),
        ("jaco.io/h2c", "false", UpstreamProtocol::Http1),
        ("jaco.io/h2c", "yes", UpstreamProtocol::Http1),
        ("jaco.io/h2c", "1", UpstreamProtocol::Http1),
        ("jaco.io/h2c", own_port.as_str(), UpstreamProtocol::H2c),
        ("jaco.io/https", "true", UpstreamProtocol::Https),
    ] {
        let table = table_of(|transaction| {
            let mut web = service("web:1", 1);
            web.container.labels = [(label.to_owned(), value.to_owned())].into();
            let mut shop = deployed(deployment_spec("shop", [("web", web)]));
            (shop.deployment.active_revision, shop.revision.revision) = (3, 3);
            shop.put_into(transaction);
        });
        assert_eq!(table.backends[0].protocol, expected, "{value}");
    }
}

#[test]
fn containers_of_other_nodes_are_upstreams_while_the_mesh_reaches_them() {
    let store = MemoryStore::new(Arc::new(SystemClock::new()));
    let mut transaction = Transaction::new("test");
    transaction.put(route(""));
    for index in 0..2 {
        let mut desired = desired(index, 1);
        desired.node = NodeId(u64::from(index) + 1);
        let mut observed = observed(index, 1, ReplicaState::Running);
        observed.node = desired.node;
        transaction.put(desired).put(observed);
    }
    store.commit(transaction).unwrap();
    let upstreams = || [1, 9].map(|own| render(&store.view(), NodeId(own)).backends[0].endpoints.len());
    assert_eq!(upstreams(), [1, 0], "without the mesh");
    let with_states = |states: [NodeState; 2]| {
        let mut transaction = Transaction::new("test");
        for (number, state) in [(1, states[0]), (2, states[1]), (9, NodeState::Ready)] {
            let (node, address) = (NodeId(number.into()), [10, 243, 0, number].into());
            transaction.put(MeshPeer { address, node, public_key: String::new(), port: 1, host_routes: Vec::new() });
            transaction.put(NodeStatus {
                id: node,
                state,
                details: Default::default(),
                short_silences: Default::default(),
            });
        }
        store.commit(transaction).unwrap();
        upstreams()
    };
    assert_eq!(with_states([NodeState::Ready, NodeState::Ready]), [2, 2]);
    assert_eq!(with_states([NodeState::Ready, NodeState::Unreachable]), [1, 1]);
    assert_eq!(with_states([NodeState::Down, NodeState::Unreachable]), [1, 1]);
    assert_eq!(with_states([NodeState::Down, NodeState::Down]), [1, 0]);
}

/// Returns the table of node 1, with one replica on node 2 and optionally a local one.
fn table_with_ping(status: NodeStatus, has_responded: bool, with_local_replica: bool) -> Table {
    table_after(Transaction::new("test"), status, has_responded, with_local_replica)
}

fn table_after(
    mut transaction: Transaction,
    status: NodeStatus,
    has_responded: bool,
    with_local_replica: bool,
) -> Table {
    let far = NodeId(2);
    transaction.put(route("")).put(status);
    transaction.put(ReplicaDesired { node: far, ..desired(1, 1) });
    transaction.put(ReplicaObserved { node: far, ..observed(1, 1, ReplicaState::Running) });
    if with_local_replica {
        transaction.put(desired(0, 1)).put(observed(0, 1, ReplicaState::Running));
    }
    for number in [1, 2] {
        let (node, address) = (NodeId(number.into()), [10, 243, 0, number].into());
        transaction.put(MeshPeer { address, node, public_key: String::new(), port: 1, host_routes: Vec::new() });
    }
    let store = MemoryStore::new(Arc::new(SystemClock::new()));
    store.commit(transaction).unwrap();
    let mut renderer = Renderer::default();
    renderer.pings.insert(far, has_responded);
    renderer.render(&store.view(), NodeId(1))
}

fn status_of(node: u64, state: NodeState, details: &[&str]) -> NodeStatus {
    let details = details.iter().map(|key| ((*key).to_owned(), String::new())).collect();
    NodeStatus { id: NodeId(node), state, details, short_silences: Default::default() }
}

#[test]
fn node_is_partitioned_if_it_reaches_no_replica_or_is_evicted_for_its_mesh() {
    use jaco_types::{ENGINE_DETAIL, EVICTED_DETAIL, MESH_ISOLATED_DETAIL};
    let is_partitioned = |details: &[&str], has_responded, with_local_replica| {
        table_with_ping(status_of(1, NodeState::Ready, details), has_responded, with_local_replica).is_cut_off
    };
    assert!(is_partitioned(&[], false, false));
    assert!(is_partitioned(&[jaco_types::MESH_DETAIL, EVICTED_DETAIL], true, false));
    assert!(is_partitioned(&[MESH_ISOLATED_DETAIL, EVICTED_DETAIL], false, true));
    assert!(is_partitioned(&[jaco_types::PACKET_LOSS_DETAIL, EVICTED_DETAIL], true, false));
    let without_replicas = table_with_ping(status_of(2, NodeState::Down, &[]), false, false);
    assert!(!without_replicas.is_cut_off, "the only replica has died with its node");
    assert!(!is_partitioned(&[], false, true), "the others are dead, and the quorum is lost");
    assert!(!is_partitioned(&[MESH_ISOLATED_DETAIL], false, true), "all nodes may share the fault");
    assert!(
        !is_partitioned(&[MESH_ISOLATED_DETAIL, EVICTED_DETAIL], true, true),
        "without a quorum its status is stale"
    );
    assert!(!is_partitioned(&[ENGINE_DETAIL, EVICTED_DETAIL], true, false), "the ingress needs no engine");
}

#[test]
fn evicted_node_with_data_and_a_replica_for_every_route_is_not_partitioned() {
    let is_partitioned = [true, false].map(|with_local_replica| {
        let copy =
            jaco_types::VolumeCopy::new("data".into(), NodeId(1), desired(0, 1).deployment, "data".parse().unwrap());
        let mut data = Transaction::new("test");
        data.put(jaco_types::VolumeCopy { is_written: true, ..copy });
        let status = status_of(1, NodeState::Ready, &[jaco_types::MESH_ISOLATED_DETAIL, jaco_types::EVICTED_DETAIL]);
        table_after(data, status, false, with_local_replica).is_cut_off
    });
    assert_eq!(is_partitioned, [false, true]);
}

#[test]
fn ping_result_and_node_state_decide_routing_and_connection_closing() {
    let table = |state, has_responded, with_local_replica| {
        let table = table_with_ping(status_of(2, state, &[]), has_responded, with_local_replica);
        (containers(&table).join(" "), table.down_nodes.contains(&NodeId(2)))
    };
    assert_eq!(table(NodeState::Ready, false, true), ("c0g1".to_owned(), false), "its mesh is blocked");
    assert_eq!(table(NodeState::Ready, false, false), ("c1g1".to_owned(), false), "it may only ignore echoes");
    assert_eq!(table(NodeState::Down, true, false), ("c1g1".to_owned(), false), "only its daemon is silent");
    assert_eq!(table(NodeState::Down, false, false), (String::new(), true));
}

#[test]
fn a_node_under_memory_pressure_ranks_between_a_healthy_node_and_a_suspect_one() {
    let slow = |node| status_of(node, NodeState::Ready, &[jaco_types::MEMORY_PRESSURE_DETAIL]);
    let used = |status: NodeStatus, has_responded| {
        let mut other = Transaction::new("test");
        other.put(status_of(3 - status.id.0, NodeState::Ready, &[]));
        containers(&table_after(other, status, has_responded, true)).join(" ")
    };
    assert_eq!([used(slow(2), true), used(slow(1), true), used(slow(1), false)], ["c0g1", "c1g1", "c0g1"]);
}
