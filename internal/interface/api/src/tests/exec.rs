//! Tests exec sessions: the permissions that they require, their audit events, and how they end.

use futures_util::StreamExt;
use jaco_client::{Client, Deadline, Events};
use jaco_types::{Permissions, Role};
use v1::exec_response::Event;

use super::tls_server::TlsServer;
use super::*;

fn soon() -> Deadline {
    Deadline::after(Duration::from_secs(10))
}

impl FakeDaemon {
    /// Runs a command that echoes its input and exits with code 3, in every container except `broken`.
    pub(super) fn echo(
        &self,
        command: &AuthorizedExec,
        messages: ExecMessages,
    ) -> BoxFuture<'static, Result<ResponseStream<v1::ExecResponse>, UserError>> {
        let crate::Subject::Container(container) = &command.subject else { panic!("{:?}", command.subject) };
        if container == "broken" {
            let error = UserError::new(ErrorCode::DockerError, "Container broken is not running");
            return Box::pin(std::future::ready(Err(error)));
        }
        self.requests.lock().unwrap().push(format!("{} in {}", command.start.command.join(" "), container));
        let running = Running(self.running.clone());
        running.0.fetch_add(1, Ordering::Relaxed);
        let echo = messages.filter_map(|message| async move {
            let Some(v1::exec_request::Message::Input(bytes)) = message.message else { return None };
            Some(Event::Stdout(bytes))
        });
        let events = echo.chain(futures_util::stream::iter([Event::ExitCode(3)]));
        let responses = events.map(move |event| {
            let _counted = &running;
            Ok(v1::ExecResponse { event: Some(event) })
        });
        Box::pin(std::future::ready(Ok(Box::pin(responses) as ResponseStream<_>)))
    }
}

