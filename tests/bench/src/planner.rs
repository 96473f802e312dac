//! (o) Measures the planner on simulated clusters of up to 1,000 nodes and 100,000 replicas.

use std::sync::Arc;
use std::time::Instant;

use anyhow::ensure;
use jaco_scheduler::Planner;
use jaco_scheduler::intent::{ApplyRequest, apply};
use jaco_state::{MemoryStore, Store, SystemClock, Transaction};
use jaco_testkit::{cluster_meta, deployment_spec, ready_node, replica_observed, service};
use jaco_types::{
    ClusterMeta, NodeId, NodeState, NodeStatus, ReplicaDesired, ReplicaObserved, ReplicaState, Requester, RevisionKind,
};

use crate::Settings;
use crate::report::{Figure, Measure, Report, Threshold};
use crate::stats::{median, quantile};

/// Node and replica counts.
const SIZES: [(u64, u32); 3] = [(10, 100), (100, 10_000), (1_000, 100_000)];
const REPLICAS_PER_DEPLOYMENT: u32 = 100;

/// A cluster whose nodes start and stop each replica instantly.
struct Simulation {
    store: MemoryStore,
    planner: Planner,
}

impl Simulation {
    /// Creates a cluster whose deployments are applied but not scheduled yet.
    fn new((nodes, replicas): (u64, u32)) -> anyhow::Result<Self> {
        let simulation = Simulation { store: MemoryStore::new(Arc::new(SystemClock::new())), planner: Planner::new() };
        let mut transaction = Transaction::new("bench");
        transaction.put(ClusterMeta { feature_level: jaco_consensus::FEATURE_LEVEL, ..cluster_meta() });
        (1..=nodes).for_each(|node| ready_node(node, &format!("node-{node:04}")).put_into(&mut transaction));
        simulation.store.commit(transaction)?;
        (0..replicas / REPLICAS_PER_DEPLOYMENT).try_for_each(|deployment| simulation.release(deployment, 0))?;
        Ok(simulation)
    }

    fn release(&self, deployment: u32, version: usize) -> anyhow::Result<()> {
        let mut web = service(&format!("web:{version}"), REPLICAS_PER_DEPLOYMENT);
        web.update_config.parallelism = Some(25);
        let spec = Arc::new(deployment_spec(&format!("app-{deployment:04}"), [("web", web)]));
        let request = ApplyRequest {
            spec,
            jaco_yaml: String::new(),
            compose_yaml: String::new(),
            requester: Requester::local(),
            now_ms: 0,
            kind: RevisionKind::Apply,
            nodes_without_data: Default::default(),
            replication_support: Default::default(),
        };
        Ok(self.store.commit(apply(&self.store.view(), &request)?.transaction).map(drop)?)
    }

    fn set_node(&self, node: u64, state: NodeState) -> anyhow::Result<()> {
        let mut transaction = Transaction::new("bench");
        transaction.put(NodeStatus {
            id: NodeId(node),
            state,
            details: Default::default(),
            short_silences: Default::default(),
        });
        Ok(self.store.commit(transaction).map(drop)?)
    }

    /// Plans until nothing is left to do. Returns the duration of the slowest pass in milliseconds.
    fn settle(&mut self) -> anyhow::Result<f64> {
        let mut times = Vec::new();
        loop {
            let begun = Instant::now();
            let plan = self.planner.plan(&self.store.view(), 1);
            times.push(begun.elapsed().as_secs_f64() * 1e3);
            if plan.transactions.is_empty() {
                return Ok(quantile(&times, 1.0));
            }
            ensure!(times.len() < 1_000, "the planner does not converge");
            plan.transactions.into_iter().try_for_each(|transaction| self.execute(transaction))?;
        }
    }

    fn execute(&self, transaction: Transaction) -> anyhow::Result<()> {
        let (before, mut reports) = (self.store.view(), Transaction::new("bench"));
        self.store.commit(transaction)?;
        for change in self.store.view().changes_since(&before) {
            match (change.before::<ReplicaDesired>(), change.after()) {
                (_, Some(desired)) => reports.put(replica_observed(desired, ReplicaState::Running)),
                (Some(gone), None) => reports.delete::<ReplicaObserved>(gone.id.as_str()),
                (None, None) => continue,
            };
        }
        Ok(self.store.commit(reports).map(drop)?)
    }
}

