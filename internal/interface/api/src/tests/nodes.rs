//! Tests the calls about this node's daemon, and those that it forwards to other nodes.

use jaco_proto::v1::node_client::NodeClient;
use jaco_testkit::ready_node;

use super::*;

#[tokio::test]
async fn a_node_lists_its_control_loops_and_changes_its_log_level() {
    let server = Server::cluster().await;
    let mut node = NodeClient::new(server.channel.clone());
    for name in ["", "node-a", "NODE-A"] {
        let status = node.status(v1::NodeStatusRequest { hostname: name.into() }).await.unwrap().into_inner();
        let names: Vec<&str> = status.loops.iter().map(|status| status.name.as_str()).collect();
        assert_eq!(names, ["api", "runtime"], "by name");
        assert_eq!((status.hostname.as_str(), status.version.as_str()), ("node-a", "1.2.3"));
    }
    let missing = node.status(v1::NodeStatusRequest { hostname: "node-z".into() }).await;
    assert_eq!(code(missing), ErrorCode::NodeNotFound);
    let set = |level: &str| v1::SetLogLevelRequest { level: level.into(), ..Default::default() };
    let response = node.set_log_level(set("debug")).await.unwrap().into_inner();
    assert_eq!((response.level.as_str(), response.hostname.as_str()), ("debug", "node-a"));
    assert_eq!(code(node.set_log_level(set("loud")).await), ErrorCode::ValidationFailed);
    let diagnosis = node.diagnose(v1::DiagnoseRequest::default()).await.unwrap().into_inner();
    assert_eq!((diagnosis.hostname.as_str(), diagnosis.files[0].name.as_str()), ("node-a", "raft.json"));
    server.shutdown().await;
}

#[tokio::test]
async fn calls_about_another_node_are_forwarded_to_it() {
    let server = Server::cluster().await;
    server.write(|transaction| {
        for (id, name) in [(2, "node-b"), (3, "away")] {
            transaction.put(ready_node(id, name).node);
        }
    });
    let mut node = NodeClient::new(server.channel.clone());
    let named = |name: &str| v1::NodeStatusRequest { hostname: name.into() };
    let status = node.status(named("Node-B")).await.unwrap().into_inner();
    assert_eq!(status.hostname, "node-b");
    let set = v1::SetLogLevelRequest { level: "debug".into(), hostname: "node-b".into() };
    assert_eq!(node.set_log_level(set).await.unwrap().into_inner().hostname, "node-b");
    node.diagnose(v1::DiagnoseRequest { hostname: "node-b".into() }).await.unwrap();
    assert_eq!(*server.fake.requests.lock().unwrap(), ["status node-b", "debug by local node-b", "diagnose node-b"]);
    assert_eq!(server.fake.level.lock().unwrap().as_str(), "", "the level here is as it was");
    assert_eq!(code(node.status(named("away")).await), ErrorCode::Unreachable);
    assert_eq!(code(node.diagnose(v1::DiagnoseRequest { hostname: "none".into() }).await), ErrorCode::NodeNotFound);
    server.shutdown().await;
}

