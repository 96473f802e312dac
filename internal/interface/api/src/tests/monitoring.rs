//! Tests the usage history of several nodes, and the problems in a status.

use futures_util::StreamExt;
use jaco_proto::v1::monitoring_client::MonitoringClient;
use jaco_testkit::{deployment_name, service_name};
use jaco_types::DeploymentLimit;
use jaco_usage::{Sample, Used};

use super::*;
use crate::caller::Identity;

/// With seven points, the period extends past the current time, which is the time of all events in these tests.
fn since_start(deployment: &str) -> v1::UsageHistoryRequest {
    v1::UsageHistoryRequest { deployment: deployment.into(), points: 7, ..Default::default() }
}

fn record(history: &jaco_usage::History, deployments: &[&str]) {
    let mut sample = Sample::new(500_000, Used::default(), (1, None));
    for name in deployments {
        sample.add_replica(&deployment_name(name), &service_name("web"), Used::default());
    }
    history.record(sample, false);
}

fn names(history: &v1::UsageHistory) -> Vec<&str> {
    let mut names = Vec::from_iter(history.curves.iter().map(|curve| curve.name.as_str()));
    names.dedup();
    names
}

#[tokio::test]
async fn a_history_names_the_nodes_that_are_missing_and_outlasts_its_deployment() {
    let server = Server::start(cluster_store(&["node-a", "away"]), Limits::default()).await;
    record(&server.api.parts().history, &["deleted"]);
    let ask = async |deployment| {
        let answer = MonitoringClient::new(server.channel.clone()).get_usage_history(since_start(deployment)).await;
        answer.map(tonic::Response::into_inner).map_err(|status| from_status(&status).code)
    };
    let all = ask("").await.unwrap();
    assert_eq!((names(&all), all.missing["away"].as_str()), (vec!["node-a", "deleted/web"], "away does not answer"));
    assert_eq!(names(&ask("deleted").await.unwrap()), ["deleted/web"]);
    assert_eq!(ask("mistyped").await, Err(ErrorCode::DeploymentNotFound));
    server.end().await;
}

#[tokio::test]
async fn a_limited_token_gets_neither_the_curves_nor_the_changes_of_others() {
    let server = Server::cluster().await;
    record(&server.api.parts().history, &["blog", "shop"]);
    server.write(|transaction| {
        transaction
            .audit("apply", [("deployment", "blog")])
            .audit("apply", [("deployment", "shop"), ("revision", "7")]);
    });
    let caller = Identity {
        token_hash: None,
        name: "ci".into(),
        role: jaco_types::Role::Viewer,
        allows_privileged: false,
        deployments: DeploymentLimit::to(&["shop"]).unwrap(),
        local: false,
    };
    let history = server.api.usage_history(&server.store.view(), &since_start(""), &caller).await.unwrap();
    assert_eq!(names(&history), ["node-a", "shop/web"]);
    assert_eq!(Vec::from_iter(history.changes.iter().map(|change| change.revision)), [7]);
    let without_previews = Identity { deployments: DeploymentLimit::to(&["shop--*"]).unwrap(), ..caller };
    let history = server.api.usage_history(&server.store.view(), &since_start(""), &without_previews).await.unwrap();
    assert_eq!(names(&history), ["node-a"]);
    server.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_watch_shows_a_problem_that_no_record_has() {
    let cluster = cluster_store(&["node-a"]);
    let fake = Arc::new(FakeDaemon::default());
    let api = Api::new(parts(&cluster.store, &fake, Limits::default()));
    let caller = Identity {
        token_hash: None,
        name: "ops".into(),
        role: jaco_types::Role::Viewer,
        allows_privileged: false,
        deployments: DeploymentLimit::NONE,
        local: true,
    };
    let mut statuses = api.open_status_watch(&caller, v1::StatusRequest::default()).await.unwrap();
    let mut next = async || tokio::time::timeout(Duration::from_secs(60), statuses.next()).await.ok();
    assert_eq!(next().await.unwrap().unwrap().unwrap().problems, []);
    fake.vitals.lock().unwrap().log_export = Some(Default::default());
    assert_eq!(next().await.unwrap().unwrap().unwrap().problems[0].kind, "log_export");
    assert!(next().await.is_none(), "it is sent once");
}
