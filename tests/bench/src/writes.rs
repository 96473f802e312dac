//! (g) Measures writes to a three-member cluster, at the leader and at a follower.
//!
//! Each client has its own connection, and sends its writes sequentially.

use std::time::{Duration, Instant};

use anyhow::Context;
use serde_json::json;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use crate::Settings;
use crate::cluster::{Cluster, Etcd, MEMBERS, Ours, VALUE};
use crate::commits::append_baseline;
use crate::process::cpu_seconds;
use crate::report::{Measure, Report, Row, Threshold};
use crate::rounds::{Candidate, Series, alternate, rounds_for};
use crate::stats::{Load, median};

/// The names of the [`cases`], in the same order.
pub(crate) const MEASUREMENTS: &[&str] = &["leader1", "leader16", "leader64", "follower1", "follower16", "follower64"];
const CLIENTS: [usize; 3] = [1, 16, 64];
const RATE_THRESHOLD: Threshold = Threshold::RatioAtLeast(1.5);
const P99_THRESHOLD: Threshold = Threshold::RatioAtMost(1.0);
/// Duration of a baseline sample, which is long enough for hundreds of syncs.
const BASELINE_PERIOD: Duration = Duration::from_millis(500);

/// The member that the clients write to.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Role {
    Leader,
    Follower,
}

impl Role {
    fn name(self) -> &'static str {
        match self {
            Role::Leader => "at the leader",
            Role::Follower => "at a follower",
        }
    }
}

/// One round of one cluster.
#[derive(Clone, Copy)]
pub(crate) struct Round {
    pub(crate) load: Load,
    /// CPU time that the three members used per write, in microseconds.
    members_micros: f64,
    /// CPU time that the clients, which run on the same machine, used per write, in microseconds.
    clients_micros: f64,
}

/// How many clients write to which member.
pub(crate) struct Case {
    role: Role,
    clients: usize,
}

impl Case {
    pub(crate) fn name(&self) -> String {
        format!("{} client{} {}", self.clients, if self.clients == 1 { "" } else { "s" }, self.role.name())
    }
}

/// Returns all cases.
pub(crate) fn cases() -> Vec<Case> {
    [Role::Leader, Role::Follower].into_iter().flat_map(|role| CLIENTS.map(|clients| Case { role, clients })).collect()
}

/// The destination of the writes.
enum Target<'a> {
    Cluster(&'a dyn Cluster),
    Disk,
}

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let ours = Ours::start()?;
    let etcd = Etcd::start(runtime.handle()).and_then(|etcd| etcd.context("etcd is not installed"));
    if let Err(error) = &etcd {
        report.skip("(g) etcd's writes", format!("{error:#}"));
    }
    let dir = tempfile::Builder::new().prefix("floor-").tempdir()?;
    let candidates = [
        Candidate::ours("jaco", Target::Cluster(&ours)),
        Candidate::optional("etcd", etcd.as_ref().ok().map(|etcd| Target::Cluster(etcd))),
        Candidate::other("append + fdatasync", Target::Disk),
    ];
    let (rounds, length) =
        (settings.pairs(rounds_for(&[RATE_THRESHOLD, P99_THRESHOLD]), 1), settings.seconds(2.0, 1.0));
    for (case, _) in cases().iter().zip(MEASUREMENTS).filter(|(_, name)| settings.wants(name)) {
        let all = alternate(report, &format!("(g) {}", case.name()), rounds, &candidates, |target| match target {
            Target::Cluster(cluster) => measure(&runtime, *cluster, case, length),
            Target::Disk => {
                let load = append_baseline(&dir.path().join("log"), VALUE, BASELINE_PERIOD)?;
                Ok(Round { load, members_micros: 0.0, clients_micros: 0.0 })
            }
        });
        add_figures(report, case, &all);
    }
    Ok(())
}

