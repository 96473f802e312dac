//! Tests the log calls: names, limits, response formats, and the audit event of a purge.

use futures_util::{StreamExt, stream};
use jaco_logs::{Logs, ReadOptions};
use jaco_testkit::{deployment_name, service_name};
use jaco_types::{LogLine, LogStream, LoggedContainer, ReplicaId};
use v1::logs_response::Event;

use super::*;

/// Each container has logged one line, which contains its ID.
impl jaco_logs::Engine for FakeDaemon {
    fn read(&self, container: &str, _: ReadOptions) -> Responses<LogLine> {
        let line = LogLine { time_ns: 999_000_000_000, stream: LogStream::Stdout, text: format!("from {container}") };
        stream::iter([Ok(line)]).boxed()
    }
}

/// The other nodes have no stored logs.
impl jaco_logs::Peers for FakeDaemon {
    fn search(&self, _: &Node, _: v1::NodeLogSearch) -> Responses<v1::LogsResponse> {
        stream::iter([Err(UserError::new(ErrorCode::VersionIncompatible, "too old"))]).boxed()
    }

    fn read_engine(&self, _: &Node, _: v1::NodeLogsRequest) -> Responses<v1::LogsResponse> {
        stream::empty().boxed()
    }

    fn copy<'a>(&'a self, _: &'a Node, _: v1::CopyLogsRequest) -> BoxFuture<'a, Result<v1::LogCursor, UserError>> {
        unreachable!("no test sends copies")
    }
}

pub(super) fn stored_logs(store: &Arc<MemoryStore>, fake: &Arc<FakeDaemon>) -> Logs {
    let options = jaco_logs::Options {
        dir: fake.log_dir.get_or_init(|| tempfile::tempdir().unwrap()).path().to_owned(),
        quota_bytes: 1 << 30,
        retention: Duration::MAX,
        space: Arc::new(|| jaco_logs::DiskSpace { free: 1 << 40, reserve: 0 }),
    };
    let logs = Logs::new(jaco_logs::Parts {
        node: NodeId(1),
        hostname: Hostname::new("node-a").unwrap(),
        store: store.clone(),
        clock: Arc::new(ManualClock::new(1_000_000)),
        engine: fake.clone(),
        peers: fake.clone(),
        options,
    });
    logs.follow(Vec::new());
    logs
}

/// Stores the log line of one container of this service, and then removes the container.
pub(super) async fn print(api: &Api, deployment: &str, service: &str, index: u32) {
    let deployment = deployment_name(deployment);
    let service = service_name(service);
    let replica = ReplicaId::indexed(&deployment, &service, index).unwrap();
    let id = replica.to_string();
    let container = LoggedContainer {
        id: id.clone(),
        deployment,
        service,
        replica,
        revision: Some(1),
        started_at_ms: 1,
        is_up: false,
        has_log: true,
    };
    api.parts().logs.follow(vec![container]);
    tokio::select! {
        ended = api.parts().logs.collect() => panic!("{ended:?}"),
        () = api.parts().logs.read_to_end(&id) => api.parts().logs.follow(Vec::new()),
    }
}

fn of(deployment: &str, service: &str) -> v1::LogsRequest {
    v1::LogsRequest { deployment: deployment.into(), service: service.into(), ..Default::default() }
}

fn including_removed(deployment: &str, service: &str) -> v1::LogsRequest {
    v1::LogsRequest {
        search: Some(v1::LogSearch { includes_removed: true, ..Default::default() }),
        ..of(deployment, service)
    }
}

async fn events(server: &Server, request: v1::LogsRequest) -> Vec<Event> {
    let responses = server.deploy().logs(request).await.unwrap().into_inner();
    responses.map(|response| response.unwrap().event.unwrap()).collect().await
}

async fn texts(server: &Server, request: v1::LogsRequest) -> Vec<String> {
    let lines = |event| if let Event::Lines(batch) = event { batch.lines } else { panic!("{event:?}") };
    events(server, request).await.into_iter().flat_map(lines).map(|line| line.line).collect()
}

