//! Tests the export against an in-memory server.

use std::collections::{BTreeMap, VecDeque};
use std::io::Read;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use jaco_http_client::Reply;
use jaco_proto::v1;
use jaco_state::BoxFuture;
use opentelemetry_proto::tonic::collector::logs::v1::{
    ExportLogsPartialSuccess, ExportLogsServiceRequest, ExportLogsServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::{AnyValue, any_value};
use prost::Message;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::rig::{Rig, noise, numbered, settle};
use crate::Receiver;

const MINUTE: Duration = Duration::from_secs(60);

#[derive(Default)]
struct ServerState {
    /// The next responses. If there are none, the lines are accepted.
    responses: VecDeque<Result<Reply, String>>,
    is_down: bool,
    max_bytes: Option<usize>,
    lines: Vec<String>,
    attributes: BTreeMap<String, String>,
    requested_at: Vec<Instant>,
}

#[derive(Clone, Default)]
struct Server(Arc<Mutex<ServerState>>);

fn reply(status: u16) -> Reply {
    Reply { status: status.try_into().unwrap(), retry_after: None, body: Default::default(), forward_proxy: None }
}

fn text(value: Option<AnyValue>) -> String {
    let Some(any_value::Value::StringValue(text)) = value.unwrap().value else { panic!("no text") };
    text
}

impl Server {
    fn state(&self) -> MutexGuard<'_, ServerState> {
        self.0.lock().unwrap()
    }

    async fn serve(&self, rig: &Rig) -> JoinSet<()> {
        let (logs, server, mut tasks) = (rig.logs("a").clone(), self.clone(), JoinSet::new());
        tasks.spawn(async move { logs.export(server).await.unwrap() });
        settle().await;
        tasks
    }

    fn response(&self, body: &[u8]) -> Result<Reply, String> {
        let (mut state, mut request) = (self.state(), Vec::new());
        state.requested_at.push(Instant::now());
        if state.is_down {
            return Err("connection refused".to_owned());
        }
        if let Some(response) = state.responses.pop_front() {
            return response;
        }
        flate2::read::GzDecoder::new(body).read_to_end(&mut request).unwrap();
        if state.max_bytes.is_some_and(|max| request.len() > max) {
            return Ok(reply(413));
        }
        for logs in ExportLogsServiceRequest::decode(&request[..]).unwrap().resource_logs {
            let mut attributes = logs.resource.unwrap().attributes;
            for record in logs.scope_logs.into_iter().flat_map(|scope| scope.log_records) {
                assert_ne!(record.time_unix_nano, 0);
                state.lines.push(text(record.body));
                attributes.extend(record.attributes);
            }
            state.attributes = attributes.into_iter().map(|pair| (pair.key, text(pair.value))).collect();
        }
        Ok(reply(204))
    }
}

impl Receiver for Server {
    fn send(&mut self, body: Vec<u8>) -> BoxFuture<'_, Result<Reply, String>> {
        Box::pin(std::future::ready(self.response(&body)))
    }
}

#[tokio::test(start_paused = true)]
async fn each_new_line_of_this_node_arrives_once_also_across_a_restart() {
    let (mut rig, server) = (Rig::new(&["a", "b"]), Server::default());
    let (own, other) = (rig.run("a", "web-0", 1), rig.run("b", "web-1", 1));
    rig.print(&own, ["before there was an export"]);
    settle().await;
    let mut export = server.serve(&rig).await;
    rig.print(&own, numbered(0..5));
    rig.print(&other, ["a copy"]);
    sleep(MINUTE).await;
    export.shutdown().await;
    rig.kill("a").await;
    rig.print(&own, numbered(5..10));
    rig.start("a");
    settle().await;
    let mut export = server.serve(&rig).await;
    sleep(MINUTE).await;
    assert_eq!(server.state().lines, numbered(0..10));
    let attributes = Vec::from_iter(server.state().attributes.iter().map(|(key, value)| format!("{key}={value}")));
    assert_eq!(
        attributes.join(" "),
        "container.name=a/shop-web-0 host.name=a jaco.revision=1 log.iostream=stdout service.instance.id=shop-web-0 \
         service.name=web service.namespace=shop"
    );

    export.shutdown().await;
    rig.logs("a").reset_export().await.unwrap();
    rig.print(&own, ["while there was none"]);
    settle().await;
    let _export = server.serve(&rig).await;
    sleep(MINUTE).await;
    assert_eq!(server.state().lines.len(), 10);
}

