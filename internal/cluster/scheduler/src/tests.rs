//! Tests the scheduler with real transactions.
//!
//! Plans are committed to a [`MemoryStore`], and [`World`] simulates the nodes.

mod affinity;
mod anonymous;
mod anonymous_histories;
mod awaited;
mod compose_up;
mod copies;
mod data;
mod dependencies;
mod deployment_updates;
mod error_messages;
mod error_rate;
mod events;
mod evictions;
mod exclusive;
mod histories;
mod host_access;
mod host_paths;
mod intents;
mod jobs;
mod moves;
mod nodes;
mod one_shots;
mod path_histories;
mod pins;
mod placeholders;
mod placement;
mod previews;
mod projects;
mod property;
mod reasons;
mod removed_hosts;
mod replicas;
mod replication;
mod rolling;
mod rollouts;
mod sandboxes;
mod scale;
mod scaling;
mod standbys;
mod status;
mod workers;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use jaco_state::{Clock, Commit, MemoryStore, ProposeError, Store, Transaction, View};
use jaco_testkit::{cluster_meta, deployment_name as deployment, ready_node, replica_observed, service_name};
pub(crate) use jaco_testkit::{deployment_spec as spec, hostname as host};
use jaco_types::*;

use crate::intent::{self, Applied, ApplyRequest};
use crate::{Facts, Plan, Planner, plan};

/// Returns the property test configuration. `make soak` runs all cases, and `make test` runs a third. Each commit gets
/// different cases.
pub(crate) fn property_config(all_cases: u32) -> proptest::test_runner::Config {
    let is_soak = std::env::var_os("JACO_SOAK").is_some_and(|value| !value.is_empty());
    let cases = if is_soak { all_cases } else { all_cases / 3 };
    proptest::test_runner::Config { cases, failure_persistence: None, ..Default::default() }
}

const TERM: u64 = 1;

/// A clock that advances by a millisecond each time it is read.
#[derive(Debug, Default)]
struct CountingClock(AtomicU64);

impl Clock for CountingClock {
    fn now_ms(&self) -> u64 {
        1_000_000 + self.0.fetch_add(1, Ordering::Relaxed)
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.now_ms())
    }
}

pub(crate) fn node_id(name: &str) -> NodeId {
    let fold = |sum: u64, byte: u8| sum.wrapping_mul(131).wrapping_add(u64::from(byte));
    NodeId(name.bytes().fold(7, fold))
}

/// Returns a stateless service with a plain image. It joins no network, so it does not need to be co-located with
/// another service.
pub(crate) fn service(replicas: u32) -> ServiceSpec {
    let mut service = jaco_testkit::service("web:1", replicas);
    service.container.networks.clear();
    service
}

fn with_image(mut service: ServiceSpec, image: &str) -> ServiceSpec {
    service.container.image = image.to_owned();
    service
}

pub(crate) fn with_placement(mut service: ServiceSpec, placement: Placement) -> ServiceSpec {
    service.placement = placement;
    service
}

pub(crate) fn with_volume(mut service: ServiceSpec) -> ServiceSpec {
    service.container.mounts.push(Mount::Volume {
        source: VolumeName::new("data").unwrap(),
        target: "/data".to_owned(),
        read_only: false,
        nocopy: false,
        subpath: None,
    });
    service
}

fn with_dependency(mut service: ServiceSpec, on: &str, condition: DependencyCondition, required: bool) -> ServiceSpec {
    service.depends_on.insert(service_name(on), Dependency { required, ..Dependency::on(condition) });
    service
}

fn with_port(service: ServiceSpec) -> ServiceSpec {
    ServiceSpec {
        ports: vec![PublishedPort {
            protocol: Protocol::Tcp,
            host_port: 8080,
            target: 80,
            binding: Default::default(),
        }],
        ..service
    }
}

pub(crate) fn hosts(names: &[&str]) -> Placement {
    Placement::Hosts(names.iter().map(|name| host(name)).collect())
}

