use super::*;

/// Stores a desired replica of `shop`/`web` and, if a state is given, its observed state.
fn replica(server: &Server, index: u32, state: Option<ReplicaState>) -> ReplicaDesired {
    let view = server.store.view();
    let revision = view.list::<DeploymentRevision>().last().unwrap().clone();
    let node = view.list::<jaco_types::Node>().next().unwrap().clone();
    let desired = jaco_testkit::replica_desired(&revision, "web", index, &node);
    server.write(|transaction| {
        transaction.put(desired.clone());
        if let Some(state) = state {
            transaction.put(jaco_testkit::replica_observed(&desired, state));
        }
    });
    desired
}

#[tokio::test]
async fn status_shows_desired_and_observed_state() {
    let server = Server::cluster().await;
    server.apply(JACO, COMPOSE).await.unwrap();
    replica(&server, 0, Some(ReplicaState::Running));
    replica(&server, 1, None);
    let status = server.deploy().status(v1::StatusRequest::default()).await.unwrap().into_inner();
    assert_eq!(status.deployments.len(), 1);
    assert_eq!(status.deployments[0].services, ["web"]);
    let states: Vec<(&str, v1::ReplicaState)> =
        status.replicas.iter().map(|replica| (replica.id.as_str(), replica.state())).collect();
    assert_eq!(states, [("shop-web-0", v1::ReplicaState::Running), ("shop-web-1", v1::ReplicaState::Pending)]);
    assert!(status.replicas[0].spec_current && !status.replicas[1].spec_current);
    assert!(status.replicas.iter().all(|replica| replica.host == "node-a"));
    assert_eq!(status.replicas[0].last_health_at_ms, Some(11));
    let route = &status.routes[0];
    assert_eq!((route.path.as_str(), route.ready_replicas, route.total_replicas), ("/", 1, 2));
    assert_eq!(route.hosts, ["node-a"]);
    assert_eq!(status.certificates.len(), 1);
    server.shutdown().await;
}

#[test]
fn each_route_counts_the_replicas_of_its_own_service_and_deployment() {
    use jaco_testkit::{cluster_store, deployed, deployment_spec, ready_node, replica_desired, route, service};
    let cluster = cluster_store(&["one"]);
    let written = cluster.write(|transaction| {
        for (deployment, name, count) in
            [("blog", "web", 1), ("shop", "api", 2), ("shop", "idle", 0), ("shop", "web", 3)]
        {
            let revision = deployed(deployment_spec(deployment, [(name, service("web:1", count))])).revision;
            transaction.put(route(&format!("{deployment}-{name}.test"), deployment, name, 80));
            for index in 0..count {
                transaction.put(replica_desired(&revision, name, index, &ready_node(1, "one").node));
            }
        }
    });
    written.unwrap();
    let routes = crate::render::routes(&cluster.store.view(), None);
    assert_eq!(Vec::from_iter(routes.iter().map(|route| route.total_replicas)), [1, 2, 0, 3]);
}

#[tokio::test]
async fn a_replica_with_a_container_of_an_older_generation_is_updating() {
    let server = Server::cluster().await;
    server.apply(JACO, COMPOSE).await.unwrap();
    let desired = replica(&server, 0, Some(ReplicaState::Running));
    server.write(|transaction| {
        transaction.put(ReplicaDesired { generation: desired.generation + 1, ..desired.clone() });
    });
    let status = server.deploy().status(v1::StatusRequest::default()).await.unwrap().into_inner();
    assert_eq!(status.replicas[0].state(), v1::ReplicaState::Updating);
    assert!(!status.replicas[0].spec_current);
    assert_eq!(status.routes[0].ready_replicas, 0);
    server.shutdown().await;
}

