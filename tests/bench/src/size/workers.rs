//! Measures three managers with many workers, at the default timeouts. The managers share one CPU core, and everything
//! else runs on the other cores.
//!
//! There is one deployment of 20 replicas for each worker. One more worker is always real, and runs only the replica
//! that is changed. `BENCH_WORKERS=50,500` sets the numbers of simulated workers.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_lab::{Host, JacodOptions};
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;

use super::simulated::SimulatedWorkers;
use super::test_cluster::{TestCluster, for_each, join_token, list, retry_jaco, start_daemons};
use super::workload::{self, REPLICAS_PER_NODE};
use crate::clock::{LONG_TIMEOUT, POLL_INTERVAL, timed, until};
use crate::idle::wait;
use crate::process::{cpu_seconds, memory, with_children};
use crate::report::{Measure, Report, Row, Threshold};
use crate::{Settings, progress};

const MANAGERS: usize = 3;
const START_TIMEOUT: Duration = Duration::from_secs(300);
const STATUS_INTERVAL: Duration = Duration::from_secs(2);
/// The work for a change continues briefly after its result is visible.
const SETTLING_DELAY: Duration = Duration::from_secs(3);
/// Longer than `node_down_after`, so that a worker that has missed the new leader loses its replicas.
const FAILOVER_PERIOD: Duration = Duration::from_secs(20);
const NOTE: &str = "three managers on one core; one deployment of 20 replicas with four routes for each worker; \
                    real workers get one deployment after the other; simulated ones report each replica once, and have \
                    no runtime, so their starts and stops show only rescheduling";

/// The results for one cluster.
#[derive(Debug, Default)]
struct Measured {
    name: String,
    start_s: f64,
    start_cpu_s: f64,
    leader_mib: f64,
    elections: f64,
    nodes_down: f64,
    apply_ms: Vec<Option<f64>>,
    /// Only simulated workers count what they receive.
    bystanders: Option<f64>,
    reconnect_s: Option<f64>,
    restarts: f64,
}

struct Cluster {
    /// Stopped before the lab.
    simulated: Option<SimulatedWorkers>,
    site: TestCluster,
    workers: usize,
}

pub(super) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    let default = if settings.quick { "5,10" } else { "50,500" };
    let sizes = std::env::var("BENCH_WORKERS").unwrap_or_else(|_| default.to_owned());
    let sizes = sizes.split(',').map(|size| size.trim().parse()).collect::<Result<Vec<usize>, _>>();
    let sizes = sizes.context("BENCH_WORKERS must be numbers, such as 50,500")?;
    let mut measure = |workers: usize, is_simulated: bool| {
        let name = format!("{workers} {} workers", if is_simulated { "simulated" } else { "real" });
        progress(&format!("  {name}"));
        // The thread keeps its CPU affinity to itself.
        let measured = std::thread::scope(|scope| {
            scope.spawn(|| Cluster::form(workers, is_simulated)?.measure(settings, &name)).join()
        });
        let measured = measured.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        measured.inspect_err(|error| report.fail(format!("(z) {name}"), format!("{error:#}"))).ok()
    };
    let real = settings.wants("real-workers").then(|| measure(settings.rounds(50, 5), false)).flatten();
    let sizes = sizes.into_iter().filter(|_| settings.wants("simulated-workers"));
    let simulated = Vec::from_iter(sizes.filter_map(|workers| measure(workers, true)));
    real.iter().flat_map(|real| rows(real, None)).for_each(|row| report.add(row));
    for (position, measured) in simulated.iter().enumerate() {
        rows(measured, simulated.first().filter(|_| position > 0)).into_iter().for_each(|row| report.add(row));
    }
    Ok(())
}

fn rows(measured: &Measured, smaller: Option<&Measured>) -> Vec<Row> {
    let row = |name: &str, unit, value| Row::new('z', &format!("{}: {name}", measured.name), unit, value).note(NOTE);
    let compared = |name, unit, max: Option<f64>, read: fn(&Measured) -> Measure| {
        let row = row(name, unit, read(measured));
        let Some(smaller) = smaller else { return row };
        let mut row = row.versus(&smaller.name, read(smaller)).threshold(max.map(Threshold::RatioAtMost));
        // The sizes run sequentially, so their rounds are not paired.
        row.figure.ratio = Some(read(measured).value / read(smaller).value);
        row
    };
    let none = |name, unit, count| row(name, unit, Measure::of(count)).threshold(Threshold::AtMost(0.0));
    let mut rows = vec![
        compared("from the first apply until all replicas run", "s", None, |own| Measure::of(own.start_s)),
        compared("CPU time of the managers for that start", "s", Some(12.0), |own| Measure::of(own.start_cpu_s)),
        compared("memory of the leader", "MiB", None, |own| Measure::of(own.leader_mib)),
        compared("`apply --wait` that changes one replica", "ms", Some(2.0), |own| Measure::over(own.apply_ms.clone())),
        none("elections before the leader is killed", "terms", measured.elections),
        none("nodes falsely down", "nodes", measured.nodes_down),
        none("container starts and stops after the leader is killed", "events", measured.restarts),
    ];
    rows.extend(measured.bystanders.map(|count| none("other workers that those applies reach", "workers", count)));
    rows.extend(measured.reconnect_s.map(|took| row("leader killed, all have an assignment", "s", Measure::of(took))));
    rows
}

