use super::*;

#[tokio::test]
async fn a_subscription_starts_with_a_snapshot_and_continues_with_changes() {
    let server = Server::cluster().await;
    let request = v1::SubscribeRequest { kinds: vec!["Deployment".into()], ..Default::default() };
    let mut stream = server.watch().subscribe(request).await.unwrap().into_inner();
    let first = stream.message().await.unwrap().unwrap();
    let Some(v1::subscribe_response::Event::Resync(resync)) = first.event else { panic!("{first:?}") };
    assert!(resync.entities.is_empty() && !resync.more);
    server.apply(JACO, COMPOSE).await.unwrap();
    let next = stream.message().await.unwrap().unwrap();
    let Some(v1::subscribe_response::Event::Changes(changes)) = next.event else { panic!("{next:?}") };
    assert_eq!(changes.changes.len(), 1, "only the kind asked for");
    assert_eq!((changes.changes[0].kind.as_str(), changes.changes[0].key.as_str()), ("Deployment", "shop"));
    assert!(changes.changes[0].body.is_some());
    server.shutdown().await;
}

#[tokio::test]
async fn a_subscription_resumes_after_its_cursor() {
    let server = Server::cluster().await;
    let mut stream = server.watch().subscribe(v1::SubscribeRequest::default()).await.unwrap().into_inner();
    let cursor = stream.message().await.unwrap().unwrap().cursor;
    drop(stream);
    server.apply(JACO, COMPOSE).await.unwrap();
    let request = v1::SubscribeRequest { since: cursor, deployment: "shop".into(), ..Default::default() };
    let mut stream = server.watch().subscribe(request).await.unwrap().into_inner();
    let next = stream.message().await.unwrap().unwrap();
    let Some(v1::subscribe_response::Event::Changes(changes)) = next.event else { panic!("{next:?}") };
    assert!(changes.changes.iter().any(|change| change.kind == "Route"), "{changes:?}");
    server.shutdown().await;
}

#[tokio::test]
async fn an_unknown_kind_is_rejected() {
    let server = Server::cluster().await;
    let request = v1::SubscribeRequest { kinds: vec!["Pod".into()], ..Default::default() };
    assert_eq!(code(server.watch().subscribe(request).await), ErrorCode::ValidationFailed);
    server.shutdown().await;
}

/// The HTTP/2 library serves each connection in its own task, which would keep using daemon components that have
/// stopped.
#[tokio::test]
async fn no_connection_outlives_its_server() {
    let limits = Limits { shutdown_grace_period: Duration::from_millis(50), ..Limits::default() };
    let server = Server::start(cluster_store(&["node-a"]), limits).await;
    let mut changes = server.watch().subscribe(v1::SubscribeRequest::default()).await.unwrap().into_inner();
    let mut others = server.deploy();
    server.stop.cancel();
    tokio::time::timeout(Duration::from_secs(5), server.serving).await.unwrap().unwrap().unwrap();
    let ended = async { while let Ok(Some(_change)) = changes.message().await {} };
    tokio::time::timeout(Duration::from_secs(5), ended).await.expect("a stream went on after its server");
    let response = others.status(v1::StatusRequest::default()).await;
    assert!(response.is_err(), "{response:?}");
}
