//! Tests that exclusive replicas run only with a lease, a slot and a guard.

use std::collections::BTreeMap;
use std::sync::Mutex;

use futures_util::FutureExt;
use jaco_state::{Clock, ProposeError, Transaction, View};
use jaco_testkit::{AsStore, StoreWrapper};
use jaco_types::{NodeOperation, NodeOperationKind, ReplicaId};

use super::*;
use crate::lease::{Exclusive, Guard, GuardOrders, Lease, LeaseHandle};

/// A guard that stores its orders, and rejects new ones while it is `absent`.
#[derive(Default)]
struct FakeGuard {
    orders: Mutex<GuardOrders>,
    writes: AtomicU64,
    absent: AtomicBool,
}

impl Guard for FakeGuard {
    fn orders(&self) -> GuardOrders {
        self.orders.lock().unwrap().clone()
    }

    fn set_orders(&self, orders: &GuardOrders) -> Result<(), String> {
        if self.absent.load(Ordering::Relaxed) {
            return Err("it is gone".to_owned());
        }
        self.writes.fetch_add(1, Ordering::Relaxed);
        *self.orders.lock().unwrap() = orders.clone();
        Ok(())
    }
}

/// The cluster's response to a linearizable read. It does not affect this node's local view.
#[derive(Clone)]
enum Response {
    /// This node's local view.
    Same,
    /// A different, newer view.
    View(View),
    /// An error.
    Rejected(ProposeError),
    /// No response.
    Never,
}

/// The store of a node that may lag behind its cluster.
struct LaggingStore {
    local: Arc<MemoryStore>,
    response: Mutex<Response>,
    reads: AtomicU64,
}

impl StoreWrapper for LaggingStore {
    fn inner(&self) -> &dyn Store {
        &*self.local
    }

    fn linearizable_view(&self) -> jaco_state::BoxFuture<'_, Result<View, ProposeError>> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        match self.response.lock().unwrap().clone() {
            Response::Same => self.local.linearizable_view(),
            Response::View(view) => std::future::ready(Ok(view)).boxed(),
            Response::Rejected(error) => std::future::ready(Err(error)).boxed(),
            Response::Never => std::future::pending().boxed(),
        }
    }
}

/// A runtime with the components that exclusive replicas need.
struct ExclusiveFixture {
    store: Arc<AsStore<LaggingStore>>,
    fixture: Fixture,
    guard: Arc<FakeGuard>,
    lease: LeaseHandle,
    clock: Arc<TokioClock>,
}

impl ExclusiveFixture {
    fn new() -> Self {
        ExclusiveFixture::with_guard(Arc::default())
    }

    fn with_guard(guard: Arc<FakeGuard>) -> Self {
        let clock = TokioClock::start();
        let bench = Bench::new(clock.clone(), "c1", "10.244.0.0/16");
        let engine = FakeEngine::new(clock.clone());
        engine.state().images.push("image".to_owned());
        let response = Mutex::new(Response::Same);
        let store = Arc::new(AsStore(LaggingStore { local: bench.store.clone(), response, reads: AtomicU64::new(0) }));
        let lease = LeaseHandle::default();
        let exclusive = Exclusive { lease: lease.clone(), clock: clock.clone(), guard: guard.clone() };
        let options = Options {
            clock: clock.clone(),
            exclusive: Some(exclusive),
            ..Options::for_test(engine.clone(), store.clone(), NODE)
        };
        let runtime = Arc::new(Runtime::new(options));
        let mut fixture = Fixture { bench, engine, runtime, stop: CancellationToken::new(), tasks: Default::default() };
        fixture.run();
        ExclusiveFixture { store, fixture, guard, lease, clock }
    }

    fn want(&self) {
        let service = jaco_types::ServiceSpec { exclusive: true, ..testing::service("image") };
        let desired = testing::desired("shop", "web", &service);
        self.fixture.bench.want(testing::deployment("shop", [("web", service)]), 1, vec![desired]);
    }

    fn give_slot(&self, epoch: u64) {
        let mut transaction = jaco_state::Transaction::new("test");
        let replica = ReplicaId::new("shop-web-0").unwrap();
        transaction.put(ExclusiveSlot { replica, owner: NODE, epoch, stop_within: None, released: false });
        self.fixture.bench.store.commit(transaction).unwrap();
    }

    fn renew_lease(&self, seconds: u64) {
        let until = self.clock.monotonic() + Duration::from_secs(seconds);
        self.lease.renew(Lease { expires_at: until, stop_within: Duration::from_secs(10) });
    }

    fn up(&self) -> Vec<String> {
        let state = self.fixture.engine.state();
        state.containers.values().filter(|container| container.is_up()).map(|found| found.id.clone()).collect()
    }

