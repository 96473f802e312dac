//! Sends requests to the gateway as the ingress does. The sandboxes are real agent processes.

mod commands;
mod files;
mod ports;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use bytes::{Buf, Bytes};
use http_body_util::{BodyExt, Full};
use jaco_proto::v1;
use jaco_sandboxes::fake::{FakeMachine, daemon, encryption_of_first_node};
use jaco_testkit::{TestStore, cluster_meta, cluster_store, deployed, deployment_spec, route, service};
use jaco_types::{Requester, SandboxTemplate, ServiceSpec};
use serde_json::{Value, json};
use tokio::net::TcpStream;

use super::*;

/// The deployments `boxes` and `others` have the sandbox domains `boxes.test` and `others.test`.
struct Fixture {
    store: TestStore,
    machine: Arc<FakeMachine>,
    sandboxes: Sandboxes,
    address: SocketAddr,
    _running: JoinSet<()>,
}

struct Reply {
    status: u16,
    headers: http::HeaderMap,
    body: Bytes,
}

impl Reply {
    fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| panic!("{}", self.text()))
    }

    /// Returns the messages of a Connect stream, including the end-of-stream message.
    fn messages(mut self) -> Vec<Value> {
        let mut messages = Vec::new();
        while self.body.has_remaining() {
            let (flags, length) = (self.body.get_u8(), self.body.get_u32());
            messages.push(serde_json::from_slice(&self.body.split_to(length as usize)).unwrap());
            assert_eq!(flags, if self.body.is_empty() { 2 } else { 0 });
        }
        messages
    }
}

fn framed(message: &Value) -> Vec<u8> {
    let text = message.to_string();
    [&[0], (text.len() as u32).to_be_bytes().as_slice(), text.as_bytes()].concat()
}

fn access(sandbox: &v1::Sandbox) -> (&'static str, &str) {
    ("x-access-token", &sandbox.tokens.as_ref().unwrap().access)
}

impl Fixture {
    async fn start() -> Fixture {
        let (store, machine) = (cluster_store(&["a"]), FakeMachine::new());
        let (encryption, data_key) = encryption_of_first_node(&cluster_meta());
        let template = SandboxTemplate { pool: 0, ..SandboxTemplate::default() };
        let base = ServiceSpec { sandbox: Some(Box::new(template)), ..service("python:3", 0) };
        let written = store.write(|transaction| {
            transaction.put(data_key);
            for name in ["boxes", "others"] {
                deployed(deployment_spec(name, [("base", base.clone())])).put_into(transaction);
                transaction.put(route(&format!("*.{name}.test"), name, "base", jaco_sandbox_agent::PORT));
            }
        });
        written.unwrap();
        let sandboxes = daemon(store.store.clone(), store.clock.clone(), &machine, &encryption);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let gateway = Gateway::new(sandboxes.clone(), Arc::new(|_, _| panic!("no test here has a key of the API")));
        let mut running = JoinSet::new();
        running.spawn(async move { drop(tokio::join!(gateway.sandboxes.run(), gateway.serve(listener))) });
        Fixture { store, machine, sandboxes, address, _running: running }
    }

    async fn create(&self, is_private: bool) -> v1::Sandbox {
        let request = v1::CreateSandboxRequest { deployment: "boxes".into(), is_private, ..Default::default() };
        self.sandboxes.create(request, &Requester::local()).await.unwrap()
    }

    fn home(&self, sandbox: &v1::Sandbox) -> PathBuf {
        self.machine.containers()[&sandbox.id].home.path().to_owned()
    }

