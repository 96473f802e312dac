//! Tests `Deploy.WatchStatus`: which changes trigger a message, and how a watch ends.

use jaco_client::Deadline;
use jaco_types::Role;
use tonic::Streaming;

use super::tls_server::TlsServer;
use super::*;

fn of(deployment: &str) -> v1::StatusRequest {
    v1::StatusRequest { deployment: deployment.into(), service: String::new() }
}

async fn watch(server: &Server, deployment: &str) -> Streaming<v1::StatusResponse> {
    server.deploy().watch_status(of(deployment)).await.unwrap().into_inner()
}

async fn next(stream: &mut Streaming<v1::StatusResponse>) -> Result<v1::StatusResponse, UserError> {
    let message = tokio::time::timeout(Duration::from_secs(5), stream.message()).await.expect("no message came");
    message.map(|message| message.expect("the stream has ended")).map_err(|status| from_status(&status))
}

async fn stays_idle(stream: &mut Streaming<v1::StatusResponse>) -> bool {
    tokio::time::timeout(Duration::from_millis(300), stream.message()).await.is_err()
}

fn desired(server: &Server, index: u32) -> ReplicaDesired {
    let view = server.store.view();
    let revision = view.list::<DeploymentRevision>().find(|revision| revision.deployment.as_str() == "shop").unwrap();
    jaco_testkit::replica_desired(revision, "web", index, view.list::<Node>().next().unwrap())
}

#[tokio::test]
async fn a_watch_begins_with_the_status_and_sends_a_burst_of_changes_once() {
    let server = Server::cluster().await;
    server.apply(JACO, COMPOSE).await.unwrap();
    let mut stream = watch(&server, "shop").await;
    let first = next(&mut stream).await.unwrap();
    assert_eq!(first, server.deploy().status(of("shop")).await.unwrap().into_inner());
    for index in 0..20 {
        let replica = desired(&server, index);
        server.write(|transaction| {
            transaction.put(replica);
        });
    }
    assert_eq!(next(&mut stream).await.unwrap().replicas.len(), 20, "all changes of a moment are one message");
    assert!(stays_idle(&mut stream).await);
    server.shutdown().await;
}

#[tokio::test]
async fn a_change_that_the_status_does_not_show_sends_nothing() {
    let server = Server::cluster().await;
    server.apply(JACO, COMPOSE).await.unwrap();
    let (mut shop, mut all) = (watch(&server, "shop").await, watch(&server, "").await);
    next(&mut shop).await.unwrap();
    next(&mut all).await.unwrap();
    server.apply("deployment: blog\n", COMPOSE).await.unwrap();
    assert_eq!(next(&mut all).await.unwrap().deployments.len(), 2);
    assert!(stays_idle(&mut shop).await, "another deployment changed");
    let node = server.store.view().list::<Node>().next().unwrap().clone();
    server.write(|transaction| {
        transaction.put(Node { version: "9.9.9".into(), ..node.clone() });
    });
    assert!(stays_idle(&mut shop).await && stays_idle(&mut all).await, "a status shows no versions");
    server.write(|transaction| {
        transaction.put(jaco_types::NodeStatus {
            id: node.id,
            state: NodeState::Down,
            details: Default::default(),
            short_silences: Default::default(),
        });
    });
    assert!(!next(&mut shop).await.unwrap().remarks.is_empty(), "a lost node concerns every deployment");
    server.shutdown().await;
}

#[tokio::test]
async fn a_watch_ends_with_its_deployment() {
    let server = Server::cluster().await;
    assert_eq!(code(server.deploy().watch_status(of("shop")).await), ErrorCode::DeploymentNotFound);
    server.apply(JACO, COMPOSE).await.unwrap();
    let observed = jaco_testkit::replica_observed(&desired(&server, 0), ReplicaState::Running);
    let id = observed.id.clone();
    server.write(|transaction| {
        transaction.put(observed);
    });
    let mut stream = watch(&server, "shop").await;
    next(&mut stream).await.unwrap();
    server.deploy().delete(v1::DeleteRequest { deployment: "shop".into(), request_id: None }).await.unwrap();
    let leaving = next(&mut stream).await.unwrap();
    assert_eq!((leaving.deployments.len(), leaving.replicas.len()), (0, 1), "its last container stops");
    server.write(|transaction| {
        transaction.delete::<ReplicaObserved>(id.as_str());
    });
    assert_eq!(next(&mut stream).await.unwrap_err().code, ErrorCode::DeploymentNotFound);
    server.shutdown().await;
}

#[tokio::test]
async fn a_node_that_loses_its_quorum_marks_open_watches_as_stale() {
    let server = Server::cluster().await;
    let mut stream = watch(&server, "").await;
    assert_eq!(next(&mut stream).await.unwrap().stale_ms, None);
    for (elapsed_ms, stale) in [(9_000, Some(9_000)), (0, None)] {
        server.fake.since_quorum_ms.store(elapsed_ms, Ordering::Relaxed);
        assert_eq!(next(&mut stream).await.unwrap().stale_ms, stale);
    }
    server.shutdown().await;
}

#[tokio::test]
async fn a_remote_watch_counts_against_the_limit_and_ends_on_revocation() {
    let mut limits = Limits::default();
    limits.identity.watches = 1;
    let server = TlsServer::with_limits(limits, PortLimits::default(), Duration::from_secs(5)).await;
    let client = server.client(&server.operator("eve", Role::Viewer)).await;
    let open = || client.watch_status(of(""), Deadline::after(Duration::from_secs(10)));
    let mut watch = open().await.unwrap();
    assert!(watch.next().await.unwrap().is_some());
    let error = open().await.unwrap_err();
    assert_eq!((error.code, error.details["unit"].as_str()), (ErrorCode::RequestTooLarge, "watches"));
    server.revoke("eve");
    let ended = tokio::time::timeout(Duration::from_secs(5), watch.next()).await.unwrap();
    assert_eq!(ended.unwrap_err().code, ErrorCode::TokenRevoked);
    server.shutdown().await;
}
