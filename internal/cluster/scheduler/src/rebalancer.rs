//! Implements load rebalancing: reschedules one replica at a time off a node whose utilization has been high for
//! minutes. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use jaco_state::{Transaction, View};
use jaco_types::{
    Actor, CPUS, Deployment, DeploymentStatus, MEMORY, NodeId, Placement, ReplicaDesired, ReplicaId, ReplicaRole,
};

use crate::cluster::{Cluster, ClusterNode};
use crate::explain::Survey;
use crate::refusal::PlacementRequest;
use crate::resources::Need;
use crate::service_plan::{Change, Put};
use crate::usage::{Pressure, ReplicaUsage, Usage};

/// Time between two decisions.
const CYCLE: Duration = Duration::from_secs(30);
/// Time constant of the moving average.
const SMOOTHING: Duration = Duration::from_secs(300);
/// The utilization that a node must reach for [`HOT_CYCLES`] consecutive cycles.
const HOT: f64 = 0.85;
const HOT_CYCLES: u32 = 2;
/// Minimum utilization difference between the busiest and the least busy node.
const GAP: f64 = 0.25;
/// Minimum reduction in the busy node's utilization that a move must achieve.
const RELIEF: f64 = 0.10;
/// The destination node must stay below this utilization.
const TARGET_CAP: f64 = 0.75;
const REPLICA_COOLDOWN: Duration = Duration::from_secs(600);
const NODE_COOLDOWN: Duration = Duration::from_secs(120);
/// The same skip is written to the audit log at most once per this period.
const SKIP_COOLDOWN: Duration = Duration::from_secs(600);

/// Why no replica is rescheduled, in the order of the checks. The audit log reports the check that came closest to
/// allowing a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Skip {
    NoCandidate,
    ReliefFloor,
    CooldownReplica,
    NoEligibleDst,
    AntiAffinity,
    ResourceLimits,
    DstCap,
    CooldownNode,
}

impl Skip {
    fn as_str(self) -> &'static str {
        match self {
            Skip::NoCandidate => "no_candidate",
            Skip::ReliefFloor => "relief_floor",
            Skip::CooldownReplica => "cooldown_replica",
            Skip::NoEligibleDst => "no_eligible_dst",
            Skip::AntiAffinity => "anti_affinity",
            Skip::ResourceLimits => "resource_limits",
            Skip::DstCap => "dst_cap",
            Skip::CooldownNode => "cooldown_node",
        }
    }
}

/// The rebalancer state for one leader term.
#[derive(Debug, Default)]
pub struct Rebalancer {
    next_cycle: Duration,
    nodes: BTreeMap<NodeId, Smoothed>,
    /// The expiry times of the three cooldowns.
    moved: BTreeMap<ReplicaId, Duration>,
    targets: BTreeMap<NodeId, Duration>,
    skips: BTreeMap<(NodeId, Skip), Duration>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Smoothed {
    pressure: Pressure,
    hot_cycles: u32,
}

/// The source or destination of a move, with its utilization before and after.
#[derive(Clone, Copy)]
struct End<'a> {
    node: &'a ClusterNode<'a>,
    before: Pressure,
    after: Pressure,
}