#[tokio::test]
async fn an_older_client_gets_exactly_one_line_per_message() {
    let server = Server::cluster().await;
    server.apply(JACO, COMPOSE).await.unwrap();
    print(&server.api, "shop", "web", 0).await;
    print(&server.api, "shop", "web", 1).await;
    for (replica, expected) in
        [("", &["shop-web-0", "shop-web-1"][..]), ("shop-web-1", &["shop-web-1"]), ("shop-web-7", &[])]
    {
        let shown = |event| match event {
            Event::Line(line) => (line.replica_id, line.host, line.stream, line.ts_ms, line.line),
            Event::Warning(_) | Event::Lines(_) => panic!("{event:?}"),
        };
        let got = events(&server, v1::LogsRequest { replica_id: replica.into(), ..of("shop", "") }).await;
        let expected =
            expected.iter().map(|id| (id.to_string(), "node-a".into(), "stdout".into(), 999_000, format!("from {id}")));
        assert_eq!(Vec::from_iter(got.into_iter().map(shown)), Vec::from_iter(expected));
    }
    server.shutdown().await;
}

#[tokio::test]
async fn deleted_services_are_found_only_by_a_search_and_only_if_they_have_logs() {
    let server = Server::cluster().await;
    server.apply(JACO, COMPOSE).await.unwrap();
    print(&server.api, "blog", "web", 0).await;
    print(&server.api, "shop", "worker", 0).await;
    assert_eq!(texts(&server, including_removed("blog", "")).await, ["from blog-web-0"]);
    assert_eq!(texts(&server, including_removed("shop", "worker")).await, ["from shop-worker-0"]);
    let mut deploy = server.deploy();
    for request in [
        of("blog", ""),
        including_removed("nope", ""),
        v1::LogsRequest { follow: true, ..including_removed("blog", "") },
    ] {
        assert_eq!(code(deploy.logs(request).await), ErrorCode::DeploymentNotFound);
    }
    for request in [of("shop", "worker"), including_removed("shop", "nope")] {
        assert_eq!(code(deploy.logs(request).await), ErrorCode::UnknownService);
    }
    drop(deploy);
    server.shutdown().await;
}

#[tokio::test]
async fn streams_are_limited_and_a_disconnect_releases_the_permit() {
    let server = Server::start(cluster_store(&["node-a"]), Limits { log_streams: 1, ..Limits::default() }).await;
    server.apply(JACO, COMPOSE).await.unwrap();
    let follow = || v1::LogsRequest { follow: true, ..of("shop", "web") };
    let open = server.deploy().logs(follow()).await.unwrap();
    assert_eq!(code(server.deploy().logs(follow()).await), ErrorCode::RequestTooLarge);
    drop(open);
    jaco_testkit::eventually("the stream is given back", async || server.deploy().logs(follow()).await.is_ok()).await;
    server.shutdown().await;
}

#[tokio::test]
async fn a_purge_is_audited_without_its_text_and_names_the_node_that_has_missed_it() {
    let server = Server::start(cluster_store(&["node-a", "away"]), Limits::default()).await;
    print(&server.api, "shop", "web", 0).await;
    let purge =
        |text: &str| v1::PurgeLogsRequest { deployment: "shop".into(), texts: vec![text.into()], ..Default::default() };
    assert_eq!(code(server.deploy().purge_logs(purge("web")).await), ErrorCode::ValidationFailed);
    let nodes = server.deploy().purge_logs(purge("web-0")).await.unwrap().into_inner().nodes;
    let results = Vec::from_iter(nodes.iter().map(|node| (node.hostname.as_str(), node.lines, node.error.as_str())));
    assert_eq!(results, [("node-a", 1, ""), ("away", 0, "away is not responding")]);
    let found = format!("{:?}", events(&server, including_removed("shop", "")).await);
    assert!(found.contains("from shop-(purged)"), "{found}");
    let audit = format!("{:?}", Vec::from_iter(server.store.view().audit()));
    assert!(audit.matches("logs_purge").count() == 1 && !audit.contains("web-0"), "{audit}");
    server.shutdown().await;
}