    /// `line` contains the method and the path.
    async fn send(&self, host: &str, line: &str, headers: &[(&str, &str)], body: impl Into<Bytes>) -> Reply {
        let (method, path) = line.split_once(' ').unwrap();
        let head = Request::builder().method(method).uri(path).header("host", host);
        let request = headers.iter().fold(head, |head, (name, value)| head.header(*name, *value));
        let stream = TokioIo::new(TcpStream::connect(self.address).await.unwrap());
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.unwrap();
        let exchange = async move {
            let response = sender.send_request(request.body(Full::new(body.into())).unwrap()).await.unwrap();
            let (head, body) = response.into_parts();
            Reply {
                status: head.status.as_u16(),
                headers: head.headers,
                body: body.collect().await.unwrap().to_bytes(),
            }
        };
        tokio::time::timeout(Duration::from_secs(60), async { tokio::join!(exchange, connection).0 }).await.unwrap()
    }

    /// Sends a request to the agent's port, with the sandbox's access token.
    async fn request_agent(
        &self,
        sandbox: &v1::Sandbox,
        line: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> Reply {
        let headers = [&[access(sandbox)], headers].concat();
        self.send(&format!("49983-{}.boxes.test", sandbox.id), line, &headers, body).await
    }

    async fn call(&self, sandbox: &v1::Sandbox, name: &str, message: Value) -> Reply {
        self.request_agent(
            sandbox,
            &format!("POST /{name}"),
            &[("content-type", "application/json")],
            message.to_string(),
        )
        .await
    }
}

#[tokio::test]
async fn a_sandbox_is_accessible_only_with_its_own_token_and_domain() {
    let fixture = Fixture::start().await;
    let (own, other) = (fixture.create(true).await, fixture.create(false).await);
    let status = async |domain: &str, line: &str, headers: &[(&str, &str)]| {
        fixture.send(&format!("49983-{}.{domain}", own.id), line, headers, "").await.status
    };
    assert_eq!(status("boxes.test", "GET /health", &[access(&own)]).await, 204);
    assert_eq!(status("others.test", "GET /health", &[access(&own)]).await, 502);
    assert_eq!(status("unknown.test", "GET /health", &[access(&own)]).await, 404);
    let url_token = ("x-access-token", own.tokens.as_ref().unwrap().url.as_str());
    for line in ["GET /health", "GET /files?path=a", "POST /files?path=a", "POST /process.Process/Start"] {
        for headers in [&[][..], &[access(&other)], &[url_token], &[("x-access-token", "")]] {
            assert_eq!(status("boxes.test", line, headers).await, 401, "{line} {headers:?}");
        }
    }
    let as_root = [access(&own), ("authorization", "Basic cm9vdDo=")];
    assert_eq!(status("boxes.test", "GET /health", &as_root).await, 403);
    assert_eq!(status("boxes.test", "GET /files?path=a&username=root", &[access(&own)]).await, 403);
    assert_eq!(fixture.send("api.boxes.test", "GET /sandboxes", &[], "").await.status, 401);
}

#[tokio::test]
async fn a_sandbox_is_gone_at_its_deadline() {
    let fixture = Fixture::start().await;
    let sandbox = fixture.create(false).await;
    fixture.store.clock.advance(Duration::from_secs(3600));
    let rejection = fixture.request_agent(&sandbox, "GET /health", &[], "").await;
    assert!(rejection.status == 502 && rejection.text().contains("was not found"), "{}", rejection.text());
}

#[tokio::test]
async fn unsupported_features_are_rejected_by_name() {
    let fixture = Fixture::start().await;
    let sandbox = fixture.create(false).await;
    let metrics = fixture.request_agent(&sandbox, "GET /metrics", &[], "").await;
    assert!(metrics.status == 501 && metrics.text().contains("GET /metrics"));
    assert_eq!(fixture.call(&sandbox, "process.Process/Freeze", json!({})).await.json()["code"], "unimplemented");
    let unknown = fixture.call(&sandbox, "filesystem.Filesystem/Stat", json!({ "follow": true })).await;
    assert!(unknown.status == 400 && unknown.text().contains("follow"), "{}", unknown.text());
    let protobuf = [("content-type", "application/proto")];
    assert_eq!(fixture.request_agent(&sandbox, "POST /process.Process/List", &protobuf, "").await.status, 415);
}