#[derive(Clone, Copy)]
struct Move<'a> {
    replica: &'a ReplicaDesired,
    src: End<'a>,
    dst: End<'a>,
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
        let figures = [
            ("relief", self.relief()),
            ("score", self.score()),
            ("src_pressure_before", src.before.level()),
            ("src_pressure_after", src.after.level()),
            ("dst_pressure_before", dst.before.level()),
            ("dst_pressure_after", dst.after.level()),
        ];
        [names.map(|(key, name)| (key, name.to_owned())), figures.map(|(key, value)| (key, format!("{value:.2}")))]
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
        if !cluster.has_rollouts {
            return None;
        }
        let src = cluster.get(hot)?;
        // An allowed move ranks above every skip.
        let rank = |skip: &Option<Skip>| (skip.is_none(), *skip);
        let best = self
            .moves(view, &cluster, src, usage)
            .into_iter()
            .max_by(|a, b| rank(&a.1).cmp(&rank(&b.1)).then(a.0.score().total_cmp(&b.0.score())));
        let (mut payload, skip) = match best {
            Some((chosen, None)) => return Some(self.carry_out(view, term, now, chosen)),
            Some((nearest, Some(skip))) => (nearest.payload(), skip),
            None => (vec![("src", src.hostname.to_string())], Skip::NoCandidate),
        };
        if self.skips.contains_key(&(hot, skip)) {
            return None;
        }
        self.skips.insert((hot, skip), now + SKIP_COOLDOWN);
        payload.push(("reason", skip.as_str().to_owned()));
        let mut transaction = Transaction::new(Actor::System);
        transaction.check_term(term).audit("rebalance_skipped", payload);
        Some(transaction)
    }

    fn begin_cycle(&mut self, now: Duration, usage: &Usage) {
        self.next_cycle = now + CYCLE;
        self.moved.retain(|_, until| *until > now);
        self.targets.retain(|_, until| *until > now);
        self.skips.retain(|_, until| *until > now);
        self.nodes.retain(|node, _| usage.nodes.contains_key(node));
        for (node, sample) in &usage.nodes {
            // The average starts below `HOT`, so that a brief spike after an election does not trigger a move.
            let first = Pressure { cpu: sample.cpu.min(TARGET_CAP), memory: sample.memory.min(TARGET_CAP) };
            let known = self.nodes.entry(*node).or_insert(Smoothed { pressure: first, hot_cycles: 0 });
            known.pressure = known.pressure.plus(CYCLE.div_duration_f64(SMOOTHING), sample.plus(-1.0, known.pressure));
            known.hot_cycles = if known.pressure.level() >= HOT { known.hot_cycles.saturating_add(1) } else { 0 };
        }
    }

    fn hot_node(&self) -> Option<NodeId> {
        let (node, hottest) = self.nodes.iter().max_by(|a, b| a.1.pressure.level().total_cmp(&b.1.pressure.level()))?;
        let has_gap = self.nodes.values().any(|other| hottest.pressure.level() - other.pressure.level() >= GAP);
        (hottest.hot_cycles >= HOT_CYCLES && has_gap).then_some(*node)
    }

    /// Returns every move of a movable replica to another measured node, each with the check that forbids it, if any.
    fn moves<'a>(
        &self,
        view: &'a View,
        cluster: &'a Cluster<'a>,
        src: &'a ClusterNode<'a>,
        usage: &Usage,
    ) -> Vec<(Move<'a>, Option<Skip>)> {
        let moves_of = |replica: &'a ReplicaDesired| {
            let used = *usage.replicas.get(&replica.id)?;
            if view.get::<Deployment>(replica.deployment.as_str())?.status != DeploymentStatus::Active {
                return None;
            }
            let survey = Survey::of(view, cluster, &replica.deployment)?;
            let request = survey.request(&replica.service, &replica.index)?;
            let is_free = survey.ties.get(&replica.service)?.is_free(request.service);
            if !is_free || cluster.has_anonymous_volumes(replica) {
                return None;
            }
            let src = self.end(src, -1.0, used)?;
            let ends =
                cluster.nodes().filter(|node| node.id != replica.node).filter_map(|node| self.end(node, 1.0, used));
            Some(
                ends.map(|dst| Move { replica, src, dst })
                    .map(|option| (option, self.check(cluster, &request, &option)))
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
    fn end<'a>(&self, node: &'a ClusterNode<'a>, sign: f64, used: ReplicaUsage) -> Option<End<'a>> {
        let share = |amount: u64, resource| Some(amount as f64 / *node.capacity.get(resource)? as f64);
        let before = self.nodes.get(&node.id)?.pressure;
        Some(End {
            node,
            before,
            after: before
                .plus(sign, Pressure { cpu: share(used.nano_cpus, CPUS)?, memory: share(used.memory, MEMORY)? }),
        })
    }

    fn check(&self, cluster: &Cluster<'_>, request: &PlacementRequest<'_>, option: &Move<'_>) -> Option<Skip> {
        let service = request.service;
        let src = option.src.node;
        let dst = option.dst.node;
        let count = |node: NodeId| request.counts.get(&node).copied().unwrap_or(0);
        // Spread rebalancing would undo a move that makes the spread worse.
        let keeps_placement = count(dst.id) < count(src.id)
            && (service.placement == Placement::Spread || count(src.id) == 1)
            && service.node_rules.spread_over.iter().all(|label| src.labels.get(label) == dst.labels.get(label));
        let has_room = dst.lack(&Need::of(service)).is_none();
        let checks = [
            (option.relief() >= RELIEF, Skip::ReliefFloor),
            (!self.moved.contains_key(&option.replica.id), Skip::CooldownReplica),
            (dst.is_fit_for_balancing() && (!has_room || request.refusal(cluster, dst).is_none()), Skip::NoEligibleDst),
            (keeps_placement, Skip::AntiAffinity),
            (has_room, Skip::ResourceLimits),
            (option.dst.after.level() < TARGET_CAP, Skip::DstCap),
            (!self.targets.contains_key(&dst.id), Skip::CooldownNode),
        ];
        checks.into_iter().find_map(|(passes, skip)| (!passes).then_some(skip))
    }

    /// Starts a start-first move. The planner completes it like any other.
    fn carry_out(&mut self, view: &View, term: u64, now: Duration, chosen: Move<'_>) -> Transaction {
        let Move { replica, src, dst } = chosen;
        self.moved.insert(replica.id.clone(), now + REPLICA_COOLDOWN);
        self.targets.insert(dst.node.id, now + NODE_COOLDOWN);
        // The averages would reflect the move only after minutes, and more replicas would be rescheduled in the
        // meantime.
        self.nodes.extend([src, dst].map(|end| (end.node.id, Smoothed { pressure: end.after, hot_cycles: 0 })));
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