/// Returns the milliseconds for a cold start, after one change, and after one node failure.
fn measure(simulation: &mut Simulation, rounds: usize) -> anyhow::Result<[f64; 3]> {
    let (cold, mut changes, mut failures) = (simulation.settle()?, Vec::new(), Vec::new());
    for round in 1..=rounds {
        simulation.release(0, round)?;
        changes.push(simulation.settle()?);
        simulation.set_node(round as u64, NodeState::Down)?;
        failures.push(simulation.settle()?);
    }
    Ok([cold, median(&changes), median(&failures)])
}

fn resident_bytes() -> anyhow::Result<f64> {
    Ok(std::fs::read_to_string("/proc/self/statm")?.split(' ').nth(1).unwrap_or_default().parse::<f64>()? * 4096.0)
}

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    /// Enough copies of the planner to outweigh the free memory that the allocator already holds.
    const COPIES: usize = 200;
    let mut add = |name: &str, unit, ours, threshold| {
        report.add(Figure {
            part: 'o',
            name: name.to_owned(),
            unit,
            ours,
            baseline: None,
            ratio: None,
            threshold,
            note: "1,000 nodes, 100,000 replicas".to_owned(),
        });
    };
    let rounds = settings.rounds(5, 1);
    let (small, middle) =
        (measure(&mut Simulation::new(SIZES[0])?, rounds)?, measure(&mut Simulation::new(SIZES[1])?, rounds)?);
    let mut simulation = Simulation::new(SIZES[2])?;
    let large = measure(&mut simulation, rounds)?;
    for (at, (name, threshold)) in [
        ("plan from a cold start", None),
        ("plan after one change", Some(Threshold::AtMost(50.0))),
        ("plan after one node failure", None),
    ]
    .into_iter()
    .enumerate()
    {
        let detail = format!(
            "10 x 100: {:.2}, 100 x 10k: {:.2}, exponent {:.2}",
            small[at],
            middle[at],
            (large[at] / middle[at]).log10()
        );
        add(name, "ms", Measure::of(large[at]).detail(detail), threshold);
    }
    for (version, deployments) in [(100, 10), (200, 100)] {
        (0..deployments).try_for_each(|deployment| simulation.release(deployment, version))?;
        add(&format!("plan after {deployments} changes"), "ms", Measure::of(simulation.settle()?), None);
    }
    let (before, replicas) = (resident_bytes()?, f64::from(SIZES[2].1));
    let _copies = std::hint::black_box(vec![simulation.planner.clone(); COPIES]);
    add(
        "planner's memory per replica",
        "B",
        Measure::of((resident_bytes()? - before) / COPIES as f64 / replicas),
        Some(Threshold::AtMost(1024.0)),
    );
    let stored = Measure::of(simulation.store.view().record_bytes() as f64 / replicas)
        .detail(format!("whole process {:.0} B", before / replicas));
    add("stored records per replica", "B", stored, Some(Threshold::AtMost(1024.0)));
    Ok(())
}

#[cfg(test)]
mod tests {
    use jaco_types::{Deployment, DeploymentStatus};

    use super::*;

    #[test]
    fn a_large_cluster_converges_under_churn() {
        let (nodes, replicas) = jaco_lab::repeats(SIZES[1], SIZES[2]);
        let mut simulation = Simulation::new((nodes, replicas)).unwrap();
        simulation.settle().unwrap();
        let (stride, per_round) = (nodes * 3 / 10, jaco_lab::repeats(1, 3));
        for round in 1..=3 {
            (0..per_round).for_each(|node| simulation.set_node(round * stride + node, NodeState::Down).unwrap());
            simulation.release(round as u32, 1).unwrap();
            simulation.settle().unwrap();
        }
        simulation.set_node(stride, NodeState::Ready).unwrap();
        simulation.settle().unwrap();
        let view = simulation.store.view();
        assert_eq!(view.count::<ReplicaDesired>(), replicas as usize);
        assert!(view.list::<Deployment>().all(|deployment| deployment.status == DeploymentStatus::Active));
        let share = u64::from(replicas).div_ceil(nodes - 3 * per_round) as usize;
        for node in view.list::<NodeStatus>() {
            assert!(
                view.on_node::<ReplicaDesired>(node.id).count() <= if node.is_unresponsive() { 0 } else { share + 2 }
            );
        }
    }
}
