//! Collects the nodes for one planning pass, and tracks the load that the pass places on them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use jaco_state::View;
use jaco_types::{
    Amounts, CPUS, Hostname, MEMORY, Node, NodeId, NodeOperation, NodeOperationKind, NodeSchedulability, NodeState,
    NodeStatus, ReplicaDesired, ReplicaObserved, ReplicaState, Reschedule, ServiceSpec,
};

use crate::facts::Facts;
use crate::resources::{Load, Reservation, Shortfall};

/// How long a node must stay up before replicas return to it, as a multiple of `node_down_after`.
const HOLD_DOWN_FACTOR: u32 = 2;

/// Whether a node keeps its current replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Availability {
    /// The node keeps its replicas, even while it is briefly unresponsive or has a Docker problem.
    Active,
    /// The node's replicas must be rescheduled on other nodes.
    Draining,
    /// The node has been unresponsive for so long that its replicas are considered lost.
    Down,
    /// The node is no longer in the cluster.
    Removed,
}

impl Availability {
    /// Whether the node is considered alive: its containers keep running, and it reports when one stops.
    pub(crate) fn is_alive(self) -> bool {
        match self {
            Availability::Active | Availability::Draining => true,
            Availability::Down | Availability::Removed => false,
        }
    }
}

/// A node and its load at this point of the pass.
#[derive(Debug)]
pub(crate) struct ClusterNode<'a> {
    pub(crate) id: NodeId,
    pub(crate) hostname: &'a Hostname,
    pub(crate) record: &'a Node,
    /// Whether the node accepts new replicas: it is ready and schedulable, and is not being drained or removed.
    pub(crate) eligible: bool,
    availability: Availability,
    /// The operation that an operator requested with `--force`. Stateful replicas do not block it.
    forced_operation: Option<NodeOperationKind>,
    pub(crate) state: NodeState,
    pub(crate) is_cordoned: bool,
    /// Whether an operator has requested a drain or removal.
    pub(crate) has_operation: bool,
    /// See [`NodeOperation::is_reboot`].
    is_rebooting: bool,
    /// Whether an operator has requested a removal or a drain with `--force`. The scheduler does not wait for work in
    /// progress on such a node.
    pub(crate) is_abandoned: bool,
    /// Whether the node is responsive and has caught up, so that its reports about its replicas (observations) are
    /// current.
    pub(crate) is_reporting: bool,
    /// Until when the node counts as unstable because of repeated short outages. See [`jaco_types::ShortOutages`].
    pub(crate) unstable_until_ms: Option<u64>,
    /// Whether the node has only just returned or is flapping (see [`View::flapping_hosts`]).
    is_held_down: bool,
    /// See [`NodeStatus::is_healthy`]. An unhealthy node receives only replicas that cannot be placed anywhere else.
    pub(crate) is_healthy: bool,
    /// See [`NodeStatus::has_memory_pressure`].
    pub(crate) has_memory_pressure: bool,
    /// See [`NodeStatus::is_being_evicted`].
    pub(crate) is_evicted: bool,
    /// See [`jaco_types::NodeConditions::can_run`].
    pub(crate) can_run: bool,
    pub(crate) capacity: Cow<'a, Amounts>,
    /// The desired replicas of all deployments, including those placed in this pass.
    pub(crate) load: Load,
}

impl ClusterNode<'_> {
    /// Whether the node's replicas are being evicted (rescheduled on other nodes) because Docker is unavailable. Such a
    /// node cannot report that a container has exited.
    pub(crate) fn has_lost_engine(&self) -> bool {
        self.is_evicted && !self.can_run
    }

    /// Whether rebalancing may target the node. A node that keeps failing is excluded, because its failures are what
    /// keeps its load low.
    pub(crate) fn is_rebalance_target(&self) -> bool {
        self.is_healthy && !self.has_memory_pressure && self.unstable_until_ms.is_none() && !self.is_held_down
    }

    /// Whether the node can accept another replica with these resource requirements.
    pub(crate) fn can_accept(&self, need: &Reservation) -> bool {
        self.eligible && self.shortfall(need).is_none()
    }

    pub(crate) fn shortfall(&self, need: &Reservation) -> Option<Shortfall> {
        self.load.shortfall(need, &self.capacity)
    }
}