/// Splits this thread's CPUs into one for the managers, and the rest.
fn split_cpus() -> anyhow::Result<(CpuSet, CpuSet)> {
    let (mut reserved, mut rest) = (CpuSet::new(), sched_getaffinity(Pid::from_raw(0))?);
    let cpus = Vec::from_iter((0..CpuSet::count()).filter(|cpu| rest.is_set(*cpu) == Ok(true)));
    ensure!(cpus.len() >= 2, "this measurement requires two CPU cores");
    reserved.set(cpus[0])?;
    rest.unset(cpus[0])?;
    Ok((reserved, rest))
}

impl Cluster {
    fn form(workers: usize, is_simulated: bool) -> anyhow::Result<Cluster> {
        // Processes and threads inherit the affinity of the thread that starts them.
        let (reserved, rest) = split_cpus()?;
        let pin = |cpus| sched_setaffinity(Pid::from_raw(0), cpus);
        pin(&rest)?;
        let site = TestCluster::boot(MANAGERS + 1 + if is_simulated { 0 } else { workers })?;
        let (managers, others) = site.hosts().split_at(MANAGERS);
        pin(&reserved)?;
        start_daemons(managers, &JacodOptions::default())?;
        pin(&rest)?;
        ensure!(sched_getaffinity(Pid::from_raw(managers[0].jacod().pid()?.try_into()?))? == reserved, "not pinned");
        start_daemons(others, &JacodOptions::default())?;
        site.form(MANAGERS).context("forming the cluster")?;
        retry_jaco(&managers[0], &["cluster", "set", "extra_ipam_pools=10.16.0.0/12"])?;
        let simulated = is_simulated.then(|| SimulatedWorkers::new(site.lab())).transpose()?;
        if let Some(simulated) = &simulated {
            let join = |number: &usize| simulated.join(*number, join_token(&managers[0], "worker")?);
            for_each(&Vec::from_iter(1..=workers), join).context("joining the workers")?;
        }
        let cluster = Cluster { simulated, site, workers };
        cluster.wait_until_ready(cluster.site.lab().host(1), MANAGERS + 1 + workers)?;
        progress("  the cluster is ready");
        Ok(cluster)
    }

    fn managers(&self) -> &[Host] {
        &self.site.hosts()[..MANAGERS]
    }

    /// Returns the worker for the changed replica.
    fn spared(&self) -> &Host {
        self.site.lab().host(MANAGERS + 1)
    }

    fn wait_until_ready(&self, observer: &Host, nodes: usize) -> anyhow::Result<()> {
        until("the nodes are ready", LONG_TIMEOUT, STATUS_INTERVAL, || {
            let status = observer.jaco_json(&["cluster", "status"])?;
            let ready = list(&status, "nodes").filter(|node| node["status"] == "ready").count();
            ensure!(ready == nodes, "{ready} of {nodes} are");
            Ok(())
        })
    }

    fn measure(self, settings: &Settings, name: &str) -> anyhow::Result<Measured> {
        let mut measured = Measured { name: name.to_owned(), ..Measured::default() };
        let outcome = self.measure_all(settings, &mut measured);
        progress(&format!("  {measured:.1?}"));
        if let Err(error) = &outcome {
            progress(&format!("  FAILED: {error:#}"));
            self.managers().iter().for_each(|host| progress(&host.jacod().log_tail(20)));
        }
        outcome.map(|()| measured)
    }

    fn measure_all(&self, settings: &Settings, measured: &mut Measured) -> anyhow::Result<()> {
        let leader = self.site.leader()?;
        let follower = &self.managers()[leader.number() % MANAGERS];
        let first_term = term(follower)?;
        self.start_replicas(follower, measured).context("starting the replicas")?;
        measured.leader_mib = with_children(leader.jacod().pid()?, |pid| Ok(memory(pid)?.anonymous))?;
        self.change_one_replica(settings, follower, measured).context("changing a replica")?;
        measured.elections = (term(follower)? - first_term) as f64;
        self.kill_leader(measured).context("after the leader was killed")
    }