/// A cluster whose nodes are controlled by the test.
pub(crate) struct World {
    store: MemoryStore,
    clock: Arc<CountingClock>,
    /// An incremental planner, whose result must match that of a planner without cached state.
    planner: RefCell<Planner>,
    facts: RefCell<Facts>,
}

impl World {
    /// Creates a cluster at the first feature level with these nodes, all ready.
    pub(crate) fn new(nodes: &[&str]) -> Self {
        let clock = Arc::new(CountingClock::default());
        let world = World {
            store: MemoryStore::new(clock.clone()),
            clock,
            planner: RefCell::default(),
            facts: RefCell::default(),
        };
        for (number, name) in nodes.iter().enumerate() {
            if number == 0 {
                let init = intent::init(&world.view(), cluster_meta(), node(name), "local").unwrap();
                world.commit(init).unwrap();
            }
            world.add_node(name);
        }
        world
    }

    /// Returns an independent copy of the cluster.
    fn fork(&self) -> World {
        let store = MemoryStore::with_state(self.clock.clone(), self.view().into(), Default::default());
        World { store, clock: self.clock.clone(), planner: RefCell::default(), facts: self.facts.clone() }
    }

    /// Creates a cluster at the newest feature level.
    pub(crate) fn current(nodes: &[&str]) -> Self {
        let world = World::new(nodes);
        world.put(ClusterMeta { feature_level: ClusterMeta::DIVERGENCE_LEVEL, ..cluster_meta() });
        world.facts.borrow_mut().wall_ms = world.view().now_ms();
        world
    }

    pub(crate) fn put(&self, record: impl Stored) {
        let mut transaction = Transaction::new("test");
        transaction.put(record);
        self.commit(transaction).unwrap();
    }

    fn set_resources(&self, name: &str, amounts: &[(&str, u64)]) {
        self.put(Node {
            resources: amounts.iter().map(|(name, amount)| ((*name).to_owned(), *amount)).collect(),
            ..node(name)
        });
    }

    fn report_ready(&self, name: &str) {
        let id = node_id(name);
        self.put(NodeStatus {
            state: NodeState::Ready,
            ..self.view().get::<NodeStatus>(&id.to_string()).unwrap().clone()
        });
        self.put(NodeSchedulability { id, schedulable: true });
    }

    /// Changes the deployment `shop` as `jaco scale` or `jaco restart` does.
    fn change(&self, change: &intent::ServiceChange) {
        let skipped = self.deployment("shop").outcomes.skipped;
        let spec = change.apply_to(self.view().active_spec(&deployment("shop")).unwrap(), &skipped, 100).unwrap();
        self.commit(
            intent::apply(&self.view(), &ApplyRequest { kind: change.kind(), ..World::request(spec) })
                .unwrap()
                .transaction,
        )
        .unwrap();
    }

    /// Advances all clocks, and plans.
    fn wait(&self, seconds: u64) {
        self.clock.0.fetch_add(seconds * 1000, Ordering::Relaxed);
        self.facts.borrow_mut().now += Duration::from_secs(seconds);
        self.facts.borrow_mut().wall_ms += seconds * 1000;
        self.plan_all();
    }

    /// Plans until the leader can make no more progress on its own.
    fn plan_all(&self) {
        assert!((0..20).any(|_| !self.plan_once()), "the planner does not come to an end");
    }

    fn observe_verification(&self, id: &str, state: ReplicaState, trial: VerificationState) {
        self.put(ReplicaObserved { trial: Some(trial), ..observation(&self.replica(id), state, None) });
    }

    /// Fails a replica's health verification, and plans.
    fn fail(&self, id: &str) {
        self.plan_all();
        self.observe_verification(id, ReplicaState::Failed, VerificationState::Failed);
        self.plan_all();
    }

    /// Returns the reason of each audit event of this type.
    fn audited(&self, event: &str) -> Vec<String> {
        self.view()
            .audit()
            .filter(|record| record.event == event)
            .map(|record| record.payload.get("reason").cloned().unwrap_or_default())
            .collect()
    }

