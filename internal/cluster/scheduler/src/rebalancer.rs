//! Implements load rebalancing: reschedules one replica at a time off a node whose utilization has been high for
//! minutes. Does no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use jaco_state::{Transaction, View};
use jaco_types::{
    Actor, CPUS, Deployment, DeploymentStatus, MEMORY, NodeId, Placement, ReplicaDesired, ReplicaId, ReplicaRole,
};

use crate::cluster::{Cluster, ClusterNode};
use crate::explain::PlacementSnapshot;
use crate::rejection::PlacementRequest;
use crate::resources::Reservation;
use crate::service_plan::{Change, Put};
use crate::usage::{ReplicaUsage, Usage, Utilization};

/// Time between two decisions.
const REBALANCE_INTERVAL: Duration = Duration::from_secs(30);
/// Time constant of the moving average.
const SMOOTHING_WINDOW: Duration = Duration::from_secs(300);
/// The utilization that a node must reach for [`HOT_CYCLES`] consecutive cycles.
const HOT_THRESHOLD: f64 = 0.85;
const HOT_CYCLES: u32 = 2;
/// Minimum utilization difference between the busiest and the least busy node.
const MIN_GAP: f64 = 0.25;
/// Minimum reduction in the busy node's utilization that a move must achieve.
const MIN_RELIEF: f64 = 0.10;
/// The destination node must stay below this utilization.
const MAX_TARGET_UTILIZATION: f64 = 0.75;
const REPLICA_COOLDOWN: Duration = Duration::from_secs(600);
const NODE_COOLDOWN: Duration = Duration::from_secs(120);
/// The same reason for not moving a replica (a skip) is written to the audit log at most once per this period.
const SKIP_COOLDOWN: Duration = Duration::from_secs(600);

/// Why no replica is rescheduled, in the order of the checks. The audit log reports the check that came closest to
/// allowing a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SkipReason {
    /// The busy node has no replica that can be moved.
    NoCandidate,
    /// The move would lower the busy node's utilization by less than [`MIN_RELIEF`].
    ReliefFloor,
    /// The replica was moved within [`REPLICA_COOLDOWN`].
    CooldownReplica,
    /// The destination is not eligible for the replica.
    NoEligibleDst,
    /// The move would work against the service's placement, such as its even spread across nodes.
    AntiAffinity,
    /// The destination lacks the capacity for the replica's reservations.
    ResourceLimits,
    /// The destination would reach [`MAX_TARGET_UTILIZATION`].
    DstCap,
    /// The destination received a replica within [`NODE_COOLDOWN`].
    CooldownNode,
}

impl SkipReason {
    fn as_str(self) -> &'static str {
        match self {
            SkipReason::NoCandidate => "no_candidate",
            SkipReason::ReliefFloor => "relief_floor",
            SkipReason::CooldownReplica => "cooldown_replica",
            SkipReason::NoEligibleDst => "no_eligible_dst",
            SkipReason::AntiAffinity => "anti_affinity",
            SkipReason::ResourceLimits => "resource_limits",
            SkipReason::DstCap => "dst_cap",
            SkipReason::CooldownNode => "cooldown_node",
        }
    }
}

/// The rebalancer state for one leader term.
#[derive(Debug, Default)]
pub struct Rebalancer {
    next_cycle: Duration,
    nodes: BTreeMap<NodeId, SmoothedUtilization>,
    /// The expiry times of the three cooldowns.
    replica_cooldowns: BTreeMap<ReplicaId, Duration>,
    node_cooldowns: BTreeMap<NodeId, Duration>,
    skip_cooldowns: BTreeMap<(NodeId, SkipReason), Duration>,
}

#[derive(Debug, Clone, Copy, Default)]
struct SmoothedUtilization {
    utilization: Utilization,
    hot_cycles: u32,
}

/// The source or destination of a move, with its utilization before and after.
#[derive(Clone, Copy)]
struct MoveEnd<'a> {
    node: &'a ClusterNode<'a>,
    before: Utilization,
    after: Utilization,
}

#[derive(Clone, Copy)]
struct Move<'a> {
    replica: &'a ReplicaDesired,
    src: MoveEnd<'a>,
    dst: MoveEnd<'a>,
}