#[tokio::test]
async fn a_replica_of_a_node_that_is_down_waits_for_it_and_serves_no_route() {
    let server = Server::cluster().await;
    server.apply(JACO, COMPOSE).await.unwrap();
    let desired = replica(&server, 0, Some(ReplicaState::Running));
    let status = jaco_types::NodeStatus {
        id: desired.node,
        state: NodeState::Down,
        details: Default::default(),
        short_silences: Default::default(),
    };
    server.write(|transaction| {
        transaction.put(status);
    });
    let status = server.deploy().status(v1::StatusRequest::default()).await.unwrap().into_inner();
    let shown = &status.replicas[0];
    assert_eq!((shown.state(), shown.code.as_deref()), (v1::ReplicaState::Pending, Some("node_down")));
    assert_eq!(shown.message.as_deref(), Some("waiting for node node-a, which is down"));
    assert_eq!((status.routes[0].ready_replicas, status.routes[0].hosts.len()), (0, 0));
    server.shutdown().await;
}

#[tokio::test]
async fn a_replica_that_nobody_can_observe_is_not_shown_as_running() {
    let server = Server::cluster().await;
    server.apply(JACO, COMPOSE).await.unwrap();
    let id = replica(&server, 0, Some(ReplicaState::Running)).node;
    for (state, detail, code) in [
        (NodeState::Joining, Some(jaco_types::ENGINE_DETAIL), "docker_error"),
        (NodeState::Unreachable, None, "unreachable"),
    ] {
        let details = detail.map(|key| (key.to_owned(), "it is away".to_owned())).into_iter().collect();
        server.write(|transaction| {
            transaction.put(jaco_types::NodeStatus { id, state, details, short_silences: Default::default() });
        });
        let status = server.deploy().status(v1::StatusRequest::default()).await.unwrap().into_inner();
        let shown = &status.replicas[0];
        assert_eq!((shown.state(), shown.code.as_deref()), (v1::ReplicaState::Pending, Some(code)));
    }
    server.shutdown().await;
}

#[tokio::test]
async fn nodes_are_shown_with_their_last_heartbeat() {
    let server = Server::cluster().await;
    let mut cluster = ClusterClient::new(server.channel.clone());
    let status = cluster.status(v1::ClusterStatusRequest {}).await.unwrap().into_inner();
    assert_eq!(status.nodes[0].last_seen_at_ms, Some(5_000));
    drop(cluster);
    server.shutdown().await;
}

#[tokio::test]
async fn a_state_is_shown_with_the_attempt_in_which_its_node_reported_it() {
    let server = Server::cluster().await;
    let compose = "services:\n  web: {image: a, ports: ['8080:80', '53:53/udp']}\n";
    server.apply(JACO, compose).await.unwrap();
    let desired = replica(&server, 0, Some(ReplicaState::Failed));
    server.write(|transaction| {
        transaction.put(ReplicaDesired { attempt: desired.attempt + 1, ..desired.clone() });
    });
    let status = server.deploy().status(v1::StatusRequest::default()).await.unwrap().into_inner();
    assert_eq!((status.replicas[0].state(), status.replicas[0].attempt), (v1::ReplicaState::Failed, desired.attempt));
    assert_eq!(status.replicas[0].ports, ["8080->80", "53->53/udp"]);
    server.shutdown().await;
}

#[tokio::test]
async fn a_waiting_replica_names_what_it_waits_for() {
    let server = Server::cluster().await;
    let compose = "services:\n  web: {image: a, depends_on: {db: {condition: service_healthy}}}\n  db: {image: b}\n";
    server.apply(JACO, compose).await.unwrap();
    let desired = replica(&server, 0, None);
    let db = jaco_types::ServiceName::new("db").unwrap();
    server.write(|transaction| {
        transaction.put(ReplicaDesired { waiting_on: vec![db], ..desired });
    });
    let request = v1::GetReplicasRequest { id: "shop-web-0".into(), ..Default::default() };
    let replica = server.deploy().get_replicas(request).await.unwrap().into_inner().replicas.remove(0);
    assert_eq!(replica.code.as_deref(), Some("depends_on_unmet"));
    assert_eq!(replica.details["waiting_on"], "db");
    assert_eq!((replica.depends_on[0].service.as_str(), replica.depends_on[0].satisfied), ("db", false));
    server.shutdown().await;
}