/// All nodes, sorted by hostname.
#[derive(Debug)]
pub(crate) struct Cluster<'a> {
    nodes: Vec<ClusterNode<'a>>,
    positions: BTreeMap<NodeId, usize>,
    view: &'a View,
    /// The unreachable node, if it is the only unresponsive one. If several nodes are unresponsive, the fault may be
    /// the leader's.
    pub(crate) only_unreachable: Option<NodeId>,
    /// Whether every node runs a release that supports rollouts and the features that were added with them; see
    /// [`jaco_types::ClusterMeta::ROLLOUTS_LEVEL`].
    pub(crate) has_rollouts: bool,
    /// Whether networks span nodes.
    pub(crate) has_mesh: bool,
}

impl<'a> Cluster<'a> {
    /// Reads the nodes from a view. `load` contains the load of each node that has desired replicas.
    pub(crate) fn new(view: &'a View, load: &BTreeMap<NodeId, Load>, facts: &Facts) -> Self {
        // Read the audit log lazily, because it is needed only after a node has returned.
        let flapping = std::cell::LazyCell::new(|| view.flapping_hosts(facts.wall_ms));
        let mut nodes: Vec<ClusterNode<'a>> = view
            .list::<Node>()
            .map(|node| ClusterNode {
                load: load.get(&node.id).cloned().unwrap_or_default(),
                ..read_node(view, node, facts, |host| flapping.contains_key(host.as_str()))
            })
            .collect();
        nodes.sort_by_key(|node| (node.hostname, node.id));
        let positions = nodes.iter().enumerate().map(|(position, node)| (node.id, position)).collect();
        let has_rollouts = view.cluster().is_some_and(|cluster| cluster.has_rollouts());
        // Ignore a down node with a drain or removal request, because a drained node is shut down deliberately.
        let mut unresponsive = nodes.iter().filter(|node| {
            node.state == NodeState::Unreachable || (node.state == NodeState::Down && !node.has_operation)
        });
        let only_unreachable = unresponsive
            .next()
            .filter(|node| has_rollouts && node.state == NodeState::Unreachable && unresponsive.next().is_none())
            .map(|node| node.id);
        Cluster {
            has_mesh: view.cluster().is_some_and(|cluster| cluster.has_mesh()),
            nodes,
            positions,
            view,
            only_unreachable,
            has_rollouts,
        }
    }

    /// Like [`Cluster::new`], for use outside a planning pass. Reads every replica to compute the load.
    pub(crate) fn with_load(view: &'a View) -> Self {
        let mut load: BTreeMap<NodeId, Load> = BTreeMap::new();
        view.list::<ReplicaDesired>()
            .for_each(|replica| load.entry(replica.node).or_default().add(&Reservation::of_replica(view, replica)));
        Cluster::new(view, &load, &Facts { wall_ms: view.now_ms(), ..Facts::default() })
    }

    /// Whether a replica stores data on its node, either in volumes that its service declares or in its container's
    /// anonymous volumes.
    pub(crate) fn is_stateful(&self, service: &ServiceSpec, record: &ReplicaDesired) -> bool {
        service.is_stateful() || self.has_anonymous_volumes(record)
    }

    /// Whether the replica has anonymous volumes or modified project files, even if they have no records yet.
    pub(crate) fn has_anonymous_volumes(&self, record: &ReplicaDesired) -> bool {
        self.view
            .get::<ReplicaObserved>(record.id.as_str())
            .is_some_and(|observation| observation.has_anonymous_volumes && observation.node == record.node)
    }

