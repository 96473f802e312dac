//! Tests the planner with one replica on a simulated engine.

mod changes;
mod completion;
mod convergence;
mod exclusive;
mod failures;

use std::collections::BTreeMap;

use jaco_state::{Store, Transaction, View};
use jaco_types::{ErrorCode, ExclusiveSlot, NodeId, ReplicaDesired, ReplicaState, ServiceSpec, label};

use super::*;
use crate::engine::Health;
use crate::lease::{ExclusivePermits, Lease};
use crate::now::Now;
use crate::testing::{self, Bench, NODE, TokioClock};

const NETWORK: &str = "jaco_shop__default";

/// One replica on a simulated engine. Steps execute immediately, and observations are committed after every pass.
struct Sim {
    now: Now,
    wanted: Option<(ReplicaDesired, ServiceSpec)>,
    containers: BTreeMap<String, Container>,
    memory: BTreeMap<ReplicaId, ReplicaMemory>,
    committed: Option<ReplicaObserved>,
    caught_up: bool,
    watched: bool,
    engine_since_ms: u64,
    pulls_fail: bool,
    health: bool,
    next: u64,
    log: Vec<String>,
    lease: Option<Lease>,
    /// The epoch of the replica's exclusive slot, if this node owns it.
    epoch: Option<u64>,
    guarded: bool,
    /// Whether the deployment's `db` service runs on another node.
    db_runs: bool,
    /// The anonymous volumes of newly created containers.
    volumes: BTreeMap<String, String>,
    /// Containers that are being removed.
    retiring: BTreeSet<String>,
    /// Volumes that are being copied.
    locked_volumes: BTreeSet<String>,
}

fn id() -> ReplicaId {
    ReplicaId::new("shop-web-0").unwrap()
}

impl Sim {
    fn new() -> Self {
        let service = testing::service("image:1");
        Sim {
            now: Now { wall_ms: 1_800_000_000_000, mono_ms: 0 },
            wanted: Some((testing::desired("shop", "web", &service), service)),
            containers: BTreeMap::new(),
            memory: BTreeMap::new(),
            committed: None,
            caught_up: true,
            watched: true,
            engine_since_ms: 0,
            pulls_fail: false,
            health: false,
            next: 0,
            log: Vec::new(),
            lease: None,
            epoch: None,
            guarded: false,
            db_runs: false,
            volumes: BTreeMap::new(),
            retiring: BTreeSet::new(),
            locked_volumes: BTreeSet::new(),
        }
    }

    fn advance(&mut self, ms: u64) {
        self.now.wall_ms += ms;
        self.now.mono_ms += ms;
    }

    fn memory(&mut self) -> &mut ReplicaMemory {
        self.memory.entry(id()).or_default()
    }

    fn running(&self) -> Vec<&Container> {
        self.containers.values().filter(|container| container.is_up()).collect()
    }

    fn change_spec(&mut self, image: &str, order: ReplaceOrder) {
        let (desired, service) = self.wanted.as_mut().unwrap();
        service.container.image = image.to_owned();
        if desired.spec_hash != service.hash() {
            desired.generation += 1;
        }
        desired.spec_hash = service.hash();
        desired.order = order;
        desired.attempt += 1;
    }

    fn exit(&mut self, code: i64) {
        let now = self.now.wall_ms;
        for container in self.containers.values_mut().filter(|c| c.is_up() && !c.name.ends_with(OLD_SUFFIX)) {
            container.state = ProcessState::Exited;
            container.exit_code = code;
            container.finished_at_ms = Some(now);
        }
    }

    /// Returns a view of the cluster state with the current records.
    fn view(&self) -> View {
        let bench = Bench::new(TokioClock::start(), "c1", "10.244.0.0/16");
        if let Some((desired, service)) = &self.wanted {
            bench.want(testing::deployment("shop", [("web", service.clone())]), 1, vec![desired.clone()]);
        }
        let mut transaction = Transaction::new("test");
        if let Some(observed) = &self.committed {
            transaction.put(observed.clone());
        }
        if self.db_runs {
            let db = ReplicaDesired { node: NodeId(8), ..testing::desired("shop", "db", &testing::service("db")) };
            transaction.put(jaco_testkit::replica_observed(&db, ReplicaState::Running));
        }
        if let Some(epoch) = self.epoch {
            let slot = ExclusiveSlot { replica: id(), owner: NODE, epoch, stop_within: None, released: false };
            transaction.put(slot);
        }
        bench.store.commit(transaction).unwrap();
        bench.store.view()
    }