#[tokio::test]
async fn a_deleted_deployment_is_shown_until_its_containers_are_gone() {
    let server = Server::cluster().await;
    server.apply(JACO, COMPOSE).await.unwrap();
    let desired = replica(&server, 0, Some(ReplicaState::Running));
    let mut deploy = server.deploy();
    deploy.delete(v1::DeleteRequest { deployment: "shop".into(), request_id: None }).await.unwrap();
    let request = || v1::StatusRequest { deployment: "shop".into(), service: String::new() };
    let status = deploy.status(request()).await.unwrap().into_inner();
    assert_eq!(status.replicas[0].state(), v1::ReplicaState::Stopped);
    server.write(|transaction| {
        transaction.delete::<ReplicaObserved>(desired.id.as_str());
    });
    assert_eq!(code(deploy.status(request()).await), ErrorCode::DeploymentNotFound);
    server.shutdown().await;
}

#[tokio::test]
async fn a_missing_object_is_an_error_and_an_empty_list_is_not() {
    let server = Server::cluster().await;
    server.apply(JACO, COMPOSE).await.unwrap();
    let mut deploy = server.deploy();
    let status = v1::StatusRequest { deployment: "shop".into(), service: "db".into() };
    assert_eq!(code(deploy.status(status).await), ErrorCode::UnknownService);
    let replica = v1::GetReplicasRequest { id: "nope".into(), ..Default::default() };
    assert_eq!(code(deploy.get_replicas(replica).await), ErrorCode::ReplicaNotFound);
    let route = v1::GetRouteRequest { domain: "other.test".into() };
    assert_eq!(code(deploy.get_route(route).await), ErrorCode::RouteNotFound);
    let route = v1::GetRouteRequest { domain: "not a domain".into() };
    assert_eq!(code(deploy.get_route(route).await), ErrorCode::ValidationFailed);
    let revision = v1::GetDeploymentRequest { name: "shop".into(), revision: Some(9), with_changes: false };
    assert_eq!(code(deploy.get_deployment(revision).await), ErrorCode::RevisionNotFound);
    let routes = deploy.get_routes(v1::GetRoutesRequest { domain: "other.test".into() }).await.unwrap().into_inner();
    assert!(routes.routes.is_empty());
    let by_case = deploy.get_route(v1::GetRouteRequest { domain: "SHOP.test".into() }).await.unwrap().into_inner();
    assert_eq!(by_case.routes.len(), 1);
    server.shutdown().await;
}

#[tokio::test]
async fn history_is_newest_first_and_marks_the_active_one() {
    let server = Server::cluster().await;
    server.apply(JACO, COMPOSE).await.unwrap();
    server.apply(JACO, &COMPOSE.replace("nginx:1", "nginx:2")).await.unwrap();
    let mut deploy = server.deploy();
    let request = || v1::HistoryRequest { deployment: "shop".into() };
    let history = deploy.history(request()).await.unwrap().into_inner().revisions;
    let rows: Vec<(u64, bool, &str)> = history.iter().map(|r| (r.revision, r.active, r.kind.as_str())).collect();
    assert_eq!(rows, [(2, true, "apply"), (1, false, "apply")]);
    deploy.rollback(v1::RollbackRequest { deployment: "shop".into(), ..Default::default() }).await.unwrap();
    let history = deploy.history(request()).await.unwrap().into_inner().revisions;
    let rows: Vec<(u64, bool, &str)> = history.iter().map(|r| (r.revision, r.active, r.kind.as_str())).collect();
    assert_eq!(rows, [(2, false, "apply"), (1, true, "rollback")]);
    let stored = v1::GetDeploymentRequest { name: "shop".into(), revision: Some(2), with_changes: false };
    let stored = deploy.get_deployment(stored).await.unwrap().into_inner();
    assert!(stored.compose_yaml.contains("nginx:2") && stored.revision == 2);
    assert_eq!(stored.services[0].image, "nginx:2");
    server.shutdown().await;
}