    /// Whether an eviction may reschedule a replica off this node without the volumes that its image declares. A volume
    /// that the manifest mounts keeps the replica on the node even with `reschedule: always`, because neither the node
    /// nor the data is lost.
    pub(crate) fn evicts_from_image_volumes(&self, service: &ServiceSpec, node: NodeId) -> bool {
        service.reschedule == Reschedule::Always
            && !service.is_stateful()
            && self.get(node).is_some_and(|node| node.is_evicted)
    }

    pub(crate) fn get(&self, id: NodeId) -> Option<&ClusterNode<'a>> {
        self.positions.get(&id).and_then(|position| self.nodes.get(*position))
    }

    /// Returns the node's position in hostname order, which breaks ties between nodes.
    pub(crate) fn position(&self, id: NodeId) -> Option<usize> {
        self.positions.get(&id).copied()
    }

    pub(crate) fn at(&self, position: usize) -> Option<&ClusterNode<'a>> {
        self.nodes.get(position)
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = &ClusterNode<'a>> {
        self.nodes.iter()
    }

    pub(crate) fn eligible(&self) -> impl Iterator<Item = &ClusterNode<'a>> {
        self.nodes.iter().filter(|node| node.eligible)
    }

    pub(crate) fn by_hostname(&self, hostname: &Hostname) -> Option<&ClusterNode<'a>> {
        let position = self.nodes.partition_point(|node| node.hostname < hostname);
        self.nodes.get(position).filter(|node| node.hostname == hostname)
    }

    pub(crate) fn availability(&self, id: NodeId) -> Availability {
        self.get(id).map_or(Availability::Removed, |node| node.availability)
    }

    /// Whether an operator has allowed replicas to leave this node without their data, by draining or removing it with
    /// `--force`.
    pub(crate) fn is_forced(&self, id: NodeId) -> bool {
        self.get(id).is_some_and(|node| node.forced_operation.is_some())
    }

    /// Whether an operator has chosen to start the node's replicas on empty volumes, by draining it with `--force`.
    /// Removing a node does not imply this choice.
    pub(crate) fn abandons_volumes(&self, id: NodeId) -> bool {
        self.get(id).is_some_and(|node| node.forced_operation == Some(NodeOperationKind::Drain))
    }

    /// Whether a node has left the cluster, or is about to leave with its volumes.
    pub(crate) fn is_leaving(&self, id: NodeId) -> bool {
        self.get(id).is_none_or(|node| node.forced_operation == Some(NodeOperationKind::Remove))
    }

    /// Whether a node is down and no operator has requested its removal or a forced drain. Its containers may still be
    /// running.
    pub(crate) fn may_still_run(&self, id: NodeId) -> bool {
        self.get(id).is_some_and(|node| node.availability == Availability::Down && !node.is_abandoned)
    }

    /// Whether the node's containers are assumed to be stopped: the node is removed, or it is down and an operator has
    /// requested its removal or a forced drain.
    pub(crate) fn is_presumed_dead(&self, id: NodeId) -> bool {
        self.get(id).is_none_or(|node| node.is_abandoned && node.availability == Availability::Down)
    }

    /// Adds a replica to a node's load.
    pub(crate) fn add_load(&mut self, id: NodeId, need: &Reservation) {
        if let Some(node) = self.get_mut(id) {
            node.load.add(need);
        }
    }

    /// Removes a replica from a node's load.
    pub(crate) fn remove_load(&mut self, id: NodeId, need: &Reservation) {
        if let Some(node) = self.get_mut(id) {
            node.load.remove(need);
        }
    }

    fn get_mut(&mut self, id: NodeId) -> Option<&mut ClusterNode<'a>> {
        self.positions.get(&id).and_then(|position| self.nodes.get_mut(*position))
    }
}