    async fn until_up(&self, count: usize) {
        let end = tokio::time::Instant::now() + WAIT_TIMEOUT;
        while self.up().len() != count {
            assert!(tokio::time::Instant::now() < end, "not {count} up: {:?}", self.fixture.engine.state().calls);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_exclusive_replica_runs_while_its_lease_is_renewed_and_its_guard_knows_it() {
    let setup = ExclusiveFixture::new();
    setup.want();
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(setup.fixture.engine.state().containers.is_empty(), "neither slot nor lease");
    setup.give_slot(3);
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(setup.fixture.engine.state().containers.is_empty(), "no lease yet, as after a boot");
    for _ in 0..30 {
        setup.renew_lease(6);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let up = setup.up();
    assert_eq!(up.len(), 1);
    assert_eq!(setup.guard.orders().containers.into_keys().collect::<Vec<_>>(), up);
    assert_eq!(setup.guard.orders().lease, setup.lease.get());
    let until = setup.lease.get().unwrap().expires_at;
    tokio::time::sleep(until - setup.clock.monotonic() + Duration::from_millis(50)).await;
    setup.until_up(0).await;
    assert!(setup.clock.monotonic() < until + Duration::from_millis(200), "at once");
    let calls = setup.fixture.engine.state().calls.clone();
    assert_eq!(calls.last().map(String::as_str), Some("stop shop-web-0 9"), "its grace cut to what is left");
    let slot = setup.fixture.bench.store.view().get::<ExclusiveSlot>("shop-web-0").cloned().unwrap();
    assert!(!slot.released, "it is wanted here still");
    setup.renew_lease(60);
    setup.until_up(1).await;
    assert_eq!(setup.up(), up, "nobody else had it");
}

#[tokio::test(start_paused = true)]
async fn without_a_guard_no_exclusive_replica_starts_and_the_status_reports_why() {
    let setup = ExclusiveFixture::new();
    setup.guard.absent.store(true, Ordering::Relaxed);
    setup.want();
    setup.give_slot(3);
    setup.renew_lease(600);
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert!(setup.up().is_empty());
    let observed = setup.fixture.bench.observed("shop-web-0").unwrap();
    assert_eq!(observed.state, jaco_types::ReplicaState::Pending);
    assert_eq!(
        observed.message.as_deref(),
        Some("`jacod guard`, the watchdog for `exclusive: true` services, is unavailable on the node: it is gone")
    );
    setup.guard.absent.store(false, Ordering::Relaxed);
    setup.until_up(1).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(setup.fixture.bench.observed("shop-web-0").unwrap().message, None);
}

#[tokio::test(start_paused = true)]
async fn a_stop_by_the_guard_is_no_failure_of_the_replica() {
    let setup = ExclusiveFixture::new();
    setup.want();
    setup.give_slot(3);
    for _ in 0..4 {
        setup.renew_lease(10);
        setup.until_up(1).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        let until = setup.lease.get().unwrap().expires_at;
        tokio::time::sleep(until - setup.clock.monotonic()).await;
        setup.fixture.engine.exit("shop-web-0", 137);
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert!(setup.up().is_empty());
    }
    assert_eq!(setup.fixture.bench.observed("shop-web-0").unwrap().failures, 0);
}

/// Returns a view of the cluster with this slot, which this node has not applied yet.
fn cluster_with(slot: Option<ExclusiveSlot>) -> View {
    let store = MemoryStore::new(TokioClock::start());
    let mut transaction = Transaction::new("test");
    transaction.put(testing::cluster("c1", "10.244.0.0/16"));
    if let Some(slot) = slot {
        transaction.put(slot);
    }
    store.commit(transaction).unwrap();
    store.view()
}

/// The local view shows that this node owns the slot, but the cluster has since changed it.
#[tokio::test(start_paused = true)]
async fn no_exclusive_replica_starts_based_on_a_stale_view() {
    let replica = ReplicaId::new("shop-web-0").unwrap();
    let held = ExclusiveSlot { replica, owner: NODE, epoch: 3, stop_within: None, released: false };
    let short = Some(Duration::from_secs(2));
    let responses = [
        ("another owner", Response::View(cluster_with(Some(ExclusiveSlot { owner: NodeId(99), ..held.clone() })))),
        ("another epoch", Response::View(cluster_with(Some(ExclusiveSlot { epoch: 4, ..held.clone() })))),
        ("released", Response::View(cluster_with(Some(ExclusiveSlot { released: true, ..held.clone() })))),
        ("less time to stop", Response::View(cluster_with(Some(ExclusiveSlot { stop_within: short, ..held })))),
        ("no slot", Response::View(cluster_with(None))),
        ("no leader", Response::Rejected(ProposeError::NoLeader)),
        ("no answer", Response::Never),
    ];
    for (what, response) in responses {
        let setup = ExclusiveFixture::new();
        setup.want();
        setup.renew_lease(3_600);
        // Exclude the read that the control loop makes at startup.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let before = setup.store.reads.load(Ordering::Relaxed);
        *setup.store.response.lock().unwrap() = response;
        setup.give_slot(3);
        tokio::time::sleep(Duration::from_secs(20)).await;
        assert_eq!(setup.fixture.engine.state().containers.len(), 1, "{what}: it is made");
        let calls = setup.fixture.engine.state().calls.clone();
        assert!(!calls.iter().any(|call| call.starts_with("start")), "{what}: {calls:?}");
        let reads = setup.store.reads.load(Ordering::Relaxed) - before;
        assert!((2..=20).contains(&reads), "{what}: it is asked again, and not too often: {reads}");
        let observed = setup.fixture.bench.observed("shop-web-0").unwrap();
        assert_eq!((observed.failures, observed.code), (0, None), "{what}: that is no failure of the replica");
        *setup.store.response.lock().unwrap() = Response::Same;
        setup.until_up(1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_exclusive_replica_starts_when_the_lease_expires_during_the_read() {
    let setup = ExclusiveFixture::new();
    setup.want();
    tokio::time::sleep(Duration::from_secs(1)).await;
    *setup.store.response.lock().unwrap() = Response::Never;
    setup.renew_lease(3);
    setup.give_slot(3);
    tokio::time::sleep(Duration::from_millis(2_500)).await;
    *setup.store.response.lock().unwrap() = Response::Same;
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert!(setup.up().is_empty());
    assert!(!setup.fixture.engine.state().calls.iter().any(|call| call.starts_with("start")));
}

#[tokio::test(start_paused = true)]
async fn a_restart_also_needs_confirmation_from_the_cluster() {
    let setup = ExclusiveFixture::new();
    setup.want();
    setup.give_slot(3);
    setup.renew_lease(3_600);
    setup.until_up(1).await;
    tokio::time::sleep(Duration::from_secs(20)).await;
    *setup.store.response.lock().unwrap() = Response::Rejected(ProposeError::QuorumLost);
    setup.fixture.engine.exit("shop-web-0", 1);
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert!(setup.up().is_empty());
    *setup.store.response.lock().unwrap() = Response::Same;
    setup.until_up(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_restarted_daemon_takes_over_the_lease_that_its_guard_has() {
    let guard = Arc::new(FakeGuard::default());
    let clock = Duration::from_secs(30);
    let id = "f".repeat(64);
    let lease = Lease { expires_at: clock, stop_within: Duration::from_secs(10) };
    *guard.orders.lock().unwrap() =
        GuardOrders { lease: Some(lease), containers: BTreeMap::from([(id.clone(), Duration::from_secs(10))]) };
    let setup = ExclusiveFixture::with_guard(guard);
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(setup.lease.get(), Some(lease));
    setup.want();
    setup.give_slot(3);
    setup.until_up(1).await;
    assert!(!setup.guard.orders().containers.contains_key(&id), "the full look has shown that it is not there");
}

#[tokio::test(start_paused = true)]
async fn a_node_without_exclusive_replicas_gives_its_guard_no_orders() {
    let setup = ExclusiveFixture::new();
    setup.fixture.want("image", 1);
    setup.fixture.running().await;
    for _ in 0..60 {
        setup.renew_lease(6);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(setup.guard.writes.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn a_node_that_returns_during_its_drain_continues_it_until_it_ends() {
    for (timed_out, expected) in [(false, NodeState::Draining), (true, NodeState::DrainTimeout)] {
        let store = MemoryStore::new(TokioClock::start());
        let mut transaction = jaco_state::Transaction::new("test");
        transaction.put(NodeStatus {
            id: NODE,
            state: NodeState::Joining,
            details: Default::default(),
            short_silences: Default::default(),
        });
        transaction.put(NodeOperation {
            node: NODE,
            kind: NodeOperationKind::Drain,
            force: false,
            requested_by: "local".to_owned(),
            requested_at_ms: 1,
            replicas: Vec::new(),
            migrated: Vec::new(),
            dropped: Vec::new(),
            timed_out,
            is_reboot: false,
        });
        store.commit(transaction).unwrap();
        let change = report::node_status(&store.view(), NODE, Ok(()), &Default::default(), true).unwrap();
        store.commit(change).unwrap();
        let view = store.view();
        assert_eq!(view.get::<NodeStatus>(&NODE.to_string()).unwrap().state, expected);
        let record = view.get::<jaco_types::NodeSchedulability>(&NODE.to_string()).unwrap();
        assert!(!record.schedulable);
        assert!(report::node_status(&view, NODE, Ok(()), &Default::default(), true).is_none());

        // The leader ends the drain, based on a view in which the node was still joining.
        let mut transaction = jaco_state::Transaction::new("test");
        transaction.delete::<NodeOperation>(NODE.to_string());
        store.commit(transaction).unwrap();
        store.commit(report::node_status(&store.view(), NODE, Ok(()), &Default::default(), true).unwrap()).unwrap();
        assert_eq!(store.view().get::<NodeStatus>(&NODE.to_string()).unwrap().state, NodeState::Ready);
    }
}