    fn start_replicas(&self, follower: &Host, measured: &mut Measured) -> anyhow::Result<()> {
        let projects = workload::for_workers(self.workers, self.spared().name())?;
        let cpu = || -> anyhow::Result<f64> {
            self.managers().iter().map(|host| with_children(host.jacod().pid()?, cpu_seconds)).sum()
        };
        wait(SETTLING_DELAY);
        let (begun, before, wanted) = (Instant::now(), cpu()?, self.workers * REPLICAS_PER_NODE);
        progress(&format!("  applying {} deployments", projects.len()));
        if self.simulated.is_some() {
            for_each(&projects, |project| retry_jaco(follower, &["apply", &project.jaco()]).map(drop))?;
        } else {
            // The real workers share one core. All at once, they would be too slow to send their heartbeats.
            for project in &projects {
                timed(follower, &format!("jaco apply {} --wait --timeout 1m", project.jaco()))?;
            }
        }
        progress(&format!("  applied after {:.1?}", begun.elapsed()));
        until(&format!("{wanted} replicas run"), START_TIMEOUT, POLL_INTERVAL, || {
            let simulated = self.simulated.as_ref().map_or(0, SimulatedWorkers::running);
            let running = simulated + self.site.fakes().running().iter().sum::<usize>();
            ensure!(running >= wanted, "{running} do");
            Ok(())
        })?;
        measured.start_s = begun.elapsed().as_secs_f64();
        wait(SETTLING_DELAY);
        until("all deployments are active", LONG_TIMEOUT, STATUS_INTERVAL, || {
            let status = follower.jaco_json(&["status"])?;
            let active = list(&status, "deployments").filter(|own| own["status"] == "active").count();
            ensure!(active == self.workers, "{active} are");
            Ok(())
        })?;
        measured.start_cpu_s = cpu()? - before;
        progress(&format!("  started in {:.1} s, with {:.1} s of CPU time", measured.start_s, measured.start_cpu_s));
        Ok(())
    }

    fn change_one_replica(&self, settings: &Settings, follower: &Host, measured: &mut Measured) -> anyhow::Result<()> {
        let apply = |value: usize| -> anyhow::Result<f64> {
            let project = workload::small(self.spared().name(), value)?;
            let span = timed(follower, &format!("jaco apply {} --wait --timeout 1m", project.jaco()))?;
            wait(SETTLING_DELAY / 2);
            Ok(span.seconds() * 1e3)
        };
        wait(SETTLING_DELAY);
        let before = self.simulated.as_ref().map(SimulatedWorkers::received);
        apply(0)?;
        for round in 1..=settings.pairs(9, 2) {
            measured.apply_ms.push(Some(apply(round)?));
        }
        let after = self.simulated.as_ref().map(SimulatedWorkers::received);
        measured.bystanders =
            before.zip(after).map(|(before, after)| before.iter().zip(&after).filter(|(a, b)| a != b).count() as f64);
        Ok(())
    }

    fn kill_leader(&self, measured: &mut Measured) -> anyhow::Result<()> {
        let leader = self.site.leader()?;
        let survivor = &self.managers()[leader.number() % MANAGERS];
        let events = || {
            self.site.fakes().starts_and_stops() + self.simulated.as_ref().map_or(0, SimulatedWorkers::starts_and_stops)
        };
        let (before, last_term, begun) = (events(), term(survivor)?, Instant::now());
        leader.kill()?;
        if let Some(simulated) = &self.simulated {
            until("all workers have an assignment of the new leader", LONG_TIMEOUT, POLL_INTERVAL, || {
                let updated = simulated.updated_after(last_term);
                ensure!(updated == self.workers, "{updated} have");
                Ok(())
            })?;
            measured.reconnect_s = Some(begun.elapsed().as_secs_f64());
        }
        wait(FAILOVER_PERIOD);
        self.wait_until_ready(survivor, MANAGERS + self.workers)?;
        measured.restarts = (events() - before) as f64;
        let down = survivor.jaco(&["audit", "--type", "node_down"])?.ok()?;
        let is_false =
            |line: &&str| line.contains("node_down") && !line.split(['=', ' ']).any(|word| word == leader.name());
        measured.nodes_down = down.lines().filter(is_false).count() as f64;
        Ok(())
    }
}

/// Returns a manager's Raft term.
fn term(manager: &Host) -> anyhow::Result<u64> {
    let metrics = manager.run(&["curl", "--silent", "--noproxy", "*", "127.0.0.1:7002/metrics"])?.ok()?;
    let value =
        metrics.lines().find_map(|line| line.strip_prefix("jaco_raft_term ")).context("no term in the metrics")?;
    Ok(value.parse()?)
}