    pub(crate) fn view(&self) -> View {
        self.store.view()
    }

    pub(crate) fn commit(&self, transaction: Transaction) -> Result<Commit, ProposeError> {
        self.store.commit(transaction)
    }

    fn add_node(&self, name: &str) {
        let mut transaction = Transaction::new("test");
        ready_node(node_id(name).0, name).put_into(&mut transaction);
        self.commit(transaction).unwrap();
    }

    pub(crate) fn set_node(&self, name: &str, state: NodeState) {
        let mut transaction = Transaction::new("test");
        transaction.put(NodeStatus {
            id: node_id(name),
            state,
            details: BTreeMap::new(),
            short_silences: Default::default(),
        });
        self.commit(transaction).unwrap();
    }

    fn remove_node(&self, name: &str) {
        let mut transaction = Transaction::new("test");
        let key = node_id(name).to_string();
        transaction.delete::<Node>(key.as_str()).delete::<NodeStatus>(key.as_str());
        transaction.delete::<NodeSchedulability>(key.as_str());
        transaction.put(Tombstone {
            node: node_id(name),
            hostname: host(name),
            public_keys: Vec::new(),
            removed_at_ms: 1,
        });
        self.commit(transaction).unwrap();
    }

    fn request(spec: DeploymentSpec) -> ApplyRequest {
        ApplyRequest {
            spec: Arc::new(spec),
            jaco_yaml: "deployment: test".to_owned(),
            compose_yaml: "services: {}".to_owned(),
            requester: Requester::local(),
            now_ms: 5,
            kind: RevisionKind::Apply,
            nodes_without_data: [node_id("a"), node_id("b")].into(),
            replication_support: Default::default(),
        }
    }

    fn try_apply(&self, spec: DeploymentSpec) -> Result<Applied, UserError> {
        let applied = intent::apply(&self.view(), &World::request(spec))?;
        self.commit(applied.transaction.clone()).unwrap();
        Ok(applied)
    }

    pub(crate) fn apply(&self, spec: DeploymentSpec) -> u64 {
        self.try_apply(spec).unwrap().revision
    }

    fn plan(&self) -> Plan {
        let view = self.view();
        let facts = self.facts.borrow();
        let planned = plan(&view, TERM, &facts);
        assert_eq!(self.planner.borrow_mut().plan_with(&view, TERM, &facts), planned);
        planned
    }

    /// Plans once and commits the plan. Returns whether there was anything to do.
    pub(crate) fn plan_once(&self) -> bool {
        let plan = self.plan();
        let any = !plan.transactions.is_empty();
        for transaction in plan.transactions {
            assert!(!transaction.is_empty(), "an empty transaction");
            self.commit(transaction).unwrap();
        }
        any
    }

    /// Reports a state for a replica as its node would, for its current generation and attempt.
    fn observe(&self, id: &str, state: ReplicaState, code: Option<ErrorCode>) {
        let view = self.view();
        let desired = view.get::<ReplicaDesired>(id).unwrap_or_else(|| panic!("no replica {id}"));
        let mut transaction = Transaction::new("node");
        transaction.put(observation(desired, state, code));
        self.commit(transaction).unwrap();
    }

    fn is_alive(view: &View, node: NodeId) -> bool {
        view.get::<NodeStatus>(&node.to_string()).is_some_and(|status| match status.state {
            NodeState::Down | NodeState::Unreachable => false,
            NodeState::Joining
            | NodeState::Ready
            | NodeState::IsolationUnavailable
            | NodeState::DrainTimeout
            | NodeState::Draining => true,
        })
    }

