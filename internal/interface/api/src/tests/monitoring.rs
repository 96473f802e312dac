//! Tests the usage history of several nodes, and the problems in a status.

use futures_util::StreamExt;
use jaco_proto::v1::monitoring_client::MonitoringClient;
use jaco_testkit::{deployment_name, service_name};
use jaco_types::DeploymentLimit;
use jaco_usage::{ResourceUsage, Sample};

use super::*;
use crate::caller::Identity;

/// With seven points, the period extends past the current time, which is the time of all events in these tests.
fn since_start(deployment: &str) -> v1::UsageHistoryRequest {
    v1::UsageHistoryRequest { deployment: deployment.into(), points: 7, ..Default::default() }
}

fn record(history: &jaco_usage::History, deployments: &[&str]) {
    let mut sample = Sample::new(500_000, ResourceUsage::default(), (1, None));
    for name in deployments {
        sample.add_replica(&deployment_name(name), &service_name("web"), ResourceUsage::default());
    }
    history.record(sample, false);
}

fn names(history: &v1::UsageHistory) -> Vec<&str> {
    let mut names = Vec::from_iter(history.curves.iter().map(|series| series.name.as_str()));
    names.dedup();
    names
}

#[tokio::test]
async fn a_history_lists_missing_nodes_and_outlives_its_deployment() {
    let server = Server::start(cluster_store(&["node-a", "away"]), Limits::default()).await;
    record(&server.api.parts().history, &["deleted"]);
    let query = async |deployment| {
        let response = MonitoringClient::new(server.channel.clone()).get_usage_history(since_start(deployment)).await;
        response.map(tonic::Response::into_inner).map_err(|status| from_status(&status).code)
    };
    let all = query("").await.unwrap();
    assert_eq!((names(&all), all.missing["away"].as_str()), (vec!["node-a", "deleted/web"], "away is not responding"));
    assert_eq!(names(&query("deleted").await.unwrap()), ["deleted/web"]);
    assert_eq!(query("mistyped").await, Err(ErrorCode::DeploymentNotFound));
    server.shutdown().await;
}

#[tokio::test]
async fn a_scoped_token_gets_no_time_series_or_changes_of_other_deployments() {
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
    server.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_watch_shows_a_problem_that_is_not_in_the_cluster_state() {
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
    fake.health_data.lock().unwrap().log_export = Some(Default::default());
    assert_eq!(next().await.unwrap().unwrap().unwrap().problems[0].kind, "log_export");
    assert!(next().await.is_none(), "it is sent once");
}
