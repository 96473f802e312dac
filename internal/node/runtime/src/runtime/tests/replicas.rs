//! Tests how a replica's container is created and kept, and what it waits for.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_replica_gets_a_container_which_is_removed_with_it() {
    let fixture = Fixture::new();
    fixture.want("image", 1);
    fixture.running().await;
    let observed = fixture.bench.observed("shop-web-0").unwrap();
    assert_eq!(observed.endpoints.len(), 1);

    fixture.bench.drop_replica("shop-web-0");
    fixture.bench.until("shop-web-0", WAIT_TIMEOUT, |observed| observed.is_none()).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(fixture.engine.state().containers.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_missing_bind_source_and_a_foreign_container_are_named() {
    let fixture = Fixture::new();
    let mut service = testing::service("image");
    service.container.mounts.push(jaco_types::Mount::Bind {
        source: "/missing/x".to_owned(),
        target: "/x".to_owned(),
        read_only: true,
        create_host_path: false,
        propagation: None,
    });
    let desired = testing::desired("shop", "web", &service);
    fixture.bench.want(testing::deployment("shop", [("web", service)]), 1, vec![desired]);
    fixture.until(|observed| observed.code == Some(ErrorCode::BindSourceMissing)).await;
    let observed = fixture.bench.observed("shop-web-0").unwrap();
    assert_eq!((observed.state, observed.details["source"].as_str()), (ReplicaState::Failed, "/missing/x"));

    let foreign = NewContainer { image: "image".to_owned(), ..Default::default() };
    fixture.engine.create_container("shop-web-0", None, foreign).await.unwrap();
    fixture.want("image", 2);
    fixture.until(|observed| observed.code == Some(ErrorCode::DockerError)).await;
    assert!(
        fixture.bench.observed("shop-web-0").unwrap().message.unwrap().contains("which this cluster does not manage")
    );
    assert!(fixture.bench.observed("shop-web-0").unwrap().has_permanent_problem());
    assert_eq!(fixture.engine.state().containers.len(), 1, "the foreign one is untouched");
}

#[tokio::test(start_paused = true)]
async fn a_second_run_adopts_the_containers_and_changes_nothing() {
    let mut fixture = Fixture::new();
    fixture.want("image", 1);
    fixture.running().await;
    fixture.stop.cancel();
    while fixture.tasks.join_next().await.is_some() {}
    let calls = fixture.engine.state().calls.len();
    fixture.stop = CancellationToken::new();
    fixture.run();
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(fixture.engine.state().calls.len(), calls, "{:?}", fixture.engine.state().calls);
    fixture.running().await;
}

#[tokio::test(start_paused = true)]
async fn waiting_for_a_start_permit_is_not_a_failure() {
    let fixture = Fixture::new();
    fixture.engine.state().start_response_delay = Duration::from_secs(100);
    let service = testing::service("image");
    let replicas = (0..32)
        .map(|index| jaco_types::ReplicaDesired {
            id: jaco_types::ReplicaId::new(format!("shop-web-{index}")).unwrap(),
            ..testing::desired("shop", "web", &service)
        })
        .collect();
    fixture.bench.want(testing::deployment("shop", [("web", service)]), 1, replicas);
    tokio::time::sleep(Duration::from_secs(900)).await;
    let view = fixture.bench.store.view();
    let running = view.list::<jaco_types::ReplicaObserved>().filter(|seen| seen.state == ReplicaState::Running);
    assert_eq!((running.count(), fixture.runtime.stats().snapshot().step_failures), (32, 0));
}

#[tokio::test(start_paused = true)]
async fn a_container_that_exits_before_its_start_returns_keeps_its_backoff() {
    let fixture = Fixture::new();
    fixture.want("image", 1);
    fixture.running().await;
    fixture.engine.state().start_response_delay = Duration::from_secs(1);
    fixture.engine.state().calls.clear();
    // The backoffs are 1 s and 2 s.
    for _ in 0..2 {
        fixture.engine.exit("shop-web-0", 1);
        tokio::time::sleep(Duration::from_millis(1500)).await;
    }
    assert_eq!(fixture.engine.state().calls, ["start shop-web-0"]);
    fixture.running().await;
}

#[tokio::test(start_paused = true)]
async fn a_failing_replica_starts_as_soon_as_its_dependency_runs_on_any_node() {
    let fixture = Fixture::new();
    let (db, mut web) = (testing::service("image"), testing::service("image"));
    let needed = jaco_types::Dependency::on(jaco_types::DependencyCondition::Started);
    web.depends_on.insert(jaco_types::ServiceName::new("db").unwrap(), needed);
    let elsewhere = testing::desired("shop", "db", &db);
    let put = |state| {
        let mut transaction = jaco_state::Transaction::new("test");
        transaction.put(observation(&elsewhere, NodeId(8), state));
        fixture.bench.store.commit(transaction).unwrap();
    };
    put(ReplicaState::Running);
    let desired = testing::desired("shop", "web", &web);
    fixture.bench.want(testing::deployment("shop", [("web", web), ("db", db)]), 1, vec![desired]);
    fixture.running().await;
    put(ReplicaState::Failed);
    for failures in 1..=6 {
        let is_up = || fixture.engine.state().containers.values().any(|container| container.is_up());
        while !is_up() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        fixture.engine.exit("shop-web-0", 1);
        fixture.until(|observed| observed.failures == failures).await;
    }
    // The backoff before the next attempt is 32 s at this point.
    put(ReplicaState::Running);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(fixture.engine.state().containers.values().all(|container| container.is_up()));
}

/// Cannot decrypt the spec until a test sets it.
#[derive(Default)]
struct LateKey(std::sync::Mutex<Option<Arc<jaco_types::DeploymentSpec>>>);

impl SpecDecryptor for LateKey {
    fn decrypt(&self, _: &jaco_types::DeploymentName, _: u64) -> Result<Arc<jaco_types::DeploymentSpec>, String> {
        self.0.lock().unwrap().clone().ok_or_else(|| "no copy of the data key".to_owned())
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_waits_until_it_can_decrypt_a_spec_and_then_creates_the_container() {
    let key = Arc::new(LateKey::default());
    let fixture = Fixture::with(|options| options.specs = key.clone());
    let mut plaintext = testing::service("image");
    plaintext.container.labels.insert("note".to_owned(), "written by a user".to_owned());
    let desired = testing::desired("shop", "web", &plaintext);
    let mut encrypted = plaintext.clone();
    encrypted.sealed_hash = Some(plaintext.hash());
    encrypted.container.take_texts();
    fixture.bench.want(testing::deployment("shop", [("web", encrypted)]), 1, vec![desired]);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(fixture.engine.state().containers.is_empty());
    let observed = fixture.bench.observed("shop-web-0");
    assert!(observed.is_none_or(|observed| observed.failures == 0 && observed.state == ReplicaState::Pending));

    *key.0.lock().unwrap() = Some(Arc::new(testing::deployment("shop", [("web", plaintext)])));
    fixture.running().await;
    let labels: Vec<_> = fixture.engine.state().containers.values().map(|c| c.labels["note"].clone()).collect();
    assert_eq!(labels, ["written by a user"]);
}