    /// Stops the replicas that live nodes must no longer run, and releases their slots. Returns whether there was
    /// anything to do.
    fn stop_all(&self) -> bool {
        let view = self.view();
        let is_desired = |id: &ReplicaId, node: NodeId| {
            view.get::<ReplicaDesired>(id.as_str()).is_some_and(|desired| desired.node == node)
        };
        let mut transaction = Transaction::new("node");
        let observed = view.list::<ReplicaObserved>();
        let is_over = |observed: &&ReplicaObserved| {
            !is_desired(&observed.id, observed.node) && World::is_alive(&view, observed.node)
        };
        for observed in observed.filter(is_over) {
            transaction.delete::<ReplicaObserved>(observed.id.as_str());
        }
        let slots = view.list::<ExclusiveSlot>().filter(|slot| !slot.released);
        for slot in slots.filter(|slot| !is_desired(&slot.replica, slot.owner) && World::is_alive(&view, slot.owner)) {
            transaction.put(ExclusiveSlot { released: true, ..slot.clone() });
        }
        let any = !transaction.is_empty();
        if any {
            self.commit(transaction).unwrap();
        }
        any
    }

    /// Calls [`World::stop_all`], then starts every replica that may start and stops finished job runs, on live nodes.
    /// Returns whether there was anything to do.
    pub(crate) fn start_all(&self) -> bool {
        let stopped = self.stop_all();
        let view = self.view();
        let mut started = Vec::new();
        for desired in view.list::<ReplicaDesired>().filter(|desired| World::is_alive(&view, desired.node)) {
            let observed = view.get::<ReplicaObserved>(desired.id.as_str());
            let current =
                observed.filter(|observed| observed.generation == desired.generation && observed.node == desired.node);
            let runs = current.is_some_and(|observed| observed.state == ReplicaState::Running);
            let is_completed = current.is_some_and(|observed| observed.state == ReplicaState::Completed);
            if desired.role == ReplicaRole::EndedRun {
                if !current
                    .is_some_and(|observed| matches!(observed.state, ReplicaState::Completed | ReplicaState::Stopped))
                {
                    started.push(observation(desired, ReplicaState::Stopped, None));
                }
            } else if !runs && !is_completed && desired.waiting_on.is_empty() {
                started.push(observation(desired, ReplicaState::Running, None));
            }
        }
        for chunk in started.chunks(500) {
            let mut transaction = Transaction::new("node");
            for observed in chunk {
                transaction.put(observed.clone());
            }
            self.commit(transaction).unwrap();
        }
        stopped || !started.is_empty()
    }

    /// Plans and starts replicas until nothing changes.
    pub(crate) fn settle(&self) {
        for _ in 0..200 {
            let planned = self.plan_once();
            let started = self.start_all();
            if !planned && !started {
                return;
            }
        }
        panic!("no fixpoint after 200 passes");
    }

    fn replica(&self, id: &str) -> ReplicaDesired {
        self.view().get::<ReplicaDesired>(id).cloned().unwrap_or_else(|| panic!("no replica {id}"))
    }

    pub(crate) fn replicas(&self, deployment: &str) -> Vec<ReplicaDesired> {
        self.view()
            .list::<ReplicaDesired>()
            .filter(|replica| replica.deployment.as_str() == deployment)
            .cloned()
            .collect()
    }

    fn ids(&self, deployment: &str) -> Vec<String> {
        self.replicas(deployment).into_iter().map(|replica| replica.id.to_string()).collect()
    }

    /// Returns a deployment's replica count on each host that has any.
    fn spread(&self, deployment: &str) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for replica in self.replicas(deployment) {
            *counts.entry(replica.hostname.to_string()).or_insert(0) += 1;
        }
        counts
    }

    fn deployment(&self, name: &str) -> Deployment {
        self.view().get::<Deployment>(name).cloned().unwrap_or_else(|| panic!("no deployment {name}"))
    }

    fn reason(&self, name: &str) -> Option<String> {
        self.deployment(name).status_details.get("reason").cloned()
    }
}

pub(crate) fn node(name: &str) -> Node {
    ready_node(node_id(name).0, name).node
}

fn observation(desired: &ReplicaDesired, state: ReplicaState, code: Option<ErrorCode>) -> ReplicaObserved {
    ReplicaObserved { code, ..replica_observed(desired, state) }
}