impl Move<'_> {
    fn relief(&self) -> f64 {
        self.src.before.level() - self.src.after.level()
    }

    /// Returns how much the higher utilization of the two nodes decreases.
    fn score(&self) -> f64 {
        self.src.before.level() - self.src.after.level().max(self.dst.after.level())
    }

    fn payload(&self) -> Vec<(&'static str, String)> {
        let Move { replica, src, dst } = self;
        let names = [
            ("replica_id", replica.id.as_str()),
            ("deployment", replica.deployment.as_str()),
            ("service", replica.service.as_str()),
            ("src", src.node.hostname.as_str()),
            ("dst", dst.node.hostname.as_str()),
            ("dominant", if src.before.cpu >= src.before.memory { "cpu" } else { "memory" }),
        ];
        let metrics = [
            ("relief", self.relief()),
            ("score", self.score()),
            ("src_pressure_before", src.before.level()),
            ("src_pressure_after", src.after.level()),
            ("dst_pressure_before", dst.before.level()),
            ("dst_pressure_after", dst.after.level()),
        ];
        [names.map(|(key, name)| (key, name.to_owned())), metrics.map(|(key, value)| (key, format!("{value:.2}")))]
            .concat()
    }
}

impl Rebalancer {
    /// Returns a move, or the audit event for a skip. Does nothing until a full cycle has passed since the last
    /// decision.
    pub fn pass(&mut self, view: &View, term: u64, now: Duration, usage: &Usage) -> Option<Transaction> {
        if now < self.next_cycle {
            return None;
        }
        self.begin_cycle(now, usage);
        let hot = self.hot_node()?;
        let cluster = Cluster::with_load(view);
        // Wait until every node runs a release that supports these moves.
        if !cluster.has_rollouts {
            return None;
        }
        let src = cluster.get(hot)?;
        // An allowed move ranks above every skip.
        let rank = |skip: &Option<SkipReason>| (skip.is_none(), *skip);
        let best = self
            .moves(view, &cluster, src, usage)
            .into_iter()
            .max_by(|a, b| rank(&a.1).cmp(&rank(&b.1)).then(a.0.score().total_cmp(&b.0.score())));
        let (mut payload, skip) = match best {
            Some((chosen, None)) => return Some(self.start_move(view, term, now, chosen)),
            Some((nearest, Some(skip))) => (nearest.payload(), skip),
            None => (vec![("src", src.hostname.to_string())], SkipReason::NoCandidate),
        };
        if self.skip_cooldowns.contains_key(&(hot, skip)) {
            return None;
        }
        self.skip_cooldowns.insert((hot, skip), now + SKIP_COOLDOWN);
        payload.push(("reason", skip.as_str().to_owned()));
        let mut transaction = Transaction::new(Actor::System);
        transaction.check_term(term).audit("rebalance_skipped", payload);
        Some(transaction)
    }

    fn begin_cycle(&mut self, now: Duration, usage: &Usage) {
        self.next_cycle = now + REBALANCE_INTERVAL;
        self.replica_cooldowns.retain(|_, until| *until > now);
        self.node_cooldowns.retain(|_, until| *until > now);
        self.skip_cooldowns.retain(|_, until| *until > now);
        self.nodes.retain(|node, _| usage.nodes.contains_key(node));
        for (node, sample) in &usage.nodes {
            // The average starts below `HOT_THRESHOLD`, so that a brief spike after an election does not trigger a move.
            let initial = Utilization {
                cpu: sample.cpu.min(MAX_TARGET_UTILIZATION),
                memory: sample.memory.min(MAX_TARGET_UTILIZATION),
            };
            let smoothed =
                self.nodes.entry(*node).or_insert(SmoothedUtilization { utilization: initial, hot_cycles: 0 });
            smoothed.utilization = smoothed
                .utilization
                .plus(REBALANCE_INTERVAL.div_duration_f64(SMOOTHING_WINDOW), sample.plus(-1.0, smoothed.utilization));
            smoothed.hot_cycles =
                if smoothed.utilization.level() >= HOT_THRESHOLD { smoothed.hot_cycles.saturating_add(1) } else { 0 };
        }
    }

    fn hot_node(&self) -> Option<NodeId> {
        let (node, hottest) =
            self.nodes.iter().max_by(|a, b| a.1.utilization.level().total_cmp(&b.1.utilization.level()))?;
        let has_gap =
            self.nodes.values().any(|other| hottest.utilization.level() - other.utilization.level() >= MIN_GAP);
        (hottest.hot_cycles >= HOT_CYCLES && has_gap).then_some(*node)
    }

