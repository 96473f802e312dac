use jaco_proto::v1::audit_client::AuditClient;

use super::*;

async fn query(server: &Server, request: v1::AuditQueryRequest) -> Vec<v1::AuditEvent> {
    let mut stream = AuditClient::new(server.channel.clone()).query(request).await.unwrap().into_inner();
    let mut events = Vec::new();
    while let Some(message) = stream.message().await.unwrap() {
        events.extend(message.events);
    }
    events
}

fn types(events: &[v1::AuditEvent]) -> Vec<&str> {
    events.iter().map(|event| event.r#type.as_str()).collect()
}

/// Returns a server whose audit log has an event for each kind of deployment change.
async fn with_events() -> Server {
    let server = Server::cluster().await;
    server.apply(JACO, COMPOSE).await.unwrap();
    server.apply(JACO, &COMPOSE.replace("nginx:1", "nginx:2")).await.unwrap();
    server.deploy().rollback(v1::RollbackRequest { deployment: "shop".into(), ..Default::default() }).await.unwrap();
    server.deploy().delete(v1::DeleteRequest { deployment: "shop".into(), ..Default::default() }).await.unwrap();
    server
}

#[tokio::test]
async fn every_change_records_an_event_with_a_known_type_identity_and_payload() {
    let server = with_events().await;
    let events = query(&server, v1::AuditQueryRequest::default()).await;
    assert!(types(&events).ends_with(&["apply", "apply", "rollback", "delete"]), "{events:?}");
    for event in &events {
        assert!(jaco_types::audit_type(&event.r#type).is_some(), "{event:?}");
        assert!(event.ts_ms > 0 && event.raft_index > 0 && !event.identity.is_empty(), "{event:?}");
    }
    let apply = events.iter().find(|event| event.r#type == "apply").unwrap();
    assert_eq!((apply.identity.as_str(), apply.payload["deployment"].as_str()), ("local", "shop"));
    server.shutdown().await;
}

#[tokio::test]
async fn events_are_filtered_by_type_and_age_and_an_unknown_type_is_rejected() {
    let server = with_events().await;
    let of = |names: &[&str]| v1::AuditQueryRequest {
        types: names.iter().map(|name| (*name).to_owned()).collect(),
        ..Default::default()
    };
    assert_eq!(types(&query(&server, of(&["ROLLBACK", "delete"])).await), ["rollback", "delete"]);
    assert!(query(&server, of(&["node_down"])).await.is_empty());
    // The test store's clock is far in the past.
    let recent = v1::AuditQueryRequest { since_ms: Some(1_000), ..Default::default() };
    assert!(query(&server, recent).await.is_empty());
    let error = AuditClient::new(server.channel.clone()).query(of(&["apply", "aplly"])).await.unwrap_err();
    let error = from_status(&error);
    assert_eq!((error.code, error.details["type"].as_str()), (ErrorCode::Usage, "aplly"));
    server.shutdown().await;
}

#[tokio::test]
async fn a_query_resumes_after_the_given_position() {
    let server = with_events().await;
    let all = query(&server, v1::AuditQueryRequest::default()).await;
    for (index, event) in all.iter().enumerate() {
        let after = Some(v1::AuditPosition { raft_index: event.raft_index, sequence: event.sequence });
        let rest = query(&server, v1::AuditQueryRequest { after, ..Default::default() }).await;
        assert_eq!(rest, all[index + 1..], "after event {index}");
    }
    server.shutdown().await;
}

#[tokio::test]
async fn following_delivers_each_new_event_once() {
    let server = Server::cluster().await;
    server.apply(JACO, COMPOSE).await.unwrap();
    let request = v1::AuditQueryRequest { follow: true, types: vec!["apply".into()], ..Default::default() };
    let mut stream = AuditClient::new(server.channel.clone()).query(request).await.unwrap().into_inner();
    let first = stream.message().await.unwrap().unwrap();
    assert_eq!(types(&first.events), ["apply"]);
    for revision in 2..5 {
        server.apply(JACO, &COMPOSE.replace("nginx:1", &format!("nginx:{revision}"))).await.unwrap();
        let next = tokio::time::timeout(Duration::from_secs(5), stream.message()).await.unwrap().unwrap().unwrap();
        assert_eq!(next.events.len(), 1, "{next:?}");
        assert_eq!(next.events[0].payload["revision"], revision.to_string());
        assert!(next.reached.is_some());
    }
    drop(stream);
    server.shutdown().await;
}

#[tokio::test]
async fn a_transaction_with_more_events_than_a_message_holds_arrives_complete() {
    let server = Server::cluster().await;
    let request = v1::AuditQueryRequest { follow: true, ..Default::default() };
    let mut stream = AuditClient::new(server.channel.clone()).query(request).await.unwrap().into_inner();
    stream.message().await.unwrap().unwrap();
    server.write(|transaction| {
        for number in 0..150 {
            transaction.audit("backup_taken", [("number", number.to_string())]);
        }
    });
    let mut numbers = Vec::new();
    while numbers.len() < 150 {
        let next = tokio::time::timeout(Duration::from_secs(5), stream.message()).await.unwrap().unwrap().unwrap();
        numbers.extend(next.events.iter().map(|event| event.payload["number"].clone()));
    }
    let expected: Vec<String> = (0..150).map(|number| number.to_string()).collect();
    assert_eq!(numbers, expected);
    drop(stream);
    server.shutdown().await;
}

#[tokio::test]
async fn many_events_arrive_in_several_messages_without_loss() {
    let server = Server::cluster().await;
    for number in 0..300 {
        server.write(|transaction| {
            transaction.audit("backup_taken", [("number", number.to_string())]);
        });
    }
    let request = v1::AuditQueryRequest { types: vec!["backup_taken".into()], ..Default::default() };
    let numbers: Vec<String> =
        query(&server, request).await.iter().map(|event| event.payload["number"].clone()).collect();
    let expected: Vec<String> = (0..300).map(|number| number.to_string()).collect();
    assert_eq!(numbers, expected);
    server.shutdown().await;
}