#[tokio::test(start_paused = true)]
async fn the_export_honors_retry_after_and_survives_a_wrong_password() {
    let (rig, server) = (Rig::new(&["a"]), Server::default());
    let busy = Reply { retry_after: Some(2 * MINUTE), ..reply(429) };
    server.state().responses.extend([Ok(busy), Ok(reply(401)), Ok(reply(302)), Err("no response".to_owned())]);
    let _export = server.serve(&rig).await;
    rig.print(&rig.run("a", "web-0", 1), numbered(0..3));
    sleep(MINUTE).await;
    assert_eq!(rig.logs("a").export_failure().unwrap().reason, "the server returned 429 Too Many Requests");
    sleep(5 * MINUTE).await;
    let delays = Vec::from_iter(server.state().requested_at.windows(2).map(|pair| (pair[1] - pair[0]).as_secs()));
    assert!(matches!(delays[..], [120, 60, 60, 4..=8]), "{delays:?}");
    assert_eq!((server.state().lines.clone(), rig.logs("a").export_failure()), (numbered(0..3), None));
}

#[tokio::test(start_paused = true)]
async fn rejected_lines_block_no_others_and_are_reported_for_a_while() {
    let partial_success = Some(ExportLogsPartialSuccess { rejected_log_records: 1, error_message: "inner".into() });
    let partial = Reply { body: ExportLogsServiceResponse { partial_success }.encode_to_vec().into(), ..reply(200) };
    for (rejection, reason) in [(reply(400), "not retried"), (reply(413), "not retried"), (partial, "some lines")] {
        let (rig, server) = (Rig::new(&["a"]), Server::default());
        server.state().responses.push_back(Ok(rejection));
        let (_export, web) = (server.serve(&rig).await, rig.run("a", "web-0", 1));
        for line in ["refused", "taken"] {
            rig.print(&web, [line]);
            sleep(MINUTE).await;
        }
        assert_eq!(server.state().lines, ["taken"]);
        assert!(rig.logs("a").export_failure().unwrap().reason.ends_with(reason));
        rig.cluster.clock.advance(15 * MINUTE);
        assert_eq!(rig.logs("a").export_failure(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_proxy_that_limits_bodies_gets_smaller_batches() {
    let (rig, server, lines) = (Rig::new(&["a"]), Server::default(), noise(500));
    server.state().max_bytes = Some(50_000);
    let _export = server.serve(&rig).await;
    rig.print(&rig.run("a", "web-0", 1), &lines);
    sleep(MINUTE).await;
    assert!(server.state().lines == lines && rig.logs("a").export_failure().is_none());
}

#[tokio::test(start_paused = true)]
async fn after_an_outage_the_server_gets_the_gap_of_a_flood_and_no_purged_secret() {
    let (rig, server, flood) = (Rig::new(&["a"]), Server::default(), noise(40_000));
    server.state().is_down = true;
    let _export = server.serve(&rig).await;
    rig.print(&rig.run("a", "db-0", 1), ["the password is hunter2"]);
    rig.print(&rig.run("a", "web-0", 1), &flood);
    settle().await;
    let purge = v1::PurgeLogsRequest {
        deployment: "shop".into(),
        service: "db".into(),
        texts: vec!["hunter2".into()],
        ..Default::default()
    };
    rig.logs("a").purge(purge).await.unwrap();
    server.state().is_down = false;
    sleep(2 * MINUTE).await;
    let state = server.state();
    let [quiet, gap, rest @ ..] = &state.lines[..] else { panic!("too few lines") };
    assert_eq!(quiet, "the password is (purged)");
    assert!(gap.starts_with("lines are missing: they were deleted"), "{gap}");
    assert!(rest.len() > 10_000 && flood.ends_with(rest));
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_cursor_loses_no_lines() {
    let (rig, server) = (Rig::new(&["a"]), Server::default());
    rig.print(&rig.run("a", "web-0", 1), numbered(0..3));
    settle().await;
    std::fs::write(rig.dir("a").join("export.json"), "").unwrap();
    let _export = server.serve(&rig).await;
    assert_eq!(server.state().lines, numbered(0..3));
}
