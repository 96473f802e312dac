//! Simulates a host with its disk, clock, containers and guard, and runs the real daemon components on it.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::StreamExt;
use jaco_consensus::{Limits, MemorySequenceFile, MemorySnapshots, OpenError, Options, SelfCheck};
use jaco_controlplane::{
    ClusterWrites, DialError, LeaderLoops, Lease, NodeSample, Scheduling, SessionClient, SessionDialer, SessionEvents,
    SessionIdentity, SessionSource, SessionStream, SessionTable, SessionTableOptions,
};
use jaco_proto::v1;
use jaco_scheduler::LeaseTerms;
use jaco_state::{BoxFuture, Clock, Store};
use jaco_task::{LoopSpec, OnExit, Supervisor};
use jaco_testkit::{
    AsStore, INCARNATION, JumpingClock, SeededRandomness, SeededStore, VolatileLog, ready_node, target,
};
use jaco_types::{Hostname, Node, NodeId};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::agent::Agent;
use crate::certificates::{self, TlsTransport};
use crate::disk::{Daemon, HostDisk};
use crate::forged::WithoutTerms;
use crate::invariant::Failure;
use crate::random::Random;
use crate::sabotage::Sabotage;
use crate::world::{Member, World};

/// Fencing durations. They are shorter than in a real cluster, because a run is short.
pub(crate) const LEASE_TERMS: LeaseTerms = LeaseTerms { lease: Duration::from_secs(4), grace: Duration::from_secs(2) };
/// Sync duration of a disk that reports writes as durable too early. It is long, so that a power failure hits unsynced
/// writes.
const LYING_SYNC: std::ops::Range<Duration> = Duration::from_millis(100)..Duration::from_millis(400);
/// Maximum drift of a machine's clock, in parts per million. Any two clocks differ by less than the 1% that leases
/// allow.
const MAX_DRIFT_PPM: u32 = 4_500;
/// Interval between scheduler passes while nothing changes.
const SCHEDULING_INTERVAL: Duration = Duration::from_secs(2);

/// Interval at which a node writes a new sequence number to its disk. It is short, because a run is short.
const MARK_INTERVAL: Duration = Duration::from_secs(2);

/// How a daemon exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StopMode {
    /// Graceful shutdown: leadership is transferred, and everything is written to disk.
    Stopped,
    /// Killed: written data reaches the disk, and the containers and their guard keep running.
    Killed,
    /// Power failure: unsynced data and all containers are lost.
    PowerFailure,
}

/// The guard of a host's exclusive containers. It keeps running when the daemon exits.
#[derive(Default)]
pub(crate) struct Guard(Mutex<GuardState>);

#[derive(Default, Clone, Copy)]
struct GuardState {
    lease: Option<Lease>,
    /// Whether the lease was granted in a session of the current daemon.
    is_current: bool,
}