    /// Returns every move of a movable replica to another measured node, each with the check that forbids it, if any.
    fn moves<'a>(
        &self,
        view: &'a View,
        cluster: &'a Cluster<'a>,
        src: &'a ClusterNode<'a>,
        usage: &Usage,
    ) -> Vec<(Move<'a>, Option<SkipReason>)> {
        let moves_of = |replica: &'a ReplicaDesired| {
            let used = *usage.replicas.get(&replica.id)?;
            if view.get::<Deployment>(replica.deployment.as_str())?.status != DeploymentStatus::Active {
                return None;
            }
            let snapshot = PlacementSnapshot::of(view, cluster, &replica.deployment)?;
            let request = snapshot.request(&replica.service, &replica.index)?;
            let is_movable = snapshot.constraints.get(&replica.service)?.is_movable(request.service);
            if !is_movable || cluster.has_anonymous_volumes(replica) {
                return None;
            }
            let src = self.end(src, -1.0, used)?;
            let ends =
                cluster.nodes().filter(|node| node.id != replica.node).filter_map(|node| self.end(node, 1.0, used));
            Some(
                ends.map(|dst| Move { replica, src, dst })
                    .map(|candidate| (candidate, self.check(cluster, &request, &candidate)))
                    .collect::<Vec<_>>(),
            )
        };
        view.on_node::<ReplicaDesired>(src.id)
            .filter(|replica| replica.role == ReplicaRole::Current)
            .filter_map(moves_of)
            .flatten()
            .collect()
    }

    /// Returns the effect on a node of gaining (`sign` 1) or losing (-1) a replica with this usage.
    fn end<'a>(&self, node: &'a ClusterNode<'a>, sign: f64, used: ReplicaUsage) -> Option<MoveEnd<'a>> {
        let share = |amount: u64, resource| Some(amount as f64 / *node.capacity.get(resource)? as f64);
        let before = self.nodes.get(&node.id)?.utilization;
        Some(MoveEnd {
            node,
            before,
            after: before
                .plus(sign, Utilization { cpu: share(used.nano_cpus, CPUS)?, memory: share(used.memory, MEMORY)? }),
        })
    }

    fn check(&self, cluster: &Cluster<'_>, request: &PlacementRequest<'_>, candidate: &Move<'_>) -> Option<SkipReason> {
        let service = request.service;
        let src = candidate.src.node;
        let dst = candidate.dst.node;
        let count = |node: NodeId| request.counts.get(&node).copied().unwrap_or(0);
        // Avoid a move that spreads the service's replicas less evenly, because the planner would undo it.
        let keeps_placement = count(dst.id) < count(src.id)
            && (service.placement == Placement::Spread || count(src.id) == 1)
            && service
                .node_rules
                .spread_over
                .iter()
                .all(|label| src.record.labels.get(label) == dst.record.labels.get(label));
        let has_capacity = dst.shortfall(&Reservation::of(service)).is_none();
        let checks = [
            (candidate.relief() >= MIN_RELIEF, SkipReason::ReliefFloor),
            (!self.replica_cooldowns.contains_key(&candidate.replica.id), SkipReason::CooldownReplica),
            (
                dst.is_rebalance_target() && (!has_capacity || request.rejection(cluster, dst).is_none()),
                SkipReason::NoEligibleDst,
            ),
            (keeps_placement, SkipReason::AntiAffinity),
            (has_capacity, SkipReason::ResourceLimits),
            (candidate.dst.after.level() < MAX_TARGET_UTILIZATION, SkipReason::DstCap),
            (!self.node_cooldowns.contains_key(&dst.id), SkipReason::CooldownNode),
        ];
        checks.into_iter().find_map(|(passes, skip)| (!passes).then_some(skip))
    }

    /// Starts a move in which the old container keeps serving until the new one runs. [`crate::Planner`] completes it
    /// like any other move.
    fn start_move(&mut self, view: &View, term: u64, now: Duration, chosen: Move<'_>) -> Transaction {
        let Move { replica, src, dst } = chosen;
        self.replica_cooldowns.insert(replica.id.clone(), now + REPLICA_COOLDOWN);
        self.node_cooldowns.insert(dst.node.id, now + NODE_COOLDOWN);
        // Update the averages now. Otherwise, they would reflect the move only after minutes, and more replicas would
        // be rescheduled in the meantime.
        self.nodes
            .extend([src, dst].map(|end| (end.node.id, SmoothedUtilization { utilization: end.after, hot_cycles: 0 })));
        let record = ReplicaDesired {
            node: dst.node.id,
            hostname: dst.node.hostname.clone(),
            generation: replica.generation + 1,
            ..replica.clone()
        };
        let changes = [
            Change::Put(Box::new(Put {
                record,
                placed: Some(dst.node.id),
                old_copy: replica.to_old_copy(),
                slot: None,
            })),
            Change::Audit {
                event: "rebalance_moved",
                payload: [chosen.payload(), vec![("reason", "pressure".to_owned())]].concat(),
            },
        ];
        crate::draft::transaction(view, term, &replica.deployment, &changes)
    }
}
