//! Tests the runtime on the fake engine with paused time, and on a real engine.

mod cleanup;
mod copies;
mod cut_off;
mod data;
mod docker;
mod exclusive;
mod freezes;
mod helpers;
mod histories;
mod holds;
mod host_access;
mod left_by_runs;
mod mishaps;
mod pins;
mod probes;
mod put_back;
mod replaced;
mod requests;
mod shutdown;
mod stored_logs;
mod trials;
mod unnamed;

use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use jaco_state::MemoryStore;
use jaco_types::{ErrorCode, ExclusiveSlot, NodeState, NodeStatus, ReplicaState, label};

use super::*;
use crate::engine::fake::{FakeEngine, PullBehaviour};
use crate::engine::{EngineContainers, EngineVolumes, Health, NewContainer};
use crate::testing::{self, Bench, NODE, TokioClock};

const SOON: Duration = Duration::from_secs(30);

struct Fixture {
    bench: Bench,
    engine: Arc<FakeEngine>,
    runtime: Arc<Runtime>,
    stop: CancellationToken,
    tasks: tokio::task::JoinSet<Result<(), RuntimeError>>,
}

impl Fixture {
    fn new() -> Self {
        Fixture::with(|_| {})
    }

    fn with(change: impl FnOnce(&mut Options)) -> Self {
        let clock = TokioClock::start();
        let bench = Bench::new(clock.clone(), "c1", "10.244.0.0/16");
        let engine = FakeEngine::new(clock.clone());
        engine.state().images.push("image".to_owned());
        let store: Arc<dyn Store> = bench.store.clone();
        let mut options = Options { clock, ..Options::for_test(engine.clone(), store, NODE) };
        change(&mut options);
        let runtime = Arc::new(Runtime::new(options));
        let mut fixture = Fixture { bench, engine, runtime, stop: CancellationToken::new(), tasks: Default::default() };
        fixture.run();
        fixture
    }

    fn run(&mut self) {
        let (runtime, stop) = (Arc::clone(&self.runtime), self.stop.clone());
        self.tasks.spawn(async move { runtime.run(stop, Default::default()).await });
    }

    fn want(&self, image: &str, revision: u64) {
        let service = testing::service(image);
        let desired = jaco_types::ReplicaDesired {
            generation: revision,
            attempt: revision,
            ..testing::desired("shop", "web", &service)
        };
        self.bench.want(testing::deployment("shop", [("web", service)]), revision, vec![desired]);
    }

    async fn until(&self, condition: impl Fn(&jaco_types::ReplicaObserved) -> bool) {
        self.bench.until("shop-web-0", SOON, |observed| observed.is_some_and(&condition)).await;
    }

