//! Runs one seed: simulates a cluster with clients and faults, and checks it after each step.

mod failing_nodes;
mod faults;
mod lost_node;
mod servers;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use jaco_consensus::{FEATURE_LEVEL, PeerRequest};
use jaco_scheduler::intent;
use jaco_state::{Leadership, Store, Transaction, View};
use jaco_testkit::{NetworkConditions, cluster_meta, data_key};
use jaco_types::{ClusterMeta, Node, NodeId, Tombstone};
use tokio::task::JoinSet;
use tokio::time::Instant;

pub use self::faults::faults;
use self::lost_node::Loss;
use crate::certificates;
use crate::client::Client;
use crate::database;
use crate::forged;
use crate::host::{Host, StopMode, node_record};
use crate::invariant::{Failure, Invariant};
use crate::linearizable::{self, SearchResult};
use crate::membership;
use crate::model::Model;
use crate::outcome::{Failed, Passed};
use crate::random::Random;
use crate::sabotage::Sabotage;
use crate::scenario::Scenario;
use crate::versions;
use crate::watching::Watch;
use crate::world::World;

/// Interval between invariant checks.
const STEP_INTERVAL: Duration = Duration::from_millis(25);
/// Duration of the phase with faults and clients.
const FAULT_PERIOD: Duration = Duration::from_secs(30);
/// Timeout for the cluster to form before the faults, and to recover after them.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(90);
/// Maximum number of hosts at a time.
const MAX_HOSTS: usize = 5;
const CLIENTS: u64 = 4;
const WATCHERS: usize = 3;
/// Maximum number of steps for the linearizability check of one register's history.
const MAX_SEARCH_STEPS: u64 = 400_000;