impl Guard {
    fn with<T>(&self, act: impl FnOnce(&mut GuardState) -> T) -> T {
        act(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Succeeds while exclusive containers may run. The error is the time within which they must be stopped.
    fn check_lease(&self, now: Duration) -> Result<(), Duration> {
        self.with(|guarded| match guarded.lease {
            Some(lease) if now < lease.until => Ok(()),
            Some(lease) => Err(lease.stop_within),
            None => Err(LEASE_TERMS.grace),
        })
    }

    /// Whether an exclusive container may be started, which requires a lease from a session of the current daemon.
    pub(crate) fn may_start(&self, now: Duration) -> bool {
        self.with(|guarded| guarded.is_current && guarded.lease.is_some_and(|lease| now < lease.until))
    }
}

/// A host that belongs to the cluster, or will join it.
pub(crate) struct Host {
    /// The node ID.
    pub(crate) id: NodeId,
    /// The host's ID in the simulated network. It equals the node ID, unless the host is a clone.
    machine: NodeId,
    /// The host's wall clock and boot-time clock.
    pub(crate) clock: Arc<JumpingClock>,
    /// The Raft log.
    pub(crate) log: Arc<VolatileLog>,
    snapshots: Arc<MemorySnapshots>,
    /// The sequence number on the host's disk.
    pub(crate) mark: Arc<MemorySequenceFile>,
    guard: Arc<Guard>,
    random: Random,
    running: Option<Running>,
}

struct Running {
    store: SeededStore,
    daemon: Arc<Daemon>,
    _supervisor: Supervisor,
    _tasks: JoinSet<()>,
}

/// Returns the hostname of a node.
pub(crate) fn hostname(id: NodeId) -> Hostname {
    jaco_testkit::hostname(&format!("host-{}", id.0))
}

/// Returns a placeholder for the hash of a node's public key.
pub(crate) fn key_of(id: NodeId) -> String {
    format!("key of {}", id.0)
}

/// Returns the record of a joining node.
pub(crate) fn node_record(id: NodeId) -> Node {
    Node { public_keys: vec![key_of(id)], ..ready_node(id.0, hostname(id).as_str()).node }
}

impl Host {
    /// Creates a host with an empty disk.
    pub(crate) fn new(id: NodeId, random: Random) -> Self {
        let sync = Duration::from_micros(500)..Duration::from_millis(4);
        let gains_ppm = i32::try_from(random.around_zero(MAX_DRIFT_PPM)).unwrap_or(0);
        Host {
            id,
            machine: id,
            clock: Arc::new(JumpingClock::new(1_700_000_000_000, gains_ppm)),
            log: Arc::new(VolatileLog::new(random.next(), sync)),
            snapshots: Arc::default(),
            mark: Arc::default(),
            guard: Arc::default(),
            random,
            running: None,
        }
    }

    /// Creates a powered-off host with the durable content of this host's disk. If `machine` differs from the node ID,
    /// the new host has a different address.
    pub(crate) fn image(&self, machine: NodeId) -> std::io::Result<Host> {
        let snapshots = MemorySnapshots::clone(&self.snapshots);
        snapshots.crash();
        Ok(Host {
            machine,
            log: Arc::new(self.log.image(self.random.next())?),
            snapshots: Arc::new(snapshots),
            mark: Arc::new(MemorySequenceFile::clone(&self.mark)),
            clock: self.clock.clone(),
            ..Host::new(self.id, self.random.split())
        })
    }

    /// Returns the result of the daemon's check of its own disk, while the daemon is running.
    pub(crate) fn self_check(&self) -> Option<SelfCheck> {
        self.store().map(|store| store.self_check().borrow().clone())
    }

    /// Returns the store, while the daemon is running.
    pub(crate) fn store(&self) -> Option<&SeededStore> {
        self.running.as_ref().map(|running| &running.store)
    }

    fn options(&self, world: &Arc<World>) -> Options {
        let limits = Limits {
            request_timeout: Duration::from_secs(3),
            snapshot_after_entries: 60 + self.random.below(120),
            retained_entries: 40,
            sequence_number_interval: MARK_INTERVAL,
            ..Limits::default()
        };
        Options {
            clock: self.clock.clone(),
            randomness: Arc::new(SeededRandomness::new(self.random.next())),
            transport: Arc::new(TlsTransport {
                world: world.clone(),
                node: self.id,
                inner: world.network.transport(self.machine),
            }),
            write_authorizer: Arc::new(ClusterWrites),
            address: target(self.machine).address,
            incarnation: Some(INCARNATION),
            log: Some(self.log.clone()),
            snapshots: Some(self.snapshots.clone()),
            sequence_file: Some(self.mark.clone()),
            limits,
            ..Options::new("never-touched", self.id)
        }
    }

    /// Starts the daemon with the data on the disk.
    ///
    /// # Errors
    /// The disk cannot be read, which must never happen.
    pub(crate) async fn start(&mut self, world: &Arc<World>) -> Result<(), OpenError> {
        if let Err(error) = self.log.power_on() {
            world.fail(Failure::unexpected(format!("node {}: {error}", self.id)));
        }
        if world.is_broken(Sabotage::EarlySync) {
            self.log.acknowledge_early();
            self.log.set_sync(LYING_SYNC);
        }
        if world.is_broken(Sabotage::LostMarks) {
            self.mark = Arc::default();
        }
        let mut tasks = JoinSet::new();
        let log = self.log.clone();
        tasks.spawn(async move { log.sync().await });
        let store = SeededStore::open_on(self.options(world)).await?;
        world.network.attach(self.machine, Arc::new(store.clone()));
        let daemon = Arc::new(Daemon::default());
        // A daemon starts nothing else on a clone. The run fails if the store does not detect that it is a clone.
        if self.machine != self.id {
            self.running = Some(Running { store, daemon, _supervisor: Supervisor::new(), _tasks: tasks });
            return Ok(());
        }
        let shared: Arc<dyn Store> = match world.is_broken(Sabotage::NoTerms) {
            true => Arc::new(AsStore(WithoutTerms(store.clone()))),
            false => Arc::new(store.clone()),
        };
        let table = SessionTable::new(SessionTableOptions {
            store: shared.clone(),
            predecessor: Arc::new(store.clone()),
            local_node: self.id,
            clock: self.clock.clone(),
            lease_terms: LEASE_TERMS,
        });
        let random = Arc::new(self.random.split());
        let disk = Arc::new(HostDisk { world: world.clone(), node: self.id, daemon: daemon.clone(), random });
        let volumes = jaco_volumes::Volumes::new(self.id, Arc::new(store.clone()), disk.clone(), disk);
        world.enter(self.id, Member { store: store.clone(), sessions: table.clone(), volumes });
        let jitter = self.random.split();
        let supervisor = Supervisor::with_jitter(move || jitter.fraction());
        LeaderLoops::new(shared.clone(), table.clone(), Arc::new(store.clone())).spawn(&supervisor);
        let scheduling = Scheduling::new(shared.clone()).with_sessions(table.clone());
        scheduling.spawn(&supervisor, LoopSpec::new("scheduler", SCHEDULING_INTERVAL));
        self.guard.with(|guarded| guarded.is_current = false);
        let session = Arc::new(self.session(world, shared, table));
        let checked = store.clone();
        supervisor.spawn_service("session", OnExit::StopNode, move |context| {
            let (session, mut checks) = (session.clone(), checked.self_check());
            async move {
                let _closed = checks.wait_for(SelfCheck::may_open_session).await.is_err();
                session.run(context).await
            }
        });
        let agent = Agent {
            world: world.clone(),
            node: self.id,
            store: store.clone(),
            clock: self.clock.clone(),
            guard: self.guard.clone(),
            daemon: daemon.clone(),
            random: self.random.split(),
        };
        let mut checks = store.self_check();
        tasks.spawn(async move {
            let _closed = checks.wait_for(SelfCheck::may_run_workloads).await.is_err();
            agent.run().await;
        });
        tasks.spawn(certificates::renewal_loop(world.clone(), self.id, store.clone(), self.random.split()));
        self.running = Some(Running { store, daemon, _supervisor: supervisor, _tasks: tasks });
        Ok(())
    }

    fn session(&self, world: &Arc<World>, store: Arc<dyn Store>, table: SessionTable) -> SessionClient {
        let jitter = self.random.split();
        let dialer = Dialer { world: world.clone(), node: self.id };
        let source = Source { world: world.clone(), node: self.id };
        let events = Events { world: world.clone(), node: self.id, guard: self.guard.clone() };
        let client =
            SessionClient::new(store, table, self.clock.clone(), Arc::new(dialer), Arc::new(source), Arc::new(events));
        client.with_jitter(move || jitter.fraction())
    }

    /// Stops the daemon, if it is running.
    pub(crate) async fn stop(&mut self, world: &World, how: StopMode) {
        let Some(running) = self.running.take() else { return };
        running.daemon.end();
        if self.machine != self.id {
            world.network.detach(self.machine);
            self.log.power_off(0);
            return running.store.halt().await;
        }
        match how {
            StopMode::Stopped => {
                running.store.shutdown().await;
                world.network.detach(self.id);
                world.leave(self.id);
                // All queued writes reach the disk.
                self.log.power_off(1000);
            }
            StopMode::Killed | StopMode::PowerFailure => {
                world.network.detach(self.id);
                world.leave(self.id);
                let share = if how == StopMode::Killed { 1000 } else { self.random.below(1001) };
                self.log.power_off(share);
                running.store.halt().await;
            }
        }
        if how == StopMode::PowerFailure {
            self.snapshots.crash();
            world.kill_containers(self.id);
            self.guard.with(|guarded| *guarded = GuardState::default());
        }
    }

    /// Runs the guard, which needs no daemon: stops exclusive containers when there is no lease.
    pub(crate) fn guard(&self, world: &World) {
        if world.is_broken(Sabotage::NoGuard) {
            return;
        }
        let Err(within) = self.guard.check_lease(self.clock.monotonic()) else { return };
        for (replica, container) in world.containers(self.id) {
            if container.exclusive && container.gone_at.is_none() {
                let takes = within.mul_f64(self.random.fraction());
                world.trace.note(format_args!("the guard of node {} stops {replica}", self.id));
                world.stop_container(self.id, &replica, Instant::now() + takes);
            }
        }
    }
}

struct Source {
    world: Arc<World>,
    node: NodeId,
}

impl SessionSource for Source {
    fn identity(&self) -> SessionIdentity {
        let node = node_record(self.node);
        SessionIdentity {
            incarnation: INCARNATION,
            version: node.version,
            feature_level: jaco_consensus::FEATURE_LEVEL,
            address: node.address,
            grpc_address: node.grpc_address,
            cluster_address: node.cluster_address,
            public_names: Vec::new(),
            nano_cpus: 0,
            memory_bytes: 0,
            allowed_binds: Default::default(),
            generic_resources: Default::default(),
            sample_interval: Default::default(),
        }
    }

    fn sample(&self) -> NodeSample {
        let reconciled = self.world.containers(self.node).values().all(|container| container.gone_at.is_none());
        NodeSample { reconciled, ..NodeSample::default() }
    }
}

struct Events {
    world: Arc<World>,
    node: NodeId,
    guard: Arc<Guard>,
}

impl SessionEvents for Events {
    fn lease(&self, lease: Lease) {
        self.guard.with(|guarded| *guarded = GuardState { lease: Some(lease), is_current: true });
    }

    fn removed(&self) {
        self.world.record_removed(self.node);
    }
}

struct Dialer {
    world: Arc<World>,
    node: NodeId,
}

/// Delivers a stream's messages over the simulated network. After a lost message, no more arrive.
fn deliver<T: Send + 'static>(
    world: Arc<World>,
    from: NodeId,
    to: NodeId,
    messages: SessionStream<T>,
) -> SessionStream<T> {
    Box::pin(messages.then(move |message| {
        let world = world.clone();
        async move {
            if !world.network.pass(from, to).await {
                std::future::pending::<()>().await;
            }
            message
        }
    }))
}

impl SessionDialer for Dialer {
    fn open<'a>(
        &'a self,
        node: NodeId,
        _address: &'a str,
        messages: SessionStream<v1::SessionRequest>,
    ) -> BoxFuture<'a, Result<SessionStream<Result<v1::SessionResponse, DialError>>, DialError>> {
        Box::pin(async move {
            let absent = || DialError(format!("node {node} is not running"));
            let member = self.world.member(node).ok_or_else(absent)?;
            if node != self.node && !certificates::may_open_session(&self.world, self.node, node) {
                return Err(DialError("the handshake failed".to_owned()));
            }
            let sent = deliver(self.world.clone(), self.node, node, messages);
            let responses = member.sessions.serve(self.node, sent);
            let responses = deliver(self.world.clone(), node, self.node, responses).map(Ok);
            let responses: SessionStream<Result<v1::SessionResponse, DialError>> = Box::pin(responses);
            Ok(responses)
        })
    }
}
