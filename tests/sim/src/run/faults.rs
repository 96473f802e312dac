//! Lists the faults and other events of a simulated cluster, and injects them.

use std::fmt::Write;
use std::time::Duration;

use jaco_testkit::NetworkConditions;
use jaco_types::{Node, NodeId};
use tokio::time::Instant;

use self::Precondition::{Always, FewerHostsThan, MoreNodesThan, WithSnapshots};
use super::servers::Event;
use super::{MAX_HOSTS, Run};
use crate::host::StopMode;
use crate::invariant::Failure;
use crate::membership;
use crate::watching::Watch;

/// A fault or other event that can be injected.
struct Fault {
    name: &'static str,
    /// How often it is chosen, relative to the others.
    weight: u64,
    when: Precondition,
    /// Injects the fault, on this node if it targets one. Returns the details for the trace.
    inject: fn(&mut Run, NodeId) -> String,
}

/// The precondition of a fault.
enum Precondition {
    Always,
    FewerHostsThan(usize),
    MoreNodesThan(usize),
    /// Only in runs that use server snapshots.
    WithSnapshots,
}

const fn fault(name: &'static str, weight: u64, when: Precondition, inject: fn(&mut Run, NodeId) -> String) -> Fault {
    Fault { name, weight, when, inject }
}

/// All faults. Add a row here for a new one.
const FAULTS: &[Fault] = &[
    fault("all hosts lose power", 2, Always, |run, _| {
        let ended =
            run.running_nodes().into_iter().map(|node| run.stop_temporarily(node, StopMode::PowerFailure, 3_000));
        ended.collect::<Vec<_>>().join(", ")
    }),
    fault("a host loses power", 12, Always, |run, node| run.stop_temporarily(node, StopMode::PowerFailure, 9_000)),
    fault("a daemon is killed", 6, Always, |run, node| run.stop_temporarily(node, StopMode::Killed, 9_000)),
    fault("a daemon is stopped", 5, Always, |run, node| run.stop_temporarily(node, StopMode::Stopped, 9_000)),
    fault("a node is partitioned", 15, Always, |run, node| {
        run.world.network.isolate(node, run.hosts.keys().copied());
        format!("node {node}")
    }),
    fault("messages from one node to another are dropped", 12, Always, |run, node| {
        let hosts: Vec<NodeId> = run.hosts.keys().copied().collect();
        let other = run.random.pick(&hosts).unwrap_or(node);
        run.world.network.cut(node, other);
        format!("node {node} to node {other}")
    }),
    fault("all messages from a node are dropped", 5, Always, |run, node| {
        run.hosts.keys().filter(|other| **other != node).for_each(|other| run.world.network.cut(node, *other));
        format!("node {node}")
    }),
    fault("all links are restored, and all dates are reset", 17, Always, |run, _| {
        run.world.network.heal();
        run.world.certificates.reset_dates();
        String::new()
    }),
    fault("messages are fast, and none is lost", 3, Always, |run, _| run.set_conditions(NetworkConditions::default())),
    fault("some messages are late", 3, Always, |run, _| {
        let late = run.random.millis(50, 3_000);
        run.set_conditions(NetworkConditions { late_chance: 50, late, ..NetworkConditions::default() })
    }),
    fault("some messages are lost, others arrive twice", 2, Always, |run, _| {
        let loss_chance = run.random.below(100);
        run.set_conditions(NetworkConditions { loss_chance, duplicate_chance: 200, ..NetworkConditions::default() })
    }),
    fault("messages are slow, late, lost and duplicated", 2, Always, |run, _| {
        run.set_conditions(NetworkConditions {
            delay: Duration::from_millis(1)..run.random.millis(5, 120),
            late_chance: 20,
            late: Duration::from_secs(1),
            loss_chance: run.random.below(20),
            duplicate_chance: run.random.below(300),
        })
    }),
    fault("a node's date is off by up to 400 days", 2, Always, |run, node| {
        let days = run.random.around_zero(400);
        run.world.certificates.set_date_offset(node, days);
        format!("node {node}, {days} days")
    }),
    fault("a wall clock jumps by up to a minute", 2, Always, |run, node| {
        let by_ms = run.random.around_zero(60_000);
        run.hosts.get(&node).inspect(|host| host.clock.jump(by_ms));
        format!("node {node}, {by_ms} ms")
    }),
    fault("a disk becomes slower or faster", 3, Always, |run, node| {
        let takes = Duration::ZERO..run.random.millis(1, 400);
        run.hosts.get(&node).inspect(|host| host.log.set_sync(takes.clone()));
        format!("node {node}, up to {:?} for a sync", takes.end)
    }),
    fault("a host joins", 3, FewerHostsThan(MAX_HOSTS), |run, _| run.join(1)),
    fault("two hosts join with the same token", 2, FewerHostsThan(MAX_HOSTS), |run, _| run.join(2)),
    fault("a node is removed", 4, MoreNodesThan(2), |run, node| {
        run.tasks.spawn(membership::remove(run.world.clone(), run.random.split(), node));
        format!("node {node}")
    }),
    fault("a snapshot of a server is taken", 2, WithSnapshots, |run, node| run.schedule(Event::Snapshot, node)),
    fault("a server is restored from a snapshot", 8, WithSnapshots, |run, node| run.schedule(Event::Restore, node)),
    fault("a clone of a server starts at another address", 5, WithSnapshots, |run, node| {
        run.schedule(Event::Copy, node)
    }),
    fault("the watchers switch nodes", 5, Always, |run, _| {
        run.watches.iter_mut().for_each(Watch::detach);
        String::new()
    }),
];

