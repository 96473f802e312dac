//! (p) Measures starts, scaling, rollouts and leader failover, compared with Docker Swarm and with direct Docker API
//! calls.
//!
//! JACO and Swarm each have a lab of three hosts. Both labs run at the same time, and are sampled alternately. Each
//! orchestrator gets the same compose file through its own CLI. The baseline uses the Docker daemons of JACO's lab.

mod defaults;
mod engines;
mod peer;
pub(crate) mod service;
mod single;
mod stages;
pub(crate) mod test_cluster;

use anyhow::{Context, ensure};
use jaco_lab::{Host, Lab};

use crate::clock::{LONG_TIMEOUT, POLL_INTERVAL, now, until};
use crate::hosts::start_lab;
use crate::report::{Report, Row, Stages, Threshold};
use crate::rounds::{Candidate, FEW_ROUNDS, Series, alternate, rounds_for};
use crate::{Settings, engine_api, progress};
pub(crate) use service::{Order, Service};
use stages::Trace;
use test_cluster::{Contender, Side, TestCluster};

/// The measurements that can run individually, in execution order.
pub(crate) const MEASUREMENTS: &[&str] = &[
    "one",
    "start",
    "scale",
    "start-first",
    "stop-first",
    "defaults-6",
    "defaults-30",
    "healthy-start-first",
    "failover",
];
const FEW_REPLICAS: u32 = 3;
const MANY_REPLICAS: u32 = 30;
const ROLLED_REPLICAS: u32 = 6;

const START_NOTE: &str = "JACO until `apply --wait` exits, including 1 s of uptime for the last container; \
                          Swarm until the timestamp of its last running task, and it keeps the record of \
                          its network between rounds; baseline: a bridge and 10 containers per host, 8 at a time";
const SCALE_NOTE: &str = "scale-up plus scale-down; up is timed like a start; down ends for all three with the last \
                          `die` event of the 27 containers, which are removed concurrently";
const ROLLOUT_NOTE: &str = "JACO until `apply --wait` exits; Swarm until the completion timestamp of the update; \
                            JACO and the baseline wait for the 1 s monitor period after each start, Swarm only after \
                            the last; baseline: 6 x (create, start, wait 1 s), each after a stop for stop-first";
const FAILOVER_NOTE: &str = "a new cluster for each round; JACO's write is one command that waits for a leader; Swarm \
                             gets a new write every 100 ms; replica start times are those recorded by their nodes";

/// What performs the measured operation.
#[derive(Debug, Clone, Copy)]
enum Variant {
    Cluster(Side),
    Engines,
}

/// Both orchestrators.
struct Contenders {
    jaco: Contender,
    swarm: Contender,
}

/// Seconds since the leader's host was killed.
#[derive(Debug, Clone, Copy)]
struct Failover {
    until_write: f64,
    until_replicas: f64,
}

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    let Some(lab) = start_lab("(p) comparison with Docker Swarm", 3, report)? else { return Ok(()) };
    let mut jaco = Contender::with(TestCluster::form(Side::Jaco, lab)?);
    if settings.wants("one") {
        single::measure(settings, report, &mut jaco);
    }
    let mut both = Contenders { jaco, swarm: Contender::without_cluster(Side::Swarm) };
    if settings.wants("start") {
        start(settings, report, &mut both);
    }
    if settings.wants("scale") {
        scale(settings, report, &mut both);
    }
    for order in [Order::StartFirst, Order::StopFirst] {
        if settings.wants(order.as_str()) {
            rollout(settings, report, &mut both, order);
        }
    }
    defaults::measure(settings, report, &mut both);
    if settings.wants("failover") {
        failover(settings, report, &mut both);
    }
    Ok(())
}

impl Contenders {
    fn of(&mut self, side: Side) -> &mut Contender {
        match side {
            Side::Jaco => &mut self.jaco,
            Side::Swarm => &mut self.swarm,
        }
    }

    /// Times JACO, Swarm and the baseline in paired rounds, and returns the result row.
    fn compare(
        &mut self,
        report: &mut Report,
        name: &str,
        rounds: usize,
        mut of_cluster: impl FnMut(&mut TestCluster) -> anyhow::Result<f64>,
        of_engines: impl Fn(&Lab) -> anyhow::Result<f64>,
    ) -> Row {
        let variants = [
            Candidate::ours("jaco", Variant::Cluster(Side::Jaco)),
            Candidate::other("Swarm", Variant::Cluster(Side::Swarm)),
            Candidate::other("Docker API", Variant::Engines),
        ];
        // Swarm's idle load must also be present during JACO's first sample. If Swarm fails to start, its own sample
        // retries and reports the error.
        let _reported_later = self.swarm.sample(|_| Ok(()));
        let [ours, swarm, baseline] = alternate(report, &format!("(p) {name}"), rounds, &variants, |variant| {
            let seconds = match *variant {
                Variant::Cluster(side) => self.of(side).sample(&mut of_cluster)?,
                Variant::Engines => self.jaco.sample(|site| of_engines(site.lab()))?,
            };
            progress(&format!("    {variant:?}: {seconds:.2} s"));
            Ok(seconds)
        });
        Row::new('p', name, "s", ours.plain())
            .versus(swarm.name, swarm.plain())
            .baseline(baseline.name, baseline.plain())
    }
}

