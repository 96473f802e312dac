//! Tests pulls that hang, fail, or are shared by several replicas.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_stuck_pull_does_not_delay_a_new_spec() {
    let fixture = Fixture::new();
    fixture.engine.state().pulls.insert("stuck".to_owned(), PullBehavior::Hangs);
    fixture.want("stuck", 1);
    fixture.until(|observed| observed.state == ReplicaState::Pulling).await;
    fixture.want("image", 2);
    fixture.running().await;
}

#[tokio::test(start_paused = true)]
async fn replicas_share_a_pull_and_a_failed_pull_is_retried() {
    let fixture = Fixture::new();
    fixture.engine.state().pulls.insert("other".to_owned(), PullBehavior::Fails("no such host".to_owned()));
    let service = testing::service("other");
    let replicas = (0..5)
        .map(|index| jaco_types::ReplicaDesired {
            id: jaco_types::ReplicaId::new(format!("shop-web-{index}")).unwrap(),
            ..testing::desired("shop", "web", &service)
        })
        .collect();
    fixture.bench.want(testing::deployment("shop", [("web", service)]), 1, replicas);
    fixture.until(|observed| observed.code == Some(ErrorCode::ImagePullFailed)).await;
    let observed = fixture.bench.observed("shop-web-0").unwrap();
    assert_eq!((observed.state, observed.details["image"].as_str()), (ReplicaState::Pending, "other"));
    assert!(!observed.has_permanent_problem());
    let pulls = fixture.engine.state().pulled.len();
    assert_eq!(pulls, 1, "pulls for one image");
    fixture.engine.state().pulls.insert("other".to_owned(), PullBehavior::Fails("manifest unknown".to_owned()));
    fixture.until(jaco_types::ReplicaObserved::has_permanent_problem).await;
    fixture.engine.state().pulls.insert("other".to_owned(), PullBehavior::Succeeds);
    fixture.running().await;
}

#[tokio::test(start_paused = true)]
async fn the_third_failed_pull_in_a_row_is_reported_as_repeated() {
    let fixture = Fixture::new();
    fixture.engine.state().pulls.insert("other".to_owned(), PullBehavior::Fails("no such host".to_owned()));
    fixture.want("other", 1);
    fixture.until(|observed| observed.details.contains_key(jaco_types::REPEATED_DETAIL)).await;
    let observed = fixture.bench.observed("shop-web-0").unwrap();
    assert_eq!((fixture.engine.state().pulled.len(), observed.started_at_ms), (3, None));
}