thread_local! {
    static BEGUN: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Returns the simulated time since this thread's run began, or `None` on a thread without a run.
pub fn elapsed() -> Option<Duration> {
    BEGUN.get().map(|begun| begun.elapsed())
}

/// Runs a seed on a new thread, so that no state is left from an earlier run. A sabotage breaks one part of the
/// cluster.
///
/// # Errors
/// The failure that was detected, with the trace.
pub fn run(seed: u64, scenario: Scenario, sabotage: Option<Sabotage>) -> Result<Passed, Box<Failed>> {
    let ended = std::thread::scope(|scope| {
        let builder = std::thread::Builder::new().stack_size(8 << 20).name(format!("seed-{seed}"));
        let work = move || on_this_thread(seed, scenario, sabotage);
        builder.spawn_scoped(scope, work).map(std::thread::ScopedJoinHandle::join)
    });
    match ended {
        Ok(Ok(ended)) => ended,
        Ok(Err(panic)) => {
            let text = panic.downcast_ref::<String>().cloned();
            let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
            Err(without_trace(seed, &format!("panicked: {}", text.unwrap_or_default())))
        }
        Err(error) => Err(without_trace(seed, &format!("cannot spawn: {error}"))),
    }
}

fn without_trace(seed: u64, what: &str) -> Box<Failed> {
    Box::new(Failed { seed, failure: Failure::unexpected(what), trace_hash: 0, trace: Vec::new() })
}

fn on_this_thread(seed: u64, scenario: Scenario, sabotage: Option<Sabotage>) -> Result<Passed, Box<Failed>> {
    crate::entropy::seed(seed);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let runtime = runtime.map_err(|error| without_trace(seed, &format!("no runtime: {error}")))?;
    runtime.block_on(async {
        BEGUN.set(Some(Instant::now()));
        let random = Random::new(seed);
        let world = Arc::new(World::new(&random, sabotage));
        let mut run = Run::new(world.clone(), random);
        let ended = run.run_scenario(scenario).await;
        let failed = |failure| Failed { seed, failure, trace_hash: world.trace.hash(), trace: world.trace.last() };
        let ended = ended.map_err(|failure| Box::new(failed(world.failure().unwrap_or(failure))));
        run.finish().await;
        ended
    })
}

struct Run {
    world: Arc<World>,
    random: Random,
    hosts: BTreeMap<NodeId, Host>,
    model: Model,
    watches: Vec<Watch>,
    /// When each stopped host starts again.
    starts: BTreeMap<NodeId, Instant>,
    /// Daemons that the current fault stops.
    stops: Vec<(NodeId, StopMode)>,
    servers: servers::Servers,
    /// Clients and operators.
    tasks: JoinSet<()>,
    next_id: u64,
    joined: u64,
}

impl Run {
    fn new(world: Arc<World>, random: Random) -> Self {
        let servers = servers::Servers::new(&random);
        Run {
            world,
            random,
            hosts: BTreeMap::new(),
            model: Model::default(),
            watches: (0..WATCHERS).map(Watch::new).collect(),
            starts: BTreeMap::new(),
            stops: Vec::new(),
            servers,
            tasks: JoinSet::new(),
            next_id: 1,
            joined: 0,
        }
    }

    async fn run_scenario(&mut self, scenario: Scenario) -> Result<Passed, Failure> {
        self.bootstrap().await?;
        match scenario {
            Scenario::RandomFaults => self.run_with_faults().await?,
            Scenario::LongPartition => self.lose_node(Loss::Partitioned).await?,
            Scenario::DeadDaemon => self.lose_node(Loss::DaemonKilled).await?,
            Scenario::FailingNodes => self.fail_nodes().await?,
        }
        self.recover().await?;
        let (operations, undecided) = self.check_linearizability()?;
        let view = self.model.view();
        let audited = |event: &str| view.audit().filter(|record| record.event == event).count() as u64;
        Ok(Passed {
            trace_hash: self.world.trace.hash(),
            events: self.world.trace.count(),
            entries: view.index(),
            operations,
            undecided,
            watched: self.watches.iter().map(Watch::batches).sum(),
            exclusive_starts: self.world.exclusive_starts(),
            migrations: self.world.migrations(),
            aborts: audited("rollout_aborted"),
            spares: audited("spare_started"),
            moves: audited("replica_rescheduled") + audited("rebalance_moved"),
            volume_moves: self.world.database.lock().moves,
            put_back: self.servers.restore,
            copied: self.servers.copied,
            joined: self.joined,
            terms: self.model.elections(),
        })
    }

    async fn finish(&mut self) {
        self.stop_clone().await;
        for host in self.hosts.values_mut() {
            host.stop(&self.world, StopMode::PowerFailure).await;
        }
    }

    /// Initializes a single-node cluster, and joins the other nodes before the first fault.
    async fn bootstrap(&mut self) -> Result<(), Failure> {
        let first = self.new_host();
        self.step().await?;
        let store = self.store(first).ok_or_else(|| Failure::unexpected("the first node is not running"))?;
        let meta = ClusterMeta { node_down_after_ms: 5_000, ..cluster_meta() };
        let init = intent::init(&View::empty(), meta.clone(), node_record(first), "local");
        let mut transaction = init.map_err(Failure::unexpected)?;
        transaction.put(data_key([first]));
        store.initialize(meta, transaction).await.map_err(Failure::unexpected)?;
        let size = 3 + self.random.below(2);
        for _ in 1..size {
            let node = self.new_host();
            let joining = membership::join(self.world.clone(), self.random.split(), vec![node]);
            self.step_while(joining).await?;
        }
        self.until("the cluster converges", |run| run.has_converged()).await
    }

    /// Runs simulation steps until this future completes.
    async fn step_while(&mut self, what: impl Future<Output = ()> + Send + 'static) -> Result<(), Failure> {
        let mut tasks = JoinSet::new();
        tasks.spawn(what);
        while tasks.try_join_next().is_none() {
            self.step().await?;
        }
        Ok(())
    }

    async fn until(&mut self, what: &str, mut holds: impl FnMut(&Self) -> bool) -> Result<(), Failure> {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        while !holds(self) {
            if Instant::now() >= deadline {
                return Err(Invariant::Available.violated(format!(
                    "timed out after {} s waiting until {what}; {}",
                    SETTLE_TIMEOUT.as_secs(),
                    self.describe()
                )));
            }
            self.step().await?;
        }
        Ok(())
    }

    /// Describes the state of all nodes, for a failure report.
    fn describe(&self) -> String {
        let known: Vec<NodeId> = self.model.view().list::<Node>().map(|node| node.id).collect();
        let mut text = format!("history to {}, nodes {known:?}", self.model.last_index());
        for (node, member) in self.world.members() {
            text += &format!("\nnode {node}: {:?}, {:?}", member.store.leadership(), member.store.status());
        }
        text + "\n" + &versions::describe(&self.model.view())
    }

    fn store(&self, node: NodeId) -> Option<jaco_testkit::SeededStore> {
        self.hosts.get(&node).and_then(Host::store).cloned()
    }

    /// Adds a host, which starts in the next step.
    fn new_host(&mut self) -> NodeId {
        let id = NodeId(self.next_id);
        self.next_id += 1;
        self.hosts.insert(id, Host::new(id, self.random.split()));
        self.starts.insert(id, Instant::now());
        id
    }

    async fn start(&mut self, node: NodeId) -> Result<(), Failure> {
        let Some(host) = self.hosts.get_mut(&node) else { return Ok(()) };
        self.world.trace.note(format_args!("node {node} starts"));
        self.model.forget(node);
        host.start(&self.world).await.map_err(|error| Failure::unexpected(format!("node {node} cannot start: {error}")))
    }

    async fn stop(&mut self, node: NodeId, how: StopMode) {
        self.world.trace.note(format_args!("node {node}: {how:?}"));
        for watch in self.watches.iter_mut().filter(|watch| watch.node() == Some(node)) {
            watch.detach();
        }
        if let Some(host) = self.hosts.get_mut(&node) {
            host.stop(&self.world, how).await;
        }
    }

    /// Advances the time by one step, and checks all invariants.
    async fn step(&mut self) -> Result<(), Failure> {
        tokio::time::sleep(STEP_INTERVAL).await;
        self.world.reap_containers(Instant::now());
        for host in self.hosts.values() {
            host.guard(&self.world);
        }
        database::write_rows(&self.world)?;
        self.check()?;
        self.check_servers()?;
        for node in self.world.take_removed() {
            if self.model.view().get::<Tombstone>(&node.to_string()).is_none() {
                return Err(
                    Invariant::NoUnaskedLeave.violated(format!("node {node} left the cluster without being removed"))
                );
            }
            if self.hosts.contains_key(&node) {
                self.world.trace.note(format_args!("node {node} learns that it was removed"));
                self.stop(node, StopMode::PowerFailure).await;
                self.hosts.remove(&node);
                self.starts.remove(&node);
            }
        }
        let now = Instant::now();
        let due: Vec<NodeId> = self.starts.iter().filter(|(_, at)| **at <= now).map(|(node, _)| *node).collect();
        for node in due {
            self.starts.remove(&node);
            self.start(node).await?;
        }
        self.world.failure().map_or(Ok(()), Err)
    }

    fn check(&mut self) -> Result<(), Failure> {
        let before = self.model.last_index();
        for vote in self.hosts.values().flat_map(|host| host.log.take_elected()) {
            self.model.elected(vote)?;
        }
        for _round in 0..2 {
            // Two passes, because entries that one node has already compacted may still be in the next node's log.
            for (node, host) in &self.hosts {
                let Some(store) = host.store() else { continue };
                self.model.follow(*node, &*host.log, &store.view())?;
            }
        }
        if self.model.last_index() > before {
            let view = self.model.view();
            self.world.trace.note(format_args!("committed: {} in term {}", view.index(), view.term()));
        }
        self.model.acknowledged(self.world.take_acknowledged())?;
        for watch in &mut self.watches {
            watch.follow(&self.world, &self.model, &self.random)?;
        }
        Ok(())
    }

    /// Runs clients and operators while injecting faults.
    async fn run_with_faults(&mut self) -> Result<(), Failure> {
        if self.world.is_broken(Sabotage::MinorityCommits) {
            self.forge(forged::all_written);
        }
        if self.world.is_broken(Sabotage::UncastVotes) {
            self.forge(forged::vote_granted);
        }
        for number in 1..=CLIENTS {
            self.tasks.spawn(Client { number, world: self.world.clone(), random: self.random.split() }.run());
        }
        self.tasks.spawn(versions::team(self.world.clone(), self.random.split()));
        self.tasks.spawn(database::operator(self.world.clone(), self.random.split()));
        let finish = Instant::now() + FAULT_PERIOD;
        let mut next = Instant::now() + self.random.millis(200, 1_500);
        while Instant::now() < finish {
            self.step().await?;
            if Instant::now() >= next {
                self.take_first_snapshots()?;
                self.fault().await?;
                next = Instant::now() + self.random.millis(100, 2_500);
            }
        }
        self.tasks.shutdown().await;
        Ok(())
    }

    /// Uses this forger to respond to the requests that one node sends to all others.
    fn forge(&self, forger: impl Fn(NodeId, &PeerRequest) -> Option<Bytes> + Send + Sync + 'static) {
        let nodes: Vec<NodeId> = self.hosts.keys().copied().collect();
        if let Some(deceived) = self.random.pick(&nodes) {
            self.world.trace.note(format_args!("node {deceived} is deceived"));
            let links = nodes.into_iter().filter(|other| *other != deceived).map(|other| (deceived, other));
            self.world.network.forge(links, forger);
        }
    }

    fn running_nodes(&self) -> Vec<NodeId> {
        self.hosts.iter().filter(|(_, host)| host.store().is_some()).map(|(node, _)| *node).collect()
    }

    /// Clears all faults. The remaining nodes must form a cluster again and accept writes.
    async fn recover(&mut self) -> Result<(), Failure> {
        self.world.trace.note("all faults are cleared");
        self.world.network.heal();
        self.world.certificates.reset_dates();
        self.world.network.set_conditions(NetworkConditions::default());
        self.world.network.forge([], |_to, _request| None);
        for host in self.hosts.values() {
            host.log.set_sync(Duration::from_millis(1)..Duration::from_millis(3));
        }
        for node in std::mem::take(&mut self.starts).into_keys() {
            self.start(node).await?;
        }
        self.converge().await?;
        for node in self.running_nodes() {
            let is_member = self.model.view().get::<Node>(&node.to_string()).is_some();
            let Some(store) = self.store(node).filter(|_| is_member) else { continue };
            let mut transaction = Transaction::new("local");
            transaction.audit("recovered", [("node", node.to_string())]);
            let deadline = Instant::now() + SETTLE_TIMEOUT;
            while let Err(error) = store.propose(transaction.clone()).await {
                if Instant::now() >= deadline {
                    let what = format!("node {node} accepts no write after recovery: {error}");
                    return Err(Invariant::Available.violated(format!("{what}; {}", self.describe())));
                }
                self.step().await?;
                // A removal that began during the faults may complete only now.
                if self.store(node).is_none() {
                    break;
                }
            }
        }
        // The cluster starts at level 1, and faults can keep it there, where the last version's job would be rejected.
        self.until("the feature level is raised", Run::has_latest_level).await?;
        self.step_while(versions::deploy_last_version(self.world.clone(), self.random.split())).await?;
        self.until("the last version runs", |run| versions::is_rolled_out(&run.model.view(), &run.world)).await?;
        self.until("the database runs again", |run| database::has_recovered(&run.model.view(), &run.world)).await?;
        self.until("all nodes are in sync", Run::has_converged).await?;
        self.joined = self.model.view().count::<Node>() as u64 + self.model.view().count::<Tombstone>() as u64;
        self.model.complete()
    }

    /// Waits for the cluster to converge. A node whose peers were all replaced while it was cut off rejects the others by
    /// design, so the operator shuts it down and removes it, as `docs/reference/auth-and-tokens.md` says.
    async fn converge(&mut self) -> Result<(), Failure> {
        loop {
            self.until("the cluster converges again", |run| run.has_converged() || run.stranded().is_some()).await?;
            let Some(node) = self.stranded() else { return Ok(()) };
            self.world.trace.note(format_args!("node {node} knows no other node of the cluster"));
            self.stop(node, StopMode::PowerFailure).await;
            self.hosts.remove(&node);
            self.step_while(membership::request_removal(self.world.clone(), self.random.split(), node, true)).await?;
        }
    }

    fn stranded(&self) -> Option<NodeId> {
        let view = self.model.view();
        view.managers().map(|node| node.id).find(|node| certificates::is_stranded(&self.world, &view, *node))
    }

    /// Whether the cluster is at the latest feature level, and every member has applied that change.
    fn has_latest_level(&self) -> bool {
        self.has_converged() && self.model.view().cluster().is_some_and(|meta| meta.feature_level == FEATURE_LEVEL)
    }

    /// Whether there is a leader, and every node has the complete history and is a Raft member.
    fn has_converged(&self) -> bool {
        let members = self.world.members();
        let leads = |store: &jaco_testkit::SeededStore| matches!(store.leadership(), Leadership::Leader { .. });
        let Some((_, leader)) = members.iter().find(|(_, member)| leads(&member.store)) else { return false };
        let (view, status) = (leader.store.view(), leader.store.status());
        let known: Vec<NodeId> = view.list::<Node>().map(|node| node.id).collect();
        let in_raft: Vec<NodeId> = status.members.iter().map(|member| member.node_id).collect();
        let caught_up = |node: &NodeId| {
            members.iter().any(|(other, member)| other == node && member.store.view().index() == view.index())
        };
        known.len() == in_raft.len()
            && known.iter().all(|node| in_raft.contains(node))
            && known.iter().all(caught_up)
            && view.index() == self.model.last_index()
            && self.have_caught_up()
    }

    fn check_linearizability(&self) -> Result<(u64, u64), Failure> {
        let (mut operations, mut undecided) = (0, 0);
        for (register, history) in self.world.registers() {
            operations += history.len() as u64;
            match linearizable::check(&history, MAX_SEARCH_STEPS) {
                SearchResult::Linearizable => {}
                SearchResult::Undecided => undecided += 1,
                SearchResult::NotLinearizable { stuck, value } => {
                    let around = stuck.map_or(0, |stuck| stuck.called);
                    let near = |operation: &&linearizable::Operation| operation.called.abs_diff(around) < 80;
                    for operation in history.iter().filter(near) {
                        self.world.trace.note(format_args!("register {register}: {operation:?}"));
                    }
                    self.world.trace.note(format_args!("stuck at {stuck:?}, where it holds {value:?}"));
                    return Err(Invariant::Linearizable
                        .violated(format!("the history of register {register} is not linearizable")));
                }
            }
        }
        Ok((operations, undecided))
    }
}