fn start(settings: &Settings, report: &mut Report, both: &mut Contenders) {
    let threshold = Threshold::RatioOrBaselineAtMost { ratio: 0.8, baseline: 1.05 };
    let of_cluster = |site: &mut TestCluster| -> anyhow::Result<f64> {
        site.clear()?;
        let took = site.apply(Service::first(MANY_REPLICAS, Order::StopFirst))?;
        // The other candidates must not run alongside thirty containers.
        site.clear()?;
        Ok(took.seconds())
    };
    let rounds = settings.pairs(rounds_for(&[threshold]), 1);
    let row = both.compare(report, "30 replicas on a network", rounds, of_cluster, engines::start);
    report.add(row.threshold(threshold).note(START_NOTE));
}

fn scale(settings: &Settings, report: &mut Report, both: &mut Contenders) {
    let threshold = Threshold::RatioAtMost(0.6);
    let of_cluster = |site: &mut TestCluster| -> anyhow::Result<f64> {
        let few = site.ensure_running(Service::first(FEW_REPLICAS, Order::StopFirst))?;
        let up = site.apply(Service { replicas: MANY_REPLICAS, ..few })?;
        service::wait_for_signal_handlers();
        let down = site.apply(few)?;
        Ok(up.seconds() + surplus_stopped(site.lab(), down.begun)? - down.begun)
    };
    let rounds = settings.pairs(rounds_for(&[threshold]), 1);
    let row = both.compare(report, "scale 3 to 30 to 3", rounds, of_cluster, engines::scale);
    report.add(row.threshold(threshold).note(SCALE_NOTE));
}

/// Returns when the last surplus container stopped, for a scale-down that began at `since`.
fn surplus_stopped(lab: &Lab, since: f64) -> anyhow::Result<f64> {
    let events = engine_api::events(lab.hosts(), since)?;
    let ends: Vec<f64> = events.iter().filter(|event| event.action == "die").map(|event| event.at).collect();
    let surplus = (MANY_REPLICAS - FEW_REPLICAS) as usize;
    ensure!(ends.len() >= surplus, "Docker reports {} stopped containers instead of {surplus}", ends.len());
    ends.last().copied().context("no container has stopped")
}

fn rollout(settings: &Settings, report: &mut Report, both: &mut Contenders, order: Order) {
    let threshold = Threshold::RatioAtMost(match order {
        Order::StartFirst => 0.9,
        Order::StopFirst => 0.35,
    });
    let mut traces = Vec::new();
    let of_cluster = |site: &mut TestCluster| -> anyhow::Result<f64> {
        let before = site.ensure_running(Service::first(ROLLED_REPLICAS, order))?;
        let took = site.apply(before.changed())?;
        if site.side() == Side::Jaco {
            traces.extend(Trace::read(site.lab(), took, None));
        }
        Ok(took.seconds())
    };
    let (name, rounds) = (format!("rollout of 6, {}", order.as_str()), settings.pairs(rounds_for(&[threshold]), 1));
    let row = both.compare(report, &name, rounds, of_cluster, |lab| engines::rollout(lab, order));
    report.add(row.threshold(threshold).note(ROLLOUT_NOTE));
    report.add_stages(Stages {
        title: format!("(p) {name}: the first step, from the start of the command"),
        milestones: traces.iter().flat_map(Trace::since_command).collect(),
    });
    report.add_stages(Stages {
        title: format!("(p) {name}: from the end of one step's monitor period to the next start"),
        milestones: traces.iter().flat_map(Trace::between_steps).collect(),
    });
}

fn failover(settings: &Settings, report: &mut Report, both: &mut Contenders) {
    let sides = [Candidate::ours("jaco", Side::Jaco), Candidate::other("Swarm", Side::Swarm)];
    let [ours, swarm] = alternate(report, "(p) leader failover", settings.pairs(FEW_ROUNDS, 1), &sides, |side| {
        let contender = both.of(*side);
        let took = contender.sample(kill_leader)?;
        // A node failure affects later placement and how stable the cluster considers the node, so the next round gets
        // a new cluster.
        contender.discard();
        progress(&format!("    {side:?}: {took:.2?}"));
        Ok(took)
    });
    let mut add = |name: &str, seconds: fn(&Failover) -> f64, max: f64| {
        let measure = |series: &Series<Failover>| series.measure(seconds);
        let row = Row::new('p', name, "s", measure(&ours)).versus(swarm.name, measure(&swarm));
        report.add(row.threshold(Threshold::RatioAtMost(max)).note(FAILOVER_NOTE));
    };
    add("leader killed, next write", |took| took.until_write, 0.15);
    add("leader killed, all replicas run", |took| took.until_replicas, 0.3);
}

fn kill_leader(site: &mut TestCluster) -> anyhow::Result<Failover> {
    site.ensure_running(Service::first(ROLLED_REPLICAS, Order::StartFirst))?;
    let (side, lab) = (site.side(), site.lab());
    let leader = side.leader(lab)?;
    let observer = lab.host(leader.number() % 3 + 1);
    ensure!(side.running(observer)?.iter().any(|replica| replica.host == leader.name()), "the leader runs no replica");
    let begun = now();
    leader.kill()?;
    let written = side.first_write(observer)?;
    let replaced = running_without(side, observer, leader, ROLLED_REPLICAS)?;
    Ok(Failover { until_write: written - begun, until_replicas: replaced - begun })
}

/// Waits until this many replicas run on hosts other than the dead one. Returns when the last of them started running.
pub(crate) fn running_without(side: Side, observer: &Host, dead: &Host, replicas: u32) -> anyhow::Result<f64> {
    until("the replicas run elsewhere", LONG_TIMEOUT, POLL_INTERVAL, || {
        let mut running = side.running(observer)?;
        running.retain(|replica| replica.host != dead.name());
        running.sort_by(|one, other| one.since.total_cmp(&other.since));
        let last = running.get(replicas as usize - 1).with_context(|| format!("{running:?}"))?;
        Ok(last.since)
    })
}