/// Counts a command as running until it is dropped.
struct Running(Arc<AtomicU64>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Stores a deployment with these services, each with one replica in a container named after the service.
pub(super) fn deploy(store: &TestStore, name: &str, services: &[&'static str], state: ReplicaState) {
    let spec =
        jaco_testkit::deployment_spec(name, services.iter().map(|name| (*name, jaco_testkit::service("a:1", 1))));
    let node = store.view().list::<Node>().next().unwrap().clone();
    let deployed = jaco_testkit::deployed(spec);
    let fill = |transaction: &mut Transaction| {
        for service in services {
            let desired = jaco_testkit::replica_desired(&deployed.revision, service, 0, &node);
            let mut observed = jaco_testkit::replica_observed(&desired, state);
            observed.container_id =
                Some(if *service == "broken" { "broken".to_owned() } else { format!("c-{service}") });
            transaction.put(desired).put(observed);
        }
        deployed.put_into(transaction);
    };
    store.write(fill).unwrap();
}

pub(super) fn start(target: &str) -> v1::ExecStart {
    let command = ["mysql -psecret", "-psecret"].map(str::to_owned).to_vec();
    v1::ExecStart { target: target.to_owned(), command, stdin: true, ..Default::default() }
}

fn input(bytes: impl Into<Vec<u8>>) -> v1::ExecRequest {
    v1::ExecRequest { message: Some(v1::exec_request::Message::Input(bytes.into())) }
}

async fn next(responses: &mut Events<v1::ExecResponse>) -> Event {
    let response = tokio::time::timeout(Duration::from_secs(10), responses.next()).await.expect("no answer in 10 s");
    response.unwrap().unwrap().event.unwrap()
}

async fn exec_error(client: &Client, target: &str) -> UserError {
    client.exec(start(target), soon()).await.map(|_| ()).unwrap_err()
}

#[tokio::test]
async fn a_command_runs_in_the_named_container_and_is_audited() {
    let server = TlsServer::cluster().await;
    deploy(&server.store, "shop", &["web"], ReplicaState::Running);
    let client = server.client(&server.operator("eve", Role::Deployer)).await;
    for target in ["shop", "shop/web", "shop-web-0"] {
        let (sender, mut responses) = client.exec(start(target), soon()).await.unwrap();
        let started = v1::ExecStarted { replica_id: "shop-web-0".into(), host: "node-a".into() };
        assert_eq!(next(&mut responses).await, Event::Started(started));
        sender.send(input("one")).await.unwrap();
        assert_eq!(next(&mut responses).await, Event::Stdout(b"one".to_vec()));
        drop(sender);
        assert_eq!(next(&mut responses).await, Event::ExitCode(3), "after the end of the input");
        assert_eq!(responses.next().await.unwrap(), None);
    }
    let view = server.store.view();
    let event = view.audit().rfind(|event| event.event == "exec").unwrap();
    assert_eq!(event.identity, "eve");
    let payload: Vec<_> = event.payload.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    let expected = [("deployment", "shop"), ("host", "node-a"), ("program", "mysql"), ("replica_id", "shop-web-0")];
    assert_eq!(payload, expected, "no arguments: they may hold passwords");
    server.shutdown().await;
}

#[tokio::test]
async fn exec_is_rejected_without_a_running_container_or_the_permissions() {
    let server = TlsServer::cluster().await;
    deploy(&server.store, "shop", &["web", "broken"], ReplicaState::Running);
    deploy(&server.store, "ended", &["job"], ReplicaState::Failed);
    let client = server.client(&server.operator("eve", Role::Deployer)).await;
    for (target, code, text) in [
        ("nope", ErrorCode::ReplicaNotFound, "jaco status"),
        ("web", ErrorCode::ReplicaNotFound, "shop/web"),
        ("nope/web", ErrorCode::DeploymentNotFound, "nope"),
        ("shop/nope", ErrorCode::UnknownService, "nope"),
        ("shop", ErrorCode::ValidationFailed, "shop/broken, shop/web"),
        ("ended/job", ErrorCode::Conflict, "jaco status ended/job"),
        ("ended-job-0", ErrorCode::Conflict, "(state: failed)"),
        ("shop/broken", ErrorCode::DockerError, "not running"),
    ] {
        let error = exec_error(&client, target).await;
        assert!(error.code == code && error.message.contains(text), "{target}: {error}");
    }
    let empty = v1::ExecStart { command: Vec::new(), ..start("shop/web") };
    assert_eq!(client.exec(empty, soon()).await.map(|_| ()).unwrap_err().code, ErrorCode::ValidationFailed);
    let viewer = server.client(&server.operator("kim", Role::Viewer)).await;
    assert_eq!(exec_error(&viewer, "shop/web").await.code, ErrorCode::PermissionDenied);
    server.shutdown().await;
}

#[tokio::test]
async fn exec_in_a_container_with_host_access_requires_the_permission_to_apply_it() {
    let server = TlsServer::cluster().await;
    let mut agent = jaco_testkit::service("a:1", 1);
    agent.container.pid = Some("host".to_owned());
    deploy(&server.store, "shop", &["web"], ReplicaState::Running);
    let mut revision = server.store.view().list::<DeploymentRevision>().next().unwrap().clone();
    Arc::make_mut(&mut revision.spec).services.insert(jaco_testkit::service_name("web"), agent);
    server
        .store
        .write(|transaction| {
            transaction.put(revision);
        })
        .unwrap();
    let deployer = server.client(&server.operator("eve", Role::Deployer)).await;
    assert_eq!(exec_error(&deployer, "shop/web").await.code, ErrorCode::PrivilegeDenied);
    assert!(!server.store.view().audit().any(|event| event.event == "exec"));
    let rights = Permissions { role: Role::Deployer, allows_privileged: true };
    let trusted = server.client(&server.operator_with("ops", rights)).await;
    trusted.exec(start("shop/web"), soon()).await.unwrap();
    server.shutdown().await;
}

#[tokio::test]
async fn an_exec_ends_when_its_caller_is_revoked_and_counts_against_limits_until_then() {
    let mut limits = Limits::default();
    (limits.identity.execs, limits.execs) = (2, 3);
    let server = TlsServer::with_limits(limits, PortLimits::default(), Duration::from_secs(5)).await;
    deploy(&server.store, "shop", &["web"], ReplicaState::Running);
    let eve = server.client(&server.operator("eve", Role::Deployer)).await;
    let kim = server.client(&server.operator("kim", Role::Deployer)).await;
    let (_first, mut responses) = eve.exec(start("shop/web"), soon()).await.unwrap();
    let _second = eve.exec(start("shop/web"), soon()).await.unwrap();
    let limit = |error: UserError| (error.code, error.details["limit"].clone(), error.details["unit"].clone());
    let over = |limit: &str| (ErrorCode::RequestTooLarge, limit.to_owned(), "exec_sessions".to_owned());
    assert_eq!(limit(exec_error(&eve, "shop/web").await), over("2"));
    let third = kim.exec(start("shop/web"), soon()).await.unwrap();
    assert_eq!(limit(exec_error(&kim, "shop/web").await), over("3"));

    assert!(matches!(next(&mut responses).await, Event::Started(_)));
    server.revoke("eve");
    let ended = tokio::time::timeout(Duration::from_secs(5), responses.next()).await.unwrap();
    assert_eq!(ended.unwrap_err().code, ErrorCode::TokenRevoked);
    drop(third);
    let free = async || server.api.inner.exec_permits.available_permits() == 3;
    jaco_testkit::eventually("execs that ended make room", free).await;
    server.shutdown().await;
}

#[tokio::test]
async fn a_slow_reader_applies_backpressure_to_the_writer() {
    let server = TlsServer::cluster().await;
    deploy(&server.store, "shop", &["web"], ReplicaState::Running);
    let client = server.client(&server.operator("eve", Role::Deployer)).await;
    let (sender, mut responses) = client.exec(start("shop/web"), soon()).await.unwrap();
    let mut sent = 0;
    // Sends until the flow control windows of both connections are full, and sending blocks.
    while let Ok(taken) = tokio::time::timeout(Duration::from_millis(300), sender.send(input(vec![7; 32 * 1024]))).await
    {
        taken.unwrap();
        sent += 32 * 1024;
        assert!(sent < 4 << 20, "{sent} bytes are under way that nobody reads");
    }
    drop(sender);
    let mut read = 0;
    loop {
        match next(&mut responses).await {
            Event::Started(_) | Event::Progress(_) => {}
            Event::Stdout(bytes) => read += bytes.len(),
            Event::ExitCode(code) => break assert_eq!(code, 3),
            Event::Stderr(bytes) => panic!("{bytes:?}"),
        }
    }
    assert_eq!(read, sent, "nothing is lost");
    server.shutdown().await;
}

/// A file that is sent to a command must not look complete if the connection breaks partway.
#[tokio::test]
async fn an_oversized_message_aborts_the_exec_instead_of_closing_its_input() {
    let server = TlsServer::cluster().await;
    deploy(&server.store, "shop", &["web"], ReplicaState::Running);
    let client = server.client(&server.operator("eve", Role::Deployer)).await;
    let (sender, mut responses) = client.exec(start("shop/web"), soon()).await.unwrap();
    assert!(matches!(next(&mut responses).await, Event::Started(_)));
    sender.send(input(vec![0; jaco_proto::MAX_REQUEST_BYTES + 1])).await.unwrap();
    let ended = tokio::time::timeout(Duration::from_secs(10), responses.next()).await.unwrap();
    assert_eq!(ended.unwrap_err().code, ErrorCode::RequestTooLarge);
    server.shutdown().await;
}

#[tokio::test]
async fn the_command_of_a_revoked_caller_ends_although_the_caller_reads_nothing() {
    let server = TlsServer::cluster().await;
    deploy(&server.store, "shop", &["web"], ReplicaState::Running);
    let client = server.client(&server.operator("eve", Role::Deployer)).await;
    let (sender, _unread) = client.exec(start("shop/web"), soon()).await.unwrap();
    // Once all flow control windows are full, the server stops polling the response.
    while let Ok(sent) = tokio::time::timeout(Duration::from_millis(300), sender.send(input(vec![7; 32 << 10]))).await {
        sent.unwrap();
    }
    let running = || server.fake.running.load(Ordering::Relaxed);
    assert_eq!(running(), 1);
    server.revoke("eve");
    jaco_testkit::eventually("the command ends", async || running() == 0).await;
    server.shutdown().await;
}

#[tokio::test]
async fn a_call_that_began_before_a_revocation_starts_no_command_after_it() {
    let server = TlsServer::cluster().await;
    deploy(&server.store, "shop", &["web"], ReplicaState::Running);
    let bearer = format!("Bearer {}", *server.operator("eve", Role::Deployer).reveal());
    let (sender, messages) = mpsc::channel(1);
    let mut request = tonic::Request::new(tokio_stream::wrappers::ReceiverStream::new(messages));
    request.metadata_mut().insert("authorization", bearer.parse().unwrap());
    let mut client = DeployClient::new(server.anonymous().await);
    let late_start = async {
        let is_open = async || server.api.inner.exec_permits.available_permits() < Limits::default().execs;
        jaco_testkit::eventually("the call is open", is_open).await;
        server.revoke("eve");
        sender
            .send(v1::ExecRequest { message: Some(v1::exec_request::Message::Start(start("shop/web"))) })
            .await
            .unwrap();
    };
    assert_eq!(code(tokio::join!(client.exec(request), late_start).0), ErrorCode::PermissionDenied);
    assert!(server.fake.requests.lock().unwrap().is_empty());
    server.shutdown().await;
}