#[tokio::test]
async fn replica_reports_are_fetched_from_the_nodes_and_cached_for_a_second() {
    let server = Server::cluster().await;
    let spec = jaco_testkit::deployment_spec("shop", [("web", jaco_testkit::service("web:1", 2))]);
    let revision = jaco_testkit::revision_of(spec, 1);
    let own = server.store.view().list::<Node>().next().unwrap().clone();
    let others = [(2, "node-b"), (3, "away")].map(|(id, name)| ready_node(id, name).node);
    server.write(|transaction| {
        for (index, node) in (0..).zip([&own, &others[0], &others[1]]) {
            let desired = jaco_testkit::replica_desired(&revision, "web", index, node);
            transaction.put(jaco_testkit::replica_observed(&desired, ReplicaState::Running));
            transaction.put(desired);
        }
        for node in others {
            transaction.put(node);
        }
    });
    for _ in 0..2 {
        let request = v1::GetReplicasRequest::default();
        let replicas = server.deploy().get_replicas(request).await.unwrap().into_inner().replicas;
        let health: Vec<Option<u64>> = replicas.iter().map(|replica| replica.last_health_at_ms).collect();
        assert_eq!(health, [Some(11), Some(12), None], "one node does not answer");
        assert_eq!(replicas[1].pull.as_ref().map(|pull| pull.bytes_total), Some(2));
    }
    assert_eq!(*server.fake.requests.lock().unwrap(), ["reports node-b"]);

    let mut cluster = ClusterClient::new(server.channel.clone());
    let usage = cluster.get_usage(v1::UsageRequest::default()).await.unwrap().into_inner();
    let nodes: Vec<(&str, bool)> =
        usage.nodes.iter().map(|node| (node.hostname.as_str(), node.usage.is_some())).collect();
    assert_eq!(nodes, [("away", false), ("node-a", true), ("node-b", true)]);
    let used: Vec<(&str, &str, u64)> = usage
        .replicas
        .iter()
        .map(|replica| (replica.id.as_str(), replica.host.as_str(), replica.usage.as_ref().unwrap().memory_bytes))
        .collect();
    assert_eq!(used, [("shop-web-0", "node-a", 0), ("shop-web-1", "node-b", 1)]);
    let unknown = v1::UsageRequest { deployment: "nope".into(), ..Default::default() };
    assert_eq!(code(cluster.get_usage(unknown).await), ErrorCode::DeploymentNotFound);
    server.shutdown().await;
}

#[tokio::test]
async fn a_node_is_drained_when_its_last_container_is_removed() {
    use jaco_types::{NodeState, NodeStatus};
    let server = Server::cluster().await;
    let mut cluster = jaco_proto::v1::cluster_client::ClusterClient::new(server.channel.clone());
    let request = v1::NodeProgressRequest { hostname: "node-a".into() };
    let mut watch = cluster.watch_node_progress(request.clone()).await.unwrap().into_inner();
    let mut remaining = async || {
        let sent = tokio::time::timeout(Duration::from_secs(10), watch.message()).await.unwrap().unwrap().unwrap();
        assert_eq!(sent, cluster.node_progress(request.clone()).await.unwrap().into_inner());
        sent.remaining
    };
    assert_eq!(remaining().await, [] as [&str; 0]);
    let node = server.store.view().list::<Node>().next().unwrap().clone();
    let spec = jaco_testkit::deployment_spec("shop", [("web", jaco_testkit::service("web:1", 1))]);
    let desired = jaco_testkit::replica_desired(&jaco_testkit::revision_of(spec, 1), "web", 0, &node);
    let observed = jaco_testkit::replica_observed(&desired, ReplicaState::Running);
    server.write(|transaction| {
        transaction.put(observed);
    });
    assert_eq!(remaining().await, ["shop-web-0"], "nobody wants it any more, and it is still there");
    let down = NodeStatus {
        id: node.id,
        state: NodeState::Down,
        details: Default::default(),
        short_silences: Default::default(),
    };
    server.write(|transaction| {
        transaction.put(down);
    });
    assert_eq!(remaining().await, [] as [&str; 0], "what a dead node ran is not waited for");
    server.shutdown().await;
}

fn good_join() -> v1::JoinRequest {
    let key = jaco_identity::PrivateKey::generate().unwrap();
    let names = jaco_identity::RequestNames::default();
    v1::JoinRequest {
        host_routes: Vec::new(),
        secret: "a".repeat(64),
        certificate_request: jaco_identity::CertificateRequest::new(&key, &names).unwrap().der().to_vec(),
        hostname: "node-b".into(),
        node_id: 2,
        address: "192.0.2.2".into(),
        grpc_address: "192.0.2.2:7000".into(),
        cluster_address: "192.0.2.2:7001".into(),
        version: "1.2.3".into(),
        feature_level: 1,
        seal_key: jaco_identity::EncryptionSecretKey::generate().unwrap().public().to_string(),
        public_names: vec!["node.example.org".into()],
    }
}

