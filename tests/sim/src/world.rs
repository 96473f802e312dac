//! Holds the state that all components of a run share: nodes, containers, client operations, and the first failure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use jaco_controlplane::SessionTable;
use jaco_testkit::{MemoryNetwork, SeededStore};
use jaco_types::{NodeId, ReplicaId};

use crate::certificates::Certificates;
use crate::database::Database;
use crate::invariant::{Failure, Invariant};
use crate::linearizable::Operation;
use crate::random::Random;
use crate::sabotage::Sabotage;
use crate::trace::Trace;
use crate::versions::Workload;

/// A running node.
#[derive(Clone)]
pub(crate) struct Member {
    /// The node's store.
    pub(crate) store: SeededStore,
    /// The node's sessions with other nodes, while it is the leader.
    pub(crate) sessions: SessionTable,
    /// The node's volume command handler.
    pub(crate) volumes: jaco_volumes::Volumes,
}

/// A container on a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Container {
    /// The generation of its replica.
    pub(crate) generation: u64,
    /// Whether its replica is exclusive.
    pub(crate) exclusive: bool,
    pub(crate) workload: Workload,
    /// Simulated time at which its migration or health verification ends.
    pub(crate) done_at: tokio::time::Instant,
    /// Simulated time at which it will have stopped, once a stop has been requested.
    pub(crate) gone_at: Option<tokio::time::Instant>,
}

/// A transaction that was acknowledged to a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Acknowledged {
    /// The token of its request ID.
    pub(crate) token: [u8; 16],
    /// The index at which it was committed.
    pub(crate) index: u64,
}

/// The shared state.
pub(crate) struct World {
    /// The events of the run.
    pub(crate) trace: Trace,
    /// The network between the nodes.
    pub(crate) network: MemoryNetwork,
    /// The node certificates.
    pub(crate) certificates: Certificates,
    /// The database volumes.
    pub(crate) database: Database,
    /// The part of the cluster that is deliberately broken.
    pub(crate) sabotage: Option<Sabotage>,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    members: BTreeMap<NodeId, Member>,
    containers: BTreeMap<NodeId, BTreeMap<ReplicaId, Container>>,
    /// Nodes that have learned of their removal.
    removed: Vec<NodeId>,
    acknowledged: Vec<Acknowledged>,
    registers: BTreeMap<u64, Vec<Option<Operation>>>,
    tick: u64,
    failure: Option<Failure>,
    starts: u64,
    /// The versions whose migration has completed.
    migrated: BTreeSet<u64>,
    /// Nodes whose removal an operator has requested. Their containers no longer count.
    abandoned: BTreeSet<NodeId>,
    /// The status detail with which each impaired host reports that it cannot serve.
    impairments: BTreeMap<NodeId, &'static str>,
}

