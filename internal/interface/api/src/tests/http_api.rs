//! Tests the HTTP API through the API port.

use http::{Request, Response, StatusCode};
use http_body_util::BodyExt;
use jaco_client::{Body, Deadline};
use jaco_types::{DeploymentLimit, Role, Token};
use serde_json::{Value, json};
use tower::ServiceExt;

use super::tls_server::TlsServer;
use super::*;

struct Script {
    channel: Channel,
    token: String,
}

impl Script {
    async fn new(server: &TlsServer, name: &str, role: Role) -> Script {
        Script { channel: server.anonymous().await, token: server.operator(name, role).reveal().to_string() }
    }

    async fn send(&self, line: &str) -> Response<Body> {
        let (method, address) = line.split_once(' ').unwrap();
        let request = Request::builder().method(method).uri(format!("/api/v1/{address}"));
        let request = request.header("authorization", format!("Bearer {}", self.token));
        self.channel.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap()
    }

    async fn json(&self, line: &str) -> (u16, Value) {
        let (head, body) = self.send(line).await.into_parts();
        (head.status.as_u16(), serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).expect(line))
    }

    async fn error(&self, line: &str) -> String {
        let (status, response) = self.json(line).await;
        format!("{status} {}", response["error"]["code"].as_str().expect(line))
    }
}

async fn cluster() -> TlsServer {
    let server = TlsServer::cluster().await;
    let admin = server.client(&server.operator("root-of-all", Role::Admin)).await;
    for name in ["shop", "payroll"] {
        let jaco_yaml = format!("deployment: {name}");
        let compose_yaml = "services: {web: {image: 'nginx:1'}}".into();
        admin
            .apply(v1::ApplyRequest { jaco_yaml, compose_yaml, ..Default::default() }, Deadline::none())
            .await
            .unwrap();
    }
    server
}

#[tokio::test]
async fn scale_restart_and_rollback_are_audited_and_a_dry_run_changes_nothing() {
    let server = cluster().await;
    let script = Script::new(&server, "ci", Role::Deployer).await;
    let (status, scaled) = script.json("POST scale/shop/web?replicas=3").await;
    assert_eq!((status, &scaled["applied_revision"], &scaled["result"]), (200, &json!(2), &json!("pending")));
    assert_eq!(script.json("POST restart/shop").await.1["applied_revision"], 3);
    assert_eq!(script.json("POST rollback/shop?to=1&dry_run").await.1["current_revision"], 3);
    assert_eq!(script.json("POST rollback/shop?to=1").await.1["revision"], 1);
    let view = server.store.view();
    let events = Vec::from_iter(view.audit().filter(|event| event.identity == "ci").map(|event| event.event.as_str()));
    assert_eq!(events, ["scale", "restart", "rollback"]);
    assert_eq!(script.error("POST restart/blog").await, "404 deployment_not_found");
    assert_eq!(script.error("POST restart/shop/mail").await, "404 unknown_service");
    assert_eq!(script.error("POST scale/shop/web?replicas=100000000").await, "400 request_too_large");
    assert!(script.send("HEAD status").await.into_body().collect().await.unwrap().to_bytes().is_empty());
    server.shutdown().await;
}

#[tokio::test]
async fn a_wrong_method_returns_405_with_the_allowed_method() {
    let server = cluster().await;
    let response = Script::new(&server, "ci", Role::Deployer).await.send("GET restart/shop").await;
    assert_eq!((response.status().as_u16(), response.headers()["allow"].to_str().unwrap()), (405, "POST"));
    server.shutdown().await;
}

#[tokio::test]
async fn a_script_has_the_role_and_the_scope_of_its_token() {
    let server = cluster().await;
    let mut script = Script::new(&server, "team", Role::Viewer).await;
    assert_eq!(script.json("GET status").await.1["deployments"].as_array().unwrap().len(), 2);
    assert!(script.json("GET problems").await.1["problems"].is_array());
    for line in ["POST scale/shop/web?replicas=3", "POST restart/shop", "POST rollback/shop"] {
        assert_eq!(script.error(line).await, "403 permission_denied", "{line}");
    }
    let deployments = DeploymentLimit::to(&["shop"]).unwrap();
    let token = Token { deployments, ..server.store.view().get::<Token>("team").unwrap().clone() };
    server.store.write(|transaction| _ = transaction.put(token)).unwrap();
    assert!(!script.json("GET status").await.1.to_string().contains("payroll"));
    assert_eq!(script.error("GET logs/payroll").await, "403 permission_denied");
    script.token = "0".repeat(64);
    assert_eq!(script.error("GET status").await, "401 token_invalid");
    server.shutdown().await;
}

#[tokio::test]
async fn followed_logs_are_json_lines_and_end_when_the_identity_is_revoked() {
    let server = cluster().await;
    logs::print(&server.api, "shop", "web", 0).await;
    let script = Script::new(&server, "guest", Role::Viewer).await;
    assert_eq!(script.json("GET logs/shop/web?grep=from").await.1["line"], "from shop-web-0");
    let response = script.send("GET logs/shop?follow").await;
    assert_eq!(response.status(), StatusCode::OK);
    server.revoke("guest");
    let text = response.into_body().collect().await.unwrap().to_bytes();
    let last: Value = serde_json::from_str(str::from_utf8(&text).unwrap().lines().last().unwrap()).unwrap();
    assert_eq!(last["error"]["code"], "token_revoked");
    server.shutdown().await;
}

#[tokio::test]
async fn a_status_from_a_node_without_a_quorum_is_marked_as_stale() {
    let server = cluster().await;
    let script = Script::new(&server, "guest", Role::Viewer).await;
    assert_eq!(script.json("GET status").await.1["stale"], Value::Null);
    server.fake.since_quorum_ms.store(9000, std::sync::atomic::Ordering::Relaxed);
    assert_eq!(script.json("GET problems").await.1["stale"], true);
    server.shutdown().await;
}