    async fn running(&self) {
        self.until(|observed| observed.state == ReplicaState::Running && observed.outgoing.is_none()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_gets_a_container_which_is_removed_with_it() {
    let fixture = Fixture::new();
    fixture.want("image", 1);
    fixture.running().await;
    let observed = fixture.bench.observed("shop-web-0").unwrap();
    assert_eq!(observed.endpoints.len(), 1);

    fixture.bench.drop_replica("shop-web-0");
    fixture.bench.until("shop-web-0", SOON, |observed| observed.is_none()).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(fixture.engine.state().containers.is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_idle_node_writes_nothing() {
    let fixture = Fixture::new();
    fixture.want("image", 1);
    fixture.running().await;
    tokio::time::sleep(Duration::from_secs(15)).await;
    let before = fixture.bench.store.view().index();
    tokio::time::sleep(Duration::from_secs(600)).await;
    assert_eq!(fixture.bench.store.view().index(), before);
}

#[tokio::test(start_paused = true)]
async fn a_stuck_pull_does_not_delay_a_new_spec() {
    let fixture = Fixture::new();
    fixture.engine.state().pulls.insert("stuck".to_owned(), PullBehaviour::Hangs);
    fixture.want("stuck", 1);
    fixture.until(|observed| observed.state == ReplicaState::Pulling).await;
    fixture.want("image", 2);
    fixture.running().await;
}

#[tokio::test(start_paused = true)]
async fn replicas_share_a_pull_and_a_failed_pull_is_tried_again() {
    let fixture = Fixture::new();
    fixture.engine.state().pulls.insert("other".to_owned(), PullBehaviour::Fails("denied".to_owned()));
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
    fixture.engine.state().pulls.insert("other".to_owned(), PullBehaviour::Fails("manifest unknown".to_owned()));
    fixture.until(jaco_types::ReplicaObserved::has_permanent_problem).await;
    fixture.engine.state().pulls.insert("other".to_owned(), PullBehaviour::Succeeds);
    fixture.running().await;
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
    assert!(fixture.bench.observed("shop-web-0").unwrap().message.unwrap().contains("not this cluster's"));
    assert!(fixture.bench.observed("shop-web-0").unwrap().has_permanent_problem());
    assert_eq!(fixture.engine.state().containers.len(), 1, "the foreign one is untouched");
}

#[tokio::test(start_paused = true)]
async fn an_absent_engine_is_reported_and_the_node_recovers_without_help() {
    let fixture = Fixture::new();
    fixture.want("image", 1);
    fixture.running().await;
    let status = || fixture.bench.store.view().get::<NodeStatus>(&NODE.to_string()).cloned().unwrap();
    assert_eq!(status().state, NodeState::Ready);
    for stop_all in [true, false] {
        fixture.engine.go_down(stop_all);
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(status().state, NodeState::Joining);
        assert!(status().details["docker"].contains("cannot be reached"), "{:?}", status());
        fixture.engine.come_back();
        tokio::time::sleep(Duration::from_secs(15)).await;
        assert_eq!((status().state, status().details.len()), (NodeState::Ready, 0));
        fixture.running().await;
        assert_eq!(fixture.bench.observed("shop-web-0").unwrap().failures, 0);
    }
    assert_eq!(fixture.engine.state().containers.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_away_is_not_ready_while_it_starts_a_replica_that_has_moved() {
    let fixture = Fixture::new();
    fixture.want("image", 1);
    fixture.running().await;
    let status = || fixture.bench.store.view().get::<NodeStatus>(&NODE.to_string()).cloned().unwrap();
    fixture.engine.state().start_waits = Duration::from_secs(20);
    fixture.engine.go_down(true);
    tokio::time::sleep(Duration::from_secs(3)).await;
    fixture.engine.come_back();
    tokio::time::sleep(Duration::from_secs(10)).await;

    // The start is under way when the node learns what has happened without it.
    fixture.bench.drop_replica("shop-web-0");
    let mut back = jaco_state::Transaction::new("test");
    back.put(NodeStatus { state: NodeState::Joining, ..status() });
    fixture.bench.store.commit(back).unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(status().state, NodeState::Joining);

    tokio::time::sleep(SOON).await;
    assert_eq!((status().state, fixture.engine.state().containers.len()), (NodeState::Ready, 0));
}

#[tokio::test(start_paused = true)]
async fn a_degraded_replica_leaves_routing_and_comes_back() {
    let fixture = Fixture::new();
    let mut service = testing::service("image");
    service.container.healthcheck = Some(Default::default());
    fixture.engine.state().health_at_start = Some(Health::Healthy);
    let desired = testing::desired("shop", "web", &service);
    fixture.bench.want(testing::deployment("shop", [("web", service)]), 1, vec![desired]);
    fixture.running().await;
    fixture.engine.health("shop-web-0", Health::Unhealthy);
    fixture.until(|observed| observed.state == ReplicaState::Degraded && observed.endpoints.is_empty()).await;
    fixture.running().await;
    let observed = fixture.bench.observed("shop-web-0").unwrap();
    assert_eq!(observed.restart_count, 1);
    let states: Vec<_> = observed.history.iter().map(|change| change.state).collect();
    assert!(states.contains(&ReplicaState::Degraded) && states.len() <= 10, "{states:?}");
}

#[tokio::test(start_paused = true)]
async fn a_container_that_shares_a_network_follows_its_target() {
    let fixture = Fixture::new();
    let (web, mut side) = (testing::service("image"), testing::service("image"));
    let target = jaco_types::ServiceName::new("web").unwrap();
    side.container.network_mode = jaco_types::NetworkMode::Service(target);
    let replicas = vec![testing::desired("shop", "web", &web), testing::desired("shop", "side", &side)];
    fixture.bench.want(testing::deployment("shop", [("web", web), ("side", side)]), 1, replicas);
    let running = |observed: Option<&jaco_types::ReplicaObserved>| {
        observed.is_some_and(|observed| observed.state == ReplicaState::Running)
    };
    fixture.bench.until("shop-side-0", SOON, running).await;
    let side = || {
        let state = fixture.engine.state();
        state.containers.values().find(|container| container.name == "shop-side-0").cloned()
    };
    let before = side().unwrap();
    let web = fixture.bench.observed("shop-web-0").unwrap().container_id.unwrap();
    assert_eq!(before.shares, [web]);

    // The target restarts. The network that the follower shares is gone, so the follower restarts as well, without a failure.
    fixture.engine.exit("shop-web-0", 1);
    tokio::time::sleep(Duration::from_secs(20)).await;
    let after = side().unwrap();
    assert_eq!(after.id, before.id);
    assert!(after.started_at_ms > before.started_at_ms);
    let observed = fixture.bench.observed("shop-side-0").unwrap();
    assert_eq!((observed.state, observed.failures), (ReplicaState::Running, 0));

    // The target is removed and made again, and so is the follower.
    let name = "shop-web-0".to_owned();
    fixture.engine.remove(&name, &Default::default()).await.unwrap();
    fixture.engine.exit("shop-side-0", 0);
    tokio::time::sleep(Duration::from_secs(60)).await;
    let web = fixture.bench.observed("shop-web-0").unwrap().container_id.unwrap();
    assert_eq!(side().unwrap().shares, [web]);
}

/// Records for each withdrawn container how many committed observations still routed requests to it.
struct RecordingTraffic(Arc<MemoryStore>, std::sync::Mutex<Vec<(String, usize)>>);

impl Traffic for RecordingTraffic {
    fn withdraw(&self, container_id: String, _limit: Duration) -> BoxFuture<'_, ()> {
        let view = self.0.view();
        let routed = view
            .list::<jaco_types::ReplicaObserved>()
            .filter(|now| {
                let current = now.container_id.as_ref() == Some(&container_id) && !now.endpoints.is_empty();
                current || now.outgoing.as_ref().is_some_and(|old| old.container_id == container_id)
            })
            .count();
        self.1.lock().unwrap().push((container_id, routed));
        // Requests in flight need this time.
        Box::pin(tokio::time::sleep(Duration::from_secs(3)))
    }
}

#[tokio::test(start_paused = true)]
async fn a_container_is_out_of_routing_before_it_is_stopped() {
    let mut fixture = Fixture::new();
    fixture.stop.cancel();
    while fixture.tasks.join_next().await.is_some() {}
    let traffic = Arc::new(RecordingTraffic(fixture.bench.store.clone(), std::sync::Mutex::default()));
    let store: Arc<dyn Store> = fixture.bench.store.clone();
    let options = Options {
        clock: TokioClock::start(),
        traffic: traffic.clone(),
        ..Options::for_test(fixture.engine.clone(), store, NODE)
    };
    fixture.runtime = Arc::new(Runtime::new(options));
    fixture.stop = CancellationToken::new();
    fixture.run();

    fixture.want("image", 1);
    fixture.running().await;
    fixture.engine.state().images.push("next".to_owned());
    fixture.want("next", 2);
    fixture.until(|observed| observed.generation == 2 && observed.outgoing.is_some()).await;
    fixture.running().await;
    // The old container is out of routing, and still runs while requests are in flight.
    assert_eq!(fixture.engine.state().containers.values().filter(|container| container.is_up()).count(), 2);
    tokio::time::sleep(Duration::from_secs(5)).await;
    fixture.bench.drop_replica("shop-web-0");
    fixture.bench.until("shop-web-0", SOON, |observed| observed.is_none()).await;
    let withdrawals = traffic.1.lock().unwrap().clone();
    assert_eq!(withdrawals.len(), 2);
    assert!(withdrawals.iter().all(|(_, routed)| *routed == 0), "{withdrawals:?}");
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
async fn only_the_label_makes_a_container_ours_whatever_the_engine_answers() {
    let fixture = Fixture::new();
    fixture.engine.state().ignores_filters = true;
    let labels = [("jaco.cluster_id", "c2"), ("jaco.replica_id", "shop-other-0")];
    let foreign = NewContainer {
        image: "image".to_owned(),
        labels: labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        ..Default::default()
    };
    fixture.engine.create_container("other", None, foreign).await.unwrap();
    fixture.want("image", 1);
    fixture.running().await;
    tokio::time::sleep(Duration::from_secs(70)).await;
    assert!(fixture.engine.state().containers.values().any(|container| container.name == "other"));
}

#[tokio::test(start_paused = true)]
async fn logs_are_read_only_from_containers_of_this_cluster() {
    let fixture = Fixture::new();
    fixture.want("image", 1);
    fixture.running().await;
    let own = fixture.engine.state().containers.keys().next().unwrap().clone();
    let foreign = |cluster: Option<&str>| NewContainer {
        image: "image".to_owned(),
        labels: cluster.into_iter().map(|id| ("jaco.cluster_id".to_owned(), id.to_owned())).collect(),
        ..Default::default()
    };
    let other = fixture.engine.create_container("other", None, foreign(Some("c2"))).await.unwrap();
    let plain = fixture.engine.create_container("plain", None, foreign(None)).await.unwrap();
    let read = async |container: &str| {
        let lines = crate::read_log(
            fixture.engine.clone(),
            fixture.bench.store.clone(),
            container.to_owned(),
            Default::default(),
        );
        lines.map(|line| line.map(|line| line.text)).collect::<Vec<_>>().await
    };
    assert_eq!(read(&own).await, [Ok(own)]);
    for container in [&other, &plain, "other", "plain", "nowhere"] {
        let lines = read(container).await;
        assert!(matches!(lines[..], [Err(crate::engine::EngineError::NotFound { .. })]), "{container}: {lines:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn commands_run_only_in_containers_of_this_cluster() {
    use tokio::io::AsyncWriteExt;

    let fixture = Fixture::new();
    fixture.want("image", 1);
    fixture.running().await;
    let own = fixture.engine.state().containers.keys().next().unwrap().clone();
    let foreign = NewContainer { image: "image".to_owned(), ..Default::default() };
    let other = fixture.engine.create_container("other", None, foreign).await.unwrap();
    fixture.engine.start(&other).await.unwrap();
    let command = |program: &str| crate::ExecCommand { command: vec![program.to_owned()], ..Default::default() };
    for container in [other.as_str(), "nowhere"] {
        let refused = fixture.runtime.exec(container, command("cat")).await.map(|_| ()).unwrap_err();
        assert!(refused.is_not_found(), "{container}: {refused}");
    }
    let mut running = fixture.runtime.exec(&own, command("cat")).await.unwrap();
    running.input.write_all(b"hello").await.unwrap();
    running.input.shutdown().await.unwrap();
    let output: Vec<_> = running.output.map(|piece| piece.unwrap().1).collect().await;
    assert_eq!((output.concat(), running.handle.exit_code().await), (b"hello".to_vec(), Ok(0)));
    let missing = fixture.runtime.exec(&own, command("nope")).await.unwrap();
    assert_eq!(missing.handle.exit_code().await, Ok(127));
}

#[tokio::test(start_paused = true)]
async fn a_command_whose_start_hangs_is_not_reported_as_running() {
    let fixture = Fixture::new();
    fixture.want("image", 1);
    fixture.running().await;
    let own = fixture.engine.state().containers.keys().next().unwrap().clone();
    fixture.engine.state().execs_hang = true;
    let command = crate::ExecCommand { command: vec!["cat".to_owned()], ..Default::default() };
    let started = fixture.runtime.exec(&own, command).await.map(drop);
    assert!(matches!(started, Err(crate::engine::EngineError::Timeout { .. })), "{started:?}");
}

#[tokio::test(start_paused = true)]
async fn waiting_for_a_turn_is_no_failure() {
    let fixture = Fixture::new();
    fixture.engine.state().start_takes = Duration::from_secs(100);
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
async fn a_container_that_the_engine_cannot_describe_does_not_keep_others_from_being_started() {
    let fixture = Fixture::new();
    let (web, other) = (testing::service("image"), testing::service("image"));
    let replicas = vec![testing::desired("shop", "web", &web), testing::desired("shop", "other", &other)];
    fixture.bench.want(testing::deployment("shop", [("web", web), ("other", other)]), 1, replicas);
    fixture.running().await;
    fixture
        .bench
        .until("shop-other-0", SOON, |seen| seen.is_some_and(|seen| seen.state == ReplicaState::Running))
        .await;
    fixture.engine.state().unreadable.push("shop-other-0".to_owned());
    fixture.engine.go_down(true);
    fixture.engine.come_back();
    tokio::time::sleep(Duration::from_secs(20)).await;
    fixture.running().await;
    let state = fixture.engine.state();
    assert!(state.containers.values().any(|container| container.name == "shop-web-0" && container.is_up()));
}

#[tokio::test(start_paused = true)]
async fn replicas_that_share_a_network_are_paired_by_number() {
    let fixture = Fixture::new();
    let (mut web, mut side) = (testing::service("image"), testing::service("image"));
    (web.replicas, side.replicas) = (2, 2);
    side.container.network_mode = jaco_types::NetworkMode::Service(jaco_types::ServiceName::new("web").unwrap());
    let mut replicas = Vec::new();
    for (name, service) in [("side", &side), ("web", &web)] {
        replicas.extend((0..2).map(|number| jaco_types::ReplicaDesired {
            id: jaco_types::ReplicaId::new(format!("shop-{name}-{number}")).unwrap(),
            index: jaco_types::ReplicaIndex::Index(number),
            ..testing::desired("shop", name, service)
        }));
    }
    fixture.bench.want(testing::deployment("shop", [("web", web), ("side", side)]), 1, replicas);
    tokio::time::sleep(Duration::from_secs(60)).await;
    for number in 0..2 {
        let web = fixture.bench.observed(&format!("shop-web-{number}")).unwrap().container_id.unwrap();
        let state = fixture.engine.state();
        let side = state.containers.values().find(|found| found.name == format!("shop-side-{number}")).unwrap();
        assert_eq!(side.shares, [web]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_slot_of_an_exclusive_replica_is_given_back_when_its_container_is_gone() {
    let fixture = Fixture::new();
    fixture.want("image", 1);
    fixture.running().await;
    let mut transaction = jaco_state::Transaction::new("test");
    let replica = jaco_types::ReplicaId::new("shop-web-0").unwrap();
    transaction.put(ExclusiveSlot { replica, owner: NODE, epoch: 3, stop_within: None, released: false });
    fixture.bench.store.commit(transaction).unwrap();
    tokio::time::sleep(Duration::from_secs(35)).await;
    let slot = || fixture.bench.store.view().get::<ExclusiveSlot>("shop-web-0").cloned().unwrap();
    assert!(!slot().released);
    fixture.bench.drop_replica("shop-web-0");
    let end = tokio::time::Instant::now() + SOON;
    while !slot().released {
        assert!(tokio::time::Instant::now() < end, "not given back");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(fixture.engine.state().containers.is_empty());
}

fn status_after(state: NodeState, engine: Result<(), &str>, clean: bool) -> Option<NodeState> {
    let store = MemoryStore::new(TokioClock::start());
    let mut transaction = jaco_state::Transaction::new("test");
    transaction.put(NodeStatus { id: NODE, state, details: Default::default(), short_silences: Default::default() });
    store.commit(transaction).unwrap();
    let change = report::node_status(&store.view(), NODE, engine, &Default::default(), clean)?;
    store.commit(change).unwrap();
    store.view().get::<NodeStatus>(&NODE.to_string()).map(|status| status.state)
}

#[tokio::test]
async fn a_node_makes_itself_ready_only_when_the_leader_has_made_it_joining_and_nothing_unwanted_runs() {
    use NodeState::{Down, Draining, IsolationUnavailable, Joining, Ready, Unreachable};
    for state in [Down, Unreachable, Draining] {
        assert!(status_after(state, Ok(()), true).is_none_or(|now| now == state), "{state}");
    }
    assert_eq!(status_after(IsolationUnavailable, Ok(()), true), Some(Ready));
    assert_eq!(status_after(Joining, Ok(()), false), Some(Joining));
    assert_eq!(status_after(Joining, Ok(()), true), Some(Ready));
    assert_eq!(status_after(Ready, Ok(()), false), Some(Ready), "a scale-in is no reason to leave");
    assert_eq!(status_after(Ready, Err("away"), true), Some(Joining));
}

fn observation(desired: &jaco_types::ReplicaDesired, node: NodeId, state: ReplicaState) -> jaco_types::ReplicaObserved {
    jaco_types::ReplicaObserved {
        id: desired.id.clone(),
        deployment: desired.deployment.clone(),
        service: desired.service.clone(),
        node,
        generation: 1,
        attempt: 1,
        state,
        code: None,
        message: None,
        details: Default::default(),
        container_id: None,
        image: String::new(),
        endpoints: Vec::new(),
        outgoing: None,
        started_at_ms: None,
        restart_count: 0,
        failures: 0,
        has_anonymous_volumes: false,
        history: Vec::new(),
        starting_endpoints: Default::default(),
        mishaps: Default::default(),
        trial: None,
    }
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
    // The pause before the next attempt is 32 s now.
    put(ReplicaState::Running);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(fixture.engine.state().containers.values().all(|container| container.is_up()));
}

#[tokio::test]
async fn a_report_from_an_older_view_undoes_nothing() {
    let bench = Bench::new(TokioClock::start(), "c1", "10.244.0.0/16");
    let desired = testing::desired("shop", "web", &testing::service("image"));
    let observation = |node, state| observation(&desired, node, state);
    let put = |record: jaco_types::ReplicaObserved| {
        let mut transaction = jaco_state::Transaction::new("test");
        transaction.put(record);
        bench.store.commit(transaction).unwrap();
    };
    put(observation(NODE, ReplicaState::Running));
    let old = bench.store.view();
    put(observation(NodeId(8), ReplicaState::Running));
    for stale in [None, Some(observation(NODE, ReplicaState::Stopped))] {
        let report = report::difference(&old, &std::collections::BTreeMap::from([(desired.id.clone(), stale)]));
        bench.store.commit(report).unwrap_err();
    }
    assert_eq!(bench.observed("shop-web-0").unwrap().node, NodeId(8));
}

/// Cannot open the spec until a test sets it.
#[derive(Default)]
struct LateKey(std::sync::Mutex<Option<Arc<jaco_types::DeploymentSpec>>>);

impl SpecOpener for LateKey {
    fn open(&self, _: &jaco_types::DeploymentName, _: u64) -> Result<Arc<jaco_types::DeploymentSpec>, String> {
        self.0.lock().unwrap().clone().ok_or_else(|| "no copy of the data key".to_owned())
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_cannot_open_a_spec_yet_waits_and_then_makes_the_whole_container() {
    let key = Arc::new(LateKey::default());
    let fixture = Fixture::with(|options| options.specs = key.clone());
    let mut clear = testing::service("image");
    clear.container.labels.insert("note".to_owned(), "written by a user".to_owned());
    let desired = testing::desired("shop", "web", &clear);
    let mut sealed = clear.clone();
    sealed.sealed_hash = Some(clear.hash());
    sealed.container.take_texts();
    fixture.bench.want(testing::deployment("shop", [("web", sealed)]), 1, vec![desired]);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(fixture.engine.state().containers.is_empty());
    let observed = fixture.bench.observed("shop-web-0");
    assert!(observed.is_none_or(|observed| observed.failures == 0 && observed.state == ReplicaState::Pending));

    *key.0.lock().unwrap() = Some(Arc::new(testing::deployment("shop", [("web", clear)])));
    fixture.running().await;
    let labels: Vec<_> = fixture.engine.state().containers.values().map(|c| c.labels["note"].clone()).collect();
    assert_eq!(labels, ["written by a user"]);
}