    fn with_world<T>(&mut self, work: impl FnOnce(&World<'_>) -> T) -> T {
        let view = self.view();
        let boot = Duration::from_millis(self.now.mono_ms);
        let facts = Facts {
            now: self.now,
            caught_up: self.caught_up,
            was_watched: std::mem::replace(&mut self.watched, true),
            is_reporting: false,
            permits: &ExclusivePermits::new(&view, NODE, self.lease, self.now, boot, self.guarded),
            containers: &self.containers,
            signals: &Signals::default(),
            busy: &BTreeSet::new(),
            retiring: &self.retiring,
            locked_volumes: &self.locked_volumes,
            frozen: &BTreeSet::new(),
            engine_since_ms: self.engine_since_ms,
            shutdown_since_ms: None,
            default_monitor: std::time::Duration::from_secs(10),
        };
        work(&World::new(&NodeRecords::read(&view, NODE), facts, &mut self.memory))
    }

    /// Plans, commits the observation and executes the step. Returns the monotonic time of the next pass, or `None` if
    /// nothing is left to do.
    fn pass(&mut self) -> Option<u64> {
        let (plan, observed) = self.with_world(|world| (plan(world), observe(world, &id())));
        self.committed = observed;
        let now = self.now.mono_ms;
        match plan.steps.into_iter().next() {
            Some((_, step)) => {
                self.apply(&step);
                self.check();
                Some(now)
            }
            None => plan.wake_at,
        }
    }

    fn settle(&mut self) {
        for _ in 0..500 {
            match self.pass() {
                Some(at) => self.advance(at.saturating_sub(self.now.mono_ms)),
                None => return,
            }
        }
        panic!("it does not come to rest: {:#?}", self.log);
    }

    fn apply(&mut self, step: &Step) {
        self.log.push(format!("{step:?}"));
        let now = self.now;
        self.memory().step_started(step, now);
        match step {
            Step::Withdraw { .. } => return,
            Step::Pull if self.pulls_fail => {
                let problem = Problem {
                    state: ReplicaState::Pending,
                    code: ErrorCode::ImagePullFailed,
                    message: "no".to_owned(),
                    details: BTreeMap::new(),
                };
                return self.memory().pull_failed(problem, now);
            }
            Step::Pull | Step::Examine { .. } => {}
            Step::Create => self.create(),
            Step::Rename { container, name } => {
                assert!(self.containers.values().all(|other| other.name != *name), "{name} is taken");
                self.containers.get_mut(container).unwrap().name.clone_from(name);
            }
            Step::Start { container, .. } => {
                let address = "10.0.0.2".parse().ok();
                let health = self.health.then_some(Health::Healthy);
                let started = self.containers.get_mut(container).unwrap();
                started.state = ProcessState::Running;
                started.started_at_ms = Some(now.wall_ms + 1);
                started.health = health;
                started.networks.insert(NETWORK.to_owned(), address);
            }
            Step::Halt { container, .. } | Step::Fence { container, .. } => {
                let halted = self.containers.get_mut(container).unwrap();
                halted.state = ProcessState::Exited;
                halted.finished_at_ms = Some(now.wall_ms);
            }
            Step::Retire { container, .. } => {
                let found = &self.containers[container];
                assert!(!found.is_up() || !is_routed(self.committed.as_ref(), found), "stopped while it gets traffic");
                self.containers.remove(container);
            }
        }
        self.memory().step_done(step);
    }

    fn create(&mut self) {
        let (desired, service) = self.wanted.as_ref().unwrap();
        let name = container_name(desired, service);
        assert!(self.containers.values().all(|other| other.name != name), "{name} is taken");
        self.next += 1;
        let mut labels =
            vec![(label::REPLICA_ID, desired.id.to_string()), (label::SPEC_HASH, desired.spec_hash.to_string())];
        let epoch = self.epoch.filter(|_| service.exclusive);
        labels.extend(epoch.map(|epoch| (label::EPOCH, epoch.to_string())));
        let container = Container {
            id: format!("c{}", self.next),
            name,
            labels: labels.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
            image: service.container.image.clone(),
            image_id: String::new(),
            created_at_ms: self.now.wall_ms,
            state: ProcessState::Created,
            health: None,
            last_health_at_ms: None,
            exit_code: 0,
            oom_killed: false,
            error: String::new(),
            started_at_ms: None,
            finished_at_ms: None,
            stop_grace: None,
            networks: BTreeMap::from([(NETWORK.to_owned(), None)]),
            network_namespace: String::new(),
            resolv_conf: None,
            namespace_peers: Vec::new(),
            sources: Default::default(),
            anonymous_volumes: self.volumes.clone(),
            has_volumes_from: false,
            has_log: true,
            unmounted_volumes: Default::default(),
            tty: false,
            health_output: String::new(),
            last_log: "no database".to_owned(),
            files: Default::default(),
        };
        self.containers.insert(container.id.clone(), container);
    }

    fn check(&self) {
        let plain = self.containers.values().filter(|container| !container.name.ends_with(OLD_SUFFIX)).count();
        assert!(plain <= 1, "two containers of one replica: {:#?}", self.log);
    }

    fn assert_done(&self) {
        match &self.wanted {
            None => assert!(self.containers.is_empty() && self.committed.is_none(), "{:#?}", self.log),
            Some((desired, _)) => {
                let running = self.running();
                assert_eq!(running.len(), 1, "{:#?}", self.log);
                assert_eq!(running[0].name, id().as_str());
                assert_eq!(running[0].label(label::SPEC_HASH), desired.spec_hash.as_str());
                assert_eq!(self.containers.len(), 1);
                let observed = self.committed.as_ref().unwrap();
                assert_eq!(observed.state, ReplicaState::Running, "{observed:#?} {:#?}", self.log);
                assert_eq!((observed.generation, observed.endpoints.len()), (desired.generation, 1));
                assert_eq!(observed.outgoing, None);
            }
        }
    }

    fn steps(&self) -> Vec<&str> {
        self.log.iter().map(|step| step.split([' ', '{']).next().unwrap()).collect()
    }

    fn state(&self) -> (ReplicaState, Option<ErrorCode>) {
        let observed = self.committed.as_ref().unwrap();
        (observed.state, observed.code)
    }
}