#[tokio::test]
async fn a_follower_forwards_only_joins_with_a_valid_token() {
    let server = tls_server::TlsServer::cluster().await;
    let join = v1::JoinRequest { feature_level: jaco_consensus::FEATURE_LEVEL, ..good_join() };
    let hash = jaco_identity::JoinSecret::parse(&join.secret).unwrap().hash().to_string();
    server
        .api
        .parts()
        .enrollment()
        .unwrap()
        .issue_join_token(&hash, (Duration::from_secs(600), Default::default()), "local", None)
        .await
        .unwrap();
    server.store.write(|all| _ = all.put(ready_node(7, "leader").node).put(ready_node(8, "away").node)).unwrap();
    let follow = |leader: Option<u64>| {
        server.store.store.set_leadership(jaco_state::Leadership::Follower { leader: leader.map(NodeId) })
    };
    let mut joiner = ClusterClient::new(server.anonymous().await);

    follow(Some(7));
    let guessed = v1::JoinRequest { secret: "b".repeat(64), ..join.clone() };
    assert_eq!(code(joiner.join(guessed).await), ErrorCode::JoinTokenInvalid);
    joiner.join(join.clone()).await.unwrap();
    assert_eq!(*server.fake.requests.lock().unwrap(), ["admit node-b at leader"]);
    follow(Some(8));
    assert_eq!(code(joiner.join(join.clone()).await), ErrorCode::Unreachable);
    follow(None);
    assert_eq!(code(joiner.join(join).await), ErrorCode::NoLeader);
    server.shutdown().await;
}

#[test]
fn the_addresses_and_the_version_of_a_joining_node_are_checked() {
    let good = good_join();
    crate::membership::join_request(good.clone()).unwrap();
    let long = "1".repeat(60_000);
    for (field, bad) in [
        ("address", v1::JoinRequest { address: long.clone(), ..good.clone() }),
        ("grpc_address", v1::JoinRequest { grpc_address: "node-b:7000".into(), ..good.clone() }),
        ("cluster_address", v1::JoinRequest { cluster_address: String::new(), ..good.clone() }),
        ("version", v1::JoinRequest { version: long, ..good.clone() }),
        ("version", v1::JoinRequest { version: "1\n2".into(), ..good }),
    ] {
        let error = crate::membership::join_request(bad).unwrap_err();
        assert_eq!((error.code, error.details["field"].as_str()), (ErrorCode::ValidationFailed, field));
        assert!(error.message.len() < 200, "it repeats what was said");
    }
}

#[tokio::test]
async fn drain_progress_includes_a_rescheduled_replica_not_yet_recorded_by_the_leader() {
    let server = tls_server::TlsServer::cluster().await;
    let host = jaco_testkit::hostname("node-a");
    let other = ready_node(2, "node-b").node;
    exec::deploy(&server.store, "shop", &["web"], ReplicaState::Running);
    let enrollment = server.api.parts().enrollment().unwrap();
    enrollment.request_operation(&host, jaco_types::NodeOperationKind::Drain, true, "local", None).await.unwrap();
    let migrated = || crate::node_progress::progress(&server.store.view(), &host).migrated;
    assert_eq!(migrated(), []);
    let replica = server.store.view().get::<ReplicaDesired>("shop-web-0").unwrap().clone();
    let moved = ReplicaDesired { node: other.id, hostname: other.hostname, ..replica };
    server.store.write(|all| _ = all.put(moved).delete::<ReplicaObserved>("shop-web-0")).unwrap();
    assert_eq!(
        migrated(),
        [v1::MigratedReplica { replica_id: "shop-web-0".into(), from: "node-a".into(), to: "node-b".into() }]
    );
    server.shutdown().await;
}