pub(crate) fn measure(
    runtime: &Runtime,
    cluster: &dyn Cluster,
    case: &Case,
    length: Duration,
) -> anyhow::Result<Round> {
    let leader = cluster.leader()?;
    let which = match case.role {
        Role::Leader => leader,
        Role::Follower => (leader + 1) % MEMBERS,
    };
    let members =
        || -> anyhow::Result<f64> { cluster.processes().iter().map(|process| cpu_seconds(process.id())).sum() };
    let clients = || cpu_seconds(std::process::id());
    // Open every connection and send one write on it before the measurement starts.
    let writers = (0..case.clients).map(|_| cluster.writer(which)).collect::<anyhow::Result<Vec<_>>>()?;
    runtime.block_on(async {
        for writer in &writers {
            writer.write(0).await?;
        }
        anyhow::Ok(())
    })?;
    let before = (members()?, clients()?);
    let load = runtime.block_on(async {
        let mut tasks: JoinSet<anyhow::Result<Vec<Duration>>> = JoinSet::new();
        let begun = Instant::now();
        for writer in writers {
            tasks.spawn(async move {
                let mut latencies = Vec::new();
                while begun.elapsed() < length {
                    let start = Instant::now();
                    writer.write(latencies.len() as u64).await?;
                    latencies.push(start.elapsed());
                }
                Ok(latencies)
            });
        }
        let mut latencies = Vec::new();
        while let Some(client) = tasks.join_next().await {
            latencies.extend(client.context("a client exited early")??);
        }
        anyhow::Ok(Load::of(&latencies, begun.elapsed()))
    });
    let load = load.with_context(|| format!("{}, {} clients {}", cluster.name(), case.clients, case.role.name()))?;
    let writes = (load.per_second * length.as_secs_f64()).max(1.0);
    Ok(Round {
        load,
        members_micros: (members()? - before.0) / writes * 1e6,
        clients_micros: (clients()? - before.1) / writes * 1e6,
    })
}

fn throughput(series: &Series<Round>) -> Measure {
    let loads: Vec<Load> = series.values().map(|round| round.load).collect();
    let over = Load::over(&loads);
    let micros = |of: fn(&Round) -> f64| median(&series.values().map(of).collect::<Vec<_>>());
    let (members, clients) = (micros(|round| round.members_micros), micros(|round| round.clients_micros));
    let numbers = json!({
        "p50_us": over.p50,
        "p99_us": over.p99,
        "members_cpu_us_per_write": members,
        "clients_cpu_us_per_write": clients,
        "rounds": loads.iter().map(Load::json).collect::<Vec<_>>(),
    });
    let detail = format!("{}; cpu {members:.0} + {clients:.0} us", over.latencies());
    series.measure(|round| round.load.per_second).detail(detail).numbers(numbers)
}

fn add_figures(report: &mut Report, case: &Case, [ours, etcd, disk]: &[Series<Round>; 3]) {
    let note = format!(
        "{MEMBERS} members and their clients on this machine, {VALUE} bytes per write, client and peer TLS, one \
         connection per client, data on one disk; cpu: CPU time per write of the members, and of the \
         clients; baseline: one thread appends as many bytes to a file on that disk, and syncs each write"
    );
    let rates = Row::new('g', &format!("writes, {}", case.name()), "/s", throughput(ours))
        .versus(etcd.name, throughput(etcd))
        .baseline(disk.name, disk.measure(|round| round.load.per_second));
    report.add(rates.threshold(RATE_THRESHOLD).note(&note));
    let p99 = |series: &Series<Round>| series.measure(|round| round.load.p99 / 1e3);
    let tails = Row::new('g', &format!("p99 of writes, {}", case.name()), "ms", p99(ours));
    report.add(tails.versus(etcd.name, p99(etcd)).baseline(disk.name, p99(disk)).threshold(P99_THRESHOLD));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_case_has_its_name_for_the_command_line() {
        let name = |case: &Case| format!("{:?}{}", case.role, case.clients).to_lowercase();
        assert_eq!(cases().iter().map(name).collect::<Vec<_>>(), MEASUREMENTS);
    }
}