/// Returns the fault table as text: the weight, description and precondition of each fault.
pub fn faults() -> String {
    let mut text = String::new();
    for Fault { name, weight, when, .. } in FAULTS {
        let when = match when {
            Always => String::new(),
            FewerHostsThan(hosts) => format!(", while there are fewer than {hosts} hosts"),
            MoreNodesThan(nodes) => format!(", while there are more than {nodes} nodes"),
            WithSnapshots => ", in one of three runs".to_owned(),
        };
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{weight:>3}  {name}{when}");
    }
    text
}

impl Run {
    /// Injects one random fault from the table.
    pub(super) async fn fault(&mut self) -> Result<(), Failure> {
        let leader = self.world.members().into_iter().find(|(_, member)| member.store.status().is_leader);
        // Faults on the leader can do the most harm, so they are more frequent.
        let chosen = leader.map(|(node, _)| node).filter(|_| self.random.percent(40));
        let Some(node) = chosen.or_else(|| self.random.pick(&self.running_nodes())) else { return Ok(()) };
        let Some(fault) = self.choose() else { return Ok(()) };
        let details = (fault.inject)(self, node);
        self.world.trace.note(format_args!("{}: {details}", fault.name));
        for (node, how) in std::mem::take(&mut self.stops) {
            self.stop(node, how).await;
        }
        match self.servers.due.take() {
            Some((event, node)) => self.inject_event(event, node).await,
            None => Ok(()),
        }
    }

    fn schedule(&mut self, event: Event, node: NodeId) -> String {
        self.servers.due = Some((event, node));
        format!("node {node}")
    }

    fn choose(&self) -> Option<&'static Fault> {
        let (hosts, nodes) = (self.hosts.len(), self.model.view().count::<Node>());
        let is_possible = |fault: &&Fault| match fault.when {
            Always => true,
            FewerHostsThan(limit) => hosts < limit,
            MoreNodesThan(limit) => nodes > limit,
            WithSnapshots => self.servers.has_snapshots,
        };
        let possible: Vec<&Fault> = FAULTS.iter().filter(is_possible).collect();
        let mut offset = self.random.below(possible.iter().map(|fault| fault.weight).sum());
        possible.into_iter().find(|fault| {
            let is_here = offset < fault.weight;
            offset = offset.saturating_sub(fault.weight);
            is_here
        })
    }

    /// Stops a daemon, and schedules its restart within this time.
    fn stop_temporarily(&mut self, node: NodeId, how: StopMode, max_ms: u64) -> String {
        self.stops.push((node, how));
        self.starts.insert(node, Instant::now() + self.random.millis(50, max_ms));
        format!("node {node}")
    }

    fn set_conditions(&self, conditions: NetworkConditions) -> String {
        let details = format!("{conditions:?}");
        self.world.network.set_conditions(conditions);
        details
    }

    /// Makes this many hosts join with the same token, which admits only one of them.
    fn join(&mut self, hosts: usize) -> String {
        let joiners: Vec<NodeId> = (0..hosts).map(|_| self.new_host()).collect();
        let details = format!("{joiners:?}");
        self.tasks.spawn(membership::join(self.world.clone(), self.random.split(), joiners));
        details
    }
}