#[tokio::test]
async fn a_deployment_reports_its_ports_that_other_processes_use() {
    let server = Server::cluster().await;
    let compose = "services:\n  web: {image: a, ports: ['8080:80', '8081:80']}\n";
    server.apply(JACO, compose).await.unwrap();
    let node = server.store.view().list::<jaco_types::Node>().next().unwrap().id;
    let details = async |taken: &str| {
        let details = [("ports".to_owned(), taken.to_owned())].into();
        server.write(|transaction| {
            transaction.put(jaco_types::NodeStatus {
                id: node,
                state: jaco_types::NodeState::Ready,
                details,
                short_silences: Default::default(),
            });
        });
        let status = server.deploy().status(v1::StatusRequest::default()).await.unwrap().into_inner();
        status.deployments[0].status_details.clone()
    };
    let before = details("tcp/9000: port in use by another process").await;
    assert!(!before.contains_key("ports"), "{before:?}");
    let taken = details("tcp/8081: port in use by another process (nginx)").await;
    let text = taken.get("message").or(taken.get("ports"));
    assert_eq!(text.unwrap(), "cannot open port 8081/tcp on node-a: port in use by another process (nginx)");
    server.shutdown().await;
}

#[tokio::test]
async fn a_status_counts_the_replicas_that_have_no_node() {
    let server = Server::start(cluster_store(&["node-a"]), Limits::default()).await;
    server.apply(JACO, "services: {web: {image: a, deploy: {replicas: 3}}, db: {image: a}}").await.unwrap();
    replica(&server, 0, Some(ReplicaState::Running));
    let request = v1::StatusRequest { deployment: "shop".into(), service: "web".into() };
    let status = server.deploy().status(request).await.unwrap().into_inner();
    assert_eq!(status.deployments[0].unplaced_replicas, [("web".to_owned(), 2)].into());
    server.shutdown().await;
}

#[tokio::test]
async fn an_apply_flags_a_route_to_a_host_port_and_hosts_that_exclude_the_data() {
    let server = Server::start(cluster_store(&["node-a", "node-b"]), Limits::default()).await;
    let has_remark = async |jaco: &str, compose: &str, text: &str| {
        server.apply(jaco, compose).await.unwrap().remarks.iter().any(|remark| remark.message.contains(text))
    };
    let compose = "services: {web: {image: a, ports: ['8081:8080'], volumes: ['v:/v']}}\nvolumes: {v: {}}";
    assert!(has_remark(&JACO.replace("80", "8081"), compose, "did you mean `port: 8080`").await);
    assert!(!has_remark(&JACO.replace("80", "8080"), compose, "did you mean").await);

    replica(&server, 0, Some(ReplicaState::Running));
    let pinned = |host| format!("{JACO}services: [{{name: web, placement: hosts, hosts: [{host}]}}]");
    assert!(
        has_remark(&pinned("node-b"), compose, "shop-web-0 will be rescheduled from node-a without its data").await
    );
    assert!(!has_remark(&pinned("node-a"), compose, "without its data").await);
    server.shutdown().await;
}

#[tokio::test]
async fn colliding_bridge_names_and_too_many_aliases_are_rejected() {
    let server = Server::cluster().await;
    let apply = async |name: &str, aliases: usize| {
        let aliases: Vec<String> = (0..aliases).map(|number| format!("a{number}")).collect();
        let service = format!("{{image: a, networks: {{n: {{aliases: {aliases:?}}}}}}}");
        let compose = format!("services: {{a: {service}, b: {service}}}\nnetworks: {{n: {{}}}}");
        server.apply(&format!("deployment: {name}"), &compose).await.map_err(|error| format!("{error:?}"))
    };
    assert!(apply("c1131087", 1001).await.unwrap_err().contains("at most 2000 network aliases"));
    apply("c1131087", 1000).await.unwrap();
    assert!(apply("c238846", 0).await.unwrap_err().contains("jaco-27641a09ea"));
    server.shutdown().await;
}