impl World {
    /// Creates a world without nodes.
    pub(crate) fn new(random: &Random, sabotage: Option<Sabotage>) -> Self {
        World {
            trace: Trace::new(),
            network: MemoryNetwork::new(random.next()),
            certificates: Certificates::new(),
            database: Database::default(),
            sabotage,
            inner: Mutex::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether this part is deliberately broken.
    pub(crate) fn is_broken(&self, by: Sabotage) -> bool {
        self.sabotage == Some(by)
    }

    /// Records a failure. Only the first one is kept.
    pub(crate) fn fail(&self, failure: Failure) {
        self.trace.note(format_args!("FAILURE: {}", failure.what));
        self.lock().failure.get_or_insert(failure);
    }

    /// Returns the first failure.
    pub(crate) fn failure(&self) -> Option<Failure> {
        self.lock().failure.clone()
    }

    /// Adds a node that is starting.
    pub(crate) fn enter(&self, node: NodeId, member: Member) {
        self.lock().members.insert(node, member);
    }

    /// Removes a node that is stopping.
    pub(crate) fn leave(&self, node: NodeId) {
        self.lock().members.remove(&node);
    }

    /// Returns this node, if it is running.
    pub(crate) fn member(&self, node: NodeId) -> Option<Member> {
        self.lock().members.get(&node).cloned()
    }

    /// Returns all running nodes.
    pub(crate) fn members(&self) -> Vec<(NodeId, Member)> {
        self.lock().members.iter().map(|(node, member)| (*node, member.clone())).collect()
    }

    /// Returns the store of a random running node.
    pub(crate) fn any_store(&self, random: &Random) -> Option<SeededStore> {
        random.pick(&self.members()).map(|(_, member)| member.store)
    }

    /// Returns a unique logical timestamp for an event in a history.
    pub(crate) fn tick(&self) -> u64 {
        let mut inner = self.lock();
        inner.tick += 1;
        inner.tick
    }

    /// Records the start of an operation on a register. It may take effect from now on, even if the client goes away.
    /// Returns its position in the history.
    pub(crate) fn begin(&self, register: u64, operation: Operation) -> usize {
        let mut inner = self.lock();
        let history = inner.registers.entry(register).or_default();
        history.push(Some(operation));
        history.len() - 1
    }

    /// Records the result of an operation; `None` if it definitely had no effect.
    pub(crate) fn finish(&self, register: u64, position: usize, operation: Option<Operation>) {
        let mut inner = self.lock();
        if let Some(known) = inner.registers.get_mut(&register).and_then(|history| history.get_mut(position)) {
            *known = operation;
        }
    }

    /// Returns the history of each register.
    pub(crate) fn registers(&self) -> BTreeMap<u64, Vec<Operation>> {
        let inner = self.lock();
        inner
            .registers
            .iter()
            .map(|(register, history)| (*register, history.iter().flatten().copied().collect()))
            .collect()
    }

    /// Records a transaction that was acknowledged to a client.
    pub(crate) fn acknowledge(&self, token: [u8; 16], index: u64) {
        self.lock().acknowledged.push(Acknowledged { token, index });
    }

    /// Returns the transactions that were acknowledged since the last call.
    pub(crate) fn take_acknowledged(&self) -> Vec<Acknowledged> {
        std::mem::take(&mut self.lock().acknowledged)
    }

    /// Records that a node has learned of its removal.
    pub(crate) fn record_removed(&self, node: NodeId) {
        let mut inner = self.lock();
        if !inner.removed.contains(&node) {
            inner.removed.push(node);
        }
    }

    /// Returns the nodes that have learned of their removal since the last call.
    pub(crate) fn take_removed(&self) -> Vec<NodeId> {
        std::mem::take(&mut self.lock().removed)
    }

    /// Returns the containers of a host.
    pub(crate) fn containers(&self, node: NodeId) -> BTreeMap<ReplicaId, Container> {
        self.lock().containers.get(&node).cloned().unwrap_or_default()
    }

    /// Impairs exactly these hosts with the fault that this status detail represents.
    pub(crate) fn set_impairment(&self, nodes: &[NodeId], detail: &'static str) {
        self.trace.note(format_args!("nodes with {detail}: {nodes:?}"));
        self.lock().impairments = nodes.iter().map(|node| (*node, detail)).collect();
    }

    /// Returns the status detail with which an impaired host reports that it cannot serve.
    pub(crate) fn impairment(&self, node: NodeId) -> Option<&'static str> {
        self.lock().impairments.get(&node).copied()
    }

    /// Records that an operator requested a node's removal.
    pub(crate) fn abandon(&self, node: NodeId) {
        self.lock().abandoned.insert(node);
    }

    /// Whether an operator has requested a node's removal.
    pub(crate) fn is_abandoned(&self, node: NodeId) -> bool {
        self.lock().abandoned.contains(&node)
    }

    /// Returns the hosts that have a container with this workload, including stopping containers.
    pub(crate) fn hosts_running(&self, workload: Workload) -> Vec<NodeId> {
        let inner = self.lock();
        let hosts =
            inner.containers.iter().filter(|(_, all)| all.values().any(|container| container.workload == workload));
        hosts.map(|(node, _)| *node).collect()
    }

    /// Returns the number of versions whose migration has completed.
    pub(crate) fn migrations(&self) -> u64 {
        self.lock().migrated.len() as u64
    }

    /// Returns the reason why a workload must not start on this node now, if there is one.
    fn start_blocker(&self, node: NodeId, workload: Workload) -> Option<String> {
        let (inner, now) = (self.lock(), tokio::time::Instant::now());
        match workload {
            Workload::Other | Workload::Database => None,
            Workload::Web { version, .. } => {
                // `migrated` is updated once per step, and a node may report the completion before the next step.
                let mut all = inner.containers.values().flat_map(BTreeMap::values);
                let has_ended = inner.migrated.contains(&version)
                    || all.any(|other| other.workload == Workload::Migration(version) && other.done_at <= now);
                (!has_ended).then(|| format!("the migration of version {version} has not ended"))
            }
            Workload::Migration(_) if inner.abandoned.contains(&node) => None,
            Workload::Migration(_) => {
                let counted = inner.containers.iter().filter(|(node, _)| !inner.abandoned.contains(node));
                let mut all =
                    counted.flat_map(|(node, containers)| containers.iter().map(move |container| (node, container)));
                let (other_node, (other, _)) = all
                    .find(|(_, (_, other))| matches!(other.workload, Workload::Migration(_)) && now < other.done_at)?;
                Some(format!("{other} still migrates on node {other_node}"))
            }
        }
    }

    /// Starts a container. Fails the run if an exclusive replica also runs on another node, or if a migration blocks
    /// the start.
    pub(crate) fn start_container(&self, node: NodeId, replica: &ReplicaId, container: Container) {
        if let Some(start_blocker) = self.start_blocker(node, container.workload) {
            self.fail(
                Invariant::MigratedOnceAndFirst
                    .violated(format!("{replica} is started on node {node}, and {start_blocker}")),
            );
        }
        let other = {
            let mut inner = self.lock();
            let runs = |(other, containers): (&NodeId, &BTreeMap<ReplicaId, Container>)| {
                (*other != node && containers.contains_key(replica)).then_some(*other)
            };
            let other = inner.containers.iter().find_map(runs).filter(|_| container.exclusive);
            inner.starts += u64::from(container.exclusive);
            inner.containers.entry(node).or_default().insert(replica.clone(), container);
            other
        };
        if let Some(other) = other {
            self.fail(Invariant::ExclusiveRunsOnce.violated(format!(
                "exclusive replica {replica} is started on node {node} while it runs on node {other}"
            )));
        }
    }

    /// Returns the total number of exclusive containers started.
    pub(crate) fn exclusive_starts(&self) -> u64 {
        self.lock().starts
    }

    /// Starts stopping a container, unless it is already stopping.
    pub(crate) fn stop_container(&self, node: NodeId, replica: &ReplicaId, gone_at: tokio::time::Instant) {
        let mut inner = self.lock();
        let container = inner.containers.get_mut(&node).and_then(|containers| containers.get_mut(replica));
        if let Some(container) = container {
            container.gone_at.get_or_insert(gone_at);
        }
    }

    /// Completes the migrations that are done by now, and removes the containers that have stopped.
    pub(crate) fn reap_containers(&self, now: tokio::time::Instant) {
        let Inner { containers, migrated, .. } = &mut *self.lock();
        for containers in containers.values_mut() {
            migrated.extend(containers.values().filter_map(|container| match container.workload {
                Workload::Migration(version) if container.done_at <= now => Some(version),
                Workload::Migration(_) | Workload::Web { .. } | Workload::Database | Workload::Other => None,
            }));
            containers.retain(|_, container| container.gone_at.is_none_or(|gone_at| now < gone_at));
        }
    }

    /// Removes all containers of a host that loses power.
    pub(crate) fn kill_containers(&self, node: NodeId) {
        self.lock().containers.remove(&node);
    }
}
