//! Tests the runtime against the fake engine with paused time, and against a real Docker daemon. This file defines the
//! fixture.

mod anonymous_data;
mod cleanup;
mod commands;
mod compose_up;
mod conversions;
mod copies;
mod data;
mod docker;
mod exclusive;
mod failure_history;
mod foreign;
mod freezes;
mod helpers;
mod histories;
mod host_access;
mod interrupted_tasks;
mod node_recovery;
mod node_state;
mod pins;
mod probes;
mod pulls;
mod replaced;
mod replicas;
mod replication;
mod reports;
mod requests;
mod restored_node;
mod routing;
mod run_data;
mod shared_networks;
mod shutdown;
mod stored_logs;
mod verification;
mod write_locks;

use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use jaco_state::MemoryStore;
use jaco_types::{ErrorCode, ExclusiveSlot, NodeState, NodeStatus, ReplicaState, label};

use super::*;
use crate::engine::fake::{FakeEngine, PullBehavior};
use crate::engine::{EngineContainers, EngineVolumes, Health, NewContainer};
use crate::testing::{self, Bench, NODE, TokioClock};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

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
        self.bench.until("shop-web-0", WAIT_TIMEOUT, |observed| observed.is_some_and(&condition)).await;
    }

    async fn running(&self) {
        self.until(|observed| observed.state == ReplicaState::Running && observed.outgoing.is_none()).await;
    }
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