fn read_node<'a>(
    view: &'a View,
    node: &'a Node,
    facts: &Facts,
    is_flapping: impl Fn(&Hostname) -> bool,
) -> ClusterNode<'a> {
    let key = node.id.to_string();
    let status = view.get::<NodeStatus>(&key);
    let state = status.map_or(NodeState::Joining, |status| status.state);
    let is_schedulable = view.get::<NodeSchedulability>(&key).is_some_and(|record| record.schedulable);
    let operation = view.get::<NodeOperation>(&key);
    // After a drain has timed out, no more replicas are rescheduled until an operator requests the drain again.
    let is_draining = operation.is_some_and(|operation| !operation.timed_out);
    let availability = match state {
        NodeState::Down => Availability::Down,
        NodeState::Draining => Availability::Draining,
        NodeState::Joining
        | NodeState::Ready
        | NodeState::IsolationUnavailable
        | NodeState::DrainTimeout
        | NodeState::Unreachable => {
            if is_draining {
                Availability::Draining
            } else {
                Availability::Active
            }
        }
    };
    let hold_down = view.cluster().map(|cluster| cluster.node_down_after() * HOLD_DOWN_FACTOR).unwrap_or_default();
    let has_returned_within =
        |window_ms| status.is_some_and(|status| status.short_silences.has_recovered_within(window_ms, facts.wall_ms));
    ClusterNode {
        id: node.id,
        hostname: &node.hostname,
        record: node,
        eligible: is_schedulable && state == NodeState::Ready && operation.is_none() && !node.cordoned,
        availability,
        forced_operation: operation.filter(|operation| is_draining && operation.force).map(|operation| operation.kind),
        state,
        is_cordoned: node.cordoned,
        has_operation: operation.is_some(),
        is_rebooting: operation.is_some_and(|operation| operation.is_reboot),
        is_abandoned: is_draining
            && operation.is_some_and(|operation| operation.force || operation.kind == NodeOperationKind::Remove),
        is_reporting: !matches!(state, NodeState::Unreachable | NodeState::Down | NodeState::Joining),
        unstable_until_ms: status.and_then(|status| status.short_silences.unstable_until_ms(facts.wall_ms)),
        is_held_down: has_returned_within(u64::try_from(hold_down.as_millis()).unwrap_or(u64::MAX))
            || (has_returned_within(jaco_state::FLAP_WINDOW_MS) && is_flapping(&node.hostname)),
        is_healthy: status.is_none_or(NodeStatus::is_healthy),
        has_memory_pressure: status.is_some_and(NodeStatus::has_memory_pressure),
        is_evicted: status.is_some_and(NodeStatus::is_being_evicted),
        can_run: status.is_none_or(|status| status.conditions().can_run),
        capacity: match facts.capacity.get(&node.id) {
            Some(reported) if node.resources.is_empty() => {
                Cow::Owned([(CPUS.to_owned(), reported.nano_cpus), (MEMORY.to_owned(), reported.memory)].into())
            }
            Some(_) | None => Cow::Borrowed(&node.resources),
        },
        load: Load::default(),
    }
}

/// Whether the replica has run to completion on its node, as a migration does.
pub(crate) fn has_completed(view: &View, record: &ReplicaDesired) -> bool {
    let observed = view.get::<ReplicaObserved>(record.id.as_str());
    observed.is_some_and(|observed| observed.node == record.node && observed.state == ReplicaState::Completed)
}

/// Whether a replica may be rescheduled when its node is drained or down. A stateful replica stays with its data unless
/// the manifest or an operator allows rescheduling.
pub(crate) fn may_reschedule(cluster: &Cluster<'_>, spec: &ServiceSpec, record: &ReplicaDesired) -> bool {
    let is_rebooting = cluster.get(record.node).is_some_and(|node| node.is_rebooting);
    if is_rebooting && (cluster.is_stateful(spec, record) || has_completed(cluster.view, record)) {
        return false;
    }
    cluster.is_forced(record.node)
        || match spec.reschedule {
            Reschedule::Always => true,
            Reschedule::Never => false,
            Reschedule::Auto => !cluster.is_stateful(spec, record),
        }
}
